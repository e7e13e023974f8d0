//! Writes files atomically, so that a reader or a power cut finds a whole one, and a process that has
//! mapped the former file keeps it.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use rustix::process::{getegid, geteuid};

use crate::util::accounts::Accounts;

/// The owner, group and permission bits of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ownership {
    pub user: u32,
    pub group: u32,
    pub mode: u32,
}

impl Ownership {
    /// Returns the ownership of an existing file.
    pub fn of(metadata: &Metadata) -> Self {
        Self {
            user: metadata.uid(),
            group: metadata.gid(),
            mode: metadata.mode() & 0o777,
        }
    }

    /// Returns the ownership of a private file of the service, whose account owns its `configuration` unless root does.
    pub fn of_service(configuration: &Path) -> Result<Self, String> {
        let metadata = configuration.metadata();
        let metadata = metadata
            .map_err(|error| format!("cannot read {}: {error}", configuration.display()))?;
        let mut ownership = Self::of(&metadata).with_mode(0o600);
        if ownership.user == 0
            && let Some((user, _)) = Accounts::of_host().id("pg-witness")
        {
            ownership.user = user;
        }
        Ok(ownership)
    }

    /// Returns the ownership of a file that belongs to the caller.
    pub fn own(mode: u32) -> Self {
        Self {
            user: geteuid().as_raw(),
            group: getegid().as_raw(),
            mode,
        }
    }

    pub const fn with_mode(self, mode: u32) -> Self {
        Self { mode, ..self }
    }
}

/// Creates or replaces a file. A missing directory is created, and is readable by all.
pub fn write(path: &Path, content: &[u8], ownership: Ownership) -> Result<(), String> {
    let partial = path.with_added_extension("partial");
    // A leftover may be open in another process, or be a link.
    let _ = fs::remove_file(&partial);
    let write = || -> io::Result<()> {
        let directory = std::path::absolute(path)?.with_file_name("");
        if !directory.exists() {
            fs::create_dir_all(&directory)?;
            fs::set_permissions(&directory, Permissions::from_mode(0o755))?;
        }
        // Another account must not open the file before it has its mode.
        let mut options = File::options();
        options.write(true).create_new(true).mode(0o600);
        let mut file = options.open(&partial)?;
        fchown(&file, Some(ownership.user), Some(ownership.group))?;
        file.set_permissions(Permissions::from_mode(ownership.mode))?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&partial, path)?;
        File::open(directory)?.sync_all()
    };
    write().map_err(|error| {
        let _ = fs::remove_file(&partial);
        format!("cannot write {}: {error}", path.display())
    })
}

/// Writes a file of the caller unless it has this content. Returns `true` if the file has changed.
pub fn update(path: impl AsRef<Path>, content: &[u8], mode: u32) -> Result<bool, String> {
    if fs::read(&path).is_ok_and(|it| it == content) {
        return Ok(false);
    }
    write(path.as_ref(), content, Ownership::own(mode)).map(|()| true)
}

/// Replaces the content of a file, or of the target of a link. Without `ownership`, the file keeps its own.
pub fn rewrite(path: &Path, content: &[u8], ownership: Option<Ownership>) -> Result<(), String> {
    let failed = |error| format!("cannot write {}: {error}", path.display());
    let target = path.canonicalize().map_err(failed)?;
    let metadata = target.metadata().map_err(failed)?;
    if !metadata.is_file() {
        return Err(failed(io::Error::other("it is not a regular file")));
    }
    let ownership = ownership.unwrap_or(Ownership::of(&metadata));
    write(&target, content, ownership)
}

/// Locks the directory of `path` until the result is dropped, so that two commands do not undo each other's edits.
pub fn lock(path: &Path) -> Result<File, String> {
    let failed = |error: io::Error| format!("cannot open {}: {error}", path.display());
    let directory = path.canonicalize().map_err(failed)?.with_file_name("");
    let lock = File::open(&directory).map_err(failed)?;
    let busy = |_| {
        let directory = directory.display();
        format!("another command is changing the files in {directory}; repeat this one later")
    };
    super::retry(|| lock.try_lock().map_err(busy)).map(|()| lock)
}

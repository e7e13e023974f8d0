//! Predicts whether `--write` will be able to change a file, without changing anything.

use std::fs;
use std::io;
use std::path::Path;

use rustix::fs::{Access, AtFlags, CWD, StatxAttributes, StatxFlags};
use rustix::process::{getegid, geteuid, getgroups};

use crate::host::file::Ownership;

/// Verifies that files can be created and renamed in `directory`. If it does not exist, checks the
/// ancestor in which it would be created.
pub(super) fn check_directory(directory: &Path) -> io::Result<()> {
    let directory = std::path::absolute(Path::new(".").join(directory))?;
    let mut ancestors = directory.ancestors();
    let existing = ancestors.find(|it| fs::symlink_metadata(it).is_ok());
    let existing = existing.unwrap_or(&directory);
    if !fs::metadata(existing)?.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK)?;
    let space = rustix::fs::statvfs(existing)?;
    let free_blocks = if geteuid().is_root() {
        space.f_bfree
    } else {
        space.f_bavail
    };
    // A file system without a fixed size reports totals of zero.
    if (space.f_blocks > 0 && free_blocks == 0) || (space.f_files > 0 && space.f_ffree == 0) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

/// Verifies that a file can be created at `path`, and given to `owner` (user and group).
pub(super) fn check_new_file(path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    check_directory(path.parent().unwrap_or(path))?;
    let temporary = path.with_added_extension("new");
    if temporary.is_dir() {
        let why = format!("{} is a directory", temporary.display());
        return Err(io::Error::other(why));
    }
    if let Some((user, group)) = owner.filter(|_| !geteuid().is_root()) {
        let mut groups = getgroups()?.into_iter().chain([getegid()]);
        if user != geteuid().as_raw() || !groups.any(|it| it.as_raw() == group) {
            let why = "the file's owner cannot be set; run this command as root";
            return Err(io::Error::other(why));
        }
    }
    Ok(())
}

/// Verifies that the file at `path` can be replaced by a new one with the same owner, or with `new`.
pub(super) fn check_replaceable(path: &Path, new: Option<Ownership>) -> io::Result<()> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let path = fs::canonicalize(path)?;
    let status = rustix::fs::statx(CWD, &path, AtFlags::empty(), StatxFlags::empty());
    let fixed = StatxAttributes::MOUNT_ROOT | StatxAttributes::IMMUTABLE | StatxAttributes::APPEND;
    if status.is_ok_and(|status| status.stx_attributes.intersects(fixed)) {
        return Err(io::Error::other("it is a mount point or immutable"));
    }
    let Ownership { user, group, .. } = new.unwrap_or(Ownership::of(&metadata));
    check_new_file(&path, Some((user, group)))
}

//! PID 1's own files on the data partition. The partition belongs to the witness, which may be
//! compromised, so a symbolic link must not redirect PID 1, and a device file must not block it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, lchown};
use std::path::{Path, PathBuf};

use pg_witness::util::limits::PROGRAM_BYTES_MAX;
use rustix::fs::OFlags;

use super::mounts::WITNESS_ID;

/// The extension of a file that is being written.
const UNFINISHED: &str = "new";

/// Reads a file, if it is a regular file and not too large.
pub(super) fn read(file: &Path) -> Option<Vec<u8>> {
    let plain = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let mut options = OpenOptions::new();
    let file = options.read(true).custom_flags(plain).open(file).ok()?;
    let limit = u64::try_from(PROGRAM_BYTES_MAX).unwrap_or(u64::MAX);
    let found = file.metadata().ok()?;
    let mut bytes = Vec::new();
    (found.is_file() && found.len() <= limit).then_some(())?;
    file.take(limit).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

/// Removes the temporary files of [`write()`] that a power cut has left. Each may be as large as a
/// binary.
pub(super) fn remove_unfinished(folder: &Path) -> io::Result<()> {
    let (_folder, here) = open_folder(folder)?;
    for file in fs::read_dir(here)?.flatten() {
        if file.path().extension().is_some_and(|end| end == UNFINISHED) {
            fs::remove_file(file.path())?;
        }
    }
    Ok(())
}

/// Replaces a file atomically. A missing directory is created with the witness as its owner,
/// because the witness stores received updates there and reads the refused versions.
pub(super) fn write(folder: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    if fs::DirBuilder::new().mode(0o755).create(folder).is_ok() {
        let _ = lchown(folder, Some(WITNESS_ID), Some(WITNESS_ID));
    }
    let (folder, here) = open_folder(folder)?;
    let new = here.join(format!("{name}.{UNFINISHED}"));
    let _ = fs::remove_file(&new);
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o644);
    let mut file = options.open(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&new, here.join(name))?;
    folder.sync_all()
}

/// Like [`write()`], but renames the file `from` if it has the same contents, so that a small
/// partition need not store them twice.
pub(super) fn write_from(folder: &Path, from: &str, name: &str, bytes: &[u8]) -> io::Result<()> {
    if read(&folder.join(from)).is_none_or(|there| there != bytes) {
        return write(folder, name, bytes);
    }
    let (folder, here) = open_folder(folder)?;
    fs::rename(here.join(from), here.join(name))?;
    folder.sync_all()
}

/// Removes files, so that they are gone after a power cut too.
pub(super) fn remove(folder: &Path, names: &[&str]) -> io::Result<()> {
    let (folder, here) = open_folder(folder)?;
    for name in names {
        let _ = fs::remove_file(here.join(name));
    }
    folder.sync_all()
}

/// Opens a directory without following a symbolic link. Also returns a path that refers to it even
/// after a rename.
fn open_folder(folder: &Path) -> io::Result<(File, PathBuf)> {
    let no_link = (OFlags::NOFOLLOW | OFlags::DIRECTORY).bits().cast_signed();
    let mut options = OpenOptions::new();
    let folder = options.read(true).custom_flags(no_link).open(folder)?;
    let here = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
    Ok((folder, here))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    #[test]
    fn a_missing_folder_is_made_for_the_witness() {
        let data = tempfile::tempdir().unwrap();
        let folder = data.path().join("update");
        write(&folder, "refused", b"x").unwrap();
        // Only root can change the owner.
        let owner = match rustix::process::geteuid().as_raw() {
            0 => WITNESS_ID,
            other => other,
        };
        assert_eq!(fs::metadata(&folder).unwrap().uid(), owner);
    }

    #[test]
    fn symlinks_and_special_files_are_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("target");
        fs::create_dir(&target).unwrap();
        symlink(&target, folder.path().join("link")).unwrap();
        assert!(write(&folder.path().join("link"), "kept", b"x").is_err());
        write(&target, "kept", b"x").unwrap();
        assert_eq!(read(&target.join("kept")).unwrap(), b"x");
        symlink("/dev/zero", target.join("offered")).unwrap();
        assert_eq!(read(&target.join("offered")), None);
        assert_eq!(read(&target), None);
        // Opening a pipe without a writer would block.
        let pipe = folder.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&pipe).status();
        assert!(made.unwrap().success());
        assert_eq!(read(&pipe), None);
        assert!(remove(&pipe, &["kept"]).is_err() && write(&pipe, "kept", b"x").is_err());
        for (offered, is_left) in [(b"new", false), (b"xxx", true)] {
            write(&target, "offered", offered).unwrap();
            write_from(&target, "offered", "kept", b"new").unwrap();
            assert_eq!(read(&target.join("kept")).unwrap(), b"new");
            assert_eq!(target.join("offered").exists(), is_left);
        }
        fs::remove_file(target.join("offered")).unwrap();
        fs::write(target.join("kept.new"), b"half").unwrap();
        remove_unfinished(&target).unwrap();
        assert!(!target.join("kept.new").exists() && target.join("kept").exists());
        remove(&target, &["kept", "missing"]).unwrap();
        assert_eq!(read(&target.join("kept")), None);
    }
}

//! The system calls of the disk room behind two traits: the real file system here, a
//! simulated one in the tests, with torn, reordered and dropped writes and failures at
//! every call.
//!
//! An open cluster reaches the file system only through this file, which does not interpret the
//! bytes.

use std::cell::RefCell;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use super::Persistence;
use super::format::{BLOCK, pad};

use crate::util::limits::DISK_SEGMENT_BYTES;

/// Mode of a folder: the log holds the operator's data, which other users must not
/// read.
const FOLDER_MODE: u32 = 0o700;
/// Mode of a file.
const FILE_MODE: u32 = 0o600;
/// How much of a buffer for writes is kept from one commit to the next, in bytes. musl makes a system
/// call whenever a buffer of a few blocks is freed, to return its pages.
pub(super) const WRITE_BUFFER_BYTES_KEPT: usize = 8 * BLOCK;

/// Folder operations. Paths are absolute or relative to the process.
pub(super) trait Storage: Send + Sync {
    /// Creates a folder and its parents, mode 0700. True if it did not exist.
    fn create_dir(&self, dir: &Path) -> io::Result<bool>;
    /// The names in a folder.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Opens a file for reading and writing. With `create`, creates it with mode 0600
    /// if it is missing.
    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn File>>;
    /// Renames a file or folder.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file a further name.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes one name of a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes created, renamed and removed names in a folder durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Locks the lock file for this process until the guard is dropped.
    fn lock(&self, path: &Path) -> io::Result<Lock>;
    /// A random number that peers cannot guess.
    fn nonce(&self) -> u64;
    /// Returns the effect of a reboot on `dir`.
    fn persistence(&self, _dir: &Path) -> Persistence {
        Persistence::Durable
    }
    /// Minimum number of bytes to reserve for a segment.
    fn segment_bytes(&self) -> u64 {
        DISK_SEGMENT_BYTES
    }
}

impl std::fmt::Debug for dyn Storage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Storage")
    }
}

/// One open file.
pub(super) trait File: Send + Sync {
    /// Its size in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Reads up to `len` bytes at `offset`, fewer only at the end of the file.
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>>;
    /// Writes `bytes` at `offset`; the file grows if necessary.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Sets space aside for the first `bytes`, without writing them: the size stays as it is.
    /// False if the file system cannot; then they must be written.
    fn allocate(&self, bytes: u64) -> bool;
    /// Makes content and size durable.
    fn sync(&self) -> io::Result<()>;
    /// The file system of this file, if [`File::sync_file_system`] can replace the
    /// `sync` of several files.
    fn file_system(&self) -> Option<u64>;
    /// Makes all files of the file system durable.
    fn sync_file_system(&self) -> io::Result<()>;
}

/// Result of an attempt to lock.
pub(super) enum Lock {
    /// Locked until the guard is dropped.
    Taken(Box<dyn Send>),
    /// Held by another process, with its id if the file names it.
    Held(Option<u32>),
}

/// A file with a lock.
struct HeldLock(fs::File);

impl Drop for HeldLock {
    fn drop(&mut self) {
        // To close it is not enough: a child process that is just being started has it open
        // too, until its program begins.
        let _ = self.0.unlock();
    }
}

/// The real file system.
#[derive(Debug, Default)]
pub(super) struct RealStorage;

/// Creates a folder for state, and those above it. Returns whether it was missing.
///
/// # Errors
/// It cannot be created.
pub fn create_folder(dir: &Path) -> io::Result<bool> {
    if dir.is_dir() {
        return Ok(false);
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(FOLDER_MODE)
        .create(dir)?;
    Ok(true)
}

impl Storage for RealStorage {
    fn persistence(&self, dir: &Path) -> Persistence {
        Persistence::of(dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<bool> {
        create_folder(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        fs::read_dir(dir)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn File>> {
        let file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(create)
            .truncate(false)
            .mode(FILE_MODE)
            .open(path)?;
        let meta = file.metadata()?;
        if !meta.is_file() {
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "not a regular file",
            ));
        }
        Ok(Box::new(RealFile {
            direct: open_direct(path),
            file,
            device: meta.dev(),
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        fs::File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Lock> {
        let mut file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(path)?;
        match file.try_lock() {
            Ok(()) => {
                // The lock is `flock`, not this text, for which a full disk may have no room. See
                // `was_downgraded` for the line break.
                let _ = file.set_len(0);
                let _ = file.write_all(format!("{}\n", std::process::id()).as_bytes());
                Ok(Lock::Taken(Box::new(HeldLock(file))))
            }
            Err(fs::TryLockError::WouldBlock) => {
                let mut text = String::new();
                let read = file.take(16).read_to_string(&mut text);
                Ok(Lock::Held(read.ok().and_then(|_| text.trim().parse().ok())))
            }
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    fn nonce(&self) -> u64 {
        use std::hash::{BuildHasher, Hasher};
        // The hasher's keys come from the kernel's random source through a call that
        // neither fails nor waits for entropy on a board that has just booted.
        std::hash::RandomState::new().build_hasher().finish()
    }
}

/// Opens the file for direct I/O, past the page cache. Through the cache, a write of
/// one block can make a larger folio dirty, and the kernel then writes and counts more
/// than was changed. Some file systems (tmpfs) do not support this.
fn open_direct(path: &Path) -> Option<fs::File> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let flags = rustix::fs::OFlags::DIRECT.bits().cast_signed();
    fs::OpenOptions::new()
        .write(true)
        .custom_flags(flags)
        .open(path)
        .ok()
}

thread_local! {
    /// What [`write_direct`] writes; kept for its memory.
    static DIRECT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Writes whole blocks by direct I/O, which requires a buffer that is aligned to a block in memory.
fn write_direct(file: &fs::File, bytes: &[u8], offset: u64) -> io::Result<()> {
    DIRECT.with_borrow_mut(|buffer| {
        buffer.reserve_exact(bytes.len().saturating_add(BLOCK));
        let start = buffer.as_ptr().align_offset(BLOCK).min(BLOCK);
        pad(buffer, start);
        buffer.extend_from_slice(bytes);
        let written = file.write_all_at(buffer.get(start..).unwrap_or_default(), offset);
        buffer.clear();
        buffer.shrink_to(WRITE_BUFFER_BYTES_KEPT);
        written
    })
}

/// A file on the real file system.
struct RealFile {
    file: fs::File,
    /// The same file opened for direct I/O, for whole blocks.
    direct: Option<fs::File>,
    device: u64,
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        let mut filled = 0;
        while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match self
                .file
                .read_at(rest, offset.saturating_add(filled as u64))
            {
                Ok(0) => break,
                Ok(count) => filled = filled.saturating_add(count),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let block = BLOCK as u64;
        let whole = offset.is_multiple_of(block) && bytes.len().is_multiple_of(BLOCK);
        match &self.direct {
            Some(direct) if whole => write_direct(direct, bytes, offset),
            _ => self.file.write_all_at(bytes, offset),
        }
    }

    fn allocate(&self, bytes: u64) -> bool {
        use rustix::fs::{FallocateFlags, fallocate};
        // A full disk may refuse even what is set aside already (XFS).
        let found = self.file.metadata();
        let is_allocated = found.is_ok_and(|found| found.blocks().saturating_mul(512) >= bytes);
        is_allocated || fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, bytes).is_ok()
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn file_system(&self) -> Option<u64> {
        syncfs_reports_errors().then_some(self.device)
    }

    fn sync_file_system(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.file)?)
    }
}

/// Whether `syncfs` reports failed writes: since Linux 5.8.
fn syncfs_reports_errors() -> bool {
    static KNOWN: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
    *KNOWN.get_or_init(|| {
        let system = rustix::system::uname();
        let release = system.release().to_string_lossy();
        let mut numbers = release.split(|c: char| !c.is_ascii_digit());
        let mut number = || numbers.next()?.parse::<u32>().ok();
        matches!((number(), number()), (Some(major), Some(minor)) if (major, minor) >= (5, 8))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_ends_with_its_guard_whoever_else_has_the_file_open() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lock");
        let held = fs::File::create(&path).unwrap();
        held.try_lock().unwrap();
        // As a child process has it between its fork and its program.
        let inherited = held.try_clone().unwrap();
        let storage = RealStorage;
        assert!(matches!(storage.lock(&path), Ok(Lock::Held(_))));
        assert!(crate::disk::is_in_use(folder.path()));
        drop(HeldLock(held));
        assert!(matches!(storage.lock(&path), Ok(Lock::Taken(_))));
        drop(inherited);
    }
}

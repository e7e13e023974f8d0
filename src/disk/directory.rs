//! A cluster's folder: file names, the lock, and the folders inside it that hold state
//! set aside. Moves whole files and reads none; only an older copy that was set aside is replaced.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use super::DiskError;
use super::storage::{Lock, Storage};
use crate::util::limits::SET_ASIDE_MAX;

/// The two segments of the log.
pub(super) const SEGMENTS: [&str; 2] = ["log-a", "log-b"];
/// Term and vote.
pub(super) const HARD_STATE: &str = "hard-state";
/// The positions of the resting sites.
pub(super) const POSITIONS: &str = "positions";
/// The ID of the boot in which a directory in RAM was last opened.
pub(super) const BOOT: &str = "boot";
const LOCK: &str = "lock";
const DAMAGED: &str = "damaged-";
const STALE: &str = "stale-";

/// Creates the folder if necessary and locks it.
pub(super) fn take_lock(storage: &dyn Storage, dir: &Path) -> Result<Box<dyn Send>, DiskError> {
    if storage.create_dir(dir).map_err(at(dir, "create"))?
        && let Some(parent) = parent(dir)
    {
        storage.sync_dir(parent).map_err(at(parent, "sync"))?;
    }
    let path = dir.join(LOCK);
    match storage.lock(&path) {
        Ok(Lock::Taken(guard)) => Ok(guard),
        Ok(Lock::Held(process)) => Err(DiskError::InUse {
            path: dir.to_path_buf(),
            process,
        }),
        // Name the folder, not the lock file: its permissions are what the operator
        // must fix.
        Err(error) => Err(DiskError::io(dir, "lock", &error)),
    }
}

/// Whether a running process holds the folder. False if that cannot be found out.
pub fn is_in_use(dir: &Path) -> bool {
    let file = File::open(dir.join(LOCK));
    file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Returns the ID of the process that was the last to lock the directory.
pub fn user_of(dir: &Path) -> Option<i32> {
    fs::read_to_string(dir.join(LOCK)).ok()?.trim().parse().ok()
}

/// Returns `true` if version 0.10.0 or an earlier one was the last to lock the directory. Those versions write no line break
/// after their process ID.
pub fn was_downgraded(dir: &Path) -> bool {
    let text = fs::read(dir.join(LOCK)).unwrap_or_default();
    text.last().is_some_and(u8::is_ascii_digit)
}

/// Returns `true` if `directory` contains a log or a vote.
pub fn has_state(directory: &Path) -> bool {
    let mut names = SEGMENTS.into_iter().chain([HARD_STATE]);
    names.any(|name| directory.join(name).exists())
}

/// Deletes our files and archives in the directory of a stopped cluster, and then the directory if it is empty.
///
/// # Errors
/// The directory cannot be read, or a file cannot be deleted.
pub fn remove_state(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        match entry.file_name().to_str().is_some_and(is_our_file) {
            true if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path())?,
            true => fs::remove_file(entry.path())?,
            false => {}
        }
    }
    let _ = fs::remove_dir(directory);
    Ok(())
}

/// The parent of `dir`; `.` for a bare name.
fn parent(dir: &Path) -> Option<&Path> {
    match dir.parent()? {
        none if none.as_os_str().is_empty() => Some(Path::new(".")),
        parent => Some(parent),
    }
}

/// Moves our files into a new folder inside `dir`. The caller holds the lock. The log
/// moves first: after a crash in between, the rest counts as damage, never as an older
/// state.
pub(super) fn set_aside(
    storage: &dyn Storage,
    dir: &Path,
    name: &str,
) -> Result<PathBuf, DiskError> {
    let mut name = name.replace(['/', '\0'], "_");
    if !is_set_aside(&name) {
        name.insert_str(0, STALE);
    }
    let numbered = (2..=SET_ASIDE_MAX).map(|n| format!("{name}-{n}"));
    let name = free_name(storage, dir, std::iter::once(name.clone()).chain(numbered))?;
    move_to(storage, dir, &name)
}

fn move_to(storage: &dyn Storage, dir: &Path, name: &str) -> Result<PathBuf, DiskError> {
    let present = storage.list(dir).map_err(at(dir, "list"))?;
    let folder = dir.join(name);
    storage.create_dir(&folder).map_err(at(&folder, "create"))?;
    // The new folder's name must be durable before any of our files leaves `dir` (S7).
    storage.sync_dir(dir).map_err(at(dir, "sync"))?;
    for file in SEGMENTS.into_iter().chain([HARD_STATE]) {
        if present.iter().any(|p| p == file) {
            let from = dir.join(file);
            storage
                .rename(&from, &folder.join(file))
                .map_err(at(&from, "move"))?;
        }
    }
    storage.sync_dir(&folder).map_err(at(&folder, "sync"))?;
    storage.sync_dir(dir).map_err(at(dir, "sync"))?;
    Ok(folder)
}

/// Returns `true` for the name of a file in a cluster's directory, including other modules' records.
pub(super) fn is_our_file(name: &str) -> bool {
    let records = [
        "history",
        "addresses",
        "notifications",
        "notifications.new",
        "notified",
        "notified-alarms",
        "notified-audit",
        "notified-certificates",
        "notified-configuration",
        "notified-protections",
        "notified-writes",
        "repair-code",
        "replacement",
        "seal",
        "seal.new",
    ];
    let mut files = records
        .iter()
        .chain(&SEGMENTS)
        .chain(&[HARD_STATE, POSITIONS, LOCK, BOOT]);
    files.any(|ours| name == *ours) || is_set_aside(name)
}

fn is_set_aside(name: &str) -> bool {
    name.starts_with(STALE) || name.starts_with(DAMAGED)
}

/// The last folder with state that was set aside, if any. Of numbered names, that is
/// the highest number.
pub(super) fn set_aside_before(
    storage: &dyn Storage,
    dir: &Path,
) -> Result<Option<PathBuf>, DiskError> {
    let mut names = storage.list(dir).map_err(at(dir, "list"))?;
    names.retain(|name| is_set_aside(name));
    let last = names
        .into_iter()
        .max_by_key(|name| (name.len(), name.clone()));
    Ok(last.map(|name| dir.join(name)))
}

/// As [`set_aside`], for state that cannot be read: into `damaged-<n>`.
pub(super) fn set_aside_damaged(storage: &dyn Storage, dir: &Path) -> Result<PathBuf, DiskError> {
    let numbered = (1..=SET_ASIDE_MAX).map(|n| format!("{DAMAGED}{n}"));
    let name = free_name(storage, dir, numbered)?;
    move_to(storage, dir, &name)
}

/// The first name that is not taken, or else the last: what lies there is replaced, so that a
/// card that fails again and again does not fill up.
fn free_name(
    storage: &dyn Storage,
    dir: &Path,
    names: impl Iterator<Item = String> + Clone,
) -> Result<String, DiskError> {
    let present = storage.list(dir).map_err(at(dir, "list"))?;
    let free = names.clone().find(|name| !present.contains(name));
    Ok(free.or_else(|| names.last()).unwrap_or_default())
}

/// Converts an I/O error to a [`DiskError`].
pub(super) fn at<'a>(
    path: &'a Path,
    action: &'static str,
) -> impl FnOnce(io::Error) -> DiskError + 'a {
    move |error| DiskError::io(path, action, &error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parent_of_a_bare_name_is_the_current_folder() {
        for (dir, expected) in [
            ("raft", Some(".")),
            ("a/raft", Some("a")),
            ("/raft", Some("/")),
            ("/", None),
        ] {
            assert_eq!(parent(Path::new(dir)), expected.map(Path::new), "{dir}");
        }
    }
}

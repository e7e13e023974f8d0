//! Keeps the state usable for the service's account after root has changed it.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use rustix::fs::{Dir, FileType, Mode, OFlags, fstat, open, openat};

use super::directory::is_our_file;

/// The account that owns a cluster's state.
#[derive(Debug, Clone, Copy)]
pub struct Owner {
    user: u32,
    group: u32,
}

impl Owner {
    /// Returns the owner of `directory`, or of its parent if it does not exist yet. Returns `None`
    /// unless this process runs as root and that owner is another account.
    pub fn of(directory: &Path) -> Option<Self> {
        let mut candidates = directory.ancestors().take(2);
        let found = candidates.find_map(|it| it.metadata().ok())?;
        (rustix::process::geteuid().is_root() && found.uid() != 0).then(|| Self {
            user: found.uid(),
            group: found.gid(),
        })
    }

    /// Gives this account `directory`, and those of our files and archives in it that root owns.
    ///
    /// # Errors
    /// The directory cannot be read, or an owner cannot be changed.
    pub fn restore(self, directory: &Path) -> io::Result<()> {
        if !directory.exists() {
            return Ok(());
        }
        let opened = open(directory, OFlags::DIRECTORY, Mode::empty())?;
        self.give(opened.as_fd(), 2)
    }

    /// The account may be compromised, so no symbolic or hard link is followed.
    fn give(self, file: BorrowedFd<'_>, levels: u8) -> io::Result<()> {
        let found = fstat(file)?;
        let is_directory = FileType::from_raw_mode(found.st_mode).is_dir();
        if found.st_uid == 0 && (is_directory || found.st_nlink == 1) {
            fchown(file, Some(self.user), Some(self.group))?;
        }
        let Some(levels) = levels.checked_sub(1).filter(|_| is_directory) else {
            return Ok(());
        };
        let entries = Dir::read_from(file)?.map(|it| it.map(|it| it.file_name().to_owned()));
        for name in entries.collect::<Result<Vec<CString>, _>>()? {
            let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
            if name.to_str().is_ok_and(is_our_file)
                && let Ok(entry) = openat(file, &name, flags, Mode::empty())
            {
                self.give(entry.as_fd(), levels)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{chown, symlink};

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn only_our_files_change_their_owner_and_no_link_is_followed() {
        let parent = tempfile::tempdir().unwrap();
        let at = |path: &str| parent.path().join(path);
        assert!(Owner::of(&at("main")).is_none());
        chown(parent.path(), Some(7), Some(7)).unwrap();
        let owner = Owner::of(&at("main")).unwrap();
        fs::create_dir_all(at("main/stale-reset")).unwrap();
        let ours = ["main/lock", "main/stale-reset/log-a"];
        let others = ["main/notes", "linked", "pointed-at"];
        for file in ours.iter().chain(&others) {
            fs::write(at(file), "").unwrap();
        }
        fs::hard_link(at("linked"), at("main/log-a")).unwrap();
        symlink(at("pointed-at"), at("main/log-b")).unwrap();
        owner.restore(&at("main")).unwrap();
        let user = |path| at(path).metadata().unwrap().uid();
        assert_eq!(["main", "main/stale-reset"].map(user), [7, 7]);
        assert_eq!((ours.map(user), others.map(user)), ([7; 2], [0; 3]));
    }
}

//! Errors of durable state. Each message is one line with the path and the remedy. A board has no
//! shell for those remedies: there the message leaves them out, and whoever shows it adds the board's.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use crate::appliance::host;
use crate::util::container;
use crate::util::text::shell_word;

/// Why a cluster's state could not be read or written. Each waiting completion gets a
/// clone.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskError {
    /// Another process, or another [`super::Disk`] of this process, uses the folder.
    InUse {
        /// The folder.
        path: PathBuf,
        /// The process that holds the lock, if the lock file names it.
        process: Option<u32>,
    },
    /// The folder or a file in it belongs to another user.
    NotWritable {
        /// What could not be opened or created.
        path: PathBuf,
        /// User id of this process.
        uid: u32,
        /// What is there.
        found: Unwritable,
    },
    /// The file system is mounted read-only, or became read-only after an error.
    ReadOnly {
        /// What could not be written.
        path: PathBuf,
    },
    /// No space left, or a quota or file size limit is reached.
    Full {
        /// What could not be written.
        path: PathBuf,
    },
    /// A newer version of pg-witness wrote the file.
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Format version of the file.
        found: u32,
        /// Newest format version that this program reads.
        known: u32,
    },
    /// Any other error of the operating system.
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The failed action: `read`, `write`, `sync` ...
        action: &'static str,
        /// The operating system's error message.
        error: String,
    },
    /// A value exceeds its cap in `src/util/limits`.
    TooLarge {
        /// What is too large.
        what: &'static str,
        /// Its size in bytes.
        bytes: u64,
        /// The cap in bytes.
        max: u64,
    },
    /// The operation would lose an entry or leave a gap. Nothing was written.
    Order {
        /// The rule that it would break.
        what: String,
    },
    /// The disk thread has ended, or this `Disk` was closed.
    Stopped,
}

impl DiskError {
    /// Classifies an operating system error by its remedy.
    pub(crate) fn io(path: &Path, action: &'static str, error: &io::Error) -> Self {
        let path = path.to_path_buf();
        match Errno::from_io_error(error) {
            // A file size limit (RLIMIT_FSIZE) counts as a full disk too.
            Some(Errno::NOSPC | Errno::DQUOT | Errno::FBIG) => Self::Full { path },
            Some(Errno::ROFS) => Self::ReadOnly { path },
            Some(Errno::ACCESS | Errno::PERM) => Self::NotWritable {
                found: Unwritable::at(&path),
                // A command that names it is run elsewhere.
                path: std::path::absolute(&path).unwrap_or(path),
                uid: rustix::process::geteuid().as_raw(),
            },
            _ => Self::Io {
                path,
                action,
                error: error.to_string(),
            },
        }
    }
}

/// What is found where something cannot be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unwritable {
    /// Nothing, and it cannot be created.
    Nothing,
    /// Nothing that anybody else needs: another owner harms nobody.
    Ours,
    /// What may belong to others.
    Foreign,
}

impl Unwritable {
    fn at(path: &Path) -> Self {
        if matches!(path.try_exists(), Ok(false)) {
            return Self::Nothing;
        }
        let is_ours =
            |name: &std::ffi::OsStr| name.to_str().is_some_and(super::directory::is_our_file);
        // Such as /srv or /mnt.
        let is_near_root = path
            .canonicalize()
            .is_ok_and(|path| path.components().count() <= 2);
        let holds_only_ours = match std::fs::read_dir(path) {
            Ok(mut entries) => entries.all(|entry| entry.is_ok_and(|it| is_ours(&it.file_name()))),
            // One of our files; or a folder that root has made for the witness, for itself alone.
            Err(_) if path.is_file() => path.file_name().is_some_and(is_ours),
            Err(_) => path.iter().any(|part| part == env!("CARGO_PKG_NAME")),
        };
        if holds_only_ours && !is_near_root {
            Self::Ours
        } else {
            Self::Foreign
        }
    }
}

impl DiskError {
    /// What has happened.
    fn fault(&self) -> String {
        match self {
            Self::InUse { path, process } => match process {
                Some(id) => format!("{} is in use by process {id}", path.display()),
                None => format!("{} is in use by another process", path.display()),
            },
            Self::NotWritable { path, uid, found } => match (path.display(), found) {
                (name, Unwritable::Nothing) => {
                    format!("{name} does not exist, and uid {uid} may not create it")
                }
                (name, _) => format!("{name} is not writable by uid {uid}"),
            },
            Self::ReadOnly { path } => format!("{} is read-only", path.display()),
            Self::Full { path } => format!("no space left for {}", path.display()),
            Self::NewerFormat { path, found, known } => format!(
                "{} was written by a newer pg-witness (format {found}; this version reads formats up to {known})",
                path.display()
            ),
            Self::Io {
                path,
                action,
                error,
            } => format!("cannot {action} {}: {error}", path.display()),
            Self::TooLarge { what, bytes, max } => {
                format!("{what} of {bytes} bytes exceeds the limit of {max} bytes")
            }
            Self::Order { what } => {
                format!("internal error: refused a write that would corrupt the Raft log: {what}")
            }
            Self::Stopped => "the Raft state on disk has already been closed".into(),
        }
    }

    /// What to do about it, in words that follow the fault.
    fn write_remedy(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = match self {
            Self::NotWritable {
                found: Unwritable::Foreign,
                ..
            } => {
                ", and other software may use it: set data_dir to a directory for pg-witness alone, such as /var/lib/pg-witness"
            }
            Self::NotWritable { path, uid, found } => {
                let command = container::on_host(path, |path| {
                    let word = shell_word(path);
                    if *found == Unwritable::Nothing {
                        format!("mkdir -p {word} && chown {uid} {word}")
                    } else {
                        format!("chown -R {uid} {word}")
                    }
                });
                return write!(f, ": run, as root: {command}");
            }
            Self::ReadOnly { .. } => {
                ": remount it read-write (after an I/O error, check the disk), or choose a data_dir that the service or container may write, such as /var/lib/pg-witness"
            }
            Self::Full { .. } => ": free some space, or raise the quota or file size limit",
            Self::NewerFormat { .. } => {
                ": upgrade pg-witness on this host, or use the `reset` command to start without that state"
            }
            Self::Io { .. } => "; if this persists, replace the disk",
            Self::InUse { .. } | Self::TooLarge { .. } | Self::Order { .. } | Self::Stopped => "",
        };
        f.write_str(remedy)
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.fault())?;
        match host::is_board() {
            true => Ok(()),
            false => self.write_remedy(f),
        }
    }
}

impl std::error::Error for DiskError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_gives_away_no_folder_of_others() {
        let folder = tempfile::tempdir().unwrap();
        let denied = |path: &Path| {
            let error = io::Error::from(Errno::ACCESS);
            DiskError::io(path, "create", &error).to_string()
        };
        let uid = rustix::process::geteuid().as_raw();
        let missing = folder.path().join("a b/raft");
        let word = format!("'{}'", missing.display());
        let told = denied(&missing);
        let remedy = format!("as root: mkdir -p {word} && chown {uid} {word}");
        assert!(told.ends_with(&remedy), "{told}");
        std::fs::write(folder.path().join("hard-state"), "").unwrap();
        let told = denied(folder.path());
        let remedy = format!("as root: chown -R {uid} {}", folder.path().display());
        assert!(told.ends_with(&remedy), "{told}");
        std::fs::write(folder.path().join("10.0.0.1:2222.journal"), "").unwrap();
        let scripts = tempfile::tempdir().unwrap();
        std::fs::write(scripts.path().join("reset-database.sh"), "").unwrap();
        let foreign = [".", "/", "/etc", "/var/lib", "/tmp", "/etc/passwd"].map(Path::new);
        for path in foreign.into_iter().chain([folder.path(), scripts.path()]) {
            let told = denied(path);
            assert!(told.starts_with('/') && !told.contains("chown"), "{told}");
        }
    }
}

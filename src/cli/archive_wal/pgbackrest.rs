//! Runs pgBackRest in child processes, which are abandoned if the storage hangs.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Seek as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fmt, thread};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};

use super::info::Info;
use super::rule::{LOCAL_POLL_INTERVAL, PUSH_TIME_MAX};

const PUSH_WITH_LOCK: &str = include_str!("push.sh");

/// The exit status of pgBackRest's `ArchiveDuplicateError`.
const EXIT_DUPLICATE: i32 = 45;

/// Returns `true` when a child process must be abandoned.
type MustEnd<'a> = &'a dyn Fn() -> bool;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum RunError {
    Interrupted,
    Duplicate,
    Failed(String),
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Interrupted => {
                f.write_str("pgBackRest has not finished in time, or the server is stopping")
            }
            Self::Duplicate => f.write_str("the archive has a different file of that name"),
            Self::Failed(why) => write!(f, "pgBackRest has failed: {why}"),
        }
    }
}

impl From<io::Error> for RunError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// pgBackRest for one stanza.
pub(super) struct Pgbackrest<'a> {
    stanza: &'a str,
}

impl<'a> Pgbackrest<'a> {
    pub(super) fn new(stanza: &'a str) -> Self {
        Self { stanza }
    }

    /// Archives the file `name` at `path`.
    pub(super) fn push(
        &self,
        path: &Path,
        name: &str,
        lock_dir: Option<&Path>,
        must_end: MustEnd<'_>,
    ) -> Result<(), RunError> {
        let mut command = limited();
        if let Some(directory) = lock_dir {
            // PostgreSQL retries after a second, so any living holder has been ended by then.
            let wait_s = PUSH_TIME_MAX.as_secs() - 1;
            command
                .args(["sh", "-c", PUSH_WITH_LOCK, "pg-witness"])
                .arg(directory.join(format!("{}-{name}.lock", self.stanza)))
                .arg(wait_s.to_string());
        }
        self.add_call(&mut command, &["archive-push".as_ref(), path.as_ref()]);
        run(&mut command, must_end)
    }

    pub(super) fn info(&self, must_end: MustEnd<'_>) -> Result<Info, RunError> {
        let json = self.output(&["--output=json", "info"], must_end)?;
        Info::parse(&json).map_err(RunError::Failed)
    }

    /// Returns the entries of a directory of the archive, one on each line.
    pub(super) fn list(
        &self,
        archive_id: &str,
        directory: &str,
        must_end: MustEnd<'_>,
    ) -> Result<String, RunError> {
        let path = format!("archive/{}/{archive_id}/{directory}", self.stanza);
        self.output(&["repo-ls", path.trim_end_matches('/')], must_end)
    }

    fn add_call(&self, command: &mut Command, args: &[&OsStr]) {
        let stanza = format!("--stanza={}", self.stanza);
        command.args(["pgbackrest", &stanza]).args(args);
    }

    fn output(&self, args: &[&str], must_end: MustEnd<'_>) -> Result<String, RunError> {
        // Unlike a pipe, a file needs no reader while the child runs.
        let file = memfd_create("pgbackrest", MemfdFlags::CLOEXEC).map_err(io::Error::from)?;
        let (mut file, mut command) = (File::from(file), limited());
        let logging = ["--log-level-console=off", "--log-level-stderr=error"];
        let args = Vec::from_iter(logging.iter().chain(args).map(OsStr::new));
        self.add_call(&mut command, &args);
        run(command.stdout(file.try_clone()?), must_end)?;
        file.rewind()?;
        Ok(io::read_to_string(file)?)
    }
}

/// Returns the beginning of a command that ends in time even if this process is killed. This process
/// normally ends it a second earlier.
fn limited() -> Command {
    let (mut command, limit_s) = (Command::new("timeout"), PUSH_TIME_MAX.as_secs() + 1);
    command.args(["-s", "KILL", &limit_s.to_string()]);
    command
}

fn run(command: &mut Command, must_end: MustEnd<'_>) -> Result<(), RunError> {
    let mut child = command.stdin(Stdio::null()).process_group(0).spawn()?;
    loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) if status.code() == Some(EXIT_DUPLICATE) => {
                return Err(RunError::Duplicate);
            }
            Some(status) => return Err(RunError::Failed(status.to_string())),
            None if must_end() => {
                // A process that waits for hung storage may not exit, so its exit is not awaited.
                let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
                return Err(RunError::Interrupted);
            }
            None => thread::sleep(LOCAL_POLL_INTERVAL),
        }
    }
}

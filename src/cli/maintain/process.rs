//! Runs other commands so that they outlive the operator's terminal.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, thread};

use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::terminal::{self, Stream};
use crate::reactor::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time for copying the last output. A daemon that the command has started can keep the pipe open.
const OUTPUT_TIME: Duration = Duration::from_secs(1);

/// The exit status of a command that has done its work and left the host intact, but reports a problem. No
/// common program uses it.
const EXIT_PROBLEM: i32 = 113;

/// The end of a command's output that is searched for its last line.
const TAIL_BYTES: usize = 1024;

/// The reason why a command has not simply succeeded.
#[derive(Debug)]
pub(super) enum CommandError {
    /// The command has exited with [`EXIT_PROBLEM`], after this last line on its standard error.
    Problem(String),
    Failed(String),
}

impl From<CommandError> for String {
    fn from(error: CommandError) -> Self {
        let (CommandError::Problem(why) | CommandError::Failed(why)) = error;
        why
    }
}

/// The requests to stop. A hangup is none.
pub(super) struct Interrupts {
    requested: Arc<AtomicBool>,
    /// Set by a Ctrl-C that has not been passed on.
    keyboard: Arc<AtomicBool>,
    hangup: Arc<AtomicBool>,
}

impl Interrupts {
    pub(super) fn listen() -> io::Result<Self> {
        let [requested, keyboard, hangup] = <[Arc<AtomicBool>; 3]>::default();
        for (signal, flag) in [
            (SIGHUP, &hangup),
            (SIGTERM, &requested),
            (SIGINT, &requested),
            (SIGINT, &keyboard),
        ] {
            signal_hook::flag::register(signal, Arc::clone(flag))?;
        }
        Ok(Self {
            requested,
            keyboard,
            hangup,
        })
    }

    /// Returns `true` if SIGINT or SIGTERM has arrived.
    pub(super) fn have_arrived(&self) -> bool {
        self.requested.load(Ordering::Relaxed)
    }

    /// Returns `true` if the terminal has been lost.
    pub(super) fn has_hung_up(&self) -> bool {
        self.hangup.load(Ordering::Relaxed)
    }

    pub(super) fn forget(&self) {
        self.requested.store(false, Ordering::Relaxed);
    }

    /// Sends a Ctrl-C on to the process group of a command.
    pub(super) fn pass_on(&self, group: Pid) {
        if self.keyboard.swap(false, Ordering::Relaxed) {
            let _ = kill_process_group(group, Signal::INT);
        }
    }

    /// Ends the process group of a command that changes nothing, if a signal has arrived.
    pub(super) fn terminate(&self, group: Pid) {
        if self.have_arrived() {
            let _ = kill_process_group(group, Signal::TERM);
        }
    }
}

/// Runs a command in its own session, which no signal from the terminal or to our process group reaches.
/// Its output passes through this process, so a lost terminal blocks and fails none of its writes. `meanwhile` is
/// called repeatedly with its process group.
pub(super) fn run(
    words: &[impl AsRef<OsStr>],
    input: Stdio,
    mut meanwhile: impl FnMut(Pid),
) -> Result<(), CommandError> {
    let name = words
        .first()
        .map(AsRef::as_ref)
        .unwrap_or_default()
        .display();
    let failed = |error| CommandError::Failed(format!("cannot run {name} with setsid: {error}"));
    let mut command = Command::new("setsid");
    command.arg("--").args(words).stdin(input);
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let copies = [
        thread::spawn(|| stdout.map(|it| copy(it, Stream::Output))),
        thread::spawn(|| stderr.map(|it| copy(it, Stream::Errors))),
    ];
    let status = loop {
        if let Some(status) = child.try_wait().map_err(failed)? {
            break status;
        }
        meanwhile(Pid::from_child(&child));
        thread::sleep(POLL_INTERVAL);
    };
    let ended = Instant::now();
    while !copies.iter().all(thread::JoinHandle::is_finished) && ended.elapsed() < OUTPUT_TIME {
        thread::sleep(POLL_INTERVAL);
    }
    let failure = format!("{name} has failed ({status})");
    match status.code() {
        Some(0) => Ok(()),
        Some(EXIT_PROBLEM) => {
            let [_, errors] = copies;
            let tail = errors.is_finished().then(|| errors.join().ok().flatten());
            let tail = tail.flatten().unwrap_or_default();
            let line = tail.lines().rfind(|it| !it.trim().is_empty());
            Err(CommandError::Problem(line.map_or(failure, Into::into)))
        }
        _ => Err(CommandError::Failed(failure)),
    }
}

/// Reads to the end, also if nothing can be written. Returns the last [`TAIL_BYTES`].
fn copy(mut from: impl Read, to: Stream) -> String {
    let (mut buffer, mut tail) = ([0; 4096], Vec::new());
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let bytes = buffer.get(..length).unwrap_or_default();
        terminal::write(to, bytes);
        tail.extend_from_slice(bytes);
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
    }
    String::from_utf8_lossy_owned(tail)
}

/// Returns the answer of `systemctl` to a question such as `is-active`. It is no without systemd.
pub(super) fn unit_is(question: &str, unit: &str) -> bool {
    let mut command = Command::new("systemctl");
    let answer = command.args([question, "--quiet", unit]).output();
    answer.is_ok_and(|it| it.status.success())
}

/// Returns `true` if a shell would find an executable of this name.
pub(super) fn exists(name: &OsStr) -> bool {
    let is_executable = |file: &Path| {
        let found = file.metadata();
        found.is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    if name.as_encoded_bytes().contains(&b'/') {
        return is_executable(Path::new(name));
    }
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|it| is_executable(&it.join(name)))
}

//! `pg-witness watch-shutdown`: Patroni's `before_stop`. It aborts a shutdown of PostgreSQL that waits
//! for a lost standby, so that an old primary can rejoin, and ends the logical WAL senders that delay a
//! shutdown for nothing. Unless [`request`] is enabled, it never touches a server that is not stopping.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use self::rule::{Child, ShutdownWatch, Step};
use self::senders::{SenderWatch, Usage};
use super::failure::Failure;
use super::output::print;
use crate::config::PatroniAccess;
use crate::reactor::{self, Instant, Timer};

mod processes;
mod request;
mod rule;
mod senders;
mod sockets;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `file` is Patroni's configuration.
pub(super) fn main(file: &Path, is_foreground: bool) -> Result<(), Failure> {
    let lock_file = PatroniAccess::read(file)?.data_dir.join("postmaster.pid");
    if is_foreground {
        let watched = match request::hook() {
            Some(hook) => reactor::block_on(request::stop_and_watch(&lock_file, hook)),
            None => reactor::block_on(watch(&lock_file)),
        };
        return watched.map_err(Failure::Failed);
    }
    let deadline = reactor::block_on(request::deadline(file));
    // Patroni waits for this process, so only the child touches the data directory, whose disk may hang.
    let child = std::env::current_exe().and_then(|binary| {
        let mut command = Command::new(binary);
        command
            .args(["watch-shutdown", "--foreground"])
            .arg(file)
            .envs(deadline.map(|_| (request::HOOK_PID, std::process::id().to_string())))
            .stdin(Stdio::null())
            .spawn()
    });
    let child = child.map_err(|error| {
        Failure::Failed(format!("cannot start the background process: {error}"))
    })?;
    if let Some(end) = deadline {
        reactor::block_on(request::await_exit(child, end));
    }
    Ok(())
}

/// Returns when the postmaster has exited, was aborted, or is not being stopped.
async fn watch(lock_file: &Path) -> Result<(), String> {
    let (mut shutdown, mut watched) = (ShutdownWatch::new(Instant::now()), None);
    let mut senders = LogicalSenders::default();
    while let Some((postmaster, text)) = read_lock_file(lock_file)?
        && *watched.get_or_insert(postmaster) == postmaster
        && test_kill_process(postmaster).is_ok()
    {
        let children =
            rule::is_stopping(&text).then(|| processes::children(postmaster.as_raw_pid()));
        if let Some(children) = &children {
            senders.end_idle(postmaster.as_raw_pid(), children);
        }
        match shutdown.observe(children.as_deref(), Instant::now()) {
            Step::Wait => _ = Timer::after(POLL_INTERVAL).await,
            Step::Leave => break,
            Step::Abort(backend) => {
                kill_process(postmaster, Signal::QUIT)
                    .map_err(|error| format!("cannot signal the postmaster: {error}"))?;
                print(&format!(
                    "pg-witness: aborted the shutdown of PostgreSQL, because a session waits for a lost standby: process {backend}\n"
                ));
                break;
            }
        }
    }
    Ok(())
}

/// The logical WAL senders of one shutdown.
#[derive(Default)]
struct LogicalSenders {
    watch: SenderWatch,
    checkpointer: Option<Usage>,
    /// The senders whose counters were unreadable at the last attempt, which also happens during an exit.
    unreadable: BTreeSet<i32>,
    ended: BTreeSet<i32>,
    reported: BTreeSet<i32>,
}

impl LogicalSenders {
    fn end_idle(&mut self, postmaster: i32, children: &[Child]) {
        let plugin = |pid| processes::output_plugin(pid, postmaster);
        let logical = rule::logical_senders(children, plugin);
        if logical.is_empty() {
            return;
        }
        let (connections, mut senders) = (sockets::connections(), BTreeMap::new());
        let unreadable = std::mem::take(&mut self.unreadable);
        for pid in logical {
            if let Some(sender) = processes::sender(pid, &connections) {
                senders.insert(pid, sender);
            } else if self.unreadable.insert(pid) && unreadable.contains(&pid) {
                self.report(pid, "cannot read the counters of a logical WAL sender, which may delay the shutdown");
            }
        }
        let checkpointer = rule::checkpointer(children).and_then(processes::usage);
        let before = std::mem::replace(&mut self.checkpointer, checkpointer);
        let is_complete =
            rule::is_wal_complete(children, before.as_ref().zip(self.checkpointer.as_ref()));
        let idle = self.watch.observe(senders, is_complete, Instant::now());
        self.ended.extend(idle);
        // If the socket is full, the error message after the first signal blocks until another one.
        for (pid, _) in children {
            let ended = Pid::from_raw(*pid).filter(|_| self.ended.contains(pid));
            if ended.is_some_and(|it| kill_process(it, Signal::TERM).is_ok()) {
                self.report(
                    *pid,
                    "ended a logical WAL sender that delayed the shutdown, and sent nothing new",
                );
            }
        }
    }

    fn report(&mut self, pid: i32, event: &str) {
        if self.reported.insert(pid) {
            print(&format!("pg-witness: {event}: process {pid}\n"));
        }
    }
}

/// Returns the postmaster and the text of `postmaster.pid`. A single-user server writes a negative ID.
fn read_lock_file(file: &Path) -> Result<Option<(Pid, String)>, String> {
    let text = match fs::read(file) {
        Ok(bytes) => String::from_utf8_lossy_owned(bytes),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            let file = file.display();
            return Err(format!(
                "cannot read {file}: {error}; run this command as Patroni's user"
            ));
        }
    };
    let pid = text.lines().next().and_then(|it| it.parse().ok());
    Ok(pid
        .filter(|it| *it > 0)
        .and_then(Pid::from_raw)
        .zip(Some(text)))
}

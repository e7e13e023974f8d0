//! `pg-witness watch-shutdown`: Patroni's `before_stop`. It aborts a shutdown of PostgreSQL that waits
//! for a lost standby, so that an old primary can rejoin. It never stops a server that is not stopping.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use self::rule::{Child, ShutdownWatch, Step};
use super::failure::Failure;
use super::output::print;
use crate::config::PatroniAccess;
use crate::reactor::{self, Instant, Timer};

mod rule;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `file` is Patroni's configuration.
pub(super) fn main(file: &Path, is_foreground: bool) -> Result<(), Failure> {
    let lock_file = PatroniAccess::read(file)?.data_dir.join("postmaster.pid");
    if is_foreground {
        return reactor::block_on(watch(&lock_file)).map_err(Failure::Failed);
    }
    // Patroni waits for this process, so only the child touches the data directory, whose disk may hang.
    let child = std::env::current_exe().and_then(|binary| {
        let mut command = Command::new(binary);
        command
            .args(["watch-shutdown", "--foreground"])
            .arg(file)
            .stdin(Stdio::null())
            .spawn()
    });
    child
        .map(drop)
        .map_err(|error| Failure::Failed(format!("cannot start the background process: {error}")))
}

/// Returns when the postmaster has exited, was aborted, or is not being stopped.
async fn watch(lock_file: &Path) -> Result<(), String> {
    let (mut shutdown, mut watched) = (ShutdownWatch::new(Instant::now()), None);
    while let Some((postmaster, text)) = read_lock_file(lock_file)?
        && *watched.get_or_insert(postmaster) == postmaster
        && test_kill_process(postmaster).is_ok()
    {
        match shutdown.observe(&text, || children(postmaster), Instant::now()) {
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

/// Returns the postmaster and the text of `postmaster.pid`. A single-user server writes a negative ID.
fn read_lock_file(file: &Path) -> Result<Option<(Pid, String)>, String> {
    let text = match fs::read(file) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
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

/// Scans all processes, because not every kernel has `/proc/PID/task/PID/children`.
fn children(parent: Pid) -> Vec<Child> {
    let parent = parent.as_raw_nonzero().to_string();
    let child = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        let (_, fields) = stat.rsplit_once(") ")?;
        fields.split(' ').nth(1).filter(|it| *it == parent)?;
        let title = fs::read(entry.path().join("cmdline")).ok()?;
        Some((pid, String::from_utf8_lossy(&title).replace('\0', " ")))
    };
    fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(child)
        .collect()
}

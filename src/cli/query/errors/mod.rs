//! Quotes the errors that Patroni and PostgreSQL have logged since this host's server became faulty, and
//! names any work in progress. Only the command reads a log, with its caller's rights, and nothing depends on
//! the result.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use self::select::{LogSource, Since};
use crate::config::{DEFAULT_PATRONI_FILE, PatroniServer};
use crate::reactor::{self, Instant};
use crate::util::format::shown;

mod harmless;
mod patroni;
mod postgres;
mod select;
#[cfg(test)]
mod tests;
mod work;

/// The time for reading all logs.
const READ_TIME: Duration = Duration::from_millis(1800);

/// The newest lines of the journal, and bytes of a log file, that are searched.
const JOURNAL_LINES: &str = "5000";
const LOG_BYTES_MAX: u64 = 2 << 20;

/// Returns `true` if this host may have a server, so that a fault of it is worth looking up.
pub(super) fn may_have_server() -> bool {
    Path::new(DEFAULT_PATRONI_FILE)
        .parent()
        .is_some_and(Path::exists)
}

/// Returns the paragraph about a fault that began `age` ago.
pub(super) fn paragraph(age: Duration) -> String {
    let since = format!(
        "@{}",
        reactor::wall_clock()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default()
            .saturating_sub(age)
            .as_secs()
    );
    let (sender, results) = mpsc::channel();
    // A read from a hung disk cannot be interrupted, so each has a thread that the process abandons.
    for read in [from_journal, from_log_file] {
        let (sender, since) = (sender.clone(), since.clone());
        thread::spawn(move || sender.send(read(&since)));
    }
    drop(sender);
    let work = work::in_progress().map(|it| format!("\n{it} is in progress on this host.\n"));
    let work = work.unwrap_or_default();
    let (began, mut lines) = (Instant::now(), Vec::new());
    let mut places = vec![format!("journalctl -u patroni --since {since}")];
    while let Ok((found, file)) = results.recv_timeout(READ_TIME.saturating_sub(began.elapsed())) {
        lines.extend(found);
        places.extend(file.map(|it| shown(&it.to_string_lossy())));
    }
    let places = places.join(", and ");
    if lines.is_empty() {
        return format!(
            "{work}\nNo error of Patroni or PostgreSQL on this host can be quoted. As root, look in\n{places}\n"
        );
    }
    let lines = String::from_iter(lines.iter().map(|it| format!("  {it}\n")));
    format!(
        "{work}\nThe latest errors of Patroni and PostgreSQL on this host:\n{lines}The whole log is in {places}\n"
    )
}

/// The selected lines, and the file that they are from.
type Found = (Vec<String>, Option<PathBuf>);

fn from_journal(since: &str) -> Found {
    let unit = ["-u", "patroni", "--since", since, "-n", JOURNAL_LINES];
    // Before systemd 254, `-n` with `--since` selects the oldest lines, unless the order is reversed.
    let newest_first = output(
        "journalctl",
        &[&unit[..], &["-r", "-o", "cat", "-q", "--no-pager"]].concat(),
    );
    let text = Vec::from_iter(newest_first.lines().rev()).join("\n");
    (
        select::errors(&text, LogSource::Journal, &local_time(since)),
        None,
    )
}

/// With `logging_collector`, PostgreSQL names its log file in `current_logfiles`.
fn from_log_file(since: &str) -> Found {
    let file = || {
        let directory = PatroniServer::read(Path::new(DEFAULT_PATRONI_FILE))?.data_dir?;
        let names = tail(&directory.join("current_logfiles"))?;
        let name = names.lines().find_map(|it| it.strip_prefix("stderr "))?;
        Some(directory.join(name))
    };
    let file = file();
    let text = file.as_deref().and_then(tail).unwrap_or_default();
    (
        select::errors(&text, LogSource::File, &local_time(since)),
        file,
    )
}

/// Returns the whole lines at the end of a file.
fn tail(path: &Path) -> Option<String> {
    let length = fs::metadata(path).ok().filter(fs::Metadata::is_file)?.len();
    let (mut file, mut bytes) = (File::open(path).ok()?, Vec::new());
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_BYTES_MAX)))
        .ok()?;
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let partial_lines = usize::from(length > LOG_BYTES_MAX);
    Some(text.split_inclusive('\n').skip(partial_lines).collect())
}

/// Only the C library knows this host's time zone.
fn local_time(since: &str) -> Since {
    let date = |options| {
        output("date", &[options, since, "+%F %T %Z"])
            .trim()
            .to_owned()
    };
    Since {
        local: date("-d"),
        utc: date("-ud"),
    }
}

/// Returns the output of a program, which ends by itself if it takes too long.
fn output(program: &str, arguments: &[&str]) -> String {
    let mut command = Command::new("timeout");
    let command = command.args(["-s", "KILL", "2", program]).args(arguments);
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    let mut bytes = Vec::new();
    if let Ok(mut child) = child {
        let _ = child
            .stdout
            .take()
            .map(|it| it.take(LOG_BYTES_MAX).read_to_end(&mut bytes));
        let _ = child.wait();
    }
    String::from_utf8_lossy_owned(bytes)
}

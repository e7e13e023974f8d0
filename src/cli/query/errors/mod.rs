//! Quotes the errors that Patroni and PostgreSQL have logged since this host's server became faulty, and
//! names any work in progress. Only the command reads a log, with its caller's rights, and nothing depends on
//! the result.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{LazyLock, mpsc};
use std::thread;
use std::time::Duration;

use self::select::{LogSource, Since};
use self::translation::Dictionary;
use super::report::LocalFault;
use crate::config::{DEFAULT_PATRONI_FILE, PatroniServer};
use crate::host::paths::TASKS_DIRECTORY;
use crate::reactor::{self, Instant};
use crate::util::format::shown;

mod catalogs;
mod harmless;
mod patroni;
mod postgres;
mod remedy;
mod select;
mod structured;
#[cfg(test)]
mod tests;
mod translation;
mod work;

/// The time for reading all logs.
const READ_TIME: Duration = Duration::from_millis(1800);

/// The newest lines of the journal, and bytes of a log file, that are searched.
const JOURNAL_LINES: &str = "5000";
const LOG_BYTES_MAX: u64 = 2 << 20;

static DATA_DIRECTORY: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| PatroniServer::read(Path::new(DEFAULT_PATRONI_FILE))?.data_dir);
static CATALOGS: LazyLock<Vec<Vec<u8>>> =
    LazyLock::new(|| catalogs::read(DATA_DIRECTORY.as_deref()));
static DICTIONARY: LazyLock<Dictionary<'_>> = LazyLock::new(|| Dictionary::new(&CATALOGS));

/// Returns `true` if this host may have a server, so that a fault of it is worth looking up.
pub(super) fn may_have_server() -> bool {
    Path::new(DEFAULT_PATRONI_FILE)
        .parent()
        .is_some_and(Path::exists)
}

/// Returns the paragraph about a fault of this host's server.
pub(super) fn paragraph(fault: LocalFault) -> String {
    let since = format!(
        "@{}",
        reactor::wall_clock()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default()
            .saturating_sub(fault.age)
            .as_secs()
    );
    let (sender, results) = mpsc::channel();
    // A read from a hung disk cannot be interrupted, so each has a thread that the process abandons.
    for source in [LogSource::Journal, LogSource::File] {
        let (sender, since) = (sender.clone(), since.clone());
        thread::spawn(move || search(source, &since, &sender));
    }
    drop(sender);
    let work = work::in_progress().map(|it| format!("\n{it} is in progress on this host.\n"));
    let work = work.unwrap_or_default();
    let began = Instant::now();
    let next = || {
        results
            .recv_timeout(READ_TIME.saturating_sub(began.elapsed()))
            .ok()
    };
    let latest = BTreeMap::from_iter(std::iter::from_fn(next));
    let (mut lines, mut places) = (
        Vec::new(),
        vec![format!("journalctl -u patroni --since {since}")],
    );
    for (found, file) in latest.into_values() {
        lines.extend(found);
        places.extend(file.map(|it| shown(&it.to_string_lossy())));
    }
    let places = places.join(", and ");
    if lines.is_empty() {
        return format!(
            "{work}\nNo error of Patroni or PostgreSQL on this host can be quoted. As root, look in\n{places}\n"
        );
    }
    // During a major upgrade, the old standby must keep its directory.
    let has_task = fs::read_dir(TASKS_DIRECTORY).is_ok_and(|mut it| it.next().is_some());
    let directory = LazyLock::get(&DATA_DIRECTORY).and_then(Option::as_deref);
    let directory = directory.filter(|_| fault.has_other_primary && work.is_empty() && !has_task);
    let remedy = directory.and_then(|it| remedy::of_standby(&lines, it));
    let remedy = remedy.unwrap_or_default();
    let lines = String::from_iter(lines.iter().map(|it| format!("  {it}\n")));
    format!(
        "{work}\nThe latest errors of Patroni and PostgreSQL on this host:\n{lines}The whole log is in {places}\n{remedy}"
    )
}

/// The selected lines, and the file that they are from.
type Found = (Vec<String>, Option<PathBuf>);

/// Sends the errors of a log, and then again with translations. A busy host may not read the catalogs in time.
fn search(source: LogSource, since: &str, sender: &mpsc::Sender<(LogSource, Found)>) -> Option<()> {
    let (log, file) = match source {
        LogSource::Journal => (journal(since), None),
        LogSource::File => log_file().map(|(log, file)| (log, Some(file)))?,
    };
    let since = local_time(since);
    let send = |dictionary: &Dictionary<'_>| {
        let found = select::errors(&log, source, &since, dictionary);
        sender.send((source, (found, file.clone()))).ok()
    };
    send(&Dictionary::default())?;
    send(&DICTIONARY)
}

fn journal(since: &str) -> String {
    let unit = ["-u", "patroni", "--since", since, "-n", JOURNAL_LINES];
    // Before systemd 254, `-n` with `--since` selects the oldest lines, unless the order is reversed.
    let newest_first = output(
        "journalctl",
        &[&unit[..], &["-r", "-o", "cat", "-q", "--no-pager"]].concat(),
    );
    Vec::from_iter(newest_first.lines().rev()).join("\n")
}

/// With `logging_collector`, PostgreSQL names the format and the path of its log file in `current_logfiles`.
fn log_file() -> Option<(String, PathBuf)> {
    let directory = DATA_DIRECTORY.as_ref()?;
    let names = tail(&directory.join("current_logfiles"))?;
    let (destination, name) = names.lines().next()?.split_once(' ')?;
    let file = directory.join(name);
    Some((
        structured::plain(destination, tail(&file).unwrap_or_default()),
        file,
    ))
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

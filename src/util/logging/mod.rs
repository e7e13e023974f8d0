//! Log lines to standard error: in systemd's journal with their priority, elsewhere with
//! the time (`format`). Our own records are written at the configured level, those of
//! other crates from warnings on, because openraft logs much at info that no operator
//! needs. The last hundred records that matter are kept in memory for the page and the
//! commands ([`ring`]). Lines that others can cause are counted and thinned ([`throttle`]).

use std::collections::BTreeSet;
use std::io::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError, RwLock};

use env_logger::{Builder, Logger, Target};
use log::{Level, LevelFilter, Log, Metadata, Record};
use rustix::fs::fstat;

pub use self::format::LogFormat;
use self::format::LogLine;
use self::ring::{Event, KeptEvent, Ring};
use crate::reactor;

mod format;
pub(crate) mod ring;
pub(crate) mod throttle;
mod utc;

pub use self::utc::{utc, utc_seconds};

static RING: Mutex<Ring> = Mutex::new(Ring::new());

/// The least important level that is written out.
static WRITTEN: AtomicUsize = AtomicUsize::new(0);

/// How records are written, and the names of the clusters that they may be about.
static STYLE: RwLock<Destination> = RwLock::new(Destination {
    format: LogFormat::Text,
    clusters: BTreeSet::new(),
});

struct Destination {
    format: LogFormat,
    clusters: BTreeSet<String>,
}

impl Destination {
    /// The cluster that a message is about, and the rest of it: such a message begins
    /// with the cluster's name and a colon.
    fn split<'a>(&self, message: &'a str) -> (Option<&'a str>, &'a str) {
        match message.split_once(": ") {
            Some((name, rest)) if self.clusters.contains(name) => (Some(name), rest),
            _ => (None, message),
        }
    }
}

/// The events after number `after` that are still kept, oldest first.
pub fn events(after: u64) -> Vec<Event> {
    let ring = RING.lock().unwrap_or_else(PoisonError::into_inner);
    ring.after(after)
}

/// The last `count` events as they are kept, oldest first.
pub fn kept(count: usize) -> Vec<KeptEvent> {
    let ring = RING.lock().unwrap_or_else(PoisonError::into_inner);
    ring.newest(count)
}

/// Merges PID 1's events into ours, each once and with its own time.
pub fn take_in(board: Vec<KeptEvent>) {
    let mut ring = RING.lock().unwrap_or_else(PoisonError::into_inner);
    ring.take_in(board);
}

/// The wall clock, RFC 3339.
pub fn now() -> String {
    utc(reactor::wall_clock())
}

fn keep(level: Level, message: &str) {
    let mut ring = RING.lock().unwrap_or_else(PoisonError::into_inner);
    ring.keep(reactor::wall_clock(), level, message);
}

/// Keeps records up to `INFO` in memory at any configured level, and writes those that it
/// enables.
struct Tee(Logger);

impl Log for Tee {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.0.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        if !self.0.matches(record) {
            return;
        }
        if record.level() <= Level::Info {
            keep(record.level(), &record.args().to_string());
        }
        if record.level() as usize <= WRITTEN.load(Ordering::Relaxed) {
            self.0.log(record);
        }
    }

    fn flush(&self) {
        self.0.flush();
    }
}

/// Starts logging. A second call changes the level only.
pub fn start(level: LevelFilter) {
    let journal = is_journal(std::env::var("JOURNAL_STREAM").ok().as_deref());
    let logger = Builder::new()
        .target(Target::Stderr)
        .filter_level(LevelFilter::Warn)
        // A prefix: `pg_witness_board` has it too.
        .filter_module(env!("CARGO_CRATE_NAME"), LevelFilter::Trace)
        .format(move |out, record| {
            let style = STYLE.read().unwrap_or_else(PoisonError::into_inner);
            let message = record.args().to_string();
            let (cluster, message) = style.split(&message);
            let entry = LogLine {
                time: reactor::wall_clock(),
                level: record.level(),
                target: record.target(),
                cluster,
                message,
            };
            out.write_all(entry.line(style.format, journal).as_bytes())
        })
        .build();
    // Fails when logging was started before, as tests do.
    drop(log::set_boxed_logger(Box::new(Tee(logger))));
    set_level(level);
}

/// Changes the level at run time (SIGHUP).
pub fn set_level(level: LevelFilter) {
    WRITTEN.store(level as usize, Ordering::Relaxed);
    log::set_max_level(level.max(LevelFilter::Info));
}

/// Changes the format at run time. `clusters` are the names that messages begin with.
pub fn set_format(format: LogFormat, clusters: impl IntoIterator<Item = String>) {
    let style = Destination {
        format,
        clusters: clusters.into_iter().collect(),
    };
    *STYLE.write().unwrap_or_else(PoisonError::into_inner) = style;
}

/// Returns `true` if standard error is connected to the journal. The environment variable alone
/// is not proof, because a service's child on a terminal inherits it (`systemd.exec(5)`).
fn is_journal(stream: Option<&str>) -> bool {
    let Some((device, inode)) = stream.and_then(|stream| stream.split_once(':')) else {
        return false;
    };
    fstat(std::io::stderr())
        .is_ok_and(|stat| device == stat.st_dev.to_string() && inode == stat.st_ino.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_about_the_cluster_that_it_begins_with() {
        let style = Destination {
            format: LogFormat::Json,
            clusters: BTreeSet::from(["orders".into()]),
        };
        for (message, expected) in [
            ("orders: new leader: a", (Some("orders"), "new leader: a")),
            ("http: orders: x", (None, "http: orders: x")),
            ("orders", (None, "orders")),
        ] {
            assert_eq!(style.split(message), expected);
        }
    }

    #[test]
    fn an_inherited_variable_is_no_journal() {
        assert!(!is_journal(None));
        assert!(!is_journal(Some("8:1")));
        let stat = fstat(std::io::stderr()).unwrap();
        assert!(is_journal(Some(&format!(
            "{}:{}",
            stat.st_dev, stat.st_ino
        ))));
    }
}

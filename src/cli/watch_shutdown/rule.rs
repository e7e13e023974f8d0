//! Interprets the process titles of a stopping PostgreSQL, and decides whether it is blocked permanently. Pure.
//!
//! A session that exits drops its temporary tables, and that commit waits for the synchronous standby.
//! The session has already handled its signal, and a stopping server accepts no new standby, so nothing
//! ends the wait. A timer alone would also abort a long checkpoint or a busy archiver.

use std::collections::BTreeSet;
use std::time::Duration;

use super::senders::Usage;
use crate::reactor::Instant;

/// How long the same sessions must wait, while the archiver makes no progress.
const BLOCKED_TIME: Duration = Duration::from_secs(2);

/// How long the shutdown may take to begin. Patroni may have exited before it sent the signal.
const SIGNAL_TIME_MAX: Duration = Duration::from_secs(60);

/// A child of the postmaster: its process ID and its title.
pub(super) type Child = (i32, String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    /// The server is not being stopped.
    Leave,
    /// Request an immediate shutdown, because the backend with this process ID blocks the current one.
    Abort(i32),
}

/// The way in which a WAL sender got an output plugin of logical decoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OutputPlugin {
    Loaded,
    /// A physical sender has that library too, and may run its hooks.
    Preloaded,
}

/// Returns `true` if the text of `postmaster.pid` shows a shutdown.
pub(super) fn is_stopping(lock_file: &str) -> bool {
    lock_file.lines().nth(7).map(str::trim) == Some("stopping")
}

/// Returns the senders that decode WAL. The title alone does not tell: a physical sender has the same one
/// until it has sent something, and always without `update_process_title`.
pub(super) fn logical_senders(
    children: &[Child],
    plugin: impl Fn(i32) -> Option<OutputPlugin>,
) -> Vec<i32> {
    let logical = children.iter().filter(|(pid, title)| match *words(title) {
        ["walsender", .., "streaming", _] => false,
        ["walsender", .., "START_REPLICATION"] => plugin(*pid).is_some(),
        ["walsender", ..] => plugin(*pid) == Some(OutputPlugin::Loaded),
        _ => false,
    });
    logical.map(|(pid, _)| *pid).collect()
}

pub(super) fn checkpointer(children: &[Child]) -> Option<i32> {
    let mut all = children.iter();
    let found = all.find(|(_, title)| matches!(*words(title), ["checkpointer", ..]));
    found.map(|(pid, _)| *pid)
}

/// Returns `true` if the shutdown has reached its wait for the senders: all sessions have exited, and an
/// earlier checkpoint has ended. `checkpointer` has the last two observations of that process.
pub(super) fn is_wal_complete(children: &[Child], checkpointer: Option<(&Usage, &Usage)>) -> bool {
    let outlasts_sessions = |(_, title): &Child| match *words(title) {
        ["walsender" | "checkpointer" | "archiver" | "logger", ..]
        | ["stats", "collector"]
        | ["io", "worker", ..] => true,
        // A connection that is being refused has the postmaster's command line.
        _ => !title.starts_with("postgres: "),
    };
    let is_writing = |(before, now): (&Usage, &Usage)| {
        now.waits_for_disk || now.written_bytes > before.written_bytes
    };
    children.iter().all(outlasts_sessions) && !checkpointer.is_some_and(is_writing)
}

/// Returns the words of a title after "postgres: CLUSTER_NAME: ".
fn words(title: &str) -> Vec<&str> {
    let own = title.rsplit(": ").next().unwrap_or_default();
    own.split_whitespace().collect()
}

/// The state of a server in which no process can end the wait for the standby.
#[derive(Debug, PartialEq, Eq)]
struct Blockage {
    backends: BTreeSet<i32>,
    /// The title of the archiver, which changes with each segment.
    archiver: Option<String>,
}

impl Blockage {
    fn of(children: &[Child]) -> Option<Self> {
        let (mut backends, mut archiver) = (BTreeSet::new(), None);
        for (pid, title) in children {
            match *words(title) {
                [.., "waiting", "for", lsn] if lsn.contains('/') => _ = backends.insert(*pid),
                [.., "streaming", _] | ["archiver", .., "archiving", _] => return None,
                ["archiver", ..] => archiver = Some(title.clone()),
                _ => {}
            }
        }
        (!backends.is_empty()).then_some(Self { backends, archiver })
    }
}

/// The observations of one postmaster.
#[derive(Debug)]
pub(super) struct ShutdownWatch {
    began: Instant,
    blocked: Option<(Blockage, Instant)>,
}

impl ShutdownWatch {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            began: now,
            blocked: None,
        }
    }

    /// Decides from the postmaster's children, which are `None` unless it is stopping.
    pub(super) fn observe(&mut self, children: Option<&[Child]>, now: Instant) -> Step {
        let Some(children) = children else {
            let is_late = now >= self.began + SIGNAL_TIME_MAX;
            return if is_late { Step::Leave } else { Step::Wait };
        };
        let before = self.blocked.take();
        self.blocked = Blockage::of(children).map(|blockage| {
            before
                .filter(|(it, _)| *it == blockage)
                .unwrap_or((blockage, now))
        });
        let lasting = self
            .blocked
            .as_ref()
            .filter(|(_, since)| now >= *since + BLOCKED_TIME);
        lasting
            .and_then(|(it, _)| it.backends.first())
            .map_or(Step::Wait, |pid| Step::Abort(*pid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAITS: &str = "app shop 10.0.4.1(40112) idle waiting for 0/3000060";

    /// Returns the first decision within ten minutes, and its time. `#` in a title stands for that time.
    fn decision(status: &str, titles: &[&str], first_pid: fn(i32) -> i32) -> Option<(i32, Step)> {
        let lock_file = format!("41\n/data\n1790000000\n5432\n/run\n*\n  5 6\n{status:8}\n");
        let start = Instant::now();
        let mut watch = ShutdownWatch::new(start);
        (0..600_i32).find_map(|second| {
            let title = |it: &&str| {
                format!(
                    "postgres: archiver: {}  ",
                    it.replace('#', &second.to_string())
                )
            };
            let children = Vec::from_iter((first_pid(second)..).zip(titles.iter().map(title)));
            let children = is_stopping(&lock_file).then_some(&*children);
            let now = start + Duration::from_secs(second.unsigned_abs().into());
            Some((second, watch.observe(children, now))).filter(|it| it.1 != Step::Wait)
        })
    }

    #[test]
    fn shutdown_is_aborted_only_if_nothing_can_end_the_wait_and_the_archiver_rests() {
        for (titles, is_aborted) in [
            (&[WAITS, "checkpointer"][..], true),
            (&[WAITS, "archiver"], true),
            (&[WAITS, "archiver last was 0001"], true),
            (&[WAITS, "archiver failed on 0001"], true),
            (
                &[WAITS, "walsender cdc shop 10.0.4.2(1) START_REPLICATION"],
                true,
            ),
            (&[WAITS, "archiver archiving 0001"], false),
            (&[WAITS, "archiver last was 000#"], false),
            (
                &[
                    WAITS,
                    "walsender replicator 10.0.2.1(1) streaming 0/3000060",
                ],
                false,
            ),
            (&["checkpointer performing shutdown checkpoint"], false),
            (&["startup waiting for 000000010000000000000003"], false),
        ] {
            let expected = is_aborted.then_some((2, Step::Abort(50)));
            assert_eq!(decision("stopping", titles, |_| 50), expected, "{titles:?}");
        }
    }

    #[test]
    fn short_waits_of_different_backends_do_not_add_up() {
        assert_eq!(decision("stopping", &[WAITS], |second| 50 + second), None);
    }

    #[test]
    fn server_that_never_got_the_signal_keeps_running() {
        assert_eq!(decision("ready", &[WAITS], |_| 50), Some((60, Step::Leave)));
    }

    #[test]
    fn only_a_sender_with_an_output_plugin_is_logical() {
        let plugins = [
            None,
            Some(OutputPlugin::Preloaded),
            Some(OutputPlugin::Loaded),
        ];
        for (title, expected) in [
            ("a: walsender cdc [local] START_REPLICATION", [0, 1, 1]),
            ("walsender cdc shop 10.0.4.2(1)", [0, 0, 1]),
            ("walsender replicator 10.0.2.1(1) streaming 0/60", [0; 3]),
            ("walsender: app shop [local] SELECT", [0; 3]),
        ] {
            let children = [(7, format!("postgres: {title}  "))];
            let found = plugins.map(|it| logical_senders(&children, |_| it).len());
            assert_eq!(found, expected, "{title}");
        }
    }

    #[test]
    fn wal_is_complete_without_sessions_and_without_a_checkpoint() {
        for (title, expected) in [
            ("postgres: orders: archiver last was 0001", true),
            ("postgres: io worker 0", true),
            ("/usr/bin/postgres -D /data", true),
            ("postgres: orders: app shop [local] COMMIT", false),
            ("postgres: pg_cron launcher", false),
        ] {
            let found = is_wal_complete(&[(7, title.into())], None);
            assert_eq!(found, expected, "{title}");
        }
        let before = Usage::default();
        let mut now = before.clone();
        assert!(is_wal_complete(&[], Some((&before, &now))));
        now.written_bytes = 8192;
        assert!(!is_wal_complete(&[], Some((&before, &now))));
    }
}

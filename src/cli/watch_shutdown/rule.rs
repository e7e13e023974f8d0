//! Decides whether a shutdown of PostgreSQL is blocked permanently, from its process titles. Pure.
//!
//! A session that exits drops its temporary tables, and that commit waits for the synchronous standby.
//! The session has already handled its signal, and a stopping server accepts no new standby, so nothing
//! ends the wait. A timer alone would also abort a long checkpoint or a busy archiver.

use std::collections::BTreeSet;
use std::time::Duration;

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
            // The title begins with "postgres: CLUSTER_NAME: ".
            let words = Vec::from_iter(title.rsplit(": ").next()?.split_whitespace());
            match *words {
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

    /// Decides from the text of `postmaster.pid`, and from the postmaster's children.
    pub(super) fn observe(
        &mut self,
        lock_file: &str,
        children: impl FnOnce() -> Vec<Child>,
        now: Instant,
    ) -> Step {
        if lock_file.lines().nth(7).map(str::trim) != Some("stopping") {
            let is_late = now >= self.began + SIGNAL_TIME_MAX;
            return if is_late { Step::Leave } else { Step::Wait };
        }
        let before = self.blocked.take();
        self.blocked = Blockage::of(&children()).map(|blockage| {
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
            let children = || {
                (first_pid(second)..)
                    .zip(titles.iter().map(title))
                    .collect()
            };
            let now = start + Duration::from_secs(second.unsigned_abs().into());
            Some((second, watch.observe(&lock_file, children, now))).filter(|it| it.1 != Step::Wait)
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
}

//! Decides how long `end-readers` runs, and how often it checks replay. Pure.

use std::time::Duration;

use crate::reactor::Instant;

/// The interval between two checks while replay does not wait.
const INTERVAL: Duration = Duration::from_millis(50);

/// The interval after a conflict. A reader that reconnects at once causes the next conflict within
/// milliseconds, and a backlog of WAL can contain hundreds of them.
const CONFLICT_INTERVAL: Duration = Duration::from_millis(2);

/// The time for which the short interval outlasts a conflict.
const CONFLICT_TIME: Duration = Duration::from_secs(1);

/// The number of consecutive failed checks after which the command gives up, about 25 s after the first.
const FAILURES_MAX: u32 = 10;

/// The state of WAL replay that one check has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replay {
    /// The server has left recovery.
    Finished,
    Running,
    /// The startup process with this ID waited for readers, and the check has ended their sessions.
    Waited(i32),
}

impl Replay {
    /// Reads the row of `check.sql`.
    pub(super) fn parse(row: &str) -> Option<Self> {
        match *Vec::from_iter(row.trim_end().split('|')) {
            ["f", _, _] => Some(Self::Finished),
            ["t", "", _] => Some(Self::Running),
            ["t", pid, _] => pid.parse().ok().filter(|it| *it > 1).map(Self::Waited),
            _ => None,
        }
    }
}

/// The results of the earlier checks.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    last_conflict: Option<Instant>,
    failures: u32,
}

impl Schedule {
    pub(super) fn has_seen_conflict(&self) -> bool {
        self.last_conflict.is_some()
    }

    /// Returns the time until the next check, unless recovery has finished.
    pub(super) fn after_check(&mut self, replay: Replay, now: Instant) -> Option<Duration> {
        self.failures = 0;
        match replay {
            Replay::Finished => return None,
            Replay::Running => {}
            Replay::Waited(_) => self.last_conflict = Some(now),
        }
        let is_recent = self
            .last_conflict
            .is_some_and(|at| now < at + CONFLICT_TIME);
        Some(if is_recent {
            CONFLICT_INTERVAL
        } else {
            INTERVAL
        })
    }

    /// Returns the time until the next attempt, unless too many have failed.
    pub(super) fn after_failure(&mut self) -> Option<Duration> {
        self.failures += 1;
        (self.failures < FAILURES_MAX).then(|| INTERVAL * (1 << (self.failures - 1)))
    }
}

/// Returns `true` if no promotion is in progress, given the status of Patroni's `GET /leader`. A
/// Patroni that does not respond may still promote, and PostgreSQL acts on its file `promote` even if
/// Patroni has lost the leader key since.
pub(super) fn is_without_promotion(leader_status: Option<u16>, has_promote_file: bool) -> bool {
    leader_status == Some(503) && !has_promote_file
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plausible_row_names_a_process() {
        for (row, expected) in [
            ("f||0\n", Some(Replay::Finished)),
            ("t||0\n", Some(Replay::Running)),
            ("t|4711|3\n", Some(Replay::Waited(4711))),
            ("t|-1|0\n", None),
            ("t|0|0\n", None),
            ("t|47", None),
            ("", None),
        ] {
            assert_eq!(Replay::parse(row), expected, "{row}");
        }
    }

    #[test]
    fn checks_are_frequent_only_after_a_conflict() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        for (at_ms, replay, expected) in [
            (0, Replay::Running, Some(INTERVAL)),
            (50, Replay::Waited(9), Some(CONFLICT_INTERVAL)),
            (900, Replay::Running, Some(CONFLICT_INTERVAL)),
            (1_100, Replay::Running, Some(INTERVAL)),
            (1_150, Replay::Finished, None),
        ] {
            let now = start + Duration::from_millis(at_ms);
            assert_eq!(schedule.after_check(replay, now), expected, "{at_ms} ms");
        }
    }

    #[test]
    fn only_consecutive_failures_end_the_command() {
        let mut schedule = Schedule::default();
        for _ in 0..2 {
            let waited: Duration = std::iter::from_fn(|| schedule.after_failure()).sum();
            assert_eq!(waited.as_secs(), 25);
            schedule.after_check(Replay::Running, Instant::now());
        }
    }

    #[test]
    fn only_patronis_denial_rules_out_a_promotion() {
        for (status, has_file, expected) in [
            (Some(503), false, true),
            (Some(503), true, false),
            (Some(200), false, false),
            (Some(403), false, false),
            (None, false, false),
        ] {
            assert_eq!(
                is_without_promotion(status, has_file),
                expected,
                "{status:?}"
            );
        }
    }
}

//! Decides how long a call may last, and when the archive is checked for a gap. Pure.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::wal::{Segment, WalFile};

/// The time limit of a push on a running primary.
pub(super) const PUSH_TIME_MAX: Duration = Duration::from_secs(60);

/// The time limit of a push that delays a shutdown, a crash recovery or a rewind.
const URGENT_PUSH_TIME_MAX: Duration = Duration::from_secs(10);

/// The time for which a standby waits for the archive. From PostgreSQL 15, the replay of `DROP DATABASE`
/// waits until the archiver's command has returned.
const WAIT_TIME_MAX: Duration = Duration::from_secs(5);

/// The time for which calls fail at once after one has waited in vain. It covers PostgreSQL's retries.
const BACKOFF_TIME: Duration = Duration::from_secs(20);

/// The time limit of a check for a gap.
pub(super) const CHECK_TIME_MAX: Duration = Duration::from_secs(30);

/// The least interval between two such checks while other segments wait.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which a waiting standby queries the archive.
pub(super) const ARCHIVE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The interval at which a waiting call checks its child process and the server's phase.
pub(super) const LOCAL_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The state of the server whose file is archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Primary,
    Standby,
    /// A standby has been asked to promote.
    Promoting,
    /// The server is shutting down or is not running, as during Patroni's own calls.
    Down,
}

pub(super) fn may_wait(phase: Phase, waited: Duration) -> bool {
    phase == Phase::Standby && waited < WAIT_TIME_MAX
}

pub(super) fn push_time_max(phase: Phase) -> Duration {
    if phase == Phase::Down {
        URGENT_PUSH_TIME_MAX
    } else {
        PUSH_TIME_MAX
    }
}

pub(super) fn is_backing_off(failed_at: Option<SystemTime>, now: SystemTime) -> bool {
    is_within(BACKOFF_TIME, failed_at, now)
}

/// Returns `true` if a standby must give up its oldest segment. It thus uses at most half of the space
/// that would otherwise be free.
pub(super) fn is_short_of_space(waiting_bytes: u64, free_bytes: u64) -> bool {
    waiting_bytes > free_bytes
}

/// A time in the future is not recent, so that a change of the clock cannot prolong a pause.
fn is_within(limit: Duration, at: Option<SystemTime>, now: SystemTime) -> bool {
    at.and_then(|it| now.duration_since(it).ok())
        .is_some_and(|it| it < limit)
}

/// A primary's knowledge of the archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The end of the WAL that should be in the archive.
    newest: Option<Segment>,
    /// Whether a check has found no file missing, and the pushes since then were consecutive.
    is_verified: bool,
    checked_at: Option<SystemTime>,
}

impl Progress {
    /// Records a successful push.
    pub(super) fn record(&mut self, file: WalFile, segment_bytes: u64) {
        let (WalFile::Complete(segment) | WalFile::Partial(segment)) = file else {
            return;
        };
        let previous = segment.previous(segment_bytes);
        if Some(segment) > self.newest {
            self.is_verified &= previous == self.newest;
            let is_complete = file == WalFile::Complete(segment);
            self.newest = if is_complete { Some(segment) } else { previous };
        }
    }

    /// Returns the last segment that a check must cover, if a check is due.
    pub(super) fn due_check(
        &self,
        now: SystemTime,
        has_backlog: impl FnOnce() -> bool,
    ) -> Option<Segment> {
        if self.is_verified || is_within(CHECK_INTERVAL, self.checked_at, now) && has_backlog() {
            return None;
        }
        self.newest
    }

    /// Records the end of a check.
    pub(super) fn record_check(&mut self, is_verified: bool, now: SystemTime) {
        (self.is_verified, self.checked_at) = (is_verified, Some(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 16 << 20;

    fn at(second: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(second)
    }

    fn segment(timeline: u32, number: u64) -> Segment {
        Segment::at(timeline, number * BYTES, BYTES).unwrap()
    }

    #[test]
    fn only_a_running_standby_waits() {
        assert!(may_wait(Phase::Standby, Duration::from_secs(4)));
        assert!(!may_wait(Phase::Standby, Duration::from_secs(5)));
        for phase in [Phase::Primary, Phase::Promoting, Phase::Down] {
            assert!(!may_wait(phase, Duration::ZERO));
        }
    }

    #[test]
    fn backoff_ends_also_if_the_clock_goes_back() {
        for (now, expected) in [(100, true), (119, true), (120, false), (99, false)] {
            assert_eq!(is_backing_off(Some(at(100)), at(now)), expected, "{now}");
        }
    }

    #[test]
    fn push_that_does_not_follow_the_last_one_causes_a_check() {
        use WalFile::{Complete, Partial};
        for (file, expected) in [
            (Complete(segment(1, 6)), None),
            (Complete(segment(1, 2)), None),
            (Partial(segment(1, 6)), None),
            (WalFile::Other, None),
            (Complete(segment(1, 7)), Some(segment(1, 7))),
            (Complete(segment(2, 6)), Some(segment(2, 6))),
            (Partial(segment(1, 9)), Some(segment(1, 8))),
        ] {
            let mut progress = Progress {
                newest: Some(segment(1, 5)),
                is_verified: true,
                checked_at: None,
            };
            progress.record(file, BYTES);
            assert_eq!(progress.due_check(at(0), || true), expected, "{file:?}");
        }
    }

    #[test]
    fn check_is_repeated_but_does_not_slow_a_backlog() {
        let mut progress = Progress::default();
        progress.record(WalFile::Complete(segment(1, 5)), BYTES);
        for (now, has_backlog, is_due) in [
            (0, true, true),
            (9, true, false),
            (10, true, true),
            (11, false, true),
        ] {
            let check = progress.due_check(at(now), || has_backlog);
            if check.is_some() {
                progress.record_check(false, at(now));
            }
            assert_eq!(check.is_some(), is_due, "{now}");
        }
    }
}

//! How long the writes of one cluster take as their callers see it: with the rounds of other
//! clusters, and while they have not ended. Instants come in from outside.

use std::time::Duration;

use crate::reactor::Instant;
use crate::util::median::RecentMedian;

/// A write that takes so long may outlast a candidate, who asks anew after 0.4 s.
const SLOW_WRITE: Duration = Duration::from_millis(200);

/// For so many writes after such a one the disk counts as slow: a worn card is not slow each time.
const SLOW_FOR_WRITES: u8 = 16;

/// The writes that somebody waits for.
#[derive(Debug, Default)]
pub(super) struct WriteLatency {
    unfinished: usize,
    /// When the first of them was asked for, or the one before it has ended.
    since: Option<Instant>,
    /// The time by which the disk thread must begin to write a position that it has been given.
    position_due: Option<Instant>,
    /// The longest that has ended since [`Self::take_longest`].
    longest: Duration,
    /// The duration of the last completed write.
    last: Duration,
    /// For how many more writes the disk counts as slow.
    slow_for: u8,
    pub(super) median: RecentMedian<31>,
}

impl WriteLatency {
    /// One is asked for.
    pub(super) fn begin(&mut self, now: Instant) {
        self.unfinished = self.unfinished.saturating_add(1);
        self.since.get_or_insert(now);
    }

    /// Records that a position must be written from `due` on, even if another write blocks the disk thread.
    pub(super) fn expect_position(&mut self, due: Instant) {
        self.position_due.get_or_insert(due);
    }

    /// Records that the write of the position has begun.
    pub(super) fn begin_position(&mut self, now: Instant) {
        self.position_due = None;
        self.begin(now);
    }

    /// So many have ended together.
    pub(super) fn end(&mut self, writes: usize, now: Instant) {
        let took = self.waiting(now);
        self.last = took;
        self.median.add(took);
        self.longest = self.longest.max(took);
        self.slow_for = match took >= SLOW_WRITE {
            true => SLOW_FOR_WRITES,
            false => self.slow_for.saturating_sub(1),
        };
        self.unfinished = self.unfinished.saturating_sub(writes);
        self.since = (self.unfinished > 0).then_some(now);
    }

    /// Records that all writes have failed.
    pub(super) fn end_all(&mut self, now: Instant) {
        self.end(usize::MAX, now);
        self.position_due = None;
    }

    /// For how long the one under way has not ended; zero without one.
    pub(super) fn waiting(&self, now: Instant) -> Duration {
        let since = self.since.into_iter().chain(self.position_due).min();
        now.saturating_duration_since(since.unwrap_or(now))
    }

    /// The longest since this was asked last, the one under way included.
    pub(super) fn take_longest(&mut self, now: Instant) -> Duration {
        std::mem::take(&mut self.longest).max(self.waiting(now))
    }

    /// Returns the duration of the last write, or of the running one if that is longer.
    pub(super) fn current(&self, now: Instant) -> Duration {
        self.last.max(self.waiting(now))
    }

    pub(super) fn is_slow(&self) -> bool {
        self.slow_for > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_timed_from_its_turn_on() {
        let (start, mut latency) = (Instant::now(), WriteLatency::default());
        let at = |s| start + Duration::from_secs(s);
        latency.begin(at(0));
        latency.begin(at(1));
        assert_eq!(latency.waiting(at(2)).as_secs(), 2);
        latency.end(1, at(3));
        assert_eq!(latency.waiting(at(4)).as_secs(), 1);
        assert_eq!(latency.take_longest(at(4)).as_secs(), 3);
        assert_eq!(latency.take_longest(at(4)).as_secs(), 1);
        latency.end(1, at(5));
        assert_eq!(latency.waiting(at(9)), Duration::ZERO);
        for _ in 0..SLOW_FOR_WRITES {
            assert!(latency.is_slow());
            latency.begin(at(9));
            latency.end(1, at(9));
        }
        assert!(!latency.is_slow());
    }
}

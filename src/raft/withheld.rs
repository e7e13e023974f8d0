//! Remembers when the entries of a future batch were committed, so that their keys get their true ages:
//! S32 (batches for the witness). Pure.

use std::time::Duration;

use heapless::Deque;
use pysyncobj::ids::LogIndex;

use super::leader::{BATCH_INTERVAL, BATCHED_SILENCE_MAX};
use crate::reactor::Instant;

/// More than the heartbeats between two batches.
const SAMPLES_MAX: usize = 16;

/// The leader's commit indexes beyond our log, each with the time of its first report, oldest first.
#[derive(Debug, Default)]
pub struct WithheldEntries(Deque<(LogIndex, Instant), SAMPLES_MAX>);

impl WithheldEntries {
    /// Returns `true` if no recorded index reaches `commit`.
    pub fn is_new(&self, commit: LogIndex) -> bool {
        self.0.back().is_none_or(|(known, _)| *known < commit)
    }

    /// Records a commit index. If there is no room, its entries count as committed later, which is safe.
    pub fn record(&mut self, commit: LogIndex, now: Instant) {
        let _ = self.0.push_back((commit, now));
    }

    /// Returns the time by which a batch has delayed the entry `index`, and forgets earlier entries.
    pub fn take_delay(&mut self, index: LogIndex, now: Instant) -> Duration {
        while self.0.front().is_some_and(|(commit, _)| *commit < index) {
            self.0.pop_front();
        }
        let delay = self
            .0
            .front()
            .map(|(_, at)| now.saturating_duration_since(*at));
        delay
            .unwrap_or_default()
            .min(BATCH_INTERVAL + BATCHED_SILENCE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_counts_from_the_first_report_and_is_bounded() {
        let (start, mut withheld) = (Instant::now(), WithheldEntries::default());
        let at = |ms| start + Duration::from_millis(ms);
        let index = |it| LogIndex::new(it).unwrap();
        for (commit, ms) in [(5, 0), (7, 400), (8, 1_000)] {
            assert!(withheld.is_new(index(commit)));
            withheld.record(index(commit), at(ms));
        }
        assert!(!withheld.is_new(index(8)));
        for (entry, ms, delay_ms) in [
            (5, 2_000, 2_000),
            (6, 2_000, 1_600),
            (8, 9_000, 2_250),
            (9, 9_000, 0),
        ] {
            assert_eq!(
                withheld.take_delay(index(entry), at(ms)).as_millis(),
                delay_ms
            );
        }
    }
}

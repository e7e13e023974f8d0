//! The verdict and the availability for writes during the last 24 hours. Kept in memory only.

use std::collections::VecDeque;
use std::time::Duration;

use serde::Serialize;

use crate::failover::observations::ago;
use crate::failover::{FailoverAnswer, Writes, WritesAnswer};
use crate::reactor::Instant;
use crate::util::format::ms;
use crate::util::limits::{PERIODS_MAX, PERIODS_TIME};

/// A time during which neither answer changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Period {
    /// The verdict.
    pub failover: FailoverAnswer,
    /// The availability for writes.
    pub writes: WritesAnswer,
    /// The length of the period, in milliseconds.
    pub duration_ms: u64,
}

#[derive(Debug, Clone, Copy)]
struct PeriodStart {
    at: Instant,
    failover: FailoverAnswer,
    writes: WritesAnswer,
}

/// The changes of both answers, oldest first.
#[derive(Debug, Default)]
pub struct Periods {
    starts: VecDeque<PeriodStart>,
    /// Whether the cluster was seen before its first primary, and has not been in service since.
    is_new: bool,
}

impl Periods {
    /// Notes that no primary has ever been known. The wait for the first one is no outage.
    pub fn await_first_primary(&mut self) {
        self.is_new = true;
    }

    /// Records the current answers. Returns the periods, oldest first; the last one ends at `now`.
    pub fn record(
        &mut self,
        failover: FailoverAnswer,
        writes: &Writes,
        now: Instant,
    ) -> Vec<Period> {
        self.is_new &= writes.level.is_some() || writes.answer == WritesAnswer::Unknown;
        let (writes, outage_ms) = if self.is_new {
            (WritesAnswer::Unknown, None)
        } else {
            (writes.answer, writes.level.and(writes.since_ms))
        };
        if let Some(outage_ms) =
            outage_ms.filter(|_| self.starts.back().is_some_and(|it| it.writes != writes))
        {
            self.begin_outage(ago(now, Duration::from_millis(outage_ms)));
        }
        let last = self.starts.back();
        if last.is_none_or(|last| (last.failover, last.writes) != (failover, writes)) {
            self.starts.push_back(PeriodStart {
                at: now,
                failover,
                writes,
            });
        }
        let age = |change: &PeriodStart| now.saturating_duration_since(change.at).min(PERIODS_TIME);
        while self
            .starts
            .get(1)
            .is_some_and(|next| age(next) >= PERIODS_TIME)
        {
            self.starts.pop_front();
        }
        while self.starts.len() > PERIODS_MAX {
            self.merge_closest();
        }
        let ends = self
            .starts
            .iter()
            .skip(1)
            .map(|next| ms(age(next)))
            .chain([0]);
        let periods = self.starts.iter().zip(ends).map(|(change, end)| Period {
            failover: change.failover,
            writes: change.writes,
            duration_ms: ms(age(change)).saturating_sub(end),
        });
        periods.collect()
    }

    /// Marks the time since `start` as an outage. An outage is noticed only some time after the last
    /// sign of the primary.
    fn begin_outage(&mut self, start: Instant) {
        let earlier = self.starts.iter().take_while(|it| it.at < start).count();
        let split = earlier
            .checked_sub(1)
            .and_then(|at| self.starts.get(at))
            .copied();
        if let Some(split) = split {
            self.starts
                .insert(earlier, PeriodStart { at: start, ..split });
        }
        for period in self.starts.iter_mut().skip(earlier) {
            period.writes = WritesAnswer::No;
        }
    }

    /// Merges the two adjacent completed periods that are shortest together. The result has the worse
    /// answers, so that an outage remains visible.
    fn merge_closest(&mut self) {
        let pairs = self
            .starts
            .iter()
            .zip(self.starts.iter().skip(2))
            .enumerate();
        let closest = pairs.min_by_key(|(_, (a, b))| b.at.saturating_duration_since(a.at));
        let at = closest.map_or(0, |(at, _)| at);
        if let Some((second, first)) = self.starts.remove(at + 1).zip(self.starts.get_mut(at)) {
            first.failover = first.failover.max(second.failover);
            first.writes = first.writes.max(second.writes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::WritesReason;

    fn answer(answer: WritesAnswer) -> Writes {
        Writes {
            answer,
            ..Writes::default()
        }
    }

    #[test]
    fn outage_counts_from_the_last_sign_of_the_primary() {
        let (mut periods, start) = (Periods::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        periods.record(FailoverAnswer::Yes, &answer(WritesAnswer::Yes), at(0));
        periods.record(
            FailoverAnswer::UnderWay,
            &answer(WritesAnswer::Unknown),
            at(110),
        );
        let down = Writes::no(WritesReason::NoPrimary, "").since(20_000);
        let found = periods.record(FailoverAnswer::UnderWay, &down, at(120));
        let outage = found.iter().filter(|it| it.writes == WritesAnswer::No);
        assert_eq!(outage.map(|it| it.duration_ms).sum::<u64>(), 20_000);
        assert_eq!(
            (found[0].writes, found[0].duration_ms),
            (WritesAnswer::Yes, 100_000)
        );
    }

    #[test]
    fn outages_begin_with_the_first_primary() {
        let (mut periods, start) = (Periods::default(), Instant::now());
        let (down, up) = (
            Writes::no(WritesReason::NoPrimary, "").since(0),
            answer(WritesAnswer::Yes),
        );
        periods.await_first_primary();
        let mut found = Vec::new();
        for (at_s, writes) in [(0, &down), (10, &down), (20, &up), (30, &down), (35, &up)] {
            found = periods.record(
                FailoverAnswer::No,
                writes,
                start + Duration::from_secs(at_s),
            );
        }
        let outages = found.iter().filter(|it| it.writes == WritesAnswer::No);
        assert_eq!(outages.map(|it| it.duration_ms).sum::<u64>(), 5_000);
    }

    const HEALTHY: (FailoverAnswer, WritesAnswer) = (FailoverAnswer::Yes, WritesAnswer::Yes);
    const OUTAGE: (FailoverAnswer, WritesAnswer) = (FailoverAnswer::No, WritesAnswer::No);

    #[test]
    fn periods_cover_the_last_day_only() {
        let (mut periods, start) = (Periods::default(), Instant::now());
        let mut record = |at_s, (failover, writes)| {
            let found =
                periods.record(failover, &answer(writes), start + Duration::from_secs(at_s));
            let seconds = found.iter().map(|it| it.duration_ms / 1_000);
            seconds.collect::<Vec<_>>()
        };
        assert_eq!(record(0, HEALTHY), [0]);
        assert_eq!(record(100, OUTAGE), [100, 0]);
        assert_eq!(record(130, HEALTHY), [100, 30, 0]);
        assert_eq!(record(86_410, HEALTHY), [90, 30, 86_280]);
        assert_eq!(record(90_000, HEALTHY), [86_400]);
    }

    #[test]
    fn flapping_is_bounded_and_keeps_an_earlier_outage() {
        let (mut periods, start) = (Periods::default(), Instant::now());
        let flap = (FailoverAnswer::Unknown, WritesAnswer::Yes);
        let answers = [OUTAGE].into_iter().chain([HEALTHY, flap].repeat(500));
        let mut found = Vec::new();
        for (at_s, (failover, writes)) in (0..).zip(answers) {
            found = periods.record(failover, &answer(writes), start + Duration::from_secs(at_s));
        }
        assert_eq!(found.len(), PERIODS_MAX);
        assert_eq!(found[0].writes, WritesAnswer::No);
        assert_eq!(
            found.iter().map(|it| it.duration_ms).sum::<u64>(),
            1_000_000
        );
    }
}

//! Remembers when a Patroni has reported that PostgreSQL is down. Such a report can last for only one loop,
//! which an assessment would miss.

use std::collections::VecDeque;
use std::time::Duration;

use crate::failover::DownReports;
use crate::reactor::Instant;
use crate::util::format::ms;

/// More periods than the confirmation of a series needs.
const PERIODS_MAX: usize = 32;

/// The latest periods in which one server was reported as down.
#[derive(Debug, Clone, Default)]
pub(super) struct DownPeriods {
    ended: VecDeque<(Instant, Instant)>,
    since: Option<Instant>,
}

impl DownPeriods {
    pub(super) fn observe(&mut self, is_down: bool, now: Instant) {
        if is_down {
            self.since.get_or_insert(now);
        } else if let Some(since) = self.since.take() {
            self.ended.truncate(PERIODS_MAX - 1);
            self.ended.push_front((since, now));
        }
    }

    /// Returns the series of reports that has lasted until now, with no pause of over `pause_max`.
    pub(super) fn series(&self, pause_max: Duration, now: Instant) -> Option<DownReports> {
        let current = self.since.map(|since| (since, now));
        let (mut first, mut last) = (now, None);
        for (start, end) in current.iter().chain(&self.ended) {
            if first.saturating_duration_since(*end) > pause_max {
                break;
            }
            first = *start;
            last.get_or_insert(*end);
        }
        Some(DownReports {
            first_age_ms: ms(now.saturating_duration_since(first)),
            last_age_ms: ms(now.saturating_duration_since(last?)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_outlasts_only_short_pauses() {
        let (mut periods, start) = (DownPeriods::default(), Instant::now());
        for (at_s, is_down, expected_s) in [
            (0, false, None),
            (1, true, Some((0, 0))),
            (3, false, Some((2, 0))),
            (9, false, Some((8, 6))),
            (10, true, Some((9, 0))),
            (12, false, Some((11, 0))),
            (23, false, None),
            (24, true, Some((0, 0))),
        ] {
            let now = start + Duration::from_secs(at_s);
            periods.observe(is_down, now);
            let found = periods.series(Duration::from_secs(10), now);
            let found = found.map(|it| (it.first_age_ms / 1000, it.last_age_ms / 1000));
            assert_eq!(found, expected_s, "{at_s} s");
        }
    }
}

//! Measures for how long a server has kept failing to start. Patroni tries again in each loop, so the
//! state in the member key alternates.

use std::time::Duration;

use crate::patroni::State;
use crate::reactor::Instant;

/// The first and the last of the recent failed starts.
#[derive(Debug, Default)]
pub(super) struct FailedStarts(Option<(Instant, Instant)>);

impl FailedStarts {
    /// Returns the time from the first failure to the last. A series ends after `gap` without a failure.
    pub(super) fn observe(
        &mut self,
        state: &State,
        gap: Duration,
        now: Instant,
    ) -> Option<Duration> {
        let series = self.0.filter(|(_, last)| now <= *last + gap);
        self.0 = match state {
            State::StartFailed => Some((series.map_or(now, |(first, _)| first), now)),
            State::Running | State::Streaming | State::CreatingReplica => None,
            _ => series,
        };
        self.0
            .map(|(first, last)| last.saturating_duration_since(first))
    }
}

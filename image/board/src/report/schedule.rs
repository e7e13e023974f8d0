//! Decides when the report is written. Pure.

use std::time::Duration;

use pg_witness::failover::VoteState;

use crate::display::BoardState;

/// The seconds after a boot at which the report is written. The cause can change while the operator
/// connects a cable or installs the servers, and the list ends so that the card does not wear.
const TIMES_S: [u64; 6] = [60, 120, 300, 900, 3_600, 86_400];

/// The time that a witness needs after its start to find the cause. On a slow host the report waits for
/// that, but not beyond [`DELAY_END`].
const DIAGNOSIS_TIME: Duration = Duration::from_secs(20);
const DELAY_END: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Write the reason why the witness does not vote.
    Write,
    /// Restore the text of a new image.
    Clear,
}

/// The steps that this boot has taken.
#[derive(Debug, Default)]
pub struct ReportSchedule {
    /// The uptime at the last write.
    written: Option<Duration>,
    /// The uptime before which the witness cannot know the cause.
    earliest: Duration,
    has_voted: bool,
}

impl ReportSchedule {
    /// Returns the step that is due. An invalid configuration (`is_refused`) is reported at once.
    pub(super) fn next(
        &mut self,
        state: BoardState,
        is_refused: bool,
        uptime: Duration,
    ) -> Option<Step> {
        if self.has_voted {
            return None;
        }
        self.has_voted = matches!(
            state,
            BoardState::Witness(VoteState::Voting | VoteState::Following)
        );
        if state == BoardState::Starting {
            self.earliest = (uptime + DIAGNOSIS_TIME).min(DELAY_END);
        }
        let times = is_refused.then_some(0).into_iter().chain(TIMES_S);
        let latest = times.map(Duration::from_secs).rfind(|it| *it <= uptime);
        if self.has_voted {
            Some(Step::Clear)
        } else if latest > self.written && (is_refused || uptime >= self.earliest) {
            self.written = Some(uptime);
            Some(Step::Write)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(is_refused: bool, votes_at_s: u64) -> Vec<(u64, Step)> {
        let mut schedule = ReportSchedule::default();
        let step = |second| {
            let voting = (second == votes_at_s).then_some(BoardState::Witness(VoteState::Voting));
            let state = voting.unwrap_or(BoardState::NoNetwork);
            Some((
                second,
                schedule.next(state, is_refused, Duration::from_secs(second))?,
            ))
        };
        (1..200_000).filter_map(step).collect()
    }

    #[test]
    fn slow_start_delays_the_first_report() {
        for (started_s, expected_s) in [(5, 60), (70, 90), (999, 120)] {
            let mut schedule = ReportSchedule::default();
            let first = (1..999).find(|&second| {
                let starting = (second <= started_s).then_some(BoardState::Starting);
                let state = starting.unwrap_or(BoardState::Witness(VoteState::Searching));
                schedule
                    .next(state, false, Duration::from_secs(second))
                    .is_some()
            });
            assert_eq!(first, Some(expected_s));
        }
    }

    #[test]
    fn report_is_written_a_few_times_and_never_after_a_vote() {
        use Step::{Clear, Write};
        assert_eq!(steps(false, 5), [(5, Clear)]);
        assert_eq!(steps(false, 70), [(60, Write), (70, Clear)]);
        assert_eq!(steps(false, u64::MAX), TIMES_S.map(|it| (it, Write)));
        assert_eq!(steps(true, u64::MAX)[..2], [(1, Write), (60, Write)]);
    }
}

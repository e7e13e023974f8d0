//! Decides when the cluster is probed and assessed early, so that arming follows the settling at once. Pure.

use std::time::Duration;

use crate::reactor::Instant;

/// The time before and after the end of the settling in which assessments come early. It is the usual
/// interval between two.
const WINDOW: Duration = Duration::from_secs(10);

/// The interval between the assessments that wait for the standby to report the primary's position.
const INTERVAL: Duration = Duration::from_secs(1);

/// The schedule around the end of one settling.
#[derive(Debug, Default)]
pub struct ArmingPace {
    /// [`ScopeAssessment::settles_at`](crate::failover::ScopeAssessment::settles_at) at the last assessment.
    pub settles_at: Option<Instant>,
    probed_for: Option<Instant>,
}

impl ArmingPace {
    /// Returns `true` once for each settling that has ended.
    pub fn is_probe_due(&mut self, now: Instant) -> bool {
        let ended = self.settles_at.filter(|it| *it <= now);
        ended.is_some() && std::mem::replace(&mut self.probed_for, ended) != ended
    }

    /// Returns the time of the next assessment, if that should precede the usual one.
    pub fn early_round(&self, now: Instant) -> Option<Instant> {
        let end = self
            .settles_at
            .filter(|it| *it <= now + WINDOW && now < *it + WINDOW)?;
        Some(if self.probed_for == Some(end) {
            now + INTERVAL
        } else {
            end
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_probe_follows_the_settling_and_early_rounds_end() {
        let (start, mut pace) = (Instant::now(), ArmingPace::default());
        pace.settles_at = Some(start + Duration::from_secs(24));
        let (mut now, mut rounds) = (start, Vec::new());
        while rounds.len() < 15 {
            let second = now.saturating_duration_since(start).as_secs();
            rounds.push(format!(
                "{second}{}",
                if pace.is_probe_due(now) { "!" } else { "" }
            ));
            now = pace.early_round(now).unwrap_or(now + WINDOW);
        }
        assert_eq!(
            rounds.join(" "),
            "0 10 20 24! 25 26 27 28 29 30 31 32 33 34 44"
        );
    }
}

//! Decides when to notify of a refused reload or a skipped file. That is one problem of this host, however
//! many clusters it serves. Pure.
//!
//! The host has no directory of its own, so the problem is saved with every cluster, and restored from any.

use super::problem::{ProblemChange, ProblemPhase, ProblemState, ProblemWatch};
use super::{BothClocks, ClustersWatch, PROBLEM_TIME};
use crate::api::notify::notification::{Notification, NotificationEvent};
use crate::failover::{Note, Topic};

/// The event that begins the problem.
pub(super) const EVENT: NotificationEvent = NotificationEvent::ConfigurationRefused;

/// The reports about the configuration.
#[derive(Default)]
pub(super) struct ConfigurationWatch {
    pub problem: ProblemWatch,
    /// Whether the cluster of a skipped file is not served.
    pub lacks_cluster: bool,
}

impl ClustersWatch {
    /// Records the `alarms` of the process, and returns the notification that is due.
    pub fn observe_configuration(
        &mut self,
        alarms: &[Note],
        moment: BothClocks,
    ) -> Option<Notification> {
        let watch = &mut self.configuration;
        watch.lacks_cluster = alarms.iter().any(|it| it.is_about(Topic::FileSkipped));
        let state = if alarms.is_empty() {
            ProblemState::Absent
        } else {
            ProblemState::Present
        };
        let change = watch.problem.observe(state, self.after, moment);
        let change = change.or(watch.problem.count_alarms(alarms.len()))?;
        Some(self.notification(change, alarms, moment))
    }

    /// Returns the reported problem once a minute while it lasts; see [`ClustersWatch::refresh`].
    pub fn refresh_configuration(
        &mut self,
        alarms: &[Note],
        moment: BothClocks,
    ) -> Option<Notification> {
        let change = self.configuration.problem.refresh(moment.now)?;
        Some(self.notification(change, alarms, moment))
    }

    fn notification(
        &self,
        change: ProblemChange,
        alarms: &[Note],
        moment: BothClocks,
    ) -> Notification {
        let (event, until, title) = match change.phase {
            ProblemPhase::Ended(end) => (EVENT.end(), end, "the configuration is in effect again"),
            _ => (
                EVENT,
                moment.wall_after(PROBLEM_TIME),
                "the configuration has an error",
            ),
        };
        let text = match alarms {
            [] => "Every file of the configuration is applied.".into(),
            [only] => only.with_next_step(),
            [first, ..] => format!(
                "There are {} errors; see the status command. {}",
                alarms.len(),
                first.with_next_step()
            ),
        };
        let title = format!("{}: {title}", self.witness);
        Notification {
            since: change.since,
            until,
            ..Notification::of_host(event, &title, text, &self.witness, moment.wall)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::api::notify::watch::Reported;
    use crate::failover::Level;
    use crate::reactor::Instant;

    #[test]
    fn lasting_error_is_reported_once_and_resolved_after_a_restart() {
        let start = Instant::now();
        let restart = |saved: &Reported| {
            let mut watch =
                ClustersWatch::new("w".into(), Duration::from_secs(120), Duration::ZERO);
            watch.recall("added", &Reported::default(), start);
            watch.recall("orders", saved, start);
            watch
        };
        let (mut watch, mut reported) = (restart(&Reported::default()), Vec::new());
        // One character for each minute: the number of alarms, or `r` for a restart.
        for (minute, step) in (0..).zip("1000000000111122r22r000".chars()) {
            let Some(count) = step.to_digit(10) else {
                watch = restart(&watch.reported("orders"));
                continue;
            };
            let alarms = vec![Note::new(Level::Alarm, "Typo."); count as usize];
            let time = Duration::from_secs(60 * minute);
            let moment = BothClocks {
                now: start + time,
                wall: UNIX_EPOCH + time,
            };
            let due = watch.observe_configuration(&alarms, moment);
            reported.extend(due.map(|it| (minute, it.event.as_str())));
        }
        let (refused, accepted) = (EVENT.as_str(), EVENT.end().as_str());
        assert_eq!(reported, [(12, refused), (14, refused), (22, accepted)]);
    }
}

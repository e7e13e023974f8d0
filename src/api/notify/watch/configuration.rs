//! Decides when to notify of a refused reload or a skipped file. Each is a problem of this host, however
//! many clusters it serves. Pure.
//!
//! The host has no directory of its own, so these problems are saved with every cluster, and restored from any.

use super::alarms::{AlarmChange, AlarmsWatch};
use super::problem::{ProblemPhase, ProblemState};
use super::{BothClocks, ClustersWatch, PROBLEM_TIME};
use crate::api::notify::notification::{Notification, NotificationEvent};
use crate::failover::{Note, Topic};

/// The event that begins such a problem.
const EVENT: NotificationEvent = NotificationEvent::ConfigurationRefused;

/// The reports about the configuration.
pub(super) struct ConfigurationWatch {
    pub alarms: AlarmsWatch,
    /// Whether the cluster of a skipped file is not served.
    pub lacks_cluster: bool,
}

impl Default for ConfigurationWatch {
    fn default() -> Self {
        Self {
            alarms: AlarmsWatch::new(EVENT, ProblemState::Present),
            lacks_cluster: false,
        }
    }
}

impl ClustersWatch {
    /// Records the `alarms` of the process, and returns the notifications that are due.
    pub fn observe_configuration(
        &mut self,
        alarms: &[Note],
        moment: BothClocks,
    ) -> Vec<Notification> {
        let watch = &mut self.configuration;
        watch.lacks_cluster = alarms.iter().any(|it| it.is_about(Topic::FileSkipped));
        let due = watch
            .alarms
            .observe(alarms.iter(), false, self.after, moment);
        Vec::from_iter(due.into_iter().map(|it| self.notification(it, moment)))
    }

    /// Returns each reported alarm once a minute while it lasts; see [`ClustersWatch::refresh`].
    pub fn refresh_configuration(&mut self, moment: BothClocks) -> Vec<Notification> {
        let due = self.configuration.alarms.refresh(moment.now);
        Vec::from_iter(due.into_iter().map(|it| self.notification(it, moment)))
    }

    fn notification(&self, due: AlarmChange, moment: BothClocks) -> Notification {
        let (event, until) = match due.change.phase {
            ProblemPhase::Ended(end) => (EVENT.end(), end),
            _ => (EVENT, moment.wall_after(PROBLEM_TIME)),
        };
        let title = format!("{}: {}", self.witness, due.title());
        Notification {
            alarm: due.problem.alarm,
            since: due.change.since,
            until,
            ..Notification::of_host(event, &title, due.text, &self.witness, moment.wall)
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
        for (minute, step) in (0..).zip("1000000000111r222r2r000".chars()) {
            let Some(count) = step.to_digit(10) else {
                watch = restart(&watch.reported("orders"));
                continue;
            };
            let typo = |file| Note::new(Level::Alarm, "Typo.").concerning(&file);
            let alarms = Vec::from_iter((0..count).map(typo));
            let time = Duration::from_secs(60 * minute);
            let moment = BothClocks {
                now: start + time,
                wall: UNIX_EPOCH + time,
            };
            let due = watch.observe_configuration(&alarms, moment);
            reported.extend(due.iter().map(|it| (minute, it.event.as_str())));
        }
        let (refused, accepted) = (EVENT.as_str(), EVENT.end().as_str());
        assert_eq!(
            reported,
            [(12, refused), (16, refused), (22, accepted), (22, accepted)]
        );
    }
}

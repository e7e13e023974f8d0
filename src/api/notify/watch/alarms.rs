//! Decides when to notify of the alarms of one group. Each alarm is a problem of its own, which
//! [`Note::identity`] identifies. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use super::problem::{ProblemChange, ProblemPhase, ProblemState, ProblemWatch};
use super::{BothClocks, OpenProblems, ProblemKey};
use crate::api::notify::notification::NotificationEvent;
use crate::failover::Note;
use crate::reactor::Instant;
use crate::util::limits::NOTIFIED_ALARMS_MAX;

/// The current and recent alarms of one group.
pub(super) struct AlarmsWatch {
    /// The event that begins each of them.
    event: NotificationEvent,
    /// The state of an alarm while it is raised.
    when_raised: ProblemState,
    alarms: BTreeMap<String, WatchedAlarm>,
}

#[derive(Default)]
struct WatchedAlarm {
    problem: ProblemWatch,
    /// The text and the remedy when the alarm was last raised.
    text: String,
}

/// A notification about an alarm that is due.
pub(super) struct AlarmChange {
    pub problem: ProblemKey,
    pub change: ProblemChange,
    pub text: String,
}

impl AlarmChange {
    /// Returns the title, without the name of the cluster or host.
    pub(super) fn title(&self) -> String {
        let ProblemKey { event, alarm } = &self.problem;
        // The marker file of a whole group names no alarm.
        let name = if alarm.is_empty() {
            event.as_str()
        } else {
            alarm
        };
        match self.change.phase {
            ProblemPhase::Ended(_) => format!("{name} has ended"),
            ProblemPhase::Reminder => format!("still {name}"),
            _ => name.into(),
        }
    }
}

impl AlarmsWatch {
    pub(super) fn new(event: NotificationEvent, when_raised: ProblemState) -> Self {
        Self {
            event,
            when_raised,
            alarms: BTreeMap::new(),
        }
    }

    /// Restores the alarms that an earlier process has reported.
    pub(super) fn recall(&mut self, open: &OpenProblems, now: Instant) {
        for (key, since) in open.iter().filter(|(key, _)| key.event == self.event) {
            let watched = self.alarms.entry(key.alarm.clone()).or_default();
            watched.problem.recall(Some(*since), now);
        }
    }

    /// Returns the reported alarms that have not ended.
    pub(super) fn open(&self) -> OpenProblems {
        let alarms = self.alarms.iter();
        let open = alarms
            .filter_map(|(alarm, it)| Some((key(self.event, alarm), it.problem.open_since()?)));
        open.collect()
    }

    /// Records the alarms that are `raised` at one check, and returns the changes to report. While an
    /// alarm `may_be_hidden`, its absence resolves nothing.
    pub(super) fn observe<'a>(
        &mut self,
        raised: impl Iterator<Item = &'a Note>,
        may_be_hidden: bool,
        after: Duration,
        moment: BothClocks,
    ) -> Vec<AlarmChange> {
        let mut texts = BTreeMap::new();
        for note in raised {
            texts
                .entry(note.identity())
                .or_insert(note.with_next_step());
            if self.alarms.len() < NOTIFIED_ALARMS_MAX {
                self.alarms.entry(note.identity()).or_default();
            }
        }
        let changes = self.alarms.iter_mut().filter_map(|(alarm, watched)| {
            let state = match texts.remove(alarm) {
                Some(text) => {
                    watched.text = text;
                    self.when_raised
                }
                None if may_be_hidden => return None,
                None => ProblemState::Absent,
            };
            let change = watched.problem.observe(state, after, moment)?;
            Some(watched.due(key(self.event, alarm), change))
        });
        let changes = changes.collect();
        (self.alarms).retain(|_, it| !it.problem.is_forgotten(after, moment.now));
        changes
    }

    /// Returns the reported alarms whose refresh is due.
    pub(super) fn refresh(&mut self, now: Instant) -> Vec<AlarmChange> {
        let due = self.alarms.iter_mut().filter_map(|(alarm, watched)| {
            let change = watched.problem.refresh(now)?;
            Some(watched.due(key(self.event, alarm), change))
        });
        due.collect()
    }
}

impl WatchedAlarm {
    fn due(&self, problem: ProblemKey, change: ProblemChange) -> AlarmChange {
        let text = match change.phase {
            ProblemPhase::Ended(_) => "The cause of the alarm is gone.",
            _ => &self.text,
        };
        AlarmChange {
            problem,
            change,
            text: text.into(),
        }
    }
}

fn key(event: NotificationEvent, alarm: &str) -> ProblemKey {
    ProblemKey {
        event,
        alarm: alarm.into(),
    }
}

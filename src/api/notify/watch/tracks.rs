//! The problems that consist of findings: expiring certificates, and the groups of alarms that do not
//! belong to an outage or to this host's configuration. [`Tracks::default`] has one row for each. Pure.

use std::time::{Duration, SystemTime};

use super::certificates::CertificatesWatch;
use super::problem::{ProblemChange, ProblemState, ProblemWatch};
use super::wording::Wording;
use super::{BothClocks, OpenProblems};
use crate::api::notify::notification::{Notification, NotificationEvent};
use crate::failover::{AlarmGroup, Assessment, Note};
use crate::reactor::Instant;

/// The state of an alarm that is raised only after a delay of its own.
const AT_ONCE: ProblemState = ProblemState::Overdue(Duration::ZERO);

/// The tracks of one cluster.
pub(super) struct Tracks([Track; 4]);

impl Default for Tracks {
    fn default() -> Self {
        let table = [
            (
                NotificationEvent::CertificateExpiring,
                Findings::Certificates(CertificatesWatch::default()),
            ),
            (
                NotificationEvent::ProtectionLapsed,
                Findings::Alarms(AlarmsWatch {
                    group: AlarmGroup::Protections,
                    when_raised: AT_ONCE,
                    // Another fault or a restart can hide a lapse.
                    may_be_hidden: |cluster| !cluster.is_protected(),
                    word: |wording, change, alarms| wording.protections(change, alarms),
                    alarms: Vec::new(),
                }),
            ),
            (
                NotificationEvent::AuditAlarm,
                Findings::Alarms(AlarmsWatch {
                    group: AlarmGroup::Audit,
                    when_raised: AT_ONCE,
                    may_be_hidden: |cluster| {
                        cluster.writes.level.is_some() || cluster.raft.store_outdated
                    },
                    word: |wording, change, alarms| wording.audit(change, alarms),
                    alarms: Vec::new(),
                }),
            ),
            (
                NotificationEvent::Alarm,
                Findings::Alarms(AlarmsWatch {
                    group: AlarmGroup::General,
                    when_raised: ProblemState::Present,
                    may_be_hidden: |cluster| cluster.raft.store_outdated,
                    word: |wording, change, alarms| wording.alarms(change, alarms),
                    alarms: Vec::new(),
                }),
            ),
        ];
        Self(table.map(|(event, findings)| Track {
            event,
            problem: ProblemWatch::default(),
            findings,
        }))
    }
}

impl Tracks {
    /// Restores the problems that an earlier process has reported.
    pub(super) fn recall(&mut self, open: &OpenProblems, now: Instant) {
        for track in &mut self.0 {
            let since = open.get(&track.event).copied();
            track.problem.recall(since, now);
            if let Findings::Certificates(watch) = &mut track.findings {
                watch.recalled = since.map(|_| now);
            }
        }
    }

    /// Returns the event and the start of each reported problem that has not ended.
    pub(super) fn open(&self) -> impl Iterator<Item = (NotificationEvent, SystemTime)> {
        let tracks = self.0.iter();
        tracks.filter_map(|it| Some((it.event, it.problem.open_since()?)))
    }

    /// Records the findings at one check, and returns the notifications that are due.
    pub(super) fn observe(
        &mut self,
        cluster: &Assessment,
        after: Duration,
        wording: &Wording<'_>,
    ) -> Vec<Notification> {
        let due = self.0.iter_mut().filter_map(|track| {
            let (problem, moment) = (&mut track.problem, wording.moment);
            let change = match &mut track.findings {
                Findings::Certificates(watch) => watch.observe(problem, cluster, after, moment),
                Findings::Alarms(watch) => watch.observe(problem, cluster, after, moment),
            };
            Some(track.notification(change?, wording))
        });
        due.collect()
    }

    /// Returns the reported problems whose refresh is due.
    pub(super) fn refresh(&mut self, wording: &Wording<'_>) -> Vec<Notification> {
        let due = self.0.iter_mut().rev().filter_map(|track| {
            let change = track.problem.refresh(wording.moment.now)?;
            Some(track.notification(change, wording))
        });
        due.collect()
    }
}

/// One kind of problem, with its last findings.
struct Track {
    /// The event that begins the problem.
    event: NotificationEvent,
    problem: ProblemWatch,
    findings: Findings,
}

enum Findings {
    Certificates(CertificatesWatch),
    Alarms(AlarmsWatch),
}

impl Track {
    fn notification(&self, change: ProblemChange, wording: &Wording<'_>) -> Notification {
        match &self.findings {
            Findings::Certificates(watch) => wording.certificates(change, &watch.due),
            Findings::Alarms(watch) => (watch.word)(wording, change, &watch.alarms),
        }
    }
}

/// The findings of a problem that consists of alarms.
struct AlarmsWatch {
    group: AlarmGroup,
    /// The state of the problem while the group has an alarm.
    when_raised: ProblemState,
    /// Returns `true` while the absence of alarms resolves nothing.
    may_be_hidden: fn(&Assessment) -> bool,
    word: fn(&Wording<'_>, ProblemChange, &[String]) -> Notification,
    /// The alarms at the last check.
    alarms: Vec<String>,
}

impl AlarmsWatch {
    /// Records the alarms at one check, and returns the change to report.
    fn observe(
        &mut self,
        problem: &mut ProblemWatch,
        cluster: &Assessment,
        after: Duration,
        moment: BothClocks,
    ) -> Option<ProblemChange> {
        let alarms = Vec::from_iter(cluster.alarms_of(self.group).map(Note::with_next_step));
        let state = match alarms.first() {
            Some(_) => self.when_raised,
            None if (self.may_be_hidden)(cluster) => return None,
            None => ProblemState::Absent,
        };
        self.alarms = alarms;
        let change = problem.observe(state, after, moment);
        change.or(problem.count_alarms(self.alarms.len()))
    }
}

//! The problems of a cluster that consist of findings: expiring certificates, and the alarms that belong
//! neither to an outage nor to this host's configuration. Pure.

use std::time::Duration;

use super::OpenProblems;
use super::alarms::AlarmsWatch;
use super::certificates::CertificatesWatch;
use super::problem::{ProblemState, ProblemWatch};
use super::wording::Wording;
use crate::api::notify::notification::{Notification, NotificationEvent};
use crate::failover::{AlarmGroup, Assessment};
use crate::reactor::Instant;

/// The state of an alarm that is raised only after a delay of its own.
const AT_ONCE: ProblemState = ProblemState::Overdue(Duration::ZERO);

const EXPIRING: NotificationEvent = NotificationEvent::CertificateExpiring;

/// The reports about the findings of one cluster.
pub(super) struct FindingsWatch {
    expiry: ProblemWatch,
    certificates: CertificatesWatch,
    groups: [(AlarmGroup, AlarmsWatch); 3],
}

impl Default for FindingsWatch {
    fn default() -> Self {
        use NotificationEvent::{Alarm, AuditAlarm, ProtectionLapsed};
        let groups = [
            (AlarmGroup::Protections, ProtectionLapsed, AT_ONCE),
            (AlarmGroup::Audit, AuditAlarm, AT_ONCE),
            (AlarmGroup::General, Alarm, ProblemState::Present),
        ];
        Self {
            expiry: ProblemWatch::default(),
            certificates: CertificatesWatch::default(),
            groups: groups.map(|(group, event, state)| (group, AlarmsWatch::new(event, state))),
        }
    }
}

/// Returns `true` while another fault or a restart can hide the alarms of a group.
fn may_be_hidden(group: AlarmGroup, cluster: &Assessment) -> bool {
    match group {
        AlarmGroup::Protections => !cluster.is_protected(),
        AlarmGroup::Audit if cluster.writes.level.is_some() => true,
        _ => cluster.raft.store_outdated,
    }
}

impl FindingsWatch {
    /// Restores the problems that an earlier process has reported.
    pub(super) fn recall(&mut self, open: &OpenProblems, now: Instant) {
        let since = open.get(&EXPIRING.into()).copied();
        self.expiry.recall(since, now);
        self.certificates.recalled = since.map(|_| now);
        for (_, watch) in &mut self.groups {
            watch.recall(open, now);
        }
    }

    /// Returns the reported problems that have not ended.
    pub(super) fn open(&self) -> OpenProblems {
        let expiry = self.expiry.open_since().map(|it| (EXPIRING.into(), it));
        let alarms = self.groups.iter().flat_map(|(_, it)| it.open());
        alarms.chain(expiry).collect()
    }

    /// Records the findings at one check, and returns the notifications that are due.
    pub(super) fn observe(
        &mut self,
        cluster: &Assessment,
        after: Duration,
        wording: &Wording<'_>,
    ) -> Vec<Notification> {
        let moment = wording.moment;
        let expiry = (self.certificates).observe(&mut self.expiry, cluster, after, moment);
        let expiry = expiry.map(|it| wording.certificates(it, &self.certificates.due));
        let alarms = self.groups.iter_mut().flat_map(|(group, watch)| {
            let is_hidden = may_be_hidden(*group, cluster);
            watch.observe(cluster.alarms_of(*group), is_hidden, after, moment)
        });
        Vec::from_iter(expiry.into_iter().chain(alarms.map(|it| wording.alarm(it))))
    }

    /// Returns the reported problems whose refresh is due.
    pub(super) fn refresh(&mut self, wording: &Wording<'_>) -> Vec<Notification> {
        let now = wording.moment.now;
        let expiry = self.expiry.refresh(now);
        let expiry = expiry.map(|it| wording.certificates(it, &self.certificates.due));
        let alarms = self.groups.iter_mut().flat_map(|(_, it)| it.refresh(now));
        Vec::from_iter(alarms.map(|it| wording.alarm(it)).chain(expiry))
    }
}

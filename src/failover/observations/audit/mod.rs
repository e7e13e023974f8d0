//! Turns the audits of a cluster's servers into findings, at most one for each topic. Only notes use
//! them: neither the verdict nor an intervention may depend on a finding.

use std::time::Duration;

use self::asynchronous::LastCommitters;
use self::differences::Differences;
use self::roles::NeededRoles;
use crate::failover::{AuditFinding, Scope, Server, Topic};
use crate::patroni::Name;
use crate::probe::audit::{AuditReport, HbaFault};
use crate::reactor::Instant;

mod asynchronous;
mod differences;
mod roles;

/// The time for which a segment may wait while none is archived.
const ARCHIVING_TIME_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct AuditHistory {
    roles: NeededRoles,
    differences: Differences,
    committers: LastCommitters,
}

impl AuditHistory {
    /// Fills `audit` of the scope.
    pub(super) fn observe(&mut self, scope: &mut Scope, now: Instant) {
        let [differing, sized] = self.differences.observe(scope, now).unwrap_or_default();
        let found = [
            (Topic::ArchivingStalled, stalled_archiving(scope)),
            (Topic::RoleExpired, self.roles.observe(scope)),
            (Topic::LibraryUnloadable, unloadable_library(scope)),
            (Topic::HbaInvalid, invalid_hba(scope)),
            (Topic::StandbyDiffers, differing),
            (Topic::SizingDiffers, sized),
            (Topic::AsynchronousCommits, asynchronous::committers(scope)),
        ];
        let finding = |(topic, text): (_, Option<String>)| Some(AuditFinding::new(topic, &text?));
        scope.audit = found.into_iter().filter_map(finding).collect();
        self.committers.observe(scope, now);
    }

    pub(super) fn asynchronous_committers(&self) -> Option<&str> {
        self.committers.list.as_deref()
    }
}

fn audit_of(server: &Server) -> Option<&AuditReport> {
    server.probe.as_ref()?.audit.as_deref()
}

fn stalled_archiving(scope: &Scope) -> Option<String> {
    let primary = scope.primary_member()?;
    let audit = audit_of(primary)?;
    let waited = audit.at.saturating_duration_since(audit.unarchived_since?);
    (waited >= ARCHIVING_TIME_MAX).then(|| {
        format!(
            "WAL archiving has stalled on {}: a completed segment waits, and none has been archived \
             for five minutes. WAL accumulates until the disk is full.",
            primary.name
        )
    })
}

fn unloadable_library(scope: &Scope) -> Option<String> {
    let servers = scope.members.iter();
    let failed = servers.filter_map(|it| Some((&it.name, audit_of(it)?.library_error.as_ref()?)));
    let (_, error) = failed.clone().next()?;
    let servers = Name::join(failed.map(|(name, _)| name), " and ");
    Some(format!(
        "New sessions on {servers} cannot load a library: {error}."
    ))
}

fn invalid_hba(scope: &Scope) -> Option<String> {
    let servers = scope.members.iter();
    let faults =
        Vec::from_iter(servers.filter_map(|it| Some((&it.name, audit_of(it)?.hba_fault?))));
    let sentences = faults.chunk_by(|(_, a), (_, b)| a == b).filter_map(|same| {
        let fault = match same.first()?.1 {
            HbaFault::Records {
                first_line,
                count: 1,
            } => format!("has an invalid record in line {first_line}"),
            HbaFault::Records { first_line, count } => {
                format!("has {count} invalid records, the first in line {first_line}")
            }
            HbaFault::Empty => "has no record".into(),
            HbaFault::Unreadable => "is missing or unreadable".into(),
        };
        let servers = Name::join(same.iter().map(|(name, _)| *name), " and ");
        Some(format!(
            "PostgreSQL on {servers} could not start again, because pg_hba.conf {fault}."
        ))
    });
    (!faults.is_empty()).then(|| Vec::from_iter(sentences).join(" "))
}

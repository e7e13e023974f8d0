//! Turns the audits of a cluster's servers into findings, at most one for each topic. Only notes use
//! them: neither the verdict nor an intervention may depend on a finding.

use std::time::Duration;

use self::differences::Differences;
use self::roles::NeededRoles;
use crate::failover::{AuditFinding, Scope, Server, Topic};
use crate::patroni::Name;
use crate::probe::audit::AuditReport;
use crate::reactor::Instant;

mod differences;
mod roles;

/// The time for which a segment may wait while none is archived.
const ARCHIVING_TIME_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct AuditHistory {
    roles: NeededRoles,
    differences: Differences,
}

impl AuditHistory {
    pub(super) fn observe(&mut self, scope: &Scope, now: Instant) -> Vec<AuditFinding> {
        let found = [
            (Topic::ArchivingStalled, stalled_archiving(scope)),
            (Topic::RoleExpired, self.roles.observe(scope)),
            (Topic::LibraryUnloadable, unloadable_library(scope)),
            (Topic::StandbyDiffers, self.differences.observe(scope, now)),
        ];
        let finding = |(topic, text): (_, Option<String>)| Some(AuditFinding::new(topic, &text?));
        found.into_iter().filter_map(finding).collect()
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

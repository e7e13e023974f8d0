//! Decides whether the commit guard can act: each server that can be the primary must have loaded it, and
//! in a way that covers its logical replication.

use super::Ability;
use crate::config::ActionKind;
use crate::failover::{Diagnosis, Remedy, Scope, ScopeAssessment, Topic};
use crate::patroni::Name;
use crate::probe::audit::{AuditReport, UnguardedReplication};

/// Returns the first such server whose audit has found the guard turned on but not loaded, or its logical
/// replication unguarded. Only synchronous commits need the guard.
pub(super) fn unguarded(scope: &Scope) -> Option<Name> {
    with_unguarded_replication(scope).or_else(|| first_server(scope, |it| it.lacks_commit_guard))
}

fn with_unguarded_replication(scope: &Scope) -> Option<Name> {
    let is_unaccepted =
        |it: &AuditReport| it.unguarded_replication == Some(UnguardedReplication::Unaccepted);
    first_server(scope, is_unaccepted).filter(|_| scope.commits_wait())
}

fn first_server(scope: &Scope, has_fault: impl Fn(&AuditReport) -> bool) -> Option<Name> {
    scope.sync_in_force()?;
    let servers = scope.members.iter();
    let mut servers = servers.filter(|it| !it.gone && !it.key.nofailover);
    let found = servers.find(|it| {
        let audit = it.probe.as_ref().and_then(|it| it.audit.as_ref());
        audit.is_some_and(|it| has_fault(it))
    });
    found.map(|it| it.name.clone())
}

pub(super) fn ability(assessed: &ScopeAssessment) -> Ability {
    let scope = &assessed.scope;
    let shared = scope.shared.iter().map(|(_, it)| it);
    let mut all = [&assessed.findings].into_iter().chain(shared);
    // A member has findings only in a group with an etcd3 port.
    let server = all.find_map(|it| it.unguarded.clone());
    let Some(server) = server.or_else(|| with_unguarded_replication(scope)) else {
        return Ability::Able;
    };
    let logical = scope.audit_findings(Topic::UnguardedLogicalReplication);
    let (cause, command, cost) = if logical.iter().any(|it| it.server.as_ref() == Some(&server)) {
        (
            "has not preloaded its current version, so a failover can lose changes of logical replication",
            "pg-witness install-commit-guard && pg-witness maintain",
            "PostgreSQL restarts, after a switchover if it is the primary.",
        )
    } else {
        (
            "has not loaded it, so a query timeout can lose commits",
            "pg-witness install-commit-guard",
            "PostgreSQL reloads its configuration.",
        )
    };
    let kind = ActionKind([
        "install-commit-guard",
        "A server has not loaded the commit guard.",
        cost,
    ]);
    let action = kind.action(&[&scope.name().shown()], command);
    let advice = format!(
        "To accept this state, see pg-witness help turning-the-commit-guard-off. Otherwise run as root on {server}"
    );
    let cause = format!("PostgreSQL on {server} {cause}");
    Ability::Unable(Diagnosis::new(cause, Remedy::running(&advice, action)))
}

//! Decides whether the commit guard can act: each server that can be the primary must have loaded it.

use super::ability::Ability;
use crate::config::ActionKind;
use crate::failover::{Diagnosis, Remedy, Scope, ScopeAssessment};
use crate::patroni::Name;

/// Returns the first such server whose audit has found the guard turned on, but not loaded. Only synchronous
/// commits need the guard.
pub(super) fn unguarded(scope: &Scope) -> Option<Name> {
    scope.sync_in_force()?;
    let servers = scope.members.iter();
    let mut servers = servers.filter(|it| !it.gone && !it.key.nofailover);
    let found = servers.find(|it| {
        let audit = it.probe.as_ref().and_then(|it| it.audit.as_ref());
        audit.is_some_and(|it| it.lacks_commit_guard)
    });
    found.map(|it| it.name.clone())
}

pub(super) fn ability(assessed: &ScopeAssessment) -> Ability {
    let shared = assessed.scope.shared.iter().map(|(_, it)| it);
    let mut all = [&assessed.findings].into_iter().chain(shared);
    let Some(server) = all.find_map(|it| it.unguarded.as_ref()) else {
        return Ability::Able;
    };
    let kind = ActionKind([
        "install-commit-guard",
        "A server has not loaded the commit guard.",
        "PostgreSQL reloads its configuration.",
    ]);
    let command = "pg-witness install-commit-guard".into();
    let action = kind.action(&[&assessed.scope.name().to_string()], command);
    let advice = format!(
        "To accept this state, see pg-witness help turning-the-commit-guard-off. Otherwise run as root on {server}"
    );
    let cause =
        format!("PostgreSQL on {server} has not loaded it, so a query timeout can lose commits");
    Ability::Unable(Diagnosis::new(cause, Remedy::running(&advice, action)))
}

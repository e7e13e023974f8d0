//! Decides which roles the cluster needs, and whether they can log in.
//!
//! Only Patroni's own file names these roles, so they are recognized by their use on the primary.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::audit_of;
use crate::failover::Scope;
use crate::probe::audit::AuditedRole;

/// The replication roles of `new-cluster`. A converted server can have an unrelated role with the second name.
const REPLICATION_ROLES: [&str; 2] = ["patroni_replication", "replicator"];

/// The rewind role of `new-cluster`.
const REWIND_ROLE: &str = "patroni_rewind";

#[derive(Debug, Default)]
pub(super) struct NeededRoles {
    /// The role with which a standby was last seen to stream.
    replication: Option<Rc<str>>,
}

impl NeededRoles {
    /// Returns one sentence for each fault of a needed role.
    pub(super) fn observe(&mut self, scope: &Scope) -> Option<String> {
        let roles = &audit_of(scope.primary_member()?)?.roles;
        let named = |name: &str| roles.iter().find(|it| *it.name == *name);
        let is_standby = |name: &str| scope.replicas().any(|it| it.name == name);
        let streaming = roles
            .iter()
            .find(|it| it.streams_to.as_deref().is_some_and(is_standby));
        if let Some(role) = streaming {
            self.replication = Some(role.name.clone());
        }
        let replication = match &self.replication {
            Some(name) => named(name),
            None => REPLICATION_ROLES.into_iter().find_map(named),
        };
        let superuser = roles.iter().find(|it| it.runs_patroni);
        // Any of several roles with the grant may be Patroni's, so one that works is preferred.
        let granted = roles.iter().filter(|it| it.has_rewind_grant);
        let granted = granted.min_by_key(|it| login_fault(it).is_some());
        let rewind = named(REWIND_ROLE).or(granted).or(superuser);
        let rewind = rewind.filter(|_| scope.config.recovery.uses_rewind);
        // The superuser's local login is assumed to need no password.
        let superuser = superuser.filter(|it| !it.can_log_in);

        let (mut sentences, mut reported) = (Vec::new(), BTreeSet::new());
        for (role, user, must_replicate) in [
            (superuser, "Patroni", false),
            (replication, "replication", true),
            (rewind, "pg_rewind", false),
        ] {
            let Some(role) = role else { continue };
            let lacks = (must_replicate && !role.can_replicate).then_some("lacks REPLICATION");
            if let Some(fault) = login_fault(role).or(lacks)
                && reported.insert(&role.name)
            {
                sentences.push(format!(
                    "The role {}, which {user} needs, {fault}.",
                    role.name
                ));
            }
        }
        (!sentences.is_empty()).then(|| sentences.join(" "))
    }
}

fn login_fault(role: &AuditedRole) -> Option<&'static str> {
    if role.can_log_in {
        role.is_expired.then_some("has expired")
    } else {
        Some("lacks LOGIN")
    }
}

//! The databases and roles whose own `synchronous_commit` does not wait for the standby.

use super::audit_of;
use crate::failover::observations::lasted;
use crate::failover::{Loss, Scope, Topic};
use crate::probe::audit::AsynchronousSetting;
use crate::reactor::Instant;
use crate::util::limits::AUDIT_INTERVAL;

/// The length of the list beyond which further names are only counted. The first is always listed.
const LIST_BYTES_MAX: usize = 80;

/// Returns a list such as `database app, role loader and 2 more`, unless no commit waits anyway.
pub(super) fn committers(scope: &Scope) -> Option<String> {
    // The settings are replicated, so a standby's audit also serves while there is no primary.
    let newest = || {
        let audits = scope.members.iter().filter_map(audit_of);
        audits.max_by_key(|it| it.at)
    };
    let audit = scope.primary_member().and_then(audit_of).or_else(newest)?;
    let mut names = audit.asynchronous.iter().map(name);
    let mut list = names.next().filter(|_| scope.commits_wait())?;
    let mut listed = 1;
    for name in names {
        if list.len() + name.len() > LIST_BYTES_MAX {
            break;
        }
        list = format!("{list}, {name}");
        listed += 1;
    }
    Some(match audit.asynchronous_count.saturating_sub(listed) {
        0 => list,
        more => format!("{list} and {more} more"),
    })
}

fn name(setting: &AsynchronousSetting) -> String {
    match (&setting.role, &setting.database) {
        (Some(role), Some(database)) => format!("role {role} in database {database}"),
        (Some(role), None) => format!("role {role}"),
        (None, Some(database)) => format!("database {database}"),
        (None, None) => "all roles".into(),
    }
}

/// The last such list that any member has reported, which begins with logical replication if that does not
/// wait on the primary. The record of a failover needs it, although the failure can have silenced those members.
#[derive(Debug, Default)]
pub(super) struct LastCommitters {
    pub(super) list: Option<String>,
    logical: LastReport,
    settings: LastReport,
}

impl LastCommitters {
    pub(super) fn observe(&mut self, scope: &Scope, now: Instant) {
        let primary = scope.primary_member();
        let is_running = primary.is_some_and(|it| !it.stale && it.is_running());
        let unguarded = scope.audit_findings(Topic::UnguardedLogicalReplication);
        let is_unguarded = unguarded
            .iter()
            .any(|it| it.server.as_ref() == scope.primary());
        let logical = is_unguarded.then_some(Loss::LOGICAL_REPLICATION);
        let settings = scope.audit_findings(Topic::AsynchronousCommits);
        let settings = settings.first().map(|it| scope.text_of(it));
        let parts = [
            self.logical.observe(logical, is_running, now),
            self.settings.observe(settings.as_deref(), is_running, now),
        ];
        let parts = Vec::from_iter(parts.into_iter().flatten());
        self.list = (!parts.is_empty()).then(|| parts.join(", "));
    }
}

/// One part of that list.
#[derive(Debug, Default)]
struct LastReport {
    text: Option<String>,
    /// Since when a primary has been running without such a report.
    absent_since: Option<Instant>,
}

impl LastReport {
    fn observe(&mut self, text: Option<&str>, has_primary: bool, now: Instant) -> Option<&str> {
        let absence = lasted(&mut self.absent_since, text.is_none() && has_primary, now);
        if text.is_some() || absence >= Some(AUDIT_INTERVAL) {
            self.text = text.map(String::from);
        }
        self.text.as_deref()
    }
}

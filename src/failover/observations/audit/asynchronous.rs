//! The databases and roles whose own `synchronous_commit` does not wait for the standby.

use super::audit_of;
use crate::failover::{Scope, Topic};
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

/// The last such list that any member has reported. The record of a failover needs it, although the
/// failure can have silenced those members.
#[derive(Debug, Default)]
pub(super) struct LastCommitters {
    pub(super) list: Option<String>,
    /// Since when a primary has been running without such a report.
    absent_since: Option<Instant>,
}

impl LastCommitters {
    pub(super) fn observe(&mut self, scope: &Scope, now: Instant) {
        let primary = scope.primary_member();
        if let Some(finding) = scope.audit_findings(Topic::AsynchronousCommits).first() {
            (self.list, self.absent_since) = (Some(finding.text.clone()), None);
        } else if primary.is_some_and(|it| !it.stale && it.is_running()) {
            let since = *self.absent_since.get_or_insert(now);
            self.list
                .take_if(|_| now.saturating_duration_since(since) >= AUDIT_INTERVAL);
        } else {
            self.absent_since = None;
        }
    }
}

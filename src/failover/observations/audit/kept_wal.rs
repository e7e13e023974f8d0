//! Finds the standbys that keep WAL although their primary has archived it. Such a standby cannot read the
//! archive, and so could not write it after a promotion.

use std::collections::BTreeMap;

use super::{ARCHIVING_TIME_MAX, audit_of};
use crate::failover::{AuditFinding, Scope, Server, Topic};
use crate::patroni::Name;
use crate::reactor::Instant;

/// The first audit of each such standby.
#[derive(Debug, Default)]
pub(super) struct KeptWal(BTreeMap<Name, Instant>);

impl KeptWal {
    pub(super) fn observe(&mut self, scope: &Scope) -> Vec<AuditFinding> {
        let primary = scope.primary_member().and_then(audit_of);
        let is_archived = primary.is_some_and(|it| it.unarchived_since.is_none());
        let before = std::mem::take(&mut self.0);
        let finding = |server: &Server| {
            let name = &server.name;
            let audit = audit_of(server).filter(|it| is_archived && it.standby_archiver_fails)?;
            let since = *before.get(name).unwrap_or(&audit.at);
            self.0.insert(name.clone(), since);
            (audit.at.saturating_duration_since(since) >= ARCHIVING_TIME_MAX).then(|| {
                let text = format!(
                    "For five minutes, archive_command has failed on the standby {name}, but not on the \
                     primary. That standby keeps WAL, and may be unable to archive it after a failover."
                );
                AuditFinding::new(Topic::ArchivingStalled, &text).on(Some(name.clone()))
            })
        };
        scope.replicas().filter_map(finding).collect()
    }
}

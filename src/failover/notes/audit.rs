//! The notes about the findings of the audit, whichever member has made them.

use crate::failover::{AuditFinding, Level, Note, Remedy, Scope, Topic};

/// The topics of the audit, each with its level and remedy.
const TOPICS: [(Topic, Level, &str); 7] = [
    (
        Topic::ArchivingStalled,
        Level::Alarm,
        "Repair archive_command or its storage; PostgreSQL's log has the error, unless the command \
         hangs. See pg-witness help backups",
    ),
    (
        Topic::RoleExpired,
        Level::Alarm,
        "On the primary, use ALTER ROLE to restore VALID UNTIL 'infinity', LOGIN or REPLICATION. See \
         pg-witness help changing-a-password",
    ),
    (
        Topic::LibraryUnloadable,
        Level::Alarm,
        "If PostgreSQL's packages were updated, run pg-witness maintain on both servers, which restarts \
         PostgreSQL. Otherwise install the library. See pg-witness help minor-upgrades",
    ),
    (
        Topic::HbaInvalid,
        Level::Alarm,
        "Before any restart or switchover, correct that file, or the list pg_hba with patronictl \
         edit-config. The view pg_hba_file_rules shows the errors. See pg-witness help everyday-changes",
    ),
    (
        Topic::StandbyDiffers,
        Level::Warning,
        "Replication does not copy ALTER SYSTEM, files or packages, so applications may fail after a \
         failover. Make the servers equal; see pg-witness help everyday-changes",
    ),
    (
        Topic::SizingDiffers,
        Level::Advice,
        "If that is intended, keep these settings in each server's Patroni file, because a rewind \
         overwrites PostgreSQL's own files. See pg-witness help everyday-changes",
    ),
    (
        Topic::AsynchronousCommits,
        Level::Advice,
        "A failover can lose them. Unless that is intended, RESET synchronous_commit with ALTER DATABASE \
         or ALTER ROLE, and reconnect the applications. In psql, \\drds lists these settings",
    ),
];

impl Scope {
    /// Returns this member's finding on a topic, or else that of another member.
    pub fn audit_finding(&self, topic: Topic) -> Option<&AuditFinding> {
        let shared = self.shared.iter().flat_map(|(_, it)| &it.audit);
        self.audit.iter().chain(shared).find(|it| it.topic == topic)
    }

    /// Returns one note for each topic on which this member or another has a finding.
    pub fn audit_notes(&self) -> impl Iterator<Item = Note> {
        TOPICS.into_iter().filter_map(|(topic, level, advice)| {
            let found = &self.audit_finding(topic)?.text;
            let text = if topic == Topic::AsynchronousCommits {
                format!("Commits of {found} do not wait for the standby.")
            } else {
                found.clone()
            };
            let note = Note::new(level, text).about(topic);
            Some(note.with_remedy(Remedy::from(advice)))
        })
    }
}

/// Returns `true` if the audit finds this topic.
pub(super) fn has_topic(topic: Topic) -> bool {
    TOPICS.iter().any(|(it, ..)| *it == topic)
}

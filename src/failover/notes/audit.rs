//! The notes about the findings of the audit, whichever member has made them.

use std::time::Duration;

use crate::failover::checks::checksums;
use crate::failover::{AuditFinding, Level, Note, Remedy, Scope, Topic};
use crate::patroni::Name;
use crate::util::format::quotation;

/// The topics of the audit, each with its level and remedy.
const TOPICS: [(Topic, Level, &str); 13] = [
    (
        Topic::ChecksumFailures,
        Level::Alarm,
        "Repair the storage of that server, and see pg-witness help checksum-failures",
    ),
    (
        Topic::DiskNearlyFull,
        Level::Alarm,
        "Free space on that disk, or enlarge it, but delete nothing in pg_wal. An inactive slot in \
         pg_replication_slots keeps WAL",
    ),
    (
        Topic::ArchivingStalled,
        Level::Alarm,
        "Repair archive_command or its storage; PostgreSQL's log has the error, unless the command \
         hangs. See pg-witness help backups",
    ),
    (
        Topic::ArchiveGap,
        Level::Alarm,
        "Take a backup on the primary. See pg-witness help backups",
    ),
    (
        Topic::BackupsStopped,
        Level::Alarm,
        "On the primary, read journalctl -u pg-witness-backup, and correct the error. See pg-witness \
         help monitoring-the-backups",
    ),
    (
        Topic::LogicalSlotAtRisk,
        Level::Alarm,
        "See pg-witness help slots-that-a-failover-would-lose. To accept that loss instead, run on a server",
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
    (
        Topic::UnguardedLogicalReplication,
        Level::Advice,
        "After a failover, the two sides can differ. See pg-witness help logical-replication",
    ),
];

impl Scope {
    /// Returns the age of the last backup, if this member audits the primary, and the package's job has ever succeeded.
    pub fn backup_age(&self) -> Option<Duration> {
        let audit = self.primary_member()?.probe.as_ref()?.audit.as_ref()?;
        audit.backup_age_s.map(Duration::from_secs)
    }

    /// Returns `true` if any member's audit has found checksum failures on the server.
    pub fn has_checksum_failures(&self, server: &Name) -> bool {
        let findings = self.audit_findings(Topic::ChecksumFailures);
        findings.iter().any(|it| it.server.as_ref() == Some(server))
    }

    /// Returns the findings on a topic: for each server that of this member, or else that of another member.
    pub fn audit_findings(&self, topic: Topic) -> Vec<&AuditFinding> {
        let shared = self.shared.iter().flat_map(|(_, it)| &it.audit);
        let mut found = Vec::<&AuditFinding>::new();
        for finding in self.audit.iter().chain(shared) {
            if finding.topic == topic && found.iter().all(|it| it.server != finding.server) {
                found.push(finding);
            }
        }
        found
    }

    /// Returns the text of a finding, which is a quotation unless this member has made it.
    pub fn text_of(&self, finding: &AuditFinding) -> String {
        if self.audit.contains(finding) {
            finding.text.clone()
        } else {
            quotation(&finding.text)
        }
    }

    /// Returns one note for each finding.
    pub fn audit_notes(&self) -> impl Iterator<Item = Note> {
        TOPICS.into_iter().flat_map(move |(topic, level, advice)| {
            self.audit_findings(topic).into_iter().map(move |found| {
                let text = match topic {
                    Topic::AsynchronousCommits => {
                        format!("Commits of {} do not wait for the standby.", self.text_of(found))
                    }
                    Topic::LogicalSlotAtRisk => format!(
                        "A failover would lose these logical slots, because the standby has had no usable \
                         copy for 30 minutes: {}.",
                        self.text_of(found)
                    ),
                    _ => self.text_of(found),
                };
                let remedy = match (topic, &found.server) {
                    (Topic::ChecksumFailures, Some(server)) => checksums::remedy(self, server),
                    (Topic::LogicalSlotAtRisk, _) => {
                        let slots = found.text.split(", ");
let setting = self.config.disposable_slots.setting_with(slots);
Some(Remedy::running(advice, self.patronictl().accept_slot_loss(&setting)))
                    }
                    _ => None,
                };
                Note {
                    subject: found.server.as_ref().map(ToString::to_string),
                    ..Note::new(level, text)
                        .about(topic)
                        .with_remedy(remedy.unwrap_or_else(|| advice.into()))
                }
            })
        })
    }
}

/// Returns `true` if the audit finds this topic.
pub(super) fn has_topic(topic: Topic) -> bool {
    TOPICS.iter().any(|(it, ..)| *it == topic)
}

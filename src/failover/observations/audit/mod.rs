//! Turns the audits of a cluster's servers into findings, at most one for each topic and server. Only notes
//! and remedies use them: neither the verdict's answer nor an intervention may depend on a finding.

use std::time::Duration;

use self::asynchronous::LastCommitters;
use self::differences::Differences;
use self::kept_wal::KeptWal;
use self::roles::NeededRoles;
use crate::failover::{AuditFinding, Scope, Server, Topic};
use crate::probe::audit::{AuditReport, HbaFault};
use crate::reactor::Instant;

mod asynchronous;
mod differences;
mod kept_wal;
mod roles;

/// The time for which a segment may wait while none is archived.
const ARCHIVING_TIME_MAX: Duration = Duration::from_secs(300);

/// The age from which the nightly backup has stopped. It leaves half a day for a repeated or slower one.
const BACKUP_AGE_MAX: Duration = Duration::from_hours(36);

/// The use of a disk, in percent, from which it is nearly full.
const DISK_USE_PERCENT_MAX: u8 = 90;

#[derive(Debug, Default)]
pub(super) struct AuditHistory {
    roles: NeededRoles,
    differences: Differences,
    committers: LastCommitters,
    kept_wal: KeptWal,
}

impl AuditHistory {
    /// Fills `audit` of the scope.
    pub(super) fn observe(&mut self, scope: &mut Scope, now: Instant) {
        let [differing, sized] = self.differences.observe(scope, now).unwrap_or_default();
        let found = [
            (Topic::ArchiveGap, archive_gap(scope)),
            (Topic::BackupsStopped, stopped_backups(scope)),
            (Topic::RoleExpired, self.roles.observe(scope)),
            (Topic::StandbyDiffers, differing),
            (Topic::SizingDiffers, sized),
            (Topic::AsynchronousCommits, asynchronous::committers(scope)),
        ];
        let finding = |(topic, text): (_, Option<String>)| Some(AuditFinding::new(topic, &text?));
        let of_servers = scope.members.iter().flat_map(|it| of_server(scope, it));
        scope.audit = of_servers
            .chain(self.kept_wal.observe(scope))
            .chain(found.into_iter().filter_map(finding))
            .collect();
        self.committers.observe(scope, now);
    }

    pub(super) fn asynchronous_committers(&self) -> Option<&str> {
        self.committers.list.as_deref()
    }
}

fn audit_of(server: &Server) -> Option<&AuditReport> {
    server.probe.as_ref()?.audit.as_deref()
}

fn archive_gap(scope: &Scope) -> Option<String> {
    let file = audit_of(scope.primary_member()?)?.archive_gap.as_ref()?;
    Some(format!(
        "The WAL archive lacks {file}, so no backup can be restored to a later time."
    ))
}

fn stopped_backups(scope: &Scope) -> Option<String> {
    let hours = BACKUP_AGE_MAX.as_secs() / 3600;
    (scope.backup_age()? >= BACKUP_AGE_MAX)
        .then(|| format!("No backup has succeeded for over {hours} hours."))
}

/// Returns the findings that concern one server alone.
fn of_server(scope: &Scope, server: &Server) -> Vec<AuditFinding> {
    let (name, Some(audit)) = (&server.name, audit_of(server)) else {
        return Vec::new();
    };
    let waited = (audit.unarchived_since).map(|it| audit.at.saturating_duration_since(it));
    let archiving = (scope.is_primary(server) && waited >= Some(ARCHIVING_TIME_MAX)).then(|| {
        format!(
            "WAL archiving has stalled on {name}: a completed segment waits, and none has been archived \
             for five minutes. WAL accumulates until the disk is full."
        )
    });
    let library = (audit.library_error.as_ref())
        .map(|error| format!("New sessions on {name} cannot load a library: {error}."));
    let hba = audit.hba_fault.map(hba_fault).map(|fault| {
        format!("PostgreSQL on {name} could not start again, because pg_hba.conf {fault}.")
    });
    let disk = audit.fullest_disk.as_ref();
    let disk = (disk.filter(|it| it.percent >= DISK_USE_PERCENT_MAX)).map(|it| {
        format!(
            "On {name}, the disk of {} is {} % full.",
            it.content, it.percent
        )
    });
    let checksums = (audit.checksum_failures.as_ref()).map(|it| {
        format!("{name} has read pages with wrong checksums in {it}, so its data is damaged.")
    });
    let is_unguarded =
        audit.unguarded_replication.is_some() && scope.commits_wait() && !server.key.nofailover;
    let logical = is_unguarded.then(|| {
        format!("With {name} as the primary, logical replication does not wait for the standby.")
    });
    let found = [
        (Topic::UnguardedLogicalReplication, logical),
        (Topic::ArchivingStalled, archiving),
        (Topic::LibraryUnloadable, library),
        (Topic::HbaInvalid, hba),
        (Topic::DiskNearlyFull, disk),
        (Topic::ChecksumFailures, checksums),
    ];
    let finding = |(topic, text): (_, Option<String>)| {
        Some(AuditFinding::new(topic, &text?).on(Some(name.clone())))
    };
    found.into_iter().filter_map(finding).collect()
}

fn hba_fault(fault: HbaFault) -> String {
    match fault {
        HbaFault::Records {
            first_line,
            count: 1,
        } => format!("has an invalid record in line {first_line}"),
        HbaFault::Records { first_line, count } => {
            format!("has {count} invalid records, the first in line {first_line}")
        }
        HbaFault::Empty => "has no record".into(),
        HbaFault::Unreadable => "is missing or unreadable".into(),
    }
}

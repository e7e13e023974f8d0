//! The JSON objects of the process and of its clusters. `image/monitoring/status.schema.json`
//! describes the fields.

use serde::Serialize;

use super::certificates::WatchedJson;
use super::postgresql::ScopeJson;
use super::raft::RaftJson;
use super::verdict::VerdictJson;
use crate::appliance::host::start::StartCause;
use crate::config::RemedyAction;
use crate::failover::{
    Assessment, Condition, IncompleteUpdate, Level, Maintenance, Note, NoteReason, Period, Remedy,
    Writes,
};
use crate::patroni::Name;
use crate::status::summary::ClusterSummary;
use crate::status::{CertificateOverview, NotificationOverview, Watcher};

/// The object `watcher`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct WatcherJson<'a> {
    version: &'static str,
    time: &'a str,
    uptime_s: u64,
    start_cause: Option<StartCause>,
    stalled: Option<&'a str>,
    alarms: Vec<NoteJson<'a>>,
    notes: &'a [String],
    memory_bytes: Option<u64>,
    cpu_ms: Option<u64>,
    open_files: Option<u64>,
    notifications: &'a [NotificationOverview],
    certificates: Vec<CertificateJson<'a>>,
}

impl<'a> WatcherJson<'a> {
    pub(super) fn of(watcher: &'a Watcher) -> Self {
        Self {
            version: watcher.version,
            time: &watcher.time,
            uptime_s: watcher.uptime_s,
            start_cause: watcher.start_cause,
            stalled: watcher.stalled.as_deref(),
            alarms: watcher.listed_alarms().map(NoteJson::of).collect(),
            notes: &watcher.notes,
            memory_bytes: watcher.memory_bytes,
            cpu_ms: watcher.cpu_ms,
            open_files: watcher.open_files,
            notifications: &watcher.notifications,
            certificates: watcher
                .certificates
                .iter()
                .map(CertificateJson::of)
                .collect(),
        }
    }
}

/// An element of `watcher.certificates`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct CertificateJson<'a> {
    cluster: Option<&'a str>,
    key: &'a str,
    file: &'a str,
    expires_at_s: u64,
}

impl<'a> CertificateJson<'a> {
    pub(super) fn of(certificate: &'a CertificateOverview) -> Self {
        Self {
            cluster: certificate.cluster.as_deref(),
            key: &certificate.key,
            file: &certificate.file,
            expires_at_s: certificate.expires_at_s,
        }
    }
}

/// An element of `clusters` in `/status.json`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ClusterJson<'a> {
    cluster: &'a str,
    condition: &'a Condition,
    failover: VerdictJson<'a>,
    writes: &'a Writes,
    periods: &'a [Period],
    raft: RaftJson<'a>,
    postgresql: Vec<ScopeJson<'a>>,
    certificates: Vec<WatchedJson<'a>>,
    maintenance: Option<&'a Maintenance>,
    incomplete_updates: &'a [IncompleteUpdate],
    notes: Vec<NoteJson<'a>>,
}

impl<'a> ClusterJson<'a> {
    pub(super) fn of(cluster: &'a Assessment) -> Self {
        let scopes = cluster.postgresql.iter();
        Self {
            cluster: &cluster.cluster,
            condition: &cluster.condition,
            failover: VerdictJson::of(&cluster.failover),
            writes: &cluster.writes,
            periods: &cluster.periods,
            raft: RaftJson::of(&cluster.raft),
            postgresql: scopes.map(|it| ScopeJson::of(&cluster.raft, it)).collect(),
            certificates: cluster.certificates.iter().map(WatchedJson::of).collect(),
            maintenance: cluster.maintenance.as_ref(),
            incomplete_updates: &cluster.incomplete_updates,
            notes: cluster.notes.iter().map(NoteJson::of).collect(),
        }
    }
}

/// An element of `clusters` in `/clusters.json`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SummaryJson<'a> {
    cluster: &'a str,
    condition: &'a Condition,
    failover: VerdictJson<'a>,
    writes: &'a Writes,
    primaries: &'a [Name],
    alarm: Option<&'a str>,
}

impl<'a> SummaryJson<'a> {
    pub(super) fn of(line: &'a ClusterSummary) -> Self {
        Self {
            cluster: &line.cluster,
            condition: &line.condition,
            failover: VerdictJson::of(&line.failover),
            writes: &line.writes,
            primaries: &line.primaries,
            alarm: line.alarm.as_deref(),
        }
    }
}

/// An element of `notes`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct NoteJson<'a> {
    level: Level,
    text: &'a str,
    reason: Option<NoteReason>,
    subject: Option<&'a str>,
    remedy: Option<&'a Remedy>,
    action: Option<&'a RemedyAction>,
}

impl<'a> NoteJson<'a> {
    pub(super) fn of(note: &'a Note) -> Self {
        Self {
            level: note.level,
            text: &note.text,
            reason: note.reason,
            subject: note.subject.as_deref(),
            remedy: note.remedy.as_ref(),
            action: note.remedy.as_ref().and_then(|it| it.action.as_ref()),
        }
    }
}

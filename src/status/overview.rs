//! The input of every output format: the process, and the assessment of each of its clusters.

use serde::Serialize;

use super::CertificateOverview;
use crate::appliance::host::start::StartCause;
use crate::failover::{Assessment, Note, Server};

/// All that is known, when somebody asked.
#[derive(Debug, Clone)]
pub struct Overview {
    /// The process and the machine.
    pub watcher: Watcher,
    /// Every cluster, or those asked for.
    pub clusters: Vec<Assessment>,
}

impl Overview {
    /// Returns the PostgreSQL servers of all clusters.
    pub fn servers(&self) -> impl Iterator<Item = (&Assessment, &Server)> {
        let clusters = self.clusters.iter();
        clusters.flat_map(|it| it.servers().map(move |(_, server)| (it, server)))
    }

    /// Returns the number of PostgreSQL servers that accept connections, and the number of all.
    pub fn healthy_of_all(&self) -> (usize, usize) {
        let healthy = self.servers().filter(|(_, server)| server.is_healthy());
        (healthy.count(), self.servers().count())
    }
}

/// The process of this witness.
#[derive(Debug, Clone, Default)]
pub struct Watcher {
    /// The version of the program.
    pub version: &'static str,
    /// The wall clock, RFC 3339.
    pub time: String,
    /// How long the process has been running, in seconds.
    pub uptime_s: u64,
    /// Why the board has started, if this is one.
    pub start_cause: Option<StartCause>,
    /// What makes no progress, if something does not.
    pub stalled: Option<String>,
    /// The alarms about the configuration: a refused reload, and each skipped file.
    pub alarms: Vec<Note>,
    /// What an operator should know of the process and its machine: sentences.
    pub notes: Vec<String>,
    /// Resident memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// CPU time used since the start, in milliseconds.
    pub cpu_ms: Option<u64>,
    /// Open file descriptors.
    pub open_files: Option<u64>,
    /// When the process started, by the wall clock, in seconds since the epoch.
    pub start_time_s: Option<u64>,
    /// The results of the notifications, by target.
    pub notifications: Vec<NotificationOverview>,
    /// The certificates of the ports that use TLS.
    pub certificates: Vec<CertificateOverview>,
}

impl Watcher {
    /// Returns the alarms that are listed. There can be one for each file of `conf.d`.
    pub fn listed_alarms(&self) -> impl Iterator<Item = &Note> {
        const LISTED_MAX: usize = 20;
        self.alarms.iter().take(LISTED_MAX)
    }
}

/// The results of the notifications of one target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct NotificationOverview {
    /// Its key and its place in that list, such as `http-1`.
    pub target: String,
    /// Notifications that it accepted.
    pub accepted: u64,
    /// Notifications that it refused for good.
    pub refused: u64,
    /// Attempts that failed, and were or will be repeated.
    pub failed: u64,
    /// Notifications that were never sent: too many waited, or for too long.
    pub dropped: u64,
}

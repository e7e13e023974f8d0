//! Whether the database accepts writes now. This is independent of the verdict, which concerns the
//! next failure. `evaluate::writes` decides it.

use serde::Serialize;

use super::{Level, Remedy};
use crate::patroni::Name;
use crate::util::codes::codes;

codes! {
    /// Whether a client can commit a write.
    #[derive(Default, PartialOrd, Ord)]
    pub enum WritesAnswer {
        /// A server was observed as the primary, and nothing is known to block its commits.
        Yes = "yes",
        /// The observations do not decide it.
        #[default]
        Unknown = "unknown",
        /// No server is a primary, or its commits are blocked.
        No = "no",
    }
}

codes! {
    /// The reason for an answer about writes.
    pub enum WritesReason {
        /// A server runs as the primary.
        Primary = "primary",
        /// No PostgreSQL cluster is known.
        NoCluster = "no-cluster",
        /// The cluster follows another cluster.
        StandbyCluster = "standby-cluster",
        /// The cluster follows another cluster, and does not stream from it.
        SourceLost = "source-lost",
        /// The role of a server cannot be observed.
        NotObserved = "not-observed",
        /// No server is a primary.
        NoPrimary = "no-primary",
        /// This data node has no quorum, and finds no primary. Another host may find one.
        NoQuorum = "no-quorum",
        /// The primary does not renew the leader key.
        PrimarySilent = "primary-silent",
        /// The holder of the leader key is not promoted yet.
        Promoting = "promoting",
        /// The holder of the leader key does not run as a primary.
        PrimaryNotRunning = "primary-not-running",
        /// The primary does not accept connections.
        PrimaryRefuses = "primary-refuses",
        /// The primary has no free connection slot.
        PrimaryFull = "primary-full",
        /// `default_transaction_read_only` is on, or the server refuses writes to avoid a wraparound.
        ReadOnly = "read-only",
        /// The disk of pg-witness on the primary's host has failed, and PostgreSQL may share it.
        PrimaryDisk = "primary-disk",
        /// Commits wait for a standby.
        CommitsWait = "commits-wait",
        /// Commits wait for a standby that Patroni has removed, until a checkpoint ends.
        CommitsWaitForCheckpoint = "commits-wait-for-checkpoint",
        /// Commits may wait for a standby that does not report.
        StandbySilent = "standby-silent",
        /// A write of the write check waits for the primary's disk.
        DiskStalled = "disk-stalled",
        /// The primary's disk is full.
        DiskFull = "disk-full",
        /// The primary's disk is read-only, or reports errors.
        DiskError = "disk-error",
        /// The write check waits for something other than a disk or a standby.
        CheckWaits = "check-waits",
        /// A statement of the write check has failed with an unexpected error.
        CheckFails = "check-fails",
    }
}

codes! {
    /// The evidence for a statement.
    pub enum Basis {
        /// The statement was tested or measured.
        Observed = "observed",
        /// The statement follows from roles and settings, and was not tested.
        Expected = "expected",
    }
}

/// The availability of a database for writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Writes {
    /// The answer in one word.
    pub answer: WritesAnswer,
    /// The cause.
    pub reason: WritesReason,
    /// Whether the answer rests on an attempt to write.
    pub basis: Basis,
    /// The answer and its cause, as sentences.
    pub sentence: String,
    /// The server that accepts writes, if the answer is yes. It need not hold the leader key.
    pub server: Option<Name>,
    /// The duration of this answer, in milliseconds. An outage counts from the last sign of a primary.
    pub since_ms: Option<u64>,
    /// The severity of an outage: a warning until the deadline for a failover, then an alarm. None if
    /// there is no outage.
    pub level: Option<Level>,
    /// The sentence without its answer, if writes are not accepted.
    #[serde(skip)]
    pub cause: String,
    /// The next step, if the write check has found the cause of an outage. A note shows it.
    #[serde(skip)]
    pub remedy: Option<Remedy>,
}

impl Default for Writes {
    fn default() -> Self {
        Self::unknown(WritesReason::NoCluster, "No PostgreSQL cluster is known.")
    }
}

impl Writes {
    fn new(answer: WritesAnswer, reason: WritesReason, sentence: String) -> Self {
        Self {
            answer,
            reason,
            basis: Basis::Expected,
            cause: String::new(),
            sentence,
            server: None,
            since_ms: None,
            level: None,
            remedy: None,
        }
    }

    /// Returns the answer for a database whose primary is `server`.
    pub fn on(server: &Name) -> Self {
        Self {
            server: Some(server.clone()),
            ..Self::new(
                WritesAnswer::Yes,
                WritesReason::Primary,
                format!("Yes, on {server}. It runs as the primary."),
            )
        }
    }

    /// Returns the answer for an outage that has just begun.
    pub fn no(reason: WritesReason, why: &str) -> Self {
        Self {
            level: Some(Level::Warning),
            cause: why.into(),
            ..Self::new(WritesAnswer::No, reason, format!("No. {why}"))
        }
    }

    /// Returns the answer for a database that cannot be observed.
    pub fn unknown(reason: WritesReason, why: &str) -> Self {
        Self::new(WritesAnswer::Unknown, reason, format!("Unknown. {why}"))
    }

    /// Sets `since_ms`.
    #[must_use]
    pub fn since(mut self, ms: u64) -> Self {
        self.since_ms = Some(ms);
        self
    }

    /// Returns a key by which the worse of two answers is the greater.
    pub fn severity(&self) -> (Option<Level>, WritesAnswer) {
        (self.level, self.answer)
    }
}

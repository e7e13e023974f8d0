//! Decides from facts whether a failover would work now, and whether writes are accepted.
//!
//! [`evaluate()`] is pure: it takes the [`Facts`] that a member has collected, its [`History`] and the
//! current instant, and returns an [`Assessment`]. `status` renders that, and no decision reads
//! anything that `status` produces.
//!
//! 1. `observations` compares the facts with the history, and adds measurements such as lags.
//! 2. `checks` examines the Raft group and each standby; `standbys` holds the results.
//! 3. `evaluate` derives the [`Verdict`] and [`Writes`], `notes` lists the other findings, and
//!    `condition` summarizes all three.
//! 4. [`arming`] decides whether fast failover may act.
//! 5. `maintenance` decides whether planned work explains the verdict.
//!
//! [`what_if`] and [`safe_to_restart`] draw further conclusions from an assessment. `vote` has the
//! reasons why this member does not vote, and `remedy` the steps that an operator can take.
//!
//! A type that derives `Serialize` appears in JSON as it is, so its field names must not change.

pub mod arming;
mod assessment;
mod certificates;
mod checks;
mod condition;
mod evaluate;
mod facts;
mod history;
mod maintenance;
mod notes;
mod observations;
pub mod protections;
mod remedy;
mod risk;
pub(crate) mod safe_to_restart;
mod standbys;
#[cfg(test)]
pub(crate) mod tests;
mod verdict;
mod vote;
pub mod what_if;
mod writes;

pub use self::assessment::{Assessment, ScopeAssessment};
pub use self::certificates::{CertificateKind, CertificateState, WatchedCertificate};
pub use self::checks::{AtRisk, Check, CheckName, CheckState};
pub use self::condition::{Condition, ServiceState};
pub use self::evaluate::evaluate;
pub use self::facts::{
    ArmingFinding, AuditFinding, Counters, Disk, DiskFault, DownReports, Etcd3Clients, Facts,
    Findings, Hold, LogState, MarkAbsence, MarkRecord, MarkRefusal, Probe, Raft, RaftMember,
    RaftState, RefusalCause, RevertedWal, RivalGroup, Role, Scope, Seen, Server, StoreCertificates,
    StoreClient, StoredMark, Symptom, SyncResult, SyncState, WriteChecks, WriteObservation,
};
pub(crate) use self::history::primaries;
pub use self::history::{Failover, FailoverCause, History, Loss, LossKind, Period, Trigger};
pub use self::maintenance::{HeldLock, IncompleteUpdate, Maintenance, MaintenanceFacts, RunReport};
pub use self::notes::configuration::{ConfigurationFindings, ConfigurationReport};
pub use self::notes::{AlarmGroup, Level, Note, NoteReason, Topic};
pub use self::observations::{Faults, Receiving, Replaying, Replication, SenderView};
pub use self::remedy::{Diagnosis, Patronictl, Remedy};
pub use self::risk::{HostRole, LinkRisk, MachineRisk, Outcome, Risks, WhatIf};
pub use self::standbys::Candidacy;
pub use self::verdict::{Absence, FailoverAnswer, Verdict, VerdictReason};
pub use self::vote::{
    Concern, Evidence, Outlook, Reason, RemedyContext, START_ALL, VoteRefusal, VoteState,
    restart_to_join,
};
pub use self::writes::{Basis, Writes, WritesAnswer, WritesReason};

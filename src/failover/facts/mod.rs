//! The input of an assessment: what a member knows at one instant, without any conclusion.

mod certificates;
mod disk;
mod findings;
mod hold;
mod links;
mod mark;
mod probe;
mod raft;
mod scope;
mod seen;
mod server;
mod sync_check;
mod write_check;

use std::collections::BTreeMap;

pub use self::certificates::{StoreCertificates, StoreClient};
pub use self::disk::DiskFault;
pub use self::findings::{ArmingFinding, AuditFinding, Findings, Symptom};
pub use self::hold::Hold;
pub(super) use self::links::Failed;
pub use self::mark::{MarkAbsence, MarkRecord, MarkRefusal, StoredMark};
pub use self::probe::Probe;
pub use self::raft::{
    Counters, Disk, Etcd3Clients, LogState, Raft, RaftMember, RaftState, RefusalCause, RivalGroup,
};
pub use self::scope::{RevertedWal, Scope};
pub use self::seen::Seen;
pub use self::server::{DownReports, Role, Server};
pub use self::sync_check::{SyncResult, SyncState};
pub use self::write_check::{WriteChecks, WriteObservation};
use super::{MaintenanceFacts, Note, Remedy};

/// The facts about one Raft group and the PostgreSQL clusters whose keys it stores.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// The configured name of the cluster.
    pub cluster: String,
    /// The Raft group.
    pub raft: Raft,
    /// The wall clock of this host, in seconds since 1970.
    pub clock_s: u64,
    /// The certificates at each member's `etcd3` port, with the member's address.
    pub stores: Vec<(String, StoreCertificates)>,
    /// The PostgreSQL clusters.
    pub postgresql: Vec<Scope>,
    /// The configured zones of the servers, by name.
    pub member_zones: BTreeMap<String, String>,
    /// Whether `probe.sync_check` is on for this member.
    pub requires_sync_check: bool,
    /// The problems that the member has found in itself and in its connections.
    pub notes: Vec<Note>,
    /// Whether `self_addr` is known to be no address of this host.
    pub lacks_address: bool,
    /// The memory of this host, in MB.
    pub memory_mb: Option<u64>,
    /// The maintenance lock, and the results of `pg-witness maintain`.
    pub maintenance: MaintenanceFacts,
    /// The remedy, if another process listens on the `etcd3` port.
    pub store_port_taken: Option<Remedy>,
}

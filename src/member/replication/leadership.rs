//! The state that exists only while this member is the Raft leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use pysyncobj::ids::{EntryId, Term};

use super::expiry::Expiry;
use crate::kv::ExpiringWrite;
use crate::member::election::check_quorum::CheckQuorum;
use crate::member::election::leadership_transfer::LeadershipTransfer;
use crate::member::election::requested_transfer::RequestedTransfer;
use crate::member::event::Receipt;
use crate::raft::leader::{Leader, Peer};
use crate::raft::proposal::Responder;
use crate::raft::proposals::Proposals;
use crate::raft::types::Payload;
use crate::reactor::Instant;

/// The state of one term as leader. It is dropped when this member steps down.
pub struct Leadership {
    /// The term in which we were elected. We never become leader twice in one term:
    /// S1 (durability before acknowledgement).
    pub term: Term,
    /// The replication progress of each peer.
    pub leader: Leader,
    /// Validates commands and tracks them until they are in the log.
    pub proposals: Proposals,
    /// Commands that wait until the first entry of this term is committed.
    pub deferred: Vec<(Arc<[u8]>, Option<Responder>)>,
    /// Validated proposals. They are passed to the engine (openraft) as one batch once a follower
    /// can receive more entries.
    pub proposed: Vec<Proposal>,
    /// The key expiries in progress.
    pub expiry: Expiry<ExpiringWrite>,
    /// Decides when to step down for lack of a quorum, and when to renew the engine's leader lease.
    pub check_quorum: CheckQuorum,
    /// The bytes of the snapshots that are being sent.
    pub snapshots: BTreeMap<Peer, Arc<[u8]>>,
    /// The cached snapshot for read-only clients, which avoids encoding one for each of them.
    pub read_only_snapshot: Option<EncodedSnapshot>,
    /// The state of the attempts to transfer leadership to a data node.
    pub leadership_transfer: LeadershipTransfer,
    /// The store's count of events at the last check.
    pub store_events: u64,
    /// The latest transfer that was begun.
    pub requested_transfer: Option<RequestedTransfer>,
}

impl Leadership {
    /// Creates the state for a leader that was elected in `term` at `now`.
    pub fn new(term: Term, leader: Leader, proposals: Proposals, now: Instant) -> Self {
        Self {
            term,
            leader,
            expiry: Expiry::new(proposals.first()),
            proposals,
            deferred: Vec::new(),
            proposed: Vec::new(),
            check_quorum: CheckQuorum::new(now),
            snapshots: BTreeMap::new(),
            read_only_snapshot: None,
            leadership_transfer: LeadershipTransfer::default(),
            store_events: 0,
            requested_transfer: None,
        }
    }
}

/// A validated command that waits to be appended to the log.
pub struct Proposal {
    /// The payload of the log entry.
    pub payload: Payload,
    /// Identifies the proposal when the engine reports that it was appended or rejected.
    pub receipt: Receipt,
}

/// A snapshot in PySyncObj's wire format.
#[derive(Clone)]
pub struct EncodedSnapshot {
    /// The last log entry that the snapshot includes.
    pub last: EntryId,
    /// The serialized snapshot.
    pub bytes: Arc<[u8]>,
    /// When the snapshot was encoded.
    pub made: Instant,
}

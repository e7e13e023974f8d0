//! Groups of related fields of `Member`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use event_listener::Event;
use futures_channel::oneshot;
use pysyncobj::ids::Term;
use pysyncobj::message::ApplyOutcome;

use super::event::{EngineState, Ticket};
use super::membership::placement::{KnownZones, Placement};
use super::rebuild_reason::Reports;
use super::replication::from_memory::MemoryFollower;
use super::report::server_list::ServerList;
use super::report::verdict_log::LoggedAnswers;
use crate::disk::Stats;
use crate::failover::primaries::Primaries;
use crate::failover::{Etcd3Clients, History};
use crate::raft::leader::ConnId;
use crate::raft::types::Members;
use crate::reactor::Instant;
use crate::transport::connection::Connection;

/// Connections of one kind, the oldest first. Insert with [`keep`], which enforces the limit. The
/// map is usually empty; a `heapless::LinearMap` would occupy its full capacity in every member.
pub type ConnectionsById = BTreeMap<ConnId, Rc<Connection>>;

/// Inserts `connection`, closing the oldest one if there are already `max`. Returns `true` if a
/// connection was closed.
pub fn keep(kept: &mut ConnectionsById, max: usize, connection: &Rc<Connection>) -> bool {
    let oldest = (kept.len() >= max).then(|| kept.pop_first()).flatten();
    kept.insert(connection.id, connection.clone());
    oldest.inspect(|(_, oldest)| oldest.close()).is_some()
}

/// Notifications with which the member wakes waiting tasks.
#[derive(Default)]
pub struct Wakers {
    /// Signals any state change that a task may wait for. `LocalState` signals it too.
    pub changed: Rc<Event>,
    /// Signals a peer's reply, vote or new term to openraft's network clients.
    pub peers_changed: Event,
    /// Signals a request to rebuild the engine or to shut down.
    pub reported: Event,
    /// Signals that a `status` request made for display has completed or failed.
    pub refreshed: Event,
    /// Signals a change in the list of PostgreSQL servers in the key-value store.
    pub servers_changed: Event,
}

/// The first membership or vote of a member that started without Raft state. The driver persists it
/// while openraft is stopped.
#[derive(Debug, Clone)]
pub enum InitialState {
    /// The initial membership of a log that is still empty.
    Members(Members),
    /// We bootstrap the cluster as a voter, and treat our vote in this term as already cast.
    Voter(Term),
}

/// The state of the engine (openraft) and the pending reasons to rebuild it (S14, engine rebuild).
#[derive(Default)]
pub(super) struct EngineSupervisor {
    /// The engine's role and term, or `None` while no engine is running.
    pub(super) engine: Option<EngineState>,
    /// The ID of the last append, snapshot or vote request passed to openraft.
    pub(super) ticket: Ticket,
    /// The number of engine calls in flight.
    pub(super) unanswered: usize,
    /// The initial membership or vote to persist before openraft restarts.
    pub(super) initial_state: Option<InitialState>,
    /// Pending reasons to rebuild the engine.
    pub(super) reports: Reports,
    /// The error from the last attempt to reopen the state on disk, if it failed.
    pub(super) disk_error: Option<Rc<str>>,
    /// Present while the log in memory may be ahead of an unusable disk (S31, following from memory).
    pub(super) memory: Option<MemoryFollower>,
    /// `true` once shutdown has been requested.
    pub(super) stopping: bool,
}

/// Commands that we forwarded to the leader.
#[derive(Default)]
pub(super) struct Forwarded {
    /// The callers that wait for the leader's response, by request ID.
    pub(super) requests: BTreeMap<i64, oneshot::Sender<ApplyOutcome>>,
    /// The most recently assigned request ID.
    pub(super) last_id: i64,
}

/// Counters since process start, shown in the status.
#[derive(Default)]
pub(super) struct Counts {
    /// The number of engine rebuilds.
    pub(super) rebuilds: u64,
    /// How often a rebuild has replaced the Raft state in memory.
    pub(super) reloads: u64,
    /// Disk statistics accumulated before the data directory was last reopened.
    pub(super) disk: Stats,
    /// Appends that the engine did not accept.
    pub(super) refused_appends: u64,
    pub(super) refused_connections: u64,
    /// Connections that sent an unreadable message.
    pub(super) unreadable: u64,
    /// The source and time of the last unreadable message.
    pub(super) last_unreadable: Option<(IpAddr, Instant)>,
    /// Statistics on the etcd clients that this member serves.
    pub(super) etcd3: Etcd3Clients,
}

/// State derived from the PostgreSQL servers that are registered in the key-value store.
#[derive(Default)]
pub(super) struct Servers {
    pub(super) list: ServerList,
    pub(super) primaries: Primaries,
    /// The highest log index that was applied before a reload from disk set the store back.
    pub(super) applied_before_reload: u64,
    /// Recent Raft indexes and WAL positions, and recent verdicts on whether a failover would
    /// succeed.
    pub(super) history: History,
    pub(super) logged: LoggedAnswers,
    /// Whether the last assessment found stall failover enabled.
    pub(super) has_stall_failover: bool,
    /// The sequence number of the last failover that is on disk or being written.
    pub(super) saved: u64,
    /// `true` while the failover history is being written.
    pub(super) saving: bool,
    /// The change counter of `LocalState` at the last scan of the servers. Scans are skipped until
    /// it changes. `None` if the passage of time alone could change the result.
    pub(super) scanned_at_change: Option<u64>,
    /// The last known zone of each server.
    pub(super) known_zones: KnownZones,
    /// The latest check of whether this witness shares a data node's zone, and whether its vote is
    /// needed and allowed.
    pub(super) placement: Placement,
}

impl Servers {
    /// Creates an empty server list with the failover history that was loaded from disk.
    pub(super) fn with(primaries: Primaries) -> Self {
        Self {
            saved: primaries.failovers().last().map_or(0, |last| last.number),
            primaries,
            ..Self::default()
        }
    }
}

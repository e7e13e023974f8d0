//! The interface between the member and its driver: events go in, effects come out.
//!
//! "The engine" is the member's openraft instance, which the driver runs.

use std::rc::Rc;

use pysyncobj::Value;
use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term};

use crate::kv::ExpiringWrite;
use crate::raft::checkpoint::CheckpointState;
use crate::raft::engine::{Role, Stopped};
use crate::raft::follower::{EngineAppend, EngineInstall, EngineVote};
use crate::raft::leader::Peer;
use crate::reactor::Instant;
use crate::transport::connection::{Closed, Connection};

/// An input that the driver passes to the member.
pub enum MemberEvent<'a> {
    /// A connection is ready for use. A member's new connection replaces its previous one.
    Up {
        /// The remote end of the connection.
        peer: &'a Peer,
        /// The new connection.
        connection: &'a Rc<Connection>,
        /// `true` if the peer is known to accept this connection. Otherwise its first message or a
        /// `Proven` event confirms that.
        is_proven: bool,
    },
    /// A member kept our outbound connection open, which shows that it accepted our handshake.
    Proven(&'a Address, &'a Connection),
    /// A message arrived on an established connection.
    Message(&'a Peer, &'a Rc<Connection>, &'a Value),
    /// An established connection was closed.
    Down(&'a Peer, &'a Connection, &'a Closed),

    /// A new engine has started.
    EngineStarted(EngineState),
    /// The engine's role or term changed.
    EngineChanged(EngineState),
    /// The engine is shutting down and accepts no more calls.
    EngineStopping,
    /// The engine stopped unexpectedly.
    EngineFailed(Stopped),
    /// Completes an append or snapshot from this leader: `true` if it is durable, `false` if
    /// openraft rejected it.
    Stored(&'a Address, Ticket, Result<bool, Stopped>),
    /// Our vote for this candidate is durable (`true`) or was refused.
    Voted(&'a Address, Ticket, Result<bool, Stopped>),
    /// A proposal was appended to the log (`true`) or rejected. The handler must not borrow
    /// `LocalState`, because the engine has borrowed it.
    Settled(Receipt, bool),

    /// The local Raft state may have changed, or a requested wake-up time has been reached.
    Changed,
}

/// An action that the member requests from the driver, which executes them in order.
pub enum MemberEffect {
    /// Passes this peer's request to openraft. The result arrives as a `Stored` or `Voted` event
    /// with the same call ID (`Ticket`).
    Call(Address, Ticket, EngineCall),
    /// Delivers [`MemberEvent::Changed`] at this instant.
    WakeAt(Instant),
    /// Starts maintaining an outbound connection to this member, unless the driver already does.
    Dial(Address),
    /// Stops dialling this address, which is no longer a member.
    Forget(Address),
    /// Spawns a background task.
    Start(BackgroundTask),
}

/// A peer's Raft request, translated for the engine.
pub enum EngineCall {
    /// Appends entries. Completes with [`MemberEvent::Stored`].
    Append(EngineAppend),
    /// Installs a snapshot. Completes with [`MemberEvent::Stored`].
    Install(EngineInstall, Box<CheckpointState>),
    /// Requests our vote. Completes with [`MemberEvent::Voted`].
    Vote(EngineVote),
}

/// A sequence of peer requests or disk writes that the driver runs asynchronously. The task reports
/// its results to the member.
pub enum BackgroundTask {
    /// Requests a member's `status` in order to check our log against it (S13, stale logs).
    Verify(Address),
    /// Requests a member's `status` for display only.
    Refresh(Address),
    /// Requests the `status` of a peer without a connection, which may belong to another group.
    CompareGroups(Address),
    /// Requests an unknown node's `status`, to check whether it belongs to our Raft group.
    QueryPendingMember(Address),
    /// Queries this candidate and our leader, to detect a partition between them (S22, partial
    /// partitions).
    CheckPartition(Address),
    /// Queries the members' connectivity, then transfers leadership to one of these followers.
    LeadershipTransfer(Vec<Address>),
    /// Checks that this leader commits without us. We can then return to its term from the higher
    /// one that we persisted in advance before a crash (S23, slow disks).
    ReleaseReservation(Address),
    /// Polls the members for as long as another host may be using our address (S24, duplicate
    /// addresses).
    WatchDuplicate,
    /// Persists the failover history entries that are not on disk yet.
    SaveFailovers,
    /// Persists that the password with this digest is no longer in use.
    FinishReplacement(String),
}

/// Identifies an engine call, so that its result can be matched to it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ticket(u64);

impl Ticket {
    /// Returns the ticket for the next call.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }
}

/// The role and term that a running engine reports.
#[derive(Debug, Clone, Copy)]
pub struct EngineState {
    /// Our Raft role.
    pub role: Role,
    /// The term of our vote, which may not be durable yet.
    pub term: Term,
}

/// Details of a proposal, recorded when the leader admits it and returned with its outcome.
#[derive(Debug, Clone, Copy)]
pub struct Receipt {
    /// The term in which we accepted the command as leader. We may have stepped down before
    /// openraft appends or rejects it.
    pub term: Term,
    /// The log index that the proposal was expected to get.
    pub index: LogIndex,
    /// If the proposal deletes a key whose TTL has expired, the write that set that key.
    pub expires: Option<ExpiringWrite>,
}

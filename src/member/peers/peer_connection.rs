//! Per-peer connection state: the socket, messages and replies in progress, and diagnostics.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use pysyncobj::ids::{EntryId, LogIndex, Term};
use pysyncobj::message::{Append, NextNodeIdx};
use pysyncobj::snapshot::Snapshot;
use pysyncobj::utility::PasswordReport;

use super::latency::PeerLatency;
use crate::member::event::Ticket;
use crate::member::replication::reassembly::Reassembler;
use crate::raft::epoch::EpochId;
use crate::raft::follower::EngineVote;
use crate::raft::leader::{ConnId, Delivery};
use crate::reactor::Instant;
use crate::transport::connection::Connection;
use crate::util::histogram::DurationHistogram;
use crate::util::limits::UNREADABLE_NEWS_TIME;
use crate::util::logging::throttle::LogThrottle;

/// The connection to a peer, with its buffers and statistics. The state that the peer has reported
/// is kept in its [`PeerRecord`], so that decisions do not depend on sockets.
///
/// [`PeerRecord`]: super::table::PeerRecord
#[derive(Default)]
pub struct PeerConnection {
    /// The current connection, if any.
    pub connection: Option<Rc<Connection>>,
    /// Messages and replies in progress on the connection.
    pub exchange: Exchange,
    /// Latencies of the peer's `status` replies, for display only.
    pub answer_times: DurationHistogram,
    /// Latency of the peer's latest `status` reply.
    pub last_answer_time: Duration,
    pub latency: PeerLatency,
    /// Number of connections with a successful handshake, for display only.
    pub links_made: u64,
    pub report: Reported,
}

impl PeerConnection {
    /// Returns `true` if `connection` is the peer's current connection.
    pub fn is_live(&self, connection: &Connection) -> bool {
        let live = self.connection.as_ref();
        live.is_some_and(|live| live.id == connection.id)
    }

    /// Returns the current connection if it is ready for sending.
    pub fn up(&self) -> Option<&Rc<Connection>> {
        self.connection.as_ref().filter(|it| it.is_up())
    }

    /// Returns `true` if the connection is up, but paused until entries or a snapshot are stored.
    pub fn awaits_storing(&self) -> bool {
        use Awaited::{Install, Log, OtherInstall};
        let awaited = self.up().and(self.exchange.awaited.as_deref());
        matches!(awaited, Some(Log { .. } | Install(_) | OtherInstall(..)))
    }
}

/// Messages and replies in progress on a peer's most recent connection. Reset on reconnect.
#[derive(Default)]
pub struct Exchange {
    /// True once the peer is known to have accepted the connection. Without a password, a peer
    /// sends no confirmation: it accepts silently or closes the connection immediately.
    pub proven: bool,
    /// True once the peer has sent a message on the connection.
    pub has_received: bool,
    /// Reassembles the peer's fragmented entries and snapshots.
    pub reassembler: Reassembler,
    /// True if a snapshot arrived while the disk was unusable. Its sender still waits for a reply.
    pub snapshot_missed: bool,
    /// The event, such as a disk write, that the peer's latest message is waiting for. Later
    /// messages are not handled until then.
    pub awaited: Option<Box<Awaited>>,
    /// Replies that have not been sent yet, in request order.
    pub owed: VecDeque<OwedReply>,
    /// Cached reply to the latest heartbeat that changed no state.
    pub steady: Option<SteadyReply>,
}

impl Exchange {
    /// Returns `true` if a reply is waiting for the engine (openraft) to persist the entries of the
    /// call identified by `ticket`.
    pub fn is_storing(&self, ticket: Ticket) -> bool {
        self.owed.iter().any(|it| it.until == Some(ticket))
    }
}

/// The events that can suspend the handling of a Raft message.
pub enum Awaited {
    /// An append waits for openraft to be restarted, which is quick if the disk is healthy.
    Engine {
        append: Append,
        /// Deadline after which the append is handled even if openraft is not running.
        until: Instant,
    },
    /// Entries passed to the engine must appear in the in-memory log, because the next message is
    /// checked against that log. They need not be durable yet (E6).
    Log {
        /// Identifies the openraft call that stores the entries. Its completion also ends the wait.
        ticket: Ticket,
        /// The last entry passed to the engine.
        end: EpochId,
        /// The leader's term if the entries came in an append rather than a snapshot. They then
        /// prove how far its log matches ours; see S4 (reply matching).
        shown_in: Option<Term>,
    },
    /// A snapshot passed to the engine must become durable.
    Install(Ticket),
    /// A snapshot from the leader of the given term waits until another leader's snapshot is
    /// installed, because it must be checked against the resulting log.
    OtherInstall(Term, Snapshot),
    /// A vote request waits for the candidate's `status`, which must be checked against our log
    /// before we vote. A request on a new connection would otherwise be dropped.
    Status {
        /// The candidate's term.
        term: Term,
        /// The candidate's last log entry.
        last: EntryId,
        /// Deadline after which the vote request is evaluated without the `status`.
        until: Instant,
    },
    /// A vote request passed to openraft waits until the vote is durable, or until our log has
    /// grown beyond the candidate's. Under S23 (slow disks), a higher term persisted in advance
    /// also suffices, because it prevents a second vote after a crash.
    Vote {
        /// Identifies the openraft call that handles the vote request.
        ticket: Ticket,
        /// The candidate's term.
        term: Term,
        /// The vote request as passed to the engine.
        request: EngineVote,
    },
}

/// A reply to the leader that waits for a disk write, or is queued behind such a reply. Enforces
/// S1 (durability before acknowledgement).
#[derive(Debug, Clone, Copy)]
pub struct OwedReply {
    /// The pending engine call that makes the acknowledged entries durable, or `None` once the
    /// reply is ready.
    pub until: Option<Ticket>,
    pub reply: NextNodeIdx,
}

/// A cached success reply to a heartbeat, with the conditions under which an identical heartbeat
/// gets the same reply.
#[derive(Debug, Clone, Copy)]
pub struct SteadyReply {
    /// Identifies the heartbeat; see [`Connection::repetition`].
    pub message: u64,
    /// Change counter of the local Raft state when the reply was cached.
    pub held: u64,
    /// The leader's term.
    pub term: Term,
    pub reply: NextNodeIdx,
    /// Identifies the outgoing message that carried the reply; see [`Connection::last_sent`].
    pub sent: u64,
}

/// Diagnostic and logging state for a peer's connections.
#[derive(Default)]
pub struct Reported {
    /// Limits how often the peer's reconnects are logged.
    pub throttle: LogThrottle,
    /// True if the latest connect was logged, in which case the disconnect is logged too.
    pub logged: bool,
    /// True if the peer was logged as unreachable, which happens once per outage.
    pub reported_down: bool,
    /// True if the peer replied to our latest request, which proves that the passwords match.
    pub has_answered: bool,
    /// Time since which the peer has replied to requests without having a Raft connection to us.
    pub answers_unlinked: Option<Instant>,
    /// True if the latest attempt to connect to the peer failed in the lookup of its host name.
    pub is_unresolved: bool,
    /// The peer's latest failed handshake.
    pub failed_hello: Option<FailedHello>,
    /// The state of the peer's password, from its latest `status` reply.
    pub password: PasswordReport,
    /// The least that the peer accepts from a leader, and the connection during which it announced that.
    pub least_delivery: Option<(ConnId, Delivery)>,
    /// The peer's commit index during our latest pre-vote.
    pub commit_at_pre_vote: Option<LogIndex>,
}

/// A connection that closed before its handshake succeeded.
pub struct FailedHello {
    /// Likely cause of the failure, as text for the operator.
    pub why: Rc<str>,
    /// Time at which the connection closed.
    pub at: Instant,
    /// True if the previous handshake also failed recently, or the peer sent an unreadable message.
    /// A single closed connection may only mean that the peer's process exited.
    pub is_repeated: bool,
}

impl Reported {
    /// Returns the likely cause if the peer's handshakes have recently failed repeatedly.
    pub fn mismatch(&self, now: Instant) -> Option<&str> {
        let is_recent =
            |it: &FailedHello| now.saturating_duration_since(it.at) <= UNREADABLE_NEWS_TIME;
        let failed = self
            .failed_hello
            .as_ref()
            .filter(|it| it.is_repeated && is_recent(it));
        failed.map(|failed| &*failed.why)
    }
}

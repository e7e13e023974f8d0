//! The connection to each other member, with its tasks, buffers and accounts, and what was logged
//! of it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;

use super::assembly::Assembly;
use crate::histogram::DurationHistogram;
use crate::ids::Term;
use crate::limits::UNREADABLE_NEWS_TIME;
use crate::links::budget::cpu::Account;
use crate::links::connection::Connection;
use crate::logging::tally::Tally;
use crate::raft::engine::Stopped;
use crate::reactor::Instant;
use crate::wire::message::NextNodeIdx;

/// The connection to another member, with what belongs to it and decides nothing. What the member
/// has shown over it is in its [`PeerRecord`]: `election` decides by that, without sockets.
///
/// [`PeerRecord`]: crate::election::peers::PeerRecord
#[derive(Default)]
pub struct PeerLink {
    /// The live connection.
    pub connection: Option<Rc<Connection>>,
    /// What is under way over it.
    pub exchange: Exchange,
    /// The CPU time that it may use: whoever connects again has no more.
    pub account: Option<Rc<RefCell<Account>>>,
    /// Dials it, if it is ours to dial.
    pub dialling: Option<smol::Task<()>>,
    /// How long it took to answer a status request; only shown.
    pub answer_times: DurationHistogram,
    /// What was logged of it.
    pub report: Reported,
}

impl PeerLink {
    /// Whether this is the live connection.
    pub fn is_live(&self, connection: &Connection) -> bool {
        let live = self.connection.as_ref();
        live.is_some_and(|live| live.id == connection.id)
    }
}

/// What is under way over one connection, the live one or the last. A new connection resets it.
#[derive(Default)]
pub struct Exchange {
    /// Whether the peer has shown that it accepts the connection. One without a password accepts it
    /// silently, or closes it at once.
    pub proven: bool,
    /// What it sends in pieces.
    pub assembly: Assembly,
    /// A snapshot came while the disk could not be used. Its sender waits for the answer.
    pub snapshot_missed: bool,
    /// Answers that wait for the disk, less the one that is next.
    pub answers: Rc<RefCell<VecDeque<PendingAnswer>>>,
    /// How many, with that one.
    pub answers_waiting: Rc<Cell<usize>>,
    /// How the last heartbeat was answered that brought nothing new.
    pub steady: Option<SteadyAnswer>,
    /// The size of its last answer to an append of ours, less the length prefix; 0 before the
    /// first.
    pub answer_bytes: usize,
}

/// Resolves when all that was taken is durable: whether it was accepted.
pub type DurableAnswer = Pin<Box<dyn Future<Output = Result<bool, Stopped>>>>;

/// An answer that is sent once the engine has made durable what it acknowledges.
pub struct PendingAnswer {
    /// Resolves then.
    pub done: DurableAnswer,
    /// The answer.
    pub answer: NextNodeIdx,
}

/// The success with which a heartbeat was answered, and when the same one gets the same.
#[derive(Debug, Clone, Copy)]
pub struct SteadyAnswer {
    /// The message, by [`Connection::repetition`].
    pub message: u64,
    /// What we held, by the changes of our replica.
    pub held: u64,
    /// The leader's term.
    pub term: Term,
    /// The success.
    pub answer: NextNodeIdx,
    /// The message with which it was sent, by [`Connection::last_sent`].
    pub sent: u64,
}

/// What was logged of a member's connections.
#[derive(Default)]
pub struct Reported {
    /// How often it connected.
    pub tally: Tally,
    /// Whether its last connection was logged, so that its end is as well.
    pub said: bool,
    /// Whether it was logged that it cannot be reached, which is done once in each outage.
    pub reported_down: bool,
    /// Whether it has answered our last question: it has our password.
    pub has_answered: bool,
    /// Since when it has answered our questions without having a link here.
    pub answers_unlinked: Option<Instant>,
    /// Its last connection that ended before it was understood.
    pub failed_hello: Option<FailedHello>,
}

/// A connection that ended before it was understood.
pub struct FailedHello {
    /// What may be wrong.
    pub why: Rc<str>,
    /// When it ended.
    pub at: Instant,
    /// Whether the one before did so too. A process that ends does it once.
    pub is_repeated: bool,
}

impl Reported {
    /// Why its connections are not understood, if that happens again and again.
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

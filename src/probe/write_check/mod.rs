//! The optional write check: whether a server commits, and if not, what it waits for.
//!
//! Three loops run for each server, and each has at most one session:
//!
//! * The *writer* commits one empty logical message at an interval. That needs no table and no privilege.
//!   A [mark](super::mark) within that interval replaces the commit.
//! * The *observer* reads the writer's wait event, and whether WAL is flushed.
//! * The *login* opens a new session and writes a temporary file, because a commit succeeds despite a
//!   frozen postmaster, exhausted connection slots or a full data directory.
//!
//! No loop abandons a session for being slow. A backend that waits for its disk would not exit, so
//! each retry would occupy another connection slot.
//!
//! `task` has the I/O, `sql` the statements, and `record` draws the conclusions.

use std::rc::Rc;
use std::time::Duration;

mod record;
mod sql;
mod task;

pub(super) use task::WriteCheck;

/// The conclusion of the write check about one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteState {
    /// The server is a primary, and commits.
    Commits,
    /// The server is a standby, and can write a file.
    Standby,
    /// A commit or the write of a file waits for the server's disk.
    DiskStalled,
    /// A commit is durable locally, and waits for a synchronous standby.
    WaitsForStandby,
    /// A commit or a login waits for something else, such as a lock.
    Waiting,
    /// The disk has no free space.
    DiskFull,
    /// The disk is read-only, or reports an I/O error.
    DiskError,
    /// The server has crashed, and accepts no session yet. On a failed disk, an application's commit
    /// usually crashes it before the check sees the error.
    Crashed,
    /// The server refuses new sessions for lack of connection slots.
    ConnectionsExhausted,
    /// The server does not respond to a new connection.
    Unresponsive,
    /// The server refuses the writes of all roles: to avoid a wraparound, or by its settings.
    RefusesWrites,
    /// A statement has failed with an error that the check does not know.
    Failed,
    /// The check cannot run: the server is down, or rejects the login, or the role lacks a privilege.
    Untested,
}

impl WriteState {
    /// All states.
    pub const ALL: [Self; 13] = [
        Self::Commits,
        Self::Standby,
        Self::DiskStalled,
        Self::WaitsForStandby,
        Self::Waiting,
        Self::DiskFull,
        Self::DiskError,
        Self::Crashed,
        Self::ConnectionsExhausted,
        Self::Unresponsive,
        Self::RefusesWrites,
        Self::Failed,
        Self::Untested,
    ];

    /// Returns the name in JSON, in metrics and between members.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Commits => "commits",
            Self::Standby => "standby",
            Self::DiskStalled => "disk-stalled",
            Self::WaitsForStandby => "waits-for-standby",
            Self::Waiting => "waiting",
            Self::DiskFull => "disk-full",
            Self::DiskError => "disk-error",
            Self::Crashed => "crashed",
            Self::ConnectionsExhausted => "connections-exhausted",
            Self::Unresponsive => "unresponsive",
            Self::RefusesWrites => "refuses-writes",
            Self::Failed => "failed",
            Self::Untested => "untested",
        }
    }

    /// Returns the state that `as_str` gives this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }
}

/// The current result of the write check on one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteReport {
    /// The conclusion.
    pub state: WriteState,
    /// The server's error or wait event; untrusted, bounded and printable.
    pub detail: Option<Rc<str>>,
    /// Whether the writer's open session commits, although the connections are exhausted.
    pub still_commits: bool,
    /// Why the observer cannot tell what a commit waits for; bounded and printable.
    pub observer_error: Option<Rc<str>>,
    /// Set while the primary provably makes no progress.
    pub stall: Option<Stall>,
    /// The time since the start of the last successful write of a file.
    pub file_age: Option<Duration>,
    /// The time since the write of a file was last slow, or failed.
    pub file_fault_age: Option<Duration>,
    /// The time since a standby was last seen to have received WAL.
    pub receive_age: Option<Duration>,
}

impl WriteReport {
    /// Returns the result that another member has reported. Its `detail` is untrusted, and may be empty.
    pub fn reported(state: WriteState, detail: &str) -> Self {
        Self {
            state,
            detail: super::verdict::printable_if_any(detail),
            still_commits: false,
            observer_error: None,
            stall: None,
            file_age: None,
            file_fault_age: None,
            receive_age: None,
        }
    }
}

/// A period, up to now, in which the check has waited and no WAL was seen to be flushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall {
    /// The part of the server that does not respond.
    pub cause: StallCause,
    /// The time between the first and the last observation. The real stall is longer.
    pub proven: Duration,
}

/// The faults that a failover can end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StallCause {
    /// The writer's commit waits for the disk.
    Disk,
    /// The kernel has accepted a connection, and the postmaster does not respond to it.
    Postmaster,
    /// No session responds. Only another host can tell that from a fault of the network.
    Silence,
}

//! The actions that `Leader` asks its caller to perform on peer connections.

use std::fmt;
use std::ops::Range;

use pysyncobj::ids::{EntryId, LogIndex};

use super::{ConnId, Peer};

/// An action for the caller to perform, in the order emitted.
///
/// Each action except [`Action::Close`] and [`Action::SnapshotNeeded`] is one
/// message. If a message cannot be sent in order, the caller must close the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// A regular append, to which the peer replies exactly once.
    Append {
        /// The recipient.
        peer: Peer,
        /// The connection to send on.
        conn: ConnId,
        /// The entry that precedes `entries`, sent as `prevLogIdx` and `prevLogTerm`.
        prev: EntryId,
        /// Indexes of the entries to send, starting right after `prev`. Empty for a heartbeat.
        entries: Range<LogIndex>,
        /// The leader's `commit_index`. Probes also carry the real value: a PySyncObj follower
        /// commits nothing until `prev` matches, and it uses the value to decide how much it must
        /// apply before it is ready.
        commit: LogIndex,
    },
    /// The peer needs a snapshot, usually because it lacks compacted entries. The caller must
    /// prepare one, then call `snapshot_ready` or `snapshot_failed`.
    SnapshotNeeded {
        /// The peer that needs the snapshot.
        peer: Peer,
        /// The connection on which the snapshot will be sent.
        conn: ConnId,
    },
    /// A snapshot chunk: `serialized = (data, first, last)`, with `commit_index` 0 (see
    /// [`Action::SnapshotIdle`]). The peer replies only to the last chunk.
    SnapshotChunk {
        /// The recipient.
        peer: Peer,
        /// The connection to send on.
        conn: ConnId,
        /// Byte range within the snapshot. Empty in the last chunk.
        data: Range<u64>,
        /// `true` for the first chunk of the snapshot.
        first: bool,
        /// `true` for the last chunk of the snapshot.
        last: bool,
    },
    /// A heartbeat while a snapshot is being prepared or loaded: `serialized = None`. The peer does
    /// not reply.
    ///
    /// `commit_index` must be 0. For this message, a PySyncObj follower commits up to that index
    /// without a consistency check, even another leader's entries (spec 3.3, step 3). With 1, an
    /// empty follower would report itself ready.
    SnapshotIdle {
        /// The recipient.
        peer: Peer,
        /// The connection to send on.
        conn: ConnId,
    },
    /// Tells a witness to expect no heartbeat until its next batch. The peer does not reply.
    Pause {
        /// The recipient.
        peer: Peer,
        /// The connection to send on.
        conn: ConnId,
    },
    /// Closes the connection so that it is re-established. The caller should abort it if possible,
    /// because unsent bytes must not reach the peer alongside those of the next connection.
    ///
    /// Emitted once. The leader then sends nothing on the connection and ignores its replies.
    Close {
        /// The peer to disconnect.
        peer: Peer,
        /// The connection to close.
        conn: ConnId,
        /// The reason for closing, for the log message.
        reason: CloseReason,
    },
}

/// The reason why the leader closes a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// Replies to our appends of an earlier term may still arrive on the connection (H9 c).
    Unfenced,
    /// The peer has a newer connection.
    Replaced,
    /// The peer did not reply within the reply timeout.
    Silent,
    /// A reply was inconsistent with the oldest in-flight append (H9).
    OutOfStep,
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unfenced => "replies from an earlier Raft term may still arrive on it",
            Self::Replaced => "the peer reconnected",
            Self::Silent => "timed out waiting for its reply to a replication message",
            Self::OutOfStep => "reply matches no pending request",
        })
    }
}

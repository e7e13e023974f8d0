//! The queue of requests that await a reply on one connection. A PySyncObj reply does not identify
//! its request (H9), so replies can be matched only by order.

use heapless::Deque;
use pysyncobj::ids::LogIndex;

use crate::reactor::Instant;
use crate::util::limits::UNANSWERED_APPENDS_MAX;

/// A request to which the follower sends one reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    /// An append of the entries after `prev` through `end`. It is a heartbeat if `prev == end`.
    Append { prev: LogIndex, end: LogIndex },
    /// The final chunk of a snapshot whose last included index is `end`.
    Snapshot { end: LogIndex },
}

impl Request {
    /// Returns the follower's last log index after it accepts this request.
    pub(super) fn end(&self) -> LogIndex {
        match *self {
            Self::Append { end, .. } | Self::Snapshot { end } => end,
        }
    }

    pub(super) fn carries_entries(&self) -> bool {
        matches!(*self, Self::Append { prev, end } if end > prev)
    }
}

/// A request that has been sent and awaits its reply.
#[derive(Debug, Clone, Copy)]
pub(super) struct Inflight {
    pub(super) request: Request,
    pub(super) sent_at: Instant,
}

/// The in-flight requests of one connection, oldest first.
#[derive(Debug, Default)]
pub(super) struct Inflights(Deque<Inflight, UNANSWERED_APPENDS_MAX>);

/// Error: the in-flight queue is full, so no further request may be sent on the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Full;

impl Inflights {
    /// Records a request before it is sent.
    ///
    /// # Errors
    /// Fails if the queue is full. The request must not be sent in that case.
    pub(super) fn push(&mut self, request: Request, sent_at: Instant) -> Result<(), Full> {
        let pushed = self.0.push_back(Inflight { request, sent_at });
        pushed.map_err(|_| Full)
    }

    pub(super) fn pop(&mut self) -> Option<Inflight> {
        self.0.pop_front()
    }

    pub(super) fn oldest(&self) -> Option<&Inflight> {
        self.0.front()
    }

    pub(super) fn newest(&self) -> Option<&Inflight> {
        self.0.back()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.is_full()
    }

    /// Returns `true` if an in-flight append carries entries. At most one does at a time.
    pub(super) fn carry_entries(&self) -> bool {
        self.0
            .iter()
            .any(|inflight| inflight.request.carries_entries())
    }
}

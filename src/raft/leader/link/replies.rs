//! Interprets a follower's replies. A PySyncObj reply identifies neither its term nor its request
//! (H9), so each is matched with the oldest in-flight request (S4, reply matching).

use pysyncobj::ids::LogIndex;
use pysyncobj::message::NextNodeIdx;

use super::{Link, Probe, Refusal, State};
use crate::raft::leader::inflights::Request;
use crate::raft::leader::snapshot::Transfer;
use crate::reactor::Instant;

/// The result of matching a reply with the oldest in-flight request.
#[derive(Debug, PartialEq, Eq)]
pub(in super::super) enum ReplyMeaning {
    /// No request was in flight, so the reply is ignored.
    Unsolicited,
    /// The reply is inconsistent with the request, so the connection can no longer be trusted.
    OutOfStep,
    /// The reply is valid: the follower is alive and in our term.
    ///
    /// `held` is the index that it acknowledged, if any. `bound` is a new upper bound on its match
    /// index, if any, which overrides earlier acknowledgements (H14).
    Counted {
        sent_at: Instant,
        held: Option<LogIndex>,
        bound: Option<Bound>,
    },
}

/// An upper bound on a follower's match index; `None` if even entry 1 differs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) struct Bound(pub(in super::super) Option<LogIndex>);

impl Link {
    /// Matches `reply` with the oldest in-flight request and updates the replication state.
    pub(in super::super) fn answer(&mut self, reply: &NextNodeIdx, now: Instant) -> ReplyMeaning {
        let Some(inflight) = self.inflights.pop() else {
            return ReplyMeaning::Unsolicited; // H9 a
        };
        self.heard_at = now;
        let held = match inflight.request {
            Request::Append { prev, end } => self.on_append_reply(prev, end, reply),
            Request::Snapshot { end } => {
                self.on_snapshot_reply(end, reply, now);
                Ok(None)
            }
        };
        let Ok(held) = held else {
            return ReplyMeaning::OutOfStep;
        };
        self.acknowledges = held.is_some();
        let bound = self.settle_refusal(now);
        ReplyMeaning::Counted {
            sent_at: inflight.sent_at,
            held,
            bound,
        }
    }

    /// Handles the reply to an append. Returns the acknowledged index, if any, or an error if the
    /// reply cannot belong to this append.
    fn on_append_reply(
        &mut self,
        prev: LogIndex,
        end: LogIndex,
        reply: &NextNodeIdx,
    ) -> Result<Option<LogIndex>, OutOfStep> {
        match (reply.reset, reply.success) {
            (false, true) => {
                let held = index(reply.next.saturating_sub(1)).ok_or(OutOfStep)?;
                // H9: a success for this append acknowledges an index in `prev..=end`, and an
                // append that follows a rejected one cannot succeed. Any other success belongs to a
                // different request.
                if held < prev || held > end || self.refusal.is_some() {
                    return Err(OutOfStep);
                }
                self.short = held < end; // H10: PySyncObj up to 0.3.11 acknowledges one entry less.
                self.accepted(end);
                Ok(Some(held))
            }
            (true, false) => {
                self.refused(prev, index(reply.next).ok_or(OutOfStep)?);
                Ok(None)
            }
            // The follower is a witness that may have lost its Raft state. It stores the entries
            // without acknowledging them (S7, voter eligibility; H18).
            (false, false) => {
                self.accepted(end);
                Ok(None)
            }
            (true, true) => Err(OutOfStep),
        }
    }

    fn accepted(&mut self, end: LogIndex) {
        if self.refusal.is_none() && matches!(self.state, State::Probe(_)) {
            self.snapshot_failures = 0;
            self.state = State::Replicate { sent: end };
        }
    }

    /// Records the upper bound on the match index that a rejection (`reset`) proves:
    ///
    /// * `next == prev`: the follower has a conflicting entry at `prev`.
    /// * `next < prev`: the follower's log ends before `next`.
    /// * `next > prev`: the follower's log starts after `prev` (H21), or the reply is spurious. The
    ///   bound stays at `prev`.
    fn refused(&mut self, prev: LogIndex, next: LogIndex) {
        let refusal = Refusal {
            bound: if next > prev { Some(prev) } else { next.prev() },
            mismatch: next == prev,
        };
        match self.refusal {
            Some(known) if known.bound <= refusal.bound => {}
            _ => self.refusal = Some(refusal),
        }
    }

    /// Acts on the recorded rejection once no request is in flight, by probing again or scheduling
    /// a snapshot. Returns the new upper bound on the match index.
    fn settle_refusal(&mut self, now: Instant) -> Option<Bound> {
        if !self.inflights.is_empty() {
            return None;
        }
        let Refusal { bound, mismatch } = self.refusal.take()?;
        self.short = false;
        let Some(index) = bound else {
            self.state = State::Snapshot(Transfer::wanted(self.snapshot_failures, now));
            return Some(Bound(None));
        };
        let before = match self.state {
            State::Probe(probe) => probe,
            _ => Probe::at(index.next()),
        };
        let paused = before.bound == index;
        if paused && before.paused && before.mismatches > 0 {
            // The follower's log starts right after `index` with a conflicting entry. It has
            // therefore committed a different history, for example after a restore from backup.
            // Only a snapshot can replace that history.
            self.state = State::Snapshot(Transfer::wanted(self.snapshot_failures, now));
            return Some(Bound(bound));
        }
        let mismatches = match (mismatch, paused) {
            (true, _) => before.mismatches.saturating_add(1),
            (false, true) => before.mismatches,
            (false, false) => 0,
        };
        self.state = State::Probe(Probe {
            bound: index,
            mismatches,
            paused,
        });
        Some(Bound(bound))
    }

    /// Handles the reply to a snapshot's final chunk.
    ///
    /// H12: if PySyncObj cannot load a snapshot, or the transfer resumed mid-file, it still reports
    /// success, with the end of its old log. A success is therefore accepted only for `end + 1`,
    /// and even then a probe must confirm it, because the old log may end at the same index.
    fn on_snapshot_reply(&mut self, end: LogIndex, reply: &NextNodeIdx, now: Instant) {
        let exact = reply.success && !reply.reset && index(reply.next) == Some(end.next());
        let is_recovering = !reply.success && !reply.reset; // A recovering witness (S7).
        // Count the snapshot as failed, for the retry backoff, until the follower accepts a probe.
        self.snapshot_failures = self.snapshot_failures.saturating_add(1);
        self.state = if exact || is_recovering {
            State::Probe(Probe::at(end))
        } else {
            State::Snapshot(Transfer::wanted(self.snapshot_failures, now))
        };
    }
}

/// The reply cannot belong to the append with which it was matched.
#[derive(Debug)]
struct OutOfStep;

fn index(number: i64) -> Option<LogIndex> {
    u64::try_from(number).ok().and_then(LogIndex::new)
}

//! Decides when a follower gets a snapshot instead of entries, and sends it.

use pysyncobj::ids::LogIndex;

use super::{Beat, Link, Outgoing, State};
use crate::raft::leader::inflights::Request;
use crate::raft::leader::log_view::LogView;
use crate::raft::leader::snapshot::{Sending, Transfer};
use crate::reactor::Instant;

impl Link {
    /// Starts sending the prepared snapshot. Returns `false` if it is no longer needed, or if it
    /// ends before the follower's last entry.
    pub(in crate::raft::leader) fn snapshot_ready(
        &mut self,
        len: u64,
        end: LogIndex,
        now: Instant,
    ) -> bool {
        if end < self.snapshot_end_min {
            self.snapshot_failed(now);
        }
        let wanted = matches!(self.state, State::Snapshot(Transfer::Preparing));
        if wanted {
            self.state = State::Snapshot(Transfer::Sending(Sending::new(len, end, now)));
        }
        wanted
    }

    /// Schedules a retry after the requested snapshot could not be prepared.
    pub(in crate::raft::leader) fn snapshot_failed(&mut self, now: Instant) {
        if let State::Snapshot(transfer @ Transfer::Preparing) = &mut self.state {
            self.snapshot_failures = self.snapshot_failures.saturating_add(1);
            *transfer = Transfer::wanted(self.snapshot_failures, now);
        }
    }

    /// Records that the connection can queue `window` bytes of snapshot data.
    pub(in crate::raft::leader) fn writable(&mut self, window: usize) {
        if let State::Snapshot(Transfer::Sending(sending)) = &mut self.state {
            sending.writable(window);
        }
    }

    /// Requests a repair snapshot for a follower that has our log but cannot apply it.
    ///
    /// Loading a snapshot discards all entries after its last index. The transfer therefore waits
    /// until the follower has our whole log and all of it is committed, and the snapshot must
    /// include at least those entries (S3).
    pub(in crate::raft::leader) fn restore(&mut self) {
        self.restore = !matches!(self.state, State::Snapshot(_));
    }

    pub(super) fn begin_snapshot_repair(&mut self, log: &impl LogView, now: Instant) {
        let State::Replicate { sent } = self.state else {
            return;
        };
        let settled = self.inflights.is_empty() && sent == log.last().index && sent == log.commit();
        if settled && std::mem::take(&mut self.restore) {
            self.snapshot_end_min = sent;
            self.state = State::Snapshot(Transfer::wanted(self.snapshot_failures, now));
        }
    }

    /// Switches to a snapshot if the `prev` of the next append has been compacted (spec 3.5). Waits
    /// until no request is in flight, so that the snapshot's reply cannot be mismatched.
    pub(super) fn leave_compacted(&mut self, log: &impl LogView, now: Instant) {
        let next_prev = match &self.state {
            State::Probe(probe) => probe.bound,
            State::Replicate { sent } => *sent,
            State::Fresh(_) | State::Snapshot(_) => return,
        };
        if self.inflights.is_empty() && log.term_at(next_prev).is_none() {
            self.state = State::Snapshot(Transfer::wanted(self.snapshot_failures, now));
        }
    }

    pub(super) fn poll_snapshot(
        &mut self,
        now: Instant,
        beat: Beat,
        emit: &mut impl FnMut(Outgoing),
    ) {
        let due = self.beat_is_due(beat);
        let State::Snapshot(transfer) = &mut self.state else {
            return;
        };
        match transfer {
            Transfer::Wanted { not_before } if now >= *not_before => {
                *transfer = Transfer::Preparing;
                emit(Outgoing::SnapshotNeeded);
            }
            Transfer::Wanted { .. } | Transfer::Preparing | Transfer::Sent => {}
            Transfer::Sending(sending) => {
                while !self.inflights.is_full()
                    && let Some(chunk) = sending.next_chunk(now)
                {
                    self.sent_at = Some(now);
                    let last = Request::Snapshot { end: sending.end() };
                    let sent = chunk.last && self.inflights.push(last, now).is_ok();
                    emit(Outgoing::Chunk(chunk));
                    if sent {
                        *transfer = Transfer::Sent;
                        return;
                    }
                }
                // Send no heartbeat during the transfer: the queued chunks serve as heartbeats.
                return;
            }
        }
        if due {
            self.idle(now, emit);
        }
    }

    /// Returns the time at which the snapshot backoff expires, if a snapshot is waiting for it.
    pub(in crate::raft::leader) fn retry_at(&self) -> Option<Instant> {
        match self.state {
            State::Snapshot(Transfer::Wanted { not_before }) => Some(not_before),
            _ => None,
        }
    }
}

//! Sends a witness its entries in batches, and reports whether a connection is steady enough for that:
//! S32 (the resting witness). `leader::batching` decides when batches apply.

use super::{Beat, Link, Outgoing, State};
use crate::raft::leader::batching::{BATCH_INTERVAL, Delivery, LATE_TIME, NEEDED_TIME};
use crate::raft::leader::log_view::LogView;
use crate::reactor::Instant;
use crate::util::limits::LOG_ENTRIES_KEPT;

impl Link {
    /// Returns what the witness must get because of this connection, which may be its own.
    pub(in super::super) fn requires(
        &self,
        log: &impl LogView,
        is_of_witness: bool,
        now: Instant,
    ) -> Delivery {
        let is_steady = self.acknowledges && self.has_caught_up && !self.restore;
        let (State::Replicate { sent }, true) = (&self.state, is_steady) else {
            return Delivery::Everything;
        };
        let oldest = self.inflights.oldest().filter(|_| !is_of_witness);
        let waits = |time| oldest.is_some_and(|it| now >= it.sent_at + time);
        if waits(NEEDED_TIME) {
            Delivery::Everything
        } else if log.last().index.get().saturating_sub(sent.get()) >= LOG_ENTRIES_KEPT / 4 {
            // The next batch could be compacted before it is due.
            Delivery::Commits
        } else if waits(LATE_TIME) {
            Delivery::Heartbeats
        } else {
            Delivery::Batches
        }
    }

    /// Emits a heartbeat if one is due, which carries the new entries every [`BATCH_INTERVAL`]. If it `pauses`, it
    /// announces the silence in place of the heartbeats between.
    pub(in super::super) fn poll_batched(
        &mut self,
        log: &impl LogView,
        now: Instant,
        beat: Beat,
        pauses: bool,
        emit: &mut impl FnMut(Outgoing),
    ) {
        let (State::Replicate { sent }, true) = (&self.state, self.beat_is_due(beat)) else {
            return;
        };
        let is_over = |since: Instant| now >= since + BATCH_INTERVAL;
        if *sent < log.last().index && is_over(self.completed_at) {
            self.poll(log, now, beat, emit);
        } else if !(pauses && self.is_paused) || self.sent_at.is_none_or(is_over) {
            self.append_empty(*sent, log, now, emit);
        }
        if pauses && !std::mem::replace(&mut self.is_paused, true) {
            emit(Outgoing::Pause);
        }
    }
}

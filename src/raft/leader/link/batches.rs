//! Sends a witness its entries in batches, and reports whether a connection is steady enough for that:
//! S32 (batches for the witness). `leader::batching` decides when batches apply.

use super::{Beat, LeadershipTiming, Link, Outgoing, State};
use crate::raft::leader::batching::{BATCH_INTERVAL, BATCHED_SILENCE_MAX, LATE_TIME};
use crate::raft::leader::log_view::LogView;
use crate::reactor::Instant;
use crate::util::limits::LOG_ENTRIES_KEPT;

impl Beat {
    /// Omits a heartbeat if the next one still follows the last message within [`BATCHED_SILENCE_MAX`].
    pub(in super::super) fn slowed(self, timing: &LeadershipTiming, now: Instant) -> Self {
        let earlier = now.checked_sub(BATCHED_SILENCE_MAX.saturating_sub(timing.heartbeat));
        match (self, earlier) {
            (Self::Due { quiet_since }, Some(earlier)) => Self::Due {
                quiet_since: quiet_since.min(earlier),
            },
            _ => self,
        }
    }
}

impl Link {
    /// Returns `true` if the follower acknowledges our log, and lacks far fewer entries than we keep.
    pub(in super::super) fn is_steady(&self, log: &impl LogView) -> bool {
        let State::Replicate { sent } = self.state else {
            return false;
        };
        let unsent = log.last().index.get().saturating_sub(sent.get());
        self.acknowledges && self.has_caught_up && !self.restore && unsent < LOG_ENTRIES_KEPT / 4
    }

    /// Returns `true` if a request has waited for its reply for [`LATE_TIME`].
    pub(in super::super) fn is_late(&self, now: Instant) -> bool {
        let oldest = self.inflights.oldest();
        oldest.is_some_and(|it| now >= it.sent_at + LATE_TIME)
    }

    /// Emits a heartbeat if one is due, which carries the new entries every [`BATCH_INTERVAL`].
    pub(in super::super) fn poll_batched(
        &mut self,
        log: &impl LogView,
        now: Instant,
        beat: Beat,
        emit: &mut impl FnMut(Outgoing),
    ) {
        match self.state {
            _ if !self.beat_is_due(beat) => {}
            State::Replicate { sent } if now < self.completed_at + BATCH_INTERVAL => {
                self.append_empty(sent, log, now, emit);
            }
            _ => self.poll(log, now, beat, emit),
        }
    }
}

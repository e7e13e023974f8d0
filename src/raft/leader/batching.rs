//! Decides when a witness gets its entries in batches: S32 (batches for the witness).
//!
//! While the data nodes acknowledge promptly, no commit needs the witness. To Raft, it is then merely a
//! slow follower. Any doubt or event ends that for [`CALM_TIME`].

use std::time::Duration;

use pysyncobj::ids::LogIndex;

use super::{LogView, Peer};
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};

/// The interval between two batches.
pub const BATCH_INTERVAL: Duration = Duration::from_secs(2);

/// The longest interval between two messages to a witness that gets batches. With the default timers,
/// it gets every second heartbeat.
pub const BATCHED_SILENCE_MAX: Duration = Duration::from_millis(250);

/// The time after which a commit, or the reply of a data node, is late.
pub(super) const LATE_TIME: Duration = Duration::from_millis(100);

/// The time without a disturbance after which batches resume.
const CALM_TIME: Duration = Duration::from_secs(5);

/// The state of one term as leader.
#[derive(Debug)]
pub(super) struct Batching {
    /// The member that may get batches.
    pub(super) witness: Option<Peer>,
    disturbed_at: Instant,
    /// An entry that is not committed, and the time at which it was first seen.
    uncommitted: Option<(LogIndex, Instant)>,
}

impl Batching {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            witness: None,
            disturbed_at: now,
            uncommitted: None,
        }
    }

    pub(super) fn disturb(&mut self, now: Instant) {
        self.disturbed_at = now;
    }

    /// Records the log, and whether every member's connection is steady. A late commit also reveals a
    /// stall of our own disk.
    pub(super) fn observe(&mut self, log: &impl LogView, are_steady: bool, now: Instant) {
        let (last, commit) = (log.last().index, log.commit());
        let waiting = self.uncommitted.filter(|(index, _)| *index > commit);
        self.uncommitted = waiting.or((last > commit).then_some((last, now)));
        let is_late = self
            .uncommitted
            .is_some_and(|(_, at)| now >= at + LATE_TIME);
        let is_disturbed = (is_late || !are_steady) && !planted(Bug::BatchDelaysCommit);
        if is_disturbed || self.witness.is_none() {
            self.disturb(now);
        }
    }

    pub(super) fn applies_to(&self, peer: &Peer, now: Instant) -> bool {
        self.is_calm(now) && self.witness.as_ref() == Some(peer)
    }

    /// Returns the time at which a commit becomes late, if that would end the batches.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        let late = self.uncommitted.map(|(_, at)| at + LATE_TIME);
        late.filter(|late| *late > now && self.is_calm(now))
    }

    fn is_calm(&self, now: Instant) -> bool {
        now >= self.disturbed_at + CALM_TIME
    }
}

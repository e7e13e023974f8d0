//! Decides what a witness gets while no commit needs it: S32 (the resting witness).
//!
//! While the servers commit promptly, the witness gets only committed entries, which it need not write. To Raft, it
//! is then merely a slow follower. Each sign of trouble makes it a little more current for [`CALM_TIME`].

use std::time::Duration;

use pysyncobj::ids::{EntryId, LogIndex, Term};

use super::{LogView, Peer};
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};

/// The interval between two batches.
pub const BATCH_INTERVAL: Duration = Duration::from_secs(2);

/// The time after which a commit, or a server's write, needs the witness.
pub const NEEDED_TIME: Duration = Duration::from_millis(500);

/// The time after which a server's reply is late. That server may miss our heartbeats and campaign, so the witness
/// must know that we are alive.
pub(super) const LATE_TIME: Duration = Duration::from_millis(100);

/// The time for which a sign of trouble has its effect.
const CALM_TIME: Duration = Duration::from_secs(5);

/// The messages that a member gets, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Delivery {
    /// The committed entries in batches, and nothing between them.
    Batches,
    /// The committed entries in batches, and every heartbeat.
    Heartbeats,
    /// Each entry as soon as it is committed.
    Commits,
    /// Each entry at once, like any other follower.
    Everything,
}

/// The state of one term as leader.
#[derive(Debug)]
pub(super) struct Batching {
    /// The member that no commit needs, and the least that it accepts.
    pub(super) witness: Option<(Peer, Delivery)>,
    /// When each delivery was last required.
    required: [(Delivery, Instant); 3],
    /// An entry that is not committed, and the time at which it was first seen.
    uncommitted: Option<(LogIndex, Instant)>,
    /// The duration of the last commit, or of the pending one if that is longer.
    pub(super) commit_time: Duration,
}

impl Batching {
    pub(super) fn new(now: Instant) -> Self {
        use Delivery::{Commits, Everything, Heartbeats};
        Self {
            witness: None,
            required: [Everything, Commits, Heartbeats].map(|it| (it, now)),
            uncommitted: None,
            commit_time: Duration::ZERO,
        }
    }

    /// Gives the witness at least `delivery` for [`CALM_TIME`].
    pub(super) fn require(&mut self, delivery: Delivery, now: Instant) {
        if let Some((_, at)) = self.required.iter_mut().find(|(it, _)| *it == delivery) {
            *at = now;
        }
    }

    /// Records the log, and what the members' connections require.
    pub(super) fn observe(&mut self, log: &impl LogView, of_links: Delivery, now: Instant) {
        let (last, commit) = (log.last().index, log.commit());
        if let Some((index, at)) = self.uncommitted {
            let earlier = self.commit_time * u32::from(index > commit);
            self.commit_time = now.saturating_duration_since(at).max(earlier);
        }
        let waiting = self.uncommitted.filter(|(index, _)| *index > commit);
        self.uncommitted = waiting.or((last > commit).then_some((last, now)));
        let is_late = self.needed_at().is_some_and(|at| now >= at);
        if self.witness.is_none() || (is_late && !planted(Bug::BatchDelaysCommit)) {
            self.require(Delivery::Everything, now);
        } else if !planted(Bug::BatchDelaysCommit) {
            self.require(of_links, now);
        }
    }

    fn needed_at(&self) -> Option<Instant> {
        self.uncommitted.map(|(_, at)| at + NEEDED_TIME)
    }

    /// Returns `true` if `peer` is the member that no commit needs.
    pub(super) fn is_witness(&self, peer: &Peer) -> bool {
        self.witness.as_ref().is_some_and(|(it, _)| it == peer)
    }

    pub(super) fn delivery(&self, peer: &Peer, now: Instant) -> Delivery {
        let Some((_, least)) = self.witness.as_ref().filter(|(it, _)| it == peer) else {
            return Delivery::Everything;
        };
        let mut required = self.required.into_iter();
        let most = required.find(|(_, at)| now < *at + CALM_TIME);
        most.map_or(*least, |(it, _)| it.max(*least))
    }

    /// Returns the time at which a commit comes to need the witness, unless that gets everything already.
    pub(super) fn deadline(&self, now: Instant) -> Option<Instant> {
        let (witness, _) = self.witness.as_ref()?;
        let is_spared = self.delivery(witness, now) < Delivery::Everything;
        self.needed_at().filter(|at| *at > now && is_spared)
    }
}

/// The committed part of a log.
pub(super) struct Committed<'a, L>(pub(super) &'a L);

impl<L: LogView> LogView for Committed<'_, L> {
    fn last(&self) -> EntryId {
        let index = self.commit();
        let term = self.term_at(index);
        term.map_or_else(|| self.0.last(), |term| EntryId { index, term })
    }

    fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.0.term_at(index)
    }

    fn command_len(&self, index: LogIndex) -> usize {
        self.0.command_len(index)
    }

    fn commit(&self) -> LogIndex {
        self.0.commit()
    }
}

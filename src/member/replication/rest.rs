//! The witness's part of S32 (the resting witness): when its entries need no write, how long its leader may be silent,
//! and whom it helps to elect after a crash. `raft::local_state::rest` does the writing.

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::EntryId;

use crate::member::Member;
use crate::raft::follower::EngineAppend;
use crate::raft::leader::{BATCH_INTERVAL, Delivery};
use crate::util::bugs::{Bug, planted};

/// A new leader's first entry fills the gap in the same sync. A sync of its own would delay that entry on a slow disk, and
/// with it the primary's renewal of the leader key.
const ELECTION_TIME: Duration = Duration::from_secs(3);

impl Member {
    /// Returns `true` if this member is a witness.
    pub(in crate::member) fn takes_batches(&self) -> bool {
        self.config.etcd3.is_none()
    }

    /// Returns `true` if this witness may get batches from `leader`. PySyncObj commits without a sync, so only the
    /// commits of a group without it are on a quorum of disks.
    fn may_rest(&self, leader: &Address) -> bool {
        self.takes_batches() && self.is_etcd3_node(leader) && self.is_pg_witness_group()
    }

    /// Records whether the entries of an append were committed without us.
    pub(super) fn note_stored_elsewhere(&self, leader: &Address, append: &EngineAppend) {
        let is_committed = append.commit == Some(append.end()) || planted(Bug::RestsOnNeededEntry);
        if is_committed && self.may_rest(leader) && self.acknowledges(leader) {
            self.local.borrow_mut().resting.stored_elsewhere = Some(append.end());
        }
    }

    /// Writes the unwritten entries after an event or an election without a result, and forgets a position that our
    /// log has reached.
    pub(in crate::member) fn review_rest(&mut self) {
        let (must_write, has_reached) = {
            let local = self.local.borrow();
            let is_leaderless = || local.has_unwritten() && self.leaderless_for() > ELECTION_TIME;
            let must_write = local.has_unwritten_event() || is_leaderless();
            (must_write, local.has_reached_position())
        };
        if must_write {
            self.local.borrow_mut().write_unwritten();
        }
        if has_reached {
            self.local.borrow_mut().clear_rest();
        }
    }

    /// Handles `Pause`: the leader may be silent until its next batch.
    pub(in crate::member) fn on_pause(&mut self, peer: &Address) {
        if self.leaders.pauses(peer, BATCH_INTERVAL) {
            self.timer.allow_pause(BATCH_INTERVAL);
        }
    }

    /// Returns the time by which a batch may have delayed the entries in our store.
    pub(in crate::member) fn batch_delay(&self) -> Duration {
        BATCH_INTERVAL * u32::from(self.leaders.last().is_some_and(|it| self.may_rest(it)))
    }

    /// Returns the time by which the keepalives to `peer` may be further apart. While a server leads, nothing depends
    /// on those of the witness's connections.
    pub(in crate::member) fn keepalive_delay(&self, peer: &Address, leader: &Address) -> Duration {
        let is_to_witness = self.least_delivery(peer) == Delivery::Batches && peer != leader;
        BATCH_INTERVAL * u32::from(is_to_witness || self.may_rest(leader))
    }

    /// Returns `true` if a log that ends with `last` lacks entries that we acknowledged before a crash. No member with
    /// such a log may become leader with our help, including ourselves.
    pub(in crate::member) fn lacks_position(&self, last: EntryId) -> bool {
        self.local.borrow().lacks_position(last) && !planted(Bug::PositionIgnored)
    }

    /// Returns `true` if our own log lacks such entries, and so does that of the last candidate that was refused since
    /// we had a leader. Only a server that has them, or `recover`, can then restore the quorum.
    pub(in crate::member) fn awaits_position(&self) -> bool {
        self.has_refused_for_position && self.lacks_position(self.last_entry())
    }
}

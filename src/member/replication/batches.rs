//! Selects the witness that may get its entries in batches, and lets a witness announce that it takes
//! them: S32 (batches for the witness). `raft::leader` decides when they apply.

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, majority_of};

use crate::member::Member;
use crate::member::peers::table::TakesLeadership;
use crate::raft::leader::{BATCHED_SILENCE_MAX, Peer};

/// The least time by which the window for a live leader must exceed the longest silence.
const JITTER: Duration = Duration::from_millis(50);

impl Member {
    /// Returns `true` if this member is a witness whose timers allow the slower heartbeats.
    pub(in crate::member) fn takes_batches(&self) -> bool {
        let timing = &self.config.timing;
        self.config.etcd3.is_none()
            && timing.min_timeout >= timing.append_entries_period + BATCHED_SILENCE_MAX + JITTER
    }

    /// Records whether a peer's `status` announces that it takes batches.
    pub(crate) fn note_takes_batches(&mut self, peer: &Address, takes_batches: bool) {
        if let Some(link) = self.links.get_mut(peer) {
            let connection = link.connection.as_ref().map(|it| it.id);
            link.report.takes_batches_on = connection.filter(|_| takes_batches);
        }
    }

    /// Returns `true` if the peer has announced that on its present connection. It can have been
    /// downgraded since an earlier one.
    pub(in crate::member) fn peer_takes_batches(&self, peer: &Address) -> bool {
        let announced = self
            .links
            .get(peer)
            .and_then(|it| it.report.takes_batches_on);
        announced.is_some_and(|id| self.connection(peer).is_some_and(|it| it.id == id))
    }

    /// As leader, names the witness that no commit needs, and reports any event in the store.
    pub(super) fn update_batching(&mut self) {
        let witness = self.unneeded_witness().cloned();
        let (events, now) = (self.local.borrow().store.events(), self.now);
        if let Some(leadership) = &mut self.leadership {
            let has_event = std::mem::replace(&mut leadership.store_events, events) != events;
            let witness = witness.filter(|_| !has_event).map(Peer::Member);
            leadership.leader.allow_batches(witness, now);
        }
    }

    /// Ends the batches if their receiver has forwarded a command, because it waits for that entry.
    pub(super) fn note_forwarder(&mut self, member: &Address) {
        if self.peer_takes_batches(member)
            && let Some(leadership) = &mut self.leadership
        {
            leadership.leader.allow_batches(None, self.now);
        }
    }

    /// As follower, records when entries that have not arrived were known to be committed.
    pub(super) fn note_withheld(&mut self, leader: &Address, commit: LogIndex) {
        let is_news = self.local.borrow().withheld.is_new(commit);
        if is_news
            && commit > self.last_entry().index
            && self.takes_batches()
            && self.is_etcd3_node(leader)
        {
            self.local.borrow_mut().withheld.record(commit, self.now);
        }
    }

    /// Returns the only member that is not a connected data node with `etcd3`, if it takes batches and
    /// the others are a quorum.
    fn unneeded_witness(&self) -> Option<&Address> {
        let is_data_node = |peer: &&Address| self.is_connected(peer) && self.is_etcd3_node(peer);
        let mut rest = self.links.keys().filter(|peer| !is_data_node(peer));
        let witness = rest.next().filter(|it| self.peer_takes_batches(it))?;
        let members = self.local.borrow().log.members().len();
        let is_unneeded = rest.next().is_none() && members > majority_of(members);
        let may_wait = self.config.etcd3.is_some() && self.transfer_in_progress().is_none();
        (is_unneeded && may_wait).then_some(witness)
    }

    fn is_etcd3_node(&self, peer: &Address) -> bool {
        self.peers.takes_leadership(peer) == TakesLeadership::Etcd3Node
    }
}

//! As leader, selects the witness that no commit needs: S32 (the resting witness). `raft::leader` decides what it
//! gets.

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::majority_of;
use pysyncobj::utility::ExtendedStatus;

use crate::member::Member;
use crate::member::peers::table::TakesLeadership;
use crate::raft::leader::{Delivery, NEEDED_TIME, Peer};

impl Member {
    /// Records the least that a peer accepts according to its `status`.
    pub(crate) fn note_least_delivery(&mut self, peer: &Address, status: &ExtendedStatus) {
        let least = match (status.takes_batches, status.takes_pauses) {
            (true, true) => Delivery::Batches,
            (true, false) => Delivery::Heartbeats,
            (false, _) => Delivery::Everything,
        };
        if let Some(link) = self.links.get_mut(peer) {
            link.report.least_delivery = link.connection.as_ref().map(|it| (it.id, least));
        }
    }

    /// Returns what the peer has announced on its present connection. It can have been downgraded since an earlier one.
    pub(in crate::member) fn least_delivery(&self, peer: &Address) -> Delivery {
        let announced = self.links.get(peer).and_then(|it| it.report.least_delivery);
        let current =
            announced.filter(|(id, _)| self.connection(peer).is_some_and(|it| it.id == *id));
        current.map_or(Delivery::Everything, |(_, least)| least)
    }

    /// Names the witness that no commit needs, and reports any event in the store.
    pub(super) fn update_batching(&mut self) {
        let witness = self.unneeded_witness();
        let witness = witness.map(|it| (Peer::Member(it.clone()), self.least_delivery(it)));
        let events = self.local.borrow().store.events();
        if let Some(leadership) = &mut self.leadership {
            leadership.leader.spare(witness);
            if std::mem::replace(&mut leadership.store_events, events) != events {
                leadership.leader.interrupt_batches(self.now);
            }
        }
    }

    /// Returns how long a commit currently takes, if we lead.
    pub(crate) fn commit_time(&self) -> Option<Duration> {
        Some(self.leadership.as_ref()?.leader.commit_time())
    }

    /// Interrupts the batches if their receiver has forwarded a command, because it waits for that entry.
    pub(super) fn note_forwarder(&mut self, member: &Address) {
        if self.least_delivery(member) < Delivery::Commits
            && let Some(leadership) = &mut self.leadership
        {
            leadership.leader.interrupt_batches(self.now);
        }
    }

    /// Returns the only member that is not a connected data node with `etcd3`, if the others are a quorum and our own
    /// disk keeps up.
    fn unneeded_witness(&self) -> Option<&Address> {
        let is_data_node = |peer: &&Address| self.is_connected(peer) && self.is_etcd3_node(peer);
        let mut rest = self.links.keys().filter(|peer| !is_data_node(peer));
        let (witness, local) = (rest.next()?, self.local.borrow());
        let members = local.log.members().len();
        let is_unneeded = rest.next().is_none()
            && members > majority_of(members)
            && local.disk.write_time(self.now) < NEEDED_TIME;
        let may_wait = self.config.etcd3.is_some() && self.transfer_in_progress().is_none();
        (is_unneeded && may_wait).then_some(witness)
    }

    pub(super) fn is_etcd3_node(&self, peer: &Address) -> bool {
        self.peers.takes_leadership(peer) == TakesLeadership::Etcd3Node
    }
}

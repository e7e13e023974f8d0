//! The leader role: becoming leader, stepping down, starting and stopping replication to each peer,
//! and handling the peers' replies. `raft::leader` tracks their progress.

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::Term;
use pysyncobj::message::NextNodeIdx;

use super::leadership::Leadership;
use crate::member::Member;
use crate::raft::leader::{ConnId, Delivery, Fence, Leader, LeadershipTiming, Peer};
use crate::raft::network::PeerProgress;
use crate::raft::proposals::Proposals;
use crate::transport::connection::Connection;

/// How long the leader waits for the reply to an append before it closes the connection.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

impl Member {
    /// Becomes leader of `term` after winning its election, and starts replication to the connected
    /// peers. Postpones it for a peer that may belong to a recreated cluster.
    pub(in crate::member) fn start_leading(&mut self, term: Term) {
        let now = self.now;
        let timing = LeadershipTiming {
            heartbeat: self.config.timing.append_entries_period,
            reply_timeout: REPLY_TIMEOUT,
        };
        let mut leader = Leader::new(term, timing, now);
        for address in self.others() {
            let Some(id) = self.connection(&address).map(|it| it.id) else {
                continue;
            };
            if self.may_lead(&address) {
                self.peers.lead_now(&address);
                let fence = self.peers.fence(&address, id, term);
                let link = self.links.get_mut(&address);
                let commit = link.and_then(|it| it.report.commit_at_pre_vote.take());
                let commit =
                    commit.filter(|_| self.least_delivery(&address) < Delivery::Everything);
                let peer = Peer::Member(address);
                leader.connected(peer.clone(), id, fence, now);
                if let Some(commit) = commit {
                    leader.probe_from(&peer, commit, &self.local.borrow().log);
                }
            } else {
                self.peers.lead_later(&address);
            }
        }
        for id in self.readers.keys() {
            // A read-only client never counts towards a quorum, so its late replies from an earlier
            // term are harmless, and its connection need not be reset.
            leader.connected(Peer::ReadOnly(id.0), *id, Fence::Clean, now);
        }
        let proposals = Proposals::new(self.local.borrow().held());
        log::info!("{}: this witness leads, term {term}", self.name);
        self.leaders.lead(&self.me, now);
        // The old leader will not answer the commands that were forwarded to it.
        self.forwarded.requests.clear();
        self.lift_low_water();
        self.leadership = Some(Leadership::new(term, leader, proposals, now));
        self.notify();
    }

    /// Steps down if we are the leader, and records which peers still have replies outstanding.
    pub(in crate::member) fn stop_leading(&mut self) {
        let Some(leadership) = self.leadership.take() else {
            return;
        };
        log::info!(
            "{}: this witness no longer leads, term {}",
            self.name,
            leadership.term
        );
        self.leaders.lost();
        for address in self.links.keys() {
            let peer = Peer::Member(address.clone());
            if leadership.leader.unanswered(&peer) > 0 {
                self.peers.owes_answers(address);
            }
        }
        self.timer.hear(self.now);
        self.notify();
    }

    /// Starts replication to a connected peer if we are the leader.
    pub(in crate::member) fn lead_peer(&mut self, peer: Peer, id: ConnId) {
        if let Some(leadership) = &mut self.leadership {
            let fence = match &peer {
                Peer::Member(address) => self.peers.fence(address, id, leadership.term),
                Peer::ReadOnly(_) => Fence::Clean,
            };
            leadership.leader.connected(peer, id, fence, self.now);
        }
        self.notify();
    }

    /// Starts the replication that was postponed because our log might have overwritten that of a
    /// recreated cluster, for each member to which it is now permitted.
    pub(in crate::member) fn lead_waiting(&mut self) {
        for peer in self.peers.to_be_led() {
            if self.is_member(&peer)
                && self.may_lead(&peer)
                && let Some(id) = self.connection(&peer).map(|it| it.id)
            {
                self.peers.lead_now(&peer);
                self.lead_peer(Peer::Member(peer), id);
            }
        }
    }

    /// Stops replication to a peer whose connection has closed.
    pub(in crate::member) fn stop_leading_peer(&mut self, peer: &Peer, connection: &Connection) {
        if let Some(leadership) = &mut self.leadership {
            leadership.leader.disconnected(peer, connection.id);
            leadership.snapshots.remove(peer);
        }
        self.notify();
    }

    /// Handles a peer's reply to an append, and updates its match index.
    pub(in crate::member) fn on_reply(
        &mut self,
        peer: &Peer,
        connection: &Connection,
        reply: &NextNodeIdx,
    ) {
        let Some(Leadership { leader, .. }) = &mut self.leadership else {
            return;
        };
        let before = leader.matched(peer);
        let progressed = leader.on_reply(peer, connection.id, reply, connection.came_at());
        let matched = leader.matched(peer);
        // A restarted pg-witness reports only its committed entries at first, so its match index
        // can decrease without any data loss.
        if progressed.is_some_and(|progressed| progressed.reverted)
            && !matches!(peer, Peer::Member(address) if self.peers.is_pg_witness(address))
        {
            log::warn!(
                "{}: {peer} lost Raft entries that it had acknowledged, for example in a crash; sending them again",
                self.name
            );
        }
        if let (Peer::Member(address), Some(held)) = (peer, matched.filter(|_| matched != before)) {
            self.peers.acknowledged(address, held.get());
        }
        self.wakers.peers_changed.notify(usize::MAX);
        // There is nothing to send if the peer was already up to date.
        if matched != before || matched != Some(self.last_entry().index) {
            self.notify();
        }
    }

    /// Returns the replication progress of `peer`, which is empty unless we are the leader of
    /// `term`.
    pub(crate) fn progress(&self, peer: &Address, term: Term) -> PeerProgress {
        let Some(leadership) = self.leadership.as_ref().filter(|l| l.term == term) else {
            return PeerProgress::default();
        };
        let peer = Peer::Member(peer.clone());
        let matched = leadership.leader.matched(&peer);
        let log = &self.local.borrow().log;
        PeerProgress {
            // A match index in the compacted prefix has no entry, so the first retained entry is
            // reported instead. That entry is already committed.
            matched: matched.and_then(|index| log.id_at(index.max(log.first()))),
            answered: leadership.leader.answered_sent_at(&peer),
            reverted: leadership.leader.has_reverted(&peer),
        }
    }
}

//! Sends a follower's replies to appends and snapshots.
//!
//! Replies are sent in request order. A reply reports success only after the engine (openraft) has
//! made the entries durable: S1 (durability before acknowledgement). This member must also be
//! allowed to acknowledge entries: S7 (voter eligibility).

use std::collections::VecDeque;

use pysyncobj::address::Address;
use pysyncobj::message::{Message, NextNodeIdx};

use crate::failover::Evidence;
use crate::member::event::{EngineCall, Ticket};
use crate::member::peers::peer_connection::OwedReply;
use crate::member::peers::table::PeerTable;
use crate::member::{Member, RebuildReason};
use crate::raft::engine::Stopped;
use crate::raft::follower::noncommittal;
use crate::transport::connection::Connection;
use crate::util::bugs::{Bug, planted};
use crate::util::limits;

/// Clears the `success` flag of `reply` unless we may acknowledge entries to its recipient (S7).
fn permitted_reply(reply: NextNodeIdx, acknowledges: bool) -> NextNodeIdx {
    NextNodeIdx {
        success: reply.success && (acknowledges || planted(Bug::RecoveringSuccess)),
        ..reply
    }
}

impl PeerTable {
    /// Returns `true` if we may acknowledge entries to `leader`. We must be eligible to count
    /// towards a quorum (S7), and the leader must have passed the check that our log belongs to its
    /// cluster: S13 (stale logs).
    fn may_acknowledge_to(&self, leader: &Address, ours: &Evidence) -> bool {
        ours.may_acknowledge() && self.is_verified(leader)
    }
}

impl Member {
    /// Returns `true` if we may acknowledge entries to `leader`.
    pub(in crate::member) fn acknowledges(&self, leader: &Address) -> bool {
        self.peers.may_acknowledge_to(leader, &self.evidence())
    }

    /// Sends a reply that acknowledges only entries that are already durable. If an earlier reply
    /// is waiting for the disk, this one is queued behind it.
    pub(in crate::member) fn reply(
        &mut self,
        peer: &Address,
        connection: &Connection,
        reply: NextNodeIdx,
    ) {
        match self
            .live_link(peer, connection)
            .map(|link| link.exchange.owed.is_empty())
        {
            Some(true) => connection.send(&self.permitted_reply(peer, reply)),
            Some(false) => self.owe(peer, connection, OwedReply { until: None, reply }),
            None => {}
        }
    }

    /// Sends a reply that keeps the connection alive but acknowledges no entries.
    pub(super) fn reply_without_ack(&mut self, peer: &Address, connection: &Connection) {
        self.reply(peer, connection, self.noncommittal_reply());
    }

    pub(super) fn noncommittal_reply(&self) -> NextNodeIdx {
        noncommittal(self.last_entry().index.next())
    }

    /// Replies without success to an append that cannot be written to disk now, so that the leader
    /// keeps the connection open: S14 (engine rebuild). Sends nothing if earlier replies are
    /// waiting for the disk, because their queue would only grow.
    pub(super) fn reply_without_disk(&mut self, peer: &Address, connection: &Connection) {
        if self
            .links
            .get(peer)
            .is_some_and(|link| link.exchange.owed.is_empty())
        {
            self.reply_without_ack(peer, connection);
        }
    }

    /// Passes an append or a snapshot to the engine, and queues `reply` until the write is durable.
    /// The election timer is suspended until then (E6).
    pub(in crate::member) fn store(
        &mut self,
        peer: &Address,
        connection: &Connection,
        call: EngineCall,
        reply: NextNodeIdx,
    ) -> Option<Ticket> {
        let ticket = self.call(peer, call)?;
        self.timer.hold();
        self.owe(
            peer,
            connection,
            OwedReply {
                until: Some(ticket),
                reply,
            },
        );
        Some(ticket)
    }

    fn owe(&mut self, peer: &Address, connection: &Connection, reply: OwedReply) {
        let Some(link) = self.live_link(peer, connection) else {
            return;
        };
        if link.exchange.owed.len() < limits::REPLIES_WAITING_MAX {
            link.exchange.owed.push_back(reply);
        } else {
            // The reply queue is full because the disk is too slow. The leader sends the entries
            // again on the next connection.
            connection.close();
        }
    }

    /// Handles the engine's result for the write `ticket`, and sends the replies that are now
    /// ready. A rejected or failed write gets no reply.
    pub(in crate::member) fn on_stored(
        &mut self,
        peer: &Address,
        ticket: Ticket,
        result: Result<bool, Stopped>,
    ) {
        self.timer.release(self.now);
        let is_durable = matches!(result, Ok(true));
        match result {
            Ok(true) => {}
            Ok(false) => self.counts.refused_appends += 1,
            // openraft has stopped. Keep the leader's connection open (S14): once restarted,
            // openraft handles the later appends.
            Err(error) => self.report(RebuildReason::Stopped(error.to_string())),
        }
        if let Some(link) = self.links.get_mut(peer) {
            link.exchange
                .owed
                .retain_mut(|it| it.until.take_if(|it| *it == ticket).is_none() || is_durable);
        }
        while let Some(reply) = self.next_due(peer) {
            self.note_durable(peer);
            let reply = self.permitted_reply(peer, reply);
            if let Some(connection) = self.connection(peer) {
                connection.send(&reply);
            }
        }
    }

    /// Replies without success to the waiting appends that a quorum has committed without us, if the
    /// disk is slow and stall failover is enabled. The leader then sends the next entries, so that
    /// the local Patroni learns of a handover (S29) although the disk hangs.
    pub(in crate::member) fn forgo_acknowledgements(&mut self) {
        if !self.servers.has_stall_failover {
            return;
        }
        let local = self.local.borrow();
        if local.disk.waiting() < limits::DISK_SLOW_TIME || local.is_installing {
            return;
        }
        let unapplied = local.applied.next().get().cast_signed();
        for link in self.links.values_mut() {
            let Some(connection) = link.up().cloned() else {
                continue;
            };
            let owed = &mut link.exchange.owed;
            let is_unneeded = |it: &mut OwedReply| it.until.is_none() || it.reply.next <= unapplied;
            while let Some(first) = owed.pop_front_if(is_unneeded) {
                connection.send(&Message::NextNodeIdx(NextNodeIdx {
                    success: false,
                    ..first.reply
                }));
            }
        }
    }

    /// Dequeues the oldest reply unless it is still waiting for the disk. Frees the memory of an
    /// empty queue, because nearly all connections are idle.
    fn next_due(&mut self, peer: &Address) -> Option<NextNodeIdx> {
        let owed = &mut self.links.get_mut(peer)?.exchange.owed;
        let first = owed.pop_front_if(|first| first.until.is_none());
        if owed.is_empty() {
            *owed = VecDeque::new();
        }
        first.map(|first| first.reply)
    }

    /// Builds the reply to an append, with `success` cleared unless we may acknowledge entries to
    /// `peer`. Even then, an accepted append shows that replication has not stalled.
    fn permitted_reply(&mut self, peer: &Address, reply: NextNodeIdx) -> Message {
        if reply.success {
            self.accepted = self.now;
        }
        Message::NextNodeIdx(permitted_reply(reply, self.acknowledges(peer)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::Reason;
    use crate::member::testing::address;

    /// A member that lost its state must not count towards a quorum (S7), nor may one whose log has
    /// not been checked against the leader's `status` (S13).
    #[test]
    fn append_is_not_acknowledged_after_state_loss_or_before_the_leaders_log_is_checked() {
        let counts = Evidence::default();
        let lost = Evidence::new(|reason| reason == Reason::Recovering);
        // A member that is configured never to vote may still acknowledge entries.
        let never_votes = Evidence::new(|reason| reason == Reason::NeverVotes);
        for (ours, is_verified, success, said) in [
            (counts, true, true, true),
            (counts, true, false, false),
            (counts, false, true, false),
            (never_votes, true, true, true),
            (lost, true, true, false),
            (lost, true, false, false),
        ] {
            let (leader, mut peers) = (address("A"), PeerTable::default());
            if is_verified {
                peers.verified(&leader);
            }
            let reply = |success| NextNodeIdx {
                next: 7,
                reset: false,
                success,
            };
            let found = permitted_reply(reply(success), peers.may_acknowledge_to(&leader, &ours));
            assert_eq!(found, reply(said), "{ours:?} {is_verified} {success}");
        }
    }
}

//! The replies to what a leader sends: in order, each once what it acknowledges is durable, and
//! as a success only if we may acknowledge anything.

use std::collections::VecDeque;

use super::event::{EngineCall, Ticket};
use super::peer_link::OwedReply;
use super::{Member, RebuildReason};
use crate::address::Address;
use crate::election::following;
use crate::limits;
use crate::links::connection::Connection;
use crate::links::follower::noncommittal;
use crate::raft::engine::Stopped;
use crate::wire::message::{Message, NextNodeIdx};

impl Member {
    /// Answers an append that promises nothing beyond what is durable: at once, unless an earlier reply
    /// waits for the disk.
    pub(super) fn reply(&mut self, peer: &Address, connection: &Connection, reply: NextNodeIdx) {
        match self
            .live_link(peer, connection)
            .map(|link| link.exchange.owed.is_empty())
        {
            Some(true) => connection.send(&self.permitted_reply(peer, reply)),
            Some(false) => self.owe(peer, connection, OwedReply { until: None, reply }),
            None => {}
        }
    }

    /// Answers with no success.
    pub(super) fn promise_nothing(&mut self, peer: &Address, connection: &Connection) {
        self.reply(peer, connection, self.nothing_promised());
    }

    pub(super) fn nothing_promised(&self) -> NextNodeIdx {
        noncommittal(self.last_entry().index.next())
    }

    /// Answers an append that is not taken because the disk takes nothing now, so that the link stays
    /// (S14). Behind replies that wait for the disk it gets none: those would only grow in number.
    pub(super) fn reply_without_disk(&mut self, peer: &Address, connection: &Connection) {
        if self
            .links
            .get(peer)
            .is_some_and(|link| link.exchange.owed.is_empty())
        {
            self.promise_nothing(peer, connection);
        }
    }

    /// Gives the engine what a leader has sent, and owes the reply until that is durable. No election
    /// starts meanwhile (E6).
    pub(super) fn store(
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
            // The disk has not kept up for long; the leader starts again.
            connection.close();
        }
    }

    /// The engine has answered. What it has not accepted gets no reply.
    pub(super) fn on_stored(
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
            // The link stays (S14): the next engine answers what comes later.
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

    /// The first reply that is owed, if it waits for nothing. The last one gives back the memory:
    /// nearly all links are idle.
    fn next_due(&mut self, peer: &Address) -> Option<NextNodeIdx> {
        let owed = &mut self.links.get_mut(peer)?.exchange.owed;
        let first = owed.pop_front_if(|first| first.until.is_none());
        if owed.is_empty() {
            *owed = VecDeque::new();
        }
        first.map(|first| first.reply)
    }

    /// The reply as we may give it. Notes that the leader's append was accepted.
    fn permitted_reply(&mut self, peer: &Address, reply: NextNodeIdx) -> Message {
        if reply.success {
            self.accepted = self.now;
        }
        Message::NextNodeIdx(following::permitted_reply(reply, self.acknowledges(peer)))
    }
}

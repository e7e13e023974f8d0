//! Records contact with the leader, and provides the fast path for repeated heartbeats.
//!
//! Nearly every heartbeat is identical to the previous one. It gets the cached reply, unless the
//! local state has changed in between. While the leader sends nothing else, three heartbeats are
//! read together and only some get a reply: S21 (deferred reads).

use pysyncobj::Value;
use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term};
use pysyncobj::message::{Append, AppendBody, Message, NextNodeIdx};

use crate::member::Member;
use crate::member::peers::peer_connection::SteadyReply;
use crate::raft::follower::{self, AppendVerdict, Incoming};
use crate::reactor::Instant;
use crate::transport::connection::Connection;
use crate::transport::low_water;
use crate::util::bugs::{Bug, planted};

impl Member {
    /// Records that a message from the leader `peer` arrived at `at`. Resets the election timer,
    /// and steps down if `term` supersedes our own leadership.
    pub(super) fn record_leader_contact(&mut self, peer: &Address, term: Term, at: Instant) {
        self.timer.end_pause();
        self.timer.hear(at);
        self.has_refused_for_position = false;
        // Advance the clock for key TTLs on each heartbeat. It gains at most one second per call,
        // and the periodic timer alone may fire less often than that: S8 (monotonic expiry).
        self.local.borrow().store.tick(at);
        self.pre_vote.end();
        // Record once that we have followed a leader as a committed member. Only then can a member
        // list that omits us mean that we were removed.
        if !self.joining.has_followed() {
            // The members in the first log entry come from our configuration, so they do not prove
            // that we are a member.
            let has_commits = self.commit() > LogIndex::FIRST;
            let is_member =
                (has_commits && self.is_member_as_committed()) || planted(Bug::LostAddIsRemoval);
            self.joining.hears_leader(self.may_acknowledge(), is_member);
        }
        if self.leading_term().is_some_and(|ours| {
            !planted(Bug::DeposedLeaderContinues) && self.leaders.deposes(ours, term)
        }) {
            self.stop_leading();
        }
        if self.leaders.hear(peer, term, at) {
            if let Some(times) = self.throttles.count_of_member("leads") {
                log::info!("{}: {peer} leads, term {term}{times}", self.name);
            }
            // Dropping the senders wakes the tasks that await commands forwarded to the old leader.
            self.forwarded.requests.clear();
        }
    }

    /// Compares an append with the local log and vote, and returns the action to take.
    pub(in crate::member) fn evaluate_append(&self, incoming: Incoming<'_>) -> AppendVerdict {
        let local = self.local.borrow();
        let durable = local.writes_pending == 0;
        follower::append(&local.log, &local.vote, incoming, durable)
    }

    /// Caches the reply to the heartbeat that was just received on `connection`. The cache is valid
    /// while the modification counter of the local Raft state still equals `held`.
    pub(super) fn cache_heartbeat_reply(
        &mut self,
        peer: &Address,
        connection: &Connection,
        term: Term,
        reply: NextNodeIdx,
        held: u64,
    ) {
        if !reply.success || !self.acknowledges(peer) {
            return;
        }
        // Do not cache the heartbeat's reply while it is queued behind replies that await the disk.
        let link = self
            .live_link(peer, connection)
            .filter(|link| link.exchange.owed.is_empty());
        if let (Some(link), Some(sent)) = (link, connection.last_sent()) {
            link.exchange.steady = Some(SteadyReply {
                message: connection.repetition().message,
                held,
                term,
                reply,
                sent,
            });
        }
    }

    /// Handles a repeated heartbeat with the cached reply. Returns `false` if the message needs
    /// full processing, for example because it or the local state has changed.
    pub(in crate::member) fn reply_from_cache(
        &mut self,
        peer: &Address,
        connection: &Connection,
        value: &Value,
    ) -> bool {
        let link = self
            .live_link(peer, connection)
            .filter(|link| link.exchange.owed.is_empty());
        let steady = link.and_then(|link| link.exchange.steady);
        let is_unchanged = |steady: &SteadyReply| {
            steady.message == connection.repetition().message
                && connection.last_sent() == Some(steady.sent)
                && steady.held == self.local.changes()
                && self.has_engine()
                && !self.other_group
        };
        let Some(SteadyReply { term, reply, .. }) = steady.filter(is_unchanged) else {
            return false;
        };
        debug_assert!(self.would_reply(peer, value, reply), "{peer}: {value:?}");
        debug_assert!(connection.has_sent(&Message::NextNodeIdx(reply)));
        let came_at = connection.came_at();
        self.record_leader_contact(peer, term, came_at);
        self.accepted = came_at;
        // A PySyncObj leader needs an unchanged reply only as a keepalive (spec 3.6). While we read
        // heartbeats in batches to save wake-ups, reply only when a keepalive is due.
        let is_silent = connection.silent_for(self.now) >= self.config.timing.sign_of_life();
        if is_silent || !connection.has_low_water() {
            connection.send_again();
        }
        if low_water::is_decided_after(connection.steady_repeats()) {
            self.decide_low_water(peer, connection);
        }
        true
    }

    /// Returns `true` if a full evaluation of the heartbeat `value` would produce `reply`.
    fn would_reply(&self, peer: &Address, value: &Value, reply: NextNodeIdx) -> bool {
        let Ok(Message::AppendEntries(Append { term, commit, body })) = Message::decode(value)
        else {
            return false;
        };
        let AppendBody::Entries { prev, entries } = body else {
            return false;
        };
        let verdict = self.evaluate_append(Incoming {
            from: peer,
            term,
            prev,
            entries: &entries,
            commit,
            shared_prefix: self.peers.shared_prefix(peer),
        });
        verdict == AppendVerdict::Reply(reply) && self.acknowledges(peer)
    }
}

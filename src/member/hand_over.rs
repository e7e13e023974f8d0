//! Hands leadership over: to whom an operator names, or to a data node that hears all others
//! (`election::hand_over`).

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use super::Member;
use super::event::Series;
use crate::address::Address;
use crate::election::hand_over::{self, Follower};
use crate::kv::call_of;
use crate::links::leader::{Leader, Peer};
use crate::raft::replica::leader_path;
use crate::reactor;
use crate::wire::message::Message;
use crate::wire::utility::StatusReply;

/// How a leader key ends.
const LEADER_KEY: &[u8] = b"/leader";

impl Member {
    /// What is known of all other members, to hand leadership over to one of them.
    fn followers(&self, leader: &Leader) -> Vec<Follower> {
        let others = self.others().into_iter();
        let followers = others.map(|address| Follower {
            is_connected: self.is_connected(&address),
            matched: leader.matched(&Peer::Member(address.clone())),
            takes_leadership: self.peers.takes_leadership(&address),
            address,
        });
        followers.collect()
    }

    /// Hands leadership over because an operator asks for it, to the member that is `named` or to
    /// any. Whether one takes it.
    pub(crate) fn hand_over_to(&self, named: Option<&Address>) -> bool {
        let Some(leadership) = &self.leadership else {
            return false;
        };
        let last = self.last_entry().index;
        let successor = hand_over::successor(self.followers(&leadership.leader), named, last);
        let Some(connection) = successor.and_then(|successor| self.connection(&successor)) else {
            return false;
        };
        connection.send(&Message::TimeoutNow {
            term: leadership.term,
        });
        true
    }

    /// Notes a member whose command is about a leader key.
    pub(super) fn note_primary(&mut self, member: &Address, command: &[u8]) {
        // Nearly all are not, and need not be decoded for that.
        let may_be = command.windows(LEADER_KEY.len()).any(|it| it == LEADER_KEY);
        let call = may_be.then(|| call_of(command)?.ok()).flatten();
        let is_about = call.is_some_and(|call| {
            call.args
                .first()
                .and_then(|key| leader_path(key.as_str()?))
                .is_some()
        });
        if let Some(leadership) = self.leadership.as_mut().filter(|_| is_about) {
            leadership.hand_over.note_primary(member, self.now);
        }
    }

    /// Hands leadership over to a data node that can take it: a witness leads only as long as no
    /// data node does that as well.
    pub(super) fn consider_handing_over(&mut self) {
        let (now, last) = (self.now, self.last_entry().index);
        if self
            .lead_taken
            .as_ref()
            .is_some_and(|it| it.keeps_lead(now))
        {
            return;
        }
        let followers = self
            .leadership
            .as_ref()
            .map(|it| self.followers(&it.leader));
        let Some((leadership, followers)) = self.leadership.as_mut().zip(followers) else {
            return;
        };
        let ready = leadership.hand_over.ready(followers, last, now);
        if ready.is_empty() {
            return;
        }
        leadership.hand_over.tried(false, now);
        if hand_over::clocks_agree(&self.clocks_ahead_ms()) {
            self.start(Series::HandOver(ready));
        } else {
            self.report_leading_on("the clocks of the data nodes differ");
        }
    }

    /// Hands leadership over to the best of those that are `ready`, by what those that we have `heard`
    /// have `told`.
    pub(crate) fn hand_over_among(
        &mut self,
        ready: Vec<Address>,
        heard: &[Address],
        told: &BTreeMap<Address, StatusReply>,
    ) {
        let was_primary_at =
            |member: &Address| self.leadership.as_ref()?.hand_over.was_primary_at(member);
        let Some(heir) = hand_over::heir(ready, heard, told, was_primary_at) else {
            return self.report_leading_on("no data node hears all others");
        };
        // It may lack an entry by now: then that comes later.
        if self.hand_over_to(Some(&heir))
            && let Some(leadership) = &mut self.leadership
        {
            log::info!("{}: handing leadership over to {heir}", self.name);
            leadership.hand_over.tried(true, self.now);
        }
    }

    /// How far the clock of each PostgreSQL server is ahead of ours, where its key shows that.
    fn clocks_ahead_ms(&self) -> Vec<i64> {
        let wall = reactor::wall_clock().duration_since(UNIX_EPOCH);
        let replica = self.replica.borrow();
        let keys = replica.store.lifetimes(self.now, wall.unwrap_or_default());
        let of_servers =
            keys.filter(|it| it.key.as_str().is_some_and(|key| key.contains("/members/")));
        of_servers.filter_map(|it| it.clock_ahead_ms).collect()
    }

    fn report_leading_on(&self, why: &'static str) {
        if let Some(times) = self.tallies.count_of_member(why) {
            log::info!("{}: this witness leads on: {why}{times}", self.name);
        }
    }
}

//! Hands leadership over: to whom an operator names, or to a data node that hears all others
//! (`election::hand_over`).

use std::rc::Rc;
use std::time::UNIX_EPOCH;

use super::Member;
use crate::address::Address;
use crate::election::hand_over::{self, Follower};
use crate::kv::call_of;
use crate::links::leader::{Leader, Peer};
use crate::raft::replica::leader_path;
use crate::reactor::{self, Instant};
use crate::wire::message::Message;

/// How a leader key ends.
const LEADER_KEY: &[u8] = b"/leader";

impl Member {
    /// What is known of all other members, to hand leadership over to one of them.
    fn followers(&self, leader: &Leader) -> Vec<Follower> {
        let peers = self.elector.peers.borrow();
        let others = self.others().into_iter();
        let followers = others.map(|address| Follower {
            is_connected: self.connection(&address).is_some(),
            matched: leader.matched(&Peer::Member(address.clone())),
            takes_leadership: peers.takes_leadership(&address),
            address,
        });
        followers.collect()
    }

    /// Hands leadership over because an operator asks for it, to the member that is `named` or to
    /// any. Whether one takes it.
    pub(super) fn hand_over_to(&self, named: Option<&Address>) -> bool {
        let leadership = self.leadership.borrow();
        let Some(leadership) = leadership.as_ref() else {
            return false;
        };
        let last = self.replica.borrow().log.last().index;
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
    pub(super) fn note_primary(&self, member: &Address, command: &[u8]) {
        // Nearly all are not, and need not be decoded for that.
        let may_be = command.windows(LEADER_KEY.len()).any(|it| it == LEADER_KEY);
        let call = may_be.then(|| call_of(command)?.ok()).flatten();
        let is_about = call.is_some_and(|call| {
            call.args
                .first()
                .and_then(|key| leader_path(key.as_str()?))
                .is_some()
        });
        if let Some(leadership) = self.leadership.borrow_mut().as_mut().filter(|_| is_about) {
            leadership.hand_over.note_primary(member, Instant::now());
        }
    }

    /// Hands leadership over to a data node that can take it: a witness leads only as long as no
    /// data node does that as well.
    pub(super) fn hand_over(self: &Rc<Self>, now: Instant) {
        let lead_taken = &self.elector.lead_taken;
        if lead_taken
            .borrow()
            .as_ref()
            .is_some_and(|it| it.keeps_lead(now))
        {
            return;
        }
        let ready = {
            let mut guard = self.leadership.borrow_mut();
            let Some(leadership) = guard.as_mut() else {
                return;
            };
            let last = self.replica.borrow().log.last().index;
            let followers = self.followers(&leadership.leader);
            let ready = leadership.hand_over.ready(followers, last, now);
            if ready.is_empty() {
                return;
            }
            leadership.hand_over.tried(false, now);
            ready
        };
        if hand_over::clocks_agree(&self.clocks_ahead_ms(now)) {
            reactor::spawn(self.clone().hand_over_among(ready)).detach();
        } else {
            self.report_leading_on("the clocks of the data nodes differ");
        }
    }

    /// Asks who hears whom, and hands leadership over to the best of those that are `ready`.
    async fn hand_over_among(self: Rc<Self>, ready: Vec<Address>) {
        let heard = self.connected_members();
        let told = self.ask_until(heard.clone(), |_| false).await;
        let was_primary_at = |member: &Address| {
            let leadership = self.leadership.borrow();
            leadership.as_ref()?.hand_over.was_primary_at(member)
        };
        let Some(heir) = hand_over::heir(ready, &heard, &told, was_primary_at) else {
            return self.report_leading_on("no data node hears all others");
        };
        // It may lack an entry by now: then that comes later.
        if self.hand_over_to(Some(&heir)) {
            log::info!("{}: handing leadership over to {heir}", self.name);
            if let Some(leadership) = self.leadership.borrow_mut().as_mut() {
                leadership.hand_over.tried(true, Instant::now());
            }
        }
    }

    /// How far the clock of each PostgreSQL server is ahead of ours, where its key shows that.
    fn clocks_ahead_ms(&self, now: Instant) -> Vec<i64> {
        let wall = reactor::wall_clock().duration_since(UNIX_EPOCH);
        let replica = self.replica.borrow();
        let keys = replica.store.lifetimes(now, wall.unwrap_or_default());
        let of_servers =
            keys.filter(|it| it.key.as_str().is_some_and(|key| key.contains("/members/")));
        of_servers.filter_map(|it| it.clock_ahead_ms).collect()
    }

    fn report_leading_on(&self, why: &'static str) {
        if let Some(times) = self.counts.tallies.count_of_member(why) {
            log::info!("{}: this witness leads on: {why}{times}", self.name);
        }
    }
}

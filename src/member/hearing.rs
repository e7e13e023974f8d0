//! Who hears whom: takes the lead from a leader that one of the others does not hear
//! (`election::hearing`).

use std::collections::BTreeMap;
use std::mem;

use super::Member;
use super::event::Series;
use crate::address::Address;
use crate::election::hearing::{self, LeadTaken};
use crate::ids::Term;
use crate::status::words::{ms, seconds};
use crate::wire::message::Message;
use crate::wire::utility::StatusReply;

impl Member {
    /// The candidate does not hear the leader that we hear: has both asked whether that lasts.
    pub(super) fn consider_leading_both(&mut self, candidate: &Address) {
        if self.is_left_out(candidate) && !mem::replace(&mut self.asks_both, true) {
            self.start(Series::AskBoth(candidate.clone()));
        }
    }

    /// Our leader, if it is neither the candidate nor we.
    pub(crate) fn leader_beside(&self, candidate: &Address) -> Option<Address> {
        self.known_leader()
            .filter(|it| it != candidate && *it != self.me)
    }

    /// The leader's term, if we would lead better by what both have told.
    pub(crate) fn unheard_term(
        &self,
        candidate: &Address,
        leader: &Address,
        told: &BTreeMap<Address, StatusReply>,
    ) -> Option<Term> {
        let is_heard = |it: &Address| *it == self.me || self.is_connected(it);
        let term = hearing::unheard_term(told.get(candidate)?, told.get(leader)?, is_heard)?;
        let is_as_before =
            self.is_left_out(candidate) && self.known_leader().as_ref() == Some(leader);
        is_as_before.then_some(term)
    }

    /// Whether a candidate has been connected here for so long that it should hear the leader. One that
    /// was frozen asks over its old link, and closes that at once.
    fn is_left_out(&self, candidate: &Address) -> bool {
        let link = self.connection(candidate);
        link.is_some_and(|link| {
            hearing::is_settled(link.age(self.now), self.may_be_primary(candidate))
        })
    }

    /// Both were asked. Takes the lead if they have told twice that the candidate does not hear this
    /// leader.
    pub(crate) fn on_both_asked(&mut self, candidate: Address, unheard: Option<Address>) {
        self.asks_both = false;
        let Some(leader) = unheard else { return };
        if let Some(times) = self.tallies.count_of_member("leading both") {
            log::info!(
                "{}: {candidate} does not hear {leader}, and this witness hears both: taking the lead{times}",
                self.name
            );
        }
        self.lead_taken = Some(LeadTaken::after(
            self.lead_taken.as_ref(),
            [candidate, leader],
            self.now,
        ));
        self.timer.force();
        self.notify();
    }

    /// Why we lead, if that is because a line was cut.
    pub(super) fn last_cut_line(&self) -> Option<String> {
        let since = self.leaders.leads_since(&self.me)?;

        let LeadTaken {
            line: [one, other],
            at,
            ..
        } = self.lead_taken.as_ref().filter(|it| it.has_begun(since))?;
        Some(format!(
            "{one} did not hear {other} {} ago",
            seconds(ms(self.since(*at)))
        ))
    }

    /// The pairs of members that have just said that they do not hear each other.
    pub(super) fn cut_lines(&self) -> Vec<[String; 2]> {
        let (leader, others) = (self.known_leader(), self.others());

        let told = others.iter().filter_map(|peer| {
            let (last, link) = (
                self.peers.recent_status(peer, self.now)?,
                self.connection(peer)?,
            );
            // Who had just come back may not have been dialled yet.
            let counts =
                hearing::is_settled(link.age(self.now).saturating_sub(self.since(last.at)), true);
            (counts && self.is_there(peer, leader.as_ref())).then_some((peer, &*last.misses))
        });
        let cut = hearing::cut_lines(&told.collect::<Vec<_>>()).into_iter();
        cut.map(|line| line.map(ToString::to_string)).collect()
    }

    /// The same in words, or else why we took the lead.
    pub(super) fn cut_lines_in_words(&self) -> Vec<String> {
        let cut = self.cut_lines();
        match cut.is_empty() {
            true => Vec::from_iter(self.last_cut_line()),
            false => cut
                .iter()
                .map(|[one, other]| format!("{one} and {other} do not hear each other"))
                .collect(),
        }
    }

    /// Others hear a leader and we do not: asks each other pg-witness for its vote in the term that is
    /// there already. The vote would count for nothing, but one that hears both considers to lead.
    pub(super) fn ask_to_be_heard(&self) {
        let (term, last) = (self.saved_term(), self.last_entry());
        for peer in self.connected_members() {
            let is_ours = self.peers.is_pg_witness(&peer);
            if let Some(connection) = self.connection(&peer).filter(|_| is_ours) {
                connection.send(&Message::RequestVote { term, last });
            }
        }
    }
}

//! Asks the others who hears whom, and takes the lead from a leader that one of them does not hear
//! (`election::hearing`).

use std::collections::BTreeMap;
use std::rc::Rc;

use super::Member;
use crate::address::Address;
use crate::election::hearing::{self, LeadTaken};
use crate::ids::Term;
use crate::limits;
use crate::links::utility_client::ask_status;
use crate::reactor::{self, Instant, Timer};
use crate::status::words::{ms, seconds};
use crate::wire::message::Message;
use crate::wire::utility::StatusReply;

impl Member {
    /// The candidate does not hear the leader that we hear: takes the lead if that lasts, as both
    /// say.
    pub(super) fn consider_leading_both(self: &Rc<Self>, candidate: &Address) {
        if !self.is_left_out(candidate) || self.elector.asks_both.replace(true) {
            return;
        }
        let (member, candidate) = (self.clone(), candidate.clone());
        reactor::spawn(async move {
            let first = member.unheard_leader(&candidate).await;
            if let Some((leader, _)) = &first
                && member.unheard_leader(&candidate).await == first
            {
                member.take_lead(&candidate, leader);
            }
            member.elector.asks_both.set(false);
        })
        .detach();
    }

    /// Asks the candidate and our leader, after a pause. The leader and its term, if we would lead
    /// better.
    async fn unheard_leader(&self, candidate: &Address) -> Option<(Address, Term)> {
        Timer::after(hearing::QUESTION_PAUSE).await;
        let leader = self
            .known_leader()
            .filter(|it| it != candidate && *it != self.me)?;
        let told = self
            .ask_until(vec![candidate.clone(), leader.clone()], |_| false)
            .await;
        let is_heard = |it: &Address| *it == self.me || self.connection(it).is_some();
        let term = hearing::unheard_term(told.get(candidate)?, told.get(&leader)?, is_heard)?;
        let is_as_before =
            self.is_left_out(candidate) && self.known_leader().as_ref() == Some(&leader);
        is_as_before.then_some((leader, term))
    }

    /// Whether a candidate has been connected here for so long that it should hear the leader. One that
    /// was frozen asks over its old link, and closes that at once.
    fn is_left_out(&self, candidate: &Address) -> bool {
        let link = self.connection(candidate);
        link.is_some_and(|link| hearing::is_settled(link.age(), self.may_be_primary(candidate)))
    }

    fn take_lead(&self, candidate: &Address, leader: &Address) {
        if let Some(times) = self.counts.tallies.count_of_member("leading both") {
            log::info!(
                "{}: {candidate} does not hear {leader}, and this witness hears both: taking the lead{times}",
                self.name
            );
        }
        let (mut last, line) = (
            self.elector.lead_taken.borrow_mut(),
            [candidate.clone(), leader.clone()],
        );
        *last = Some(LeadTaken::after(last.as_ref(), line, Instant::now()));
        self.elector.timer.borrow_mut().force();
        self.notify();
    }

    /// Why we lead, if that is because a line was cut.
    pub(super) fn last_cut_line(&self) -> Option<String> {
        let since = self.elector.leaders.borrow().leads_since(&self.me)?;
        let lead_taken = self.elector.lead_taken.borrow();
        let LeadTaken {
            line: [one, other],
            at,
            ..
        } = lead_taken.as_ref().filter(|it| it.has_begun(since))?;
        Some(format!(
            "{one} did not hear {other} {} ago",
            seconds(ms(at.elapsed()))
        ))
    }

    /// The pairs of members that have just said that they do not hear each other.
    pub(super) fn cut_lines(&self) -> Vec<[String; 2]> {
        let (leader, others) = (self.known_leader(), self.others());
        let peers = self.elector.peers.borrow();
        let told = others.iter().filter_map(|peer| {
            let (last, link) = (
                peers.recent_status(peer, Instant::now())?,
                self.connection(peer)?,
            );
            // Who had just come back may not have been dialled yet.
            let counts = hearing::is_settled(link.age().saturating_sub(last.at.elapsed()), true);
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

    /// What these members answer when they are asked for their `status`, all at once, until an
    /// answer `is_enough`.
    pub(super) async fn ask_until(
        &self,
        members: Vec<Address>,
        is_enough: impl Fn(&StatusReply) -> bool,
    ) -> BTreeMap<Address, StatusReply> {
        let (answers, said) = smol::channel::unbounded();
        for peer in members {
            let (answers, keys) = (answers.clone(), self.keys.borrow().clone());
            reactor::spawn(async move {
                if let Ok(status) = ask_status(&peer, &keys, limits::PRE_VOTE_TIME_MAX).await {
                    let _ = answers.send((peer, status)).await;
                }
            })
            .detach();
        }
        drop(answers);
        let mut told = BTreeMap::new();
        while let Ok((peer, status)) = said.recv().await {
            let ends = is_enough(&status);
            told.insert(peer, status);
            if ends {
                break;
            }
        }
        told
    }

    /// Others hear a leader and we do not: asks each other pg-witness for its vote in the term that is
    /// there already. The vote would count for nothing, but one that hears both considers to lead.
    pub(super) fn ask_to_be_heard(&self) {
        let (term, last) = {
            let replica = self.replica.borrow();
            (replica.vote.term.term, replica.log.last().entry_id())
        };
        for peer in self.connected_members() {
            let is_ours = self.elector.peers.borrow().is_pg_witness(&peer);
            if let Some(connection) = self.connection(&peer).filter(|_| is_ours) {
                connection.send(&Message::RequestVote { term, last });
            }
        }
    }
}

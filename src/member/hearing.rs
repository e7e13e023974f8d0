//! Asks the others who hears whom, and takes the lead from a leader that one of them does not hear
//! (`election::hearing`).

use std::collections::BTreeMap;
use std::rc::Rc;

use super::Member;
use crate::address::Address;
use crate::election::hearing;
use crate::limits;
use crate::links::utility_client::ask_status;
use crate::reactor::{self, Instant, Timer};
use crate::wire::message::Message;
use crate::wire::utility::StatusReply;

impl Member {
    /// The candidate does not hear the leader that we hear: takes the lead if that lasts, as both
    /// say.
    pub(super) fn consider_leading_both(self: &Rc<Self>, candidate: &Address) {
        let Some(leader) = self.known_leader() else {
            return;
        };
        if self.elector.asks_both.replace(true) {
            return;
        }
        let (member, candidate) = (self.clone(), candidate.clone());
        reactor::spawn(async move {
            Timer::after(hearing::REQUEST_TIME).await;
let both = vec![candidate.clone(), leader.clone()];
let mut told = member.ask_until(both, |_| false).await;
member.elector.asks_both.set(false);
            let (leads, asks) = (told.remove(&leader), told.remove(&candidate));
            let is_heard = |it: &Address| *it == member.me || member.connection(it).is_some();
            let is_better = asks.zip(leads).is_some_and(|(asks, leads)| {
                hearing::leads_better(&asks, &leads, is_heard)
            });
            if !is_better || member.known_leader().as_ref() != Some(&leader) {
                return;
            }
            if let Some(times) = member.counts.tallies.count_of_member("leading both") {
                let name = &member.name;
                log::info!("{name}: {candidate} does not hear {leader}, and this witness hears both: taking the lead{times}");
            }
            member.elector.takeovers.borrow_mut().add(Instant::now());
member.elector.timer.borrow_mut().force();
            member.notify();
        })
        .detach();
    }

    /// The members that are there and do not hear each other, as they have just said.
    pub(super) fn cut_lines(&self) -> Vec<String> {
        let (leader, others) = (self.known_leader(), self.others());
        let peers = self.elector.peers.borrow();
        let told = others.iter().filter_map(|peer| {
            let (last, link) = (peers.last_status(peer)?, self.connection(peer)?);
            let (age, is_there) = (last.at.elapsed(), self.is_there(peer, leader.as_ref()));
            // Who had just come back may not have been dialled yet.
            let counts = hearing::is_settled(link.age().saturating_sub(age), true);
            (is_there && counts && age <= limits::TOLD_FRESH * 2).then_some((peer, &*last.misses))
        });
        let cut = hearing::cut_lines(&told.collect::<Vec<_>>());
        cut.iter()
            .map(|[one, other]| format!("{one} and {other}"))
            .collect()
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

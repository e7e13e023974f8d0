//! Asks the peers for their `status`, and acts on the answers. Only an answer of the member
//! that was asked counts.
//!
//! S13: peers up to 0.3.15 may have started at an earlier term while we were away, so each
//! is asked before it gets a vote or an acknowledgement.

use std::rc::Rc;
use std::time::Duration;

use super::{Member, RebuildReason};
use crate::address::Address;
use crate::election::ballot;
use crate::election::dialled::{LinkEnd, Unanswered, is_linked, is_superseded};
use crate::election::past::{HeldLog, OtherLeader, StatusVerdict};
use crate::election::peers::LastStatus;
use crate::ids::{EntryId, LogIndex};
use crate::limits;
use crate::links::utility_client::{NoReply, ask_status};
use crate::reactor::{self, Instant, within};
use crate::status::shown;
use crate::wire::utility::StatusReply;

/// What is kept of a peer's answer.
fn last_status(status: &StatusReply) -> LastStatus {
    let missed = status.partners.iter().filter(|partner| !partner.connected);
    LastStatus {
        version: shown(&status.version).into(),
        commit: status.commit_idx,
        term: status.raft_term,
        has_vote: status.has_vote,
        misses: missed.map(|partner| partner.address.clone()).collect(),
        at: Instant::now(),
    }
}

impl Member {
    /// Asks every member for its `status` that has not shown all yet, unless it is being asked.
    pub(super) fn verify_peers(self: &Rc<Self>) {
        let own = self.own_state();
        let may_vote = self.may_vote();
        let is_led = may_vote || self.known_leader().is_some();
        let wanted = own.keeps_asking(may_vote, is_led);
        // The usual case.
        if !wanted && self.have_all_told() {
            return;
        }
        let mut peers = self.replica.borrow().log.members().clone();
        if own.is_recovering() {
            // S7 b: every configured member is to show what it holds.
            peers.extend(self.config.partner_addrs.iter().cloned());
        }
        peers.extend(self.elector.newcomers.borrow().accepted().cloned());
        for peer in peers.into_iter().filter(|peer| *peer != self.me) {
            let now = Instant::now();
            let ask = self
                .elector
                .peers
                .borrow_mut()
                .begin_question(&peer, wanted, now);
            if ask {
                let member = self.clone();
                reactor::spawn(async move { member.verify(peer).await }).detach();
            }
        }
    }

    /// Whether no peer is to be asked for anything.
    pub(super) fn have_all_told(&self) -> bool {
        let (replica, peers) = (self.replica.borrow(), self.elector.peers.borrow());
        self.elector.newcomers.borrow().accepted().is_none()
            && replica.others().all(|member| peers.has_told_all(member))
    }

    async fn verify(self: Rc<Self>, peer: Address) {
        let asked = Instant::now();
        let answer = self.ask_peer(&peer, limits::STATUS_TIME_MAX).await;
        self.note_status(&peer, asked, answer.as_ref());
        match &answer {
            Ok(status) => {
                if self.is_recovering() {
                    self.seek_newcomer(&peer, status);
                }
                self.suspect_twin(&peer, status);
                self.on_status(&peer, status);
            }
            Err(error) => self.on_no_status(&peer, error),
        }
        self.elector
            .peers
            .borrow_mut()
            .end_question(&peer, Instant::now());
    }

    /// Asks connected peers for their status, where the last answer is old. Returns when
    /// they have answered, or had time enough, whoever asked them. `clusters`: how many are looked
    /// at together. Of more than [`limits::REFRESHED_CLUSTERS_MAX`] only those peers are asked that
    /// were missing.
    pub async fn refresh_peers(self: &Rc<Self>, clusters: usize) {
        // Without a leader it may be our own line that is cut.
        let fresh = match self.known_leader() {
            Some(_) => limits::TOLD_FRESH,
            None => limits::TOLD_FRESH_LEADERLESS,
        };
        let (now, are_few) = (Instant::now(), clusters <= limits::REFRESHED_CLUSTERS_MAX);
        let ask = |peer: Address| {
            if self
                .elector
                .peers
                .borrow_mut()
                .begin_refresh(&peer, fresh, now)
            {
                let member = self.clone();
                // The question ends even if nobody waits for the answer.
                reactor::spawn(async move { member.refresh(&peer).await }).detach();
            }
        };
        let mut connected = self.connected_members();
        connected.retain(|peer| are_few || self.elector.peers.borrow().was_missing(peer));
        // One that was silent before is not waited for.
        let mut awaited = connected.clone();
        awaited.retain(|peer| !self.elector.peers.borrow().is_silent(peer));
        // One that is to dial us may only be unable to, and one that closes our links may not list us.
        let mut unlinked = self.others();
        let closes_links = |peer: &Address| {
            let links = self.sockets.links.borrow();
            links
                .get(peer)
                .is_some_and(|link| link.report.mismatch(now).is_some())
        };
        unlinked.retain(|peer| {
            are_few && self.connection(peer).is_none() && (!self.dials(peer) || closes_links(peer))
        });
        unlinked.into_iter().chain(connected).for_each(ask);
        for peer in awaited {
            loop {
                let refreshed = self.refreshed.listen();
                if !self.elector.peers.borrow().is_refreshing(&peer) {
                    break;
                }
                refreshed.await;
            }
        }
    }

    async fn refresh(&self, peer: &Address) {
        let was_linked = self.connection(peer).is_some();
        let answer = self.ask_peer(peer, limits::TOLD_TIME_MAX).await;
        // One that had no link may have come meanwhile: it is not silent.
        let as_before = || {
            self.elector
                .peers
                .borrow()
                .last_status(peer)
                .filter(|_| !was_linked)
                .cloned()
        };
        let status = answer.as_ref().ok().map(last_status).or_else(as_before);
        self.elector.peers.borrow_mut().end_refresh(peer, status);
        self.refreshed.notify(usize::MAX);
    }

    /// Asks a peer for its `status`, and notes who answered and how long that took.
    pub(super) async fn ask_peer(
        &self,
        peer: &Address,
        limit: Duration,
    ) -> Result<StatusReply, NoReply> {
        let keys = self.keys.borrow().clone();
        let asked = Instant::now();
        let answer = ask_status(peer, &keys, limit).await;
        if let Some(link) = self.sockets.links.borrow_mut().get_mut(peer) {
            link.report.has_answered = answer.is_ok();
            let is_unlinked = answer.is_ok() && link.connection.is_none();
            let since = &mut link.report.answers_unlinked;
            *since = is_unlinked.then(|| since.unwrap_or(asked));
            if answer.is_ok() {
                link.answer_times.add(asked.elapsed());
            }
        }
        self.note_responder(peer, answer.as_ref().err());
        answer
    }

    /// The peer has not answered, though it may be connected.
    fn on_no_status(&self, peer: &Address, error: &NoReply) {
        let Some(connection) = self.connection(peer) else {
            return;
        };
        let (dialled, another) = (self.dials(peer), matches!(error, NoReply::AnotherNode(_)));
        let follows = {
            let mut peers = self.elector.peers.borrow_mut();
            peers.on_no_answer(peer, dialled, another)
        };
        match follows {
            Unanswered::AskAgain => {}
            Unanswered::Close => connection.close(),
            Unanswered::Trust => {
                log::warn!(
                    "{}: {peer} does not answer status requests; trusting it without",
                    self.name
                );
                self.notify();
            }
        }
    }

    /// Logs when another node answers than the one that was asked; less and less often, because a
    /// name may resolve to several addresses in turn.
    pub(super) fn note_responder(&self, asked: &Address, error: Option<&NoReply>) {
        let other = match error {
            None => None,
            Some(NoReply::AnotherNode(other)) => Some(other.clone()),
            // Nobody answered: it may be the same as before.
            Some(_) => return,
        };
        let who = match &other {
            Some(Some(other)) if *other == self.me => "this witness itself".into(),
            Some(Some(other)) => other.to_string(),
            _ => "a node without an address".into(),
        };
        if other.is_some() && self.dials(asked) {
            self.forget_leader_at(asked);
        }
        let news = self.elector.peers.borrow_mut().answered_by(asked, other);
        if let Some(count) = news.filter(|count| count.is_power_of_two()) {
            log::error!(
                "{}: {asked} is answered by {who}; ignoring it. Check where that address leads from here, and self_addr on that node ({count} times)",
                self.name
            );
        }
    }

    /// Another node answers at the address that we dial, and may have led us under that name. If we
    /// still took that name for the leader, the real one would count as a second leader of its
    /// term.
    fn forget_leader_at(&self, address: &Address) {
        let vote = ballot::vote_without(address, &self.replica.borrow().vote, &self.me);
        let Some(vote) = vote else {
            return;
        };
        self.replica.borrow_mut().vote = vote;
        self.save_hard_state();
        let address = address.clone();
        self.report(RebuildReason::LedByAnother(address));
    }

    /// Closes the link that we made to a leader or candidate which sends nothing over it, so
    /// that the next one is used.
    pub(super) fn renew_silent_link(&self, peer: &Address, status: &StatusReply) {
        let Some(connection) = self.connection(peer).filter(|_| self.dials(peer)) else {
            return;
        };
        if !is_superseded(peer, status, connection.received_nothing_for()) {
            return;
        }
        if let Some(times) = self.counts.tallies.count_of_member("silent link") {
            log::info!(
                "{}: closing the link to {peer}: it leads or asks for votes, and sends nothing over it{times}",
                self.name
            );
        }
        connection.close();
    }

    /// Whether the peer is at the other end of our link to it, as far as it shows. If not, it is
    /// asked again, or dialled again.
    fn is_at_link_end(&self, peer: &Address, status: &StatusReply) -> bool {
        let Some(connection) = self.connection(peer).filter(|_| self.dials(peer)) else {
            return true;
        };
        let linked = is_linked(status, &self.me, self.reads_only());
        let end = self.elector.peers.borrow_mut().link_end(peer, linked);
        if end == LinkEnd::Another {
            if let Some(times) = self.counts.tallies.count_of_member("dialled another") {
                let name = &self.name;
                log::info!(
                    "{name}: dialling {peer} again: the link may lead to another node{times}"
                );
            }
            connection.close();
        }
        end == LinkEnd::Peer
    }

    fn on_status(&self, peer: &Address, status: &StatusReply) {
        self.renew_silent_link(peer, status);
        if !self.is_at_link_end(peer, status) {
            return;
        }
        let (ours, may_be_succeeded) = (self.held_log(status.commit_idx), self.may_be_succeeded());
        let verdict = {
            let mut peers = self.elector.peers.borrow_mut();
            peers.answered(peer, status, last_status(status), &self.me);
            peers.note_applying(peer, status, ours.commit);
            peers.judge_status(peer, status, &ours, may_be_succeeded)
        };
        let (defers, is_new_leader) = match verdict {
            StatusVerdict::Stale(other) => return self.report_stale(peer, other),
            StatusVerdict::Succeeded => return self.report(RebuildReason::NoQuorum),
            StatusVerdict::Verified {
                defers,
                is_new_leader,
            } => (defers, is_new_leader),
        };
        if defers {
            let mut timer = self.elector.timer.borrow_mut();
            timer.defer(limits::FORGETFUL_PEER_TIME, Instant::now());
        }
        if is_new_leader && !self.reads_only() && !self.own_state().is_withdrawn() {
            // Its next heartbeat may take 0.1 s, and a write may wait for us.
            self.propose_noop(peer);
        }
        self.note_lack(peer, status);
        self.notify();
    }

    /// What we hold, beside another that has committed up to `its_commit`.
    fn held_log(&self, its_commit: u64) -> HeldLog {
        let replica = self.replica.borrow();
        let log = &replica.log;
        let at_its_commit = LogIndex::new(its_commit).and_then(|commit| log.id_at(commit));
        HeldLog {
            standing: replica.standing,
            vote: replica.vote.clone(),
            last: log.last().entry_id(),
            commit: log.commit().get(),
            term_at_its_commit: at_its_commit.map(|id| id.term.term),
            is_led: self.known_leader().is_some(),
        }
    }

    /// Whether our log is from before this leader began, as `peer` shows it, which
    /// follows it or is it (S13).
    pub(super) fn is_stale(&self, peer: &Address, other: &OtherLeader) -> bool {
        let ours = self.held_log(other.commit);
        self.elector.peers.borrow().shows_stale(peer, other, &ours)
    }

    fn report_stale(&self, peer: &Address, other: OtherLeader) {
        let peer = peer.clone();
        self.report(RebuildReason::StalePast { peer, other });
    }

    /// Gives way to that leader if our log is stale, as a message of the peer shows; whether it is.
    /// Until the peer is verified, another cluster's node may be connected in its name.
    pub(super) fn consider_stale(&self, peer: &Address, other: OtherLeader) -> bool {
        let is_itself = self.elector.peers.borrow().is_itself(peer);
        let stale = is_itself && self.is_stale(peer, &other);
        if stale {
            self.report_stale(peer, other);
        }
        stale
    }

    /// The same for a candidate: where no leader is left, its log alone shows it.
    pub(super) fn consider_stale_beside(&self, candidate: &Address, last: EntryId) -> bool {
        let ours = self.replica.borrow().log.last().entry_id();
        let other = {
            let peers = self.elector.peers.borrow();
            peers.contradicting_candidate(candidate, last, ours)
        };
        other.is_some_and(|other| self.consider_stale(candidate, other))
    }

    /// Resolves when the peer has shown its status, or has had time enough: a vote that it asks
    /// for over a new link should not be lost because that is not known yet.
    pub(super) async fn await_verification(&self, peer: &Address) {
        let known = self.until(|| self.elector.peers.borrow().is_verified(peer));
        within(limits::VERIFICATION_TIME, known).await;
    }
}

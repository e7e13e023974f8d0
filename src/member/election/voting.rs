//! Grants votes to candidates, and sends our own vote requests.
//!
//! Before the engine (openraft) compares the logs, three conditions must be met: we are eligible to
//! vote, the candidate is a member whose `status` we have checked, and no other leader is alive. At
//! most one vote is sent per term.

use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, Term};
use pysyncobj::message::Message;

use super::leader_challenge::{DeferredRequest, VoteRequestAction};
use crate::failover::{Evidence, VoteRefusal};
use crate::member::event::{EngineCall, Ticket};
use crate::member::peers::peer_connection::Awaited;
use crate::member::peers::table::PeerTable;
use crate::member::{Member, RebuildReason};
use crate::raft::engine::Stopped;
use crate::raft::follower::{self, EngineVote, VoteView};
use crate::transport::connection::Connection;
use crate::util::limits;

/// The facts about a candidate that determine whether it may get our vote.
#[derive(Debug, Clone, Copy)]
struct CandidateView<'a> {
    address: &'a Address,
    /// The candidate is a member, or was accepted before its `add` entry arrived.
    is_member: bool,
    /// We have checked the candidate's `status` since it connected (S13, stale logs).
    is_verified: bool,
}

/// Returns the reason to refuse the candidate, or `None` if the log comparison decides. `leader` is
/// the leader that we consider alive.
fn refusal(
    ours: &Evidence,
    candidate: CandidateView<'_>,
    leader: Option<&Address>,
) -> Option<VoteRefusal> {
    let is_led = leader.is_some_and(|leader| leader != candidate.address);
    let of_candidate = if !candidate.is_member {
        Some(VoteRefusal::NoMember)
    } else if !candidate.is_verified {
        Some(VoteRefusal::Unverified)
    } else {
        is_led.then_some(VoteRefusal::Led)
    };
    if ours.may_vote() && of_candidate.is_none() {
        return None;
    }
    ours.first().map(VoteRefusal::Ours).or(of_candidate)
}

/// Tracks the votes sent since our state was loaded. The persisted vote covers earlier ones.
#[derive(Debug, Default)]
pub struct GivenVotes {
    /// The highest term in which our vote was sent or is treated as cast.
    upto: Term,
}

impl GivenVotes {
    /// Returns `true` if we have not voted in `term` or a later one.
    fn may_give(&self, term: Term) -> bool {
        term > self.upto
    }

    /// Records our vote in `term`. Returns `true` if it may be sent, that is, if we had not voted
    /// in that term or a later one.
    pub fn give(&mut self, term: Term) -> bool {
        let first = self.may_give(term);
        self.upto = self.upto.max(term);
        first
    }
}

/// Returns the vote to persist after the node at the address `leader` turned out to be a different
/// member, or `None` if we did not follow that address. Our original vote in that term is no longer
/// known, so we record a vote for ourselves, which prevents a second one.
pub fn vote_without(leader: &Address, vote: &VoteView, me: &Address) -> Option<VoteView> {
    let followed = vote.committed && vote.node == *leader;
    followed.then(|| VoteView {
        term: vote.term,
        node: me.clone(),
        committed: false,
    })
}

impl Member {
    /// Returns the reason to refuse `candidate`, or `None` if the log comparison decides.
    fn refusal(&self, candidate: &Address) -> Option<VoteRefusal> {
        let heard = self.known_leader().filter(|it| self.is_leader_alive(it));
        let heard = heard.filter(|_| !self.leaders.is_resigning(self.now));
        let leader = heard.as_ref().or(self.challenge.leader(self.now));
        let candidate = CandidateView {
            address: candidate,
            is_member: self.treats_as_member(candidate),
            is_verified: self.peers.is_verified(candidate),
        };
        refusal(&self.evidence(), candidate, leader)
    }

    /// Returns `true` if our last contact with `leader` is so recent that we refuse other
    /// candidates.
    pub(super) fn is_leader_alive(&self, leader: &Address) -> bool {
        let (is_connected, timing) = (self.is_connected(leader), &self.config.timing);
        self.leaders
            .is_alive(leader, is_connected, timing, self.now)
    }

    pub(in crate::member) fn on_request_vote(
        &mut self,
        peer: &Address,
        connection: &Connection,
        term: Term,
        last: EntryId,
    ) {
        self.on_candidate_quarantined(peer, last);
        if self.is_leader_unread() {
            self.leaders.advance_last_contact(self.now);
        }
        if self.may_acknowledge() && !self.peers.is_verified(peer) {
            let until = self.wake_after(limits::VERIFICATION_TIME);
            self.pause(peer, connection, Awaited::Status { term, last, until });
        } else {
            self.evaluate_candidate(peer, connection, term, last);
        }
    }

    /// Returns `true` if a new leader's append is waiting while the engine persists a vote. That
    /// leader is considered alive: its heartbeats are queued behind the append, and the engine
    /// could not grant another vote yet anyway.
    fn is_leader_unread(&self) -> bool {
        let mut waiting = self.links.iter().filter(|(_, link)| link.awaits_storing());
        self.local.borrow().vote_pending.is_some()
            && waiting.any(|(peer, _)| self.leaders.heard_from(peer).is_some())
    }

    /// Refuses a vote request, or passes it to the engine and pauses the connection until the
    /// result is known.
    pub(in crate::member) fn evaluate_candidate(
        &mut self,
        peer: &Address,
        connection: &Connection,
        term: Term,
        last: EntryId,
    ) {
        if self.peers.is_verified(peer) && self.includes_our_addition(last) {
            self.shared_addition = Some(last);
        }
        if let Some(refusal) = self.refusal(peer) {
            // Do not log a repeated refusal, or a request for term 0, with which a peer only
            // signals that it cannot reach the leader.
            if self.peers.refuse(peer, refusal) && term > Term::ZERO {
                log::info!(
                    "{}: no vote for {peer} in term {term}: {refusal}",
                    self.name
                );
            }
            if refusal == VoteRefusal::Led {
                self.consider_partition_check(peer);
            }
        } else if !self.consider_stale_by_candidate(peer, last)
            && self.votes.may_give(term)
            && let Some(request) = self.vote_request(term, last)
            && !self.refuses_shorter_log(peer, term, request)
            && let Some(ticket) = self.call(peer, EngineCall::Vote(request))
        {
            self.pause(
                peer,
                connection,
                Awaited::Vote {
                    ticket,
                    term,
                    request,
                },
            );
        }
    }

    /// Converts a vote request to the engine's format. Returns `None` if `term` is outdated.
    pub(in crate::member) fn vote_request(&self, term: Term, last: EntryId) -> Option<EngineVote> {
        let local = self.local.borrow();
        follower::vote_request(&local.log, &local.vote, term, last)
    }

    /// Returns `true` if the candidate's log is less up to date than ours is or was (S32), or ends before our commit
    /// index (S13). The engine would report the former only once our log is durable, and the candidate's later
    /// requests would be blocked until then.
    ///
    /// In a group without PySyncObj members, this also starts our own election early: the candidate
    /// cannot get our vote, and `election: reluctant` may have tripled our timeout.
    pub(in crate::member) fn refuses_shorter_log(
        &mut self,
        peer: &Address,
        term: Term,
        request: EngineVote,
    ) -> bool {
        self.has_refused_for_position = self.lacks_position(request.last.entry_id());
        let is_shorter =
            request.last < self.local.borrow().log.last() || self.has_refused_for_position;
        let is_shorter = is_shorter || request.last.index < self.commit();
        if is_shorter && let Some(times) = self.throttles.count_of_member("no vote") {
            log::info!(
                "{}: no vote for {peer} in term {term}: its Raft log is behind this witness's log{times}",
                self.name
            );
        }
        if is_shorter && self.is_pg_witness_group() {
            self.timer.hasten(self.now);
            self.notify();
        }
        is_shorter
    }

    /// Handles openraft's decision on a vote request. Does nothing if the candidate has
    /// disconnected, or if the vote was sent before its fsync because a higher term was already
    /// reserved on disk (S23, slow disks).
    pub(in crate::member) fn on_voted(
        &mut self,
        peer: &Address,
        answered: Ticket,
        result: Result<bool, Stopped>,
    ) {
        let link = self.links.get(peer);
        let awaited =
            link.and_then(|link| Some((link.up()?.clone(), link.exchange.awaited.as_deref()?)));
        let Some((
            connection,
            &Awaited::Vote {
                ticket,
                term,
                request,
            },
        )) = awaited
        else {
            return;
        };
        if ticket != answered {
            return;
        }
        self.unpause(peer);
        match result {
            Ok(true) => self.give_vote(peer, &connection, term),
            // The candidate's log is behind ours, or we have since campaigned in that term
            // ourselves.
            Ok(false) => drop(self.refuses_shorter_log(peer, term, request)),
            Err(error) => self.report(RebuildReason::Stopped(error.to_string())),
        }
    }

    /// Sends a vote. Either the vote or a higher, reserved term must be on disk, so that we cannot
    /// vote twice after a crash (S1, durability before acknowledgement).
    pub(in crate::member) fn give_vote(
        &mut self,
        peer: &Address,
        connection: &Connection,
        term: Term,
    ) {
        // H23: PySyncObj counts vote messages rather than voters, so never send a vote twice.
        if !self.votes.give(term) {
            return;
        }
        self.timer_votes();
        connection.send(&Message::ResponseVote { term });
        if let Some(times) = self.throttles.count_of_member("vote") {
            log::info!(
                "{}: voted for {peer} in term {term} of the Raft leader election{times}",
                self.name
            );
        }
    }

    /// Handles a vote request that the engine wants to send to `peer`.
    pub(crate) fn request_vote(&mut self, peer: &Address, term: Term, last: EntryId) {
        // When we campaign against a live leader, we ask for its vote last. The delay is long
        // enough for the other members to reply, and shorter than their election timeout.
        let pause = self.config.timing.min_timeout / 2;
        let (due, shown) = (self.now + pause, self.greatest_term());
        let request = DeferredRequest { term, last, due };
        match self.challenge.on_request(peer, request, shown, self.now) {
            VoteRequestAction::Now => self.ask_for_vote(peer, term, last),
            VoteRequestAction::Later => drop(self.wake_after(pause)),
            VoteRequestAction::Restart => {
                self.timer.force();
                self.notify();
            }
        }
    }

    /// Sends the vote request that was held back for the live leader we campaign against, unless we
    /// have won without it. The request deposes that leader, which would otherwise keep leading
    /// although we no longer follow it.
    pub(in crate::member) fn ask_leader_when_due(&mut self) {
        if let Some((leader, request)) = self.challenge.take_due(self.now).filter(|_| !self.leads())
        {
            self.ask_for_vote(&leader, request.term, request.last);
        }
    }

    fn ask_for_vote(&mut self, peer: &Address, term: Term, last: EntryId) {
        if let Some(connection) = self
            .connection(peer)
            .cloned()
            .filter(|_| self.may_lead(peer))
        {
            // Stop reading heartbeats in batches: if the peer is the current leader, its vote would
            // stay unread in the socket buffer.
            self.lift_low_water();
            self.peers.asks_for_vote(peer, term);
            connection.send(&Message::RequestVote { term, last });
        }
    }

    pub(in crate::member) fn on_vote(
        &mut self,
        peer: &Address,
        connection: &Connection,
        term: Term,
    ) {
        // S32: we still campaign, because only that makes a leader without a quorum adopt our term (S23).
        if self.lacks_position(self.last_entry()) {
            return;
        }
        self.peers.grants(peer, connection.id, term);
        self.wakers.peers_changed.notify(usize::MAX);
    }

    /// Returns the peers' reported terms and votes, for openraft's network clients.
    pub(crate) fn peers(&self) -> &PeerTable {
        &self.peers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::Reason;
    use crate::member::testing::{address, term};
    use crate::raft::epoch::EpochTerm;

    /// Columns: our reasons not to vote; whether candidate C is a member; whether we have checked
    /// its `status`; the live leader; the expected refusal.
    #[test]
    fn vote_is_refused_if_we_are_ineligible_have_a_leader_or_have_not_checked_the_candidate() {
        use VoteRefusal::{Led, NoMember, Ours, Unverified};
        let counts = Evidence::default();
        let lost = Evidence::new(|reason| reason == Reason::Recovering);
        // We still vote after leaving the group under `vote: auto`: a candidate that asks has us in
        // its membership and may need our vote.
        let not_wanted = Evidence::new(|reason| reason == Reason::NotWanted);
        for (ours, is_member, is_verified, leader, refused) in [
            (counts, true, true, None, None),
            (counts, true, true, Some("C"), None),
            (counts, true, true, Some("A"), Some(Led)),
            (counts, true, false, None, Some(Unverified)),
            (counts, false, true, None, Some(NoMember)),
            (counts, false, false, Some("A"), Some(NoMember)),
            (lost, true, true, None, Some(Ours(Reason::Recovering))),
            (lost, false, true, None, Some(Ours(Reason::Recovering))),
            (not_wanted, true, true, None, None),
            (not_wanted, true, false, None, Some(Ours(Reason::NotWanted))),
        ] {
            let (candidate, leader) = (address("C"), leader.map(address));
            let view = CandidateView {
                address: &candidate,
                is_member,
                is_verified,
            };
            let found = refusal(&ours, view, leader.as_ref());
            assert_eq!(found, refused, "{ours:?} {view:?} {leader:?}");
        }
    }

    #[test]
    fn at_most_one_vote_is_sent_per_term() {
        let mut votes = GivenVotes::default();
        assert!(!votes.may_give(Term::ZERO));
        for (of, is_sent) in [(5, true), (5, false), (4, false), (6, true), (6, false)] {
            assert_eq!(votes.may_give(term(of)), is_sent, "{of}");
            assert_eq!(votes.give(term(of)), is_sent, "{of}");
        }
    }

    #[test]
    fn saved_vote_becomes_a_self_vote_if_the_leaders_address_belonged_to_another_member() {
        let vote = |node, committed| VoteView {
            term: EpochTerm {
                epoch: 2,
                term: term(7),
            },
            node: address(node),
            committed,
        };
        for (before, after) in [
            (vote("A", true), Some(vote("W", false))),
            (vote("A", false), None),
            (vote("B", true), None),
        ] {
            let found = vote_without(&address("A"), &before, &address("W"));
            assert_eq!(found, after, "{before:?}");
        }
    }
}

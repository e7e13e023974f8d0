//! Keeps the members of different generations apart: S28 (forced recovery).
//!
//! A member exchanges no Raft messages with a peer whose log belongs to another [`Generation`]. If
//! that group has ended ours, we also stop voting until an operator resets our state, so that two
//! old members do not form a quorum of their own.

use std::collections::BTreeMap;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex};
use pysyncobj::message::Message;
use pysyncobj::utility::{NodeState, PG_WITNESS, StatusReply};

use crate::disk::{Diverged, MembersAnswer};
use crate::failover::Reason;
use crate::member::event::BackgroundTask;
use crate::member::{Member, RebuildReason};
use crate::raft::generation::Generation;
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};
use crate::util::limits::PARTNERS_MAX;

/// Interval between `status` requests to the peers that may belong to another group.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a peer counts as a member of another generation after the last evidence.
pub(super) const EVIDENCE_TIME: Duration = Duration::from_secs(15);

/// The peers that were recently seen with the log of another generation.
#[derive(Debug, Default)]
pub struct OtherGenerations {
    seen: BTreeMap<Address, Instant>,
    /// The latest recovered generation that a member or partner has reported, and when it last did.
    recovered: Option<(Generation, Instant)>,
    next_poll: Option<Instant>,
}

impl OtherGenerations {
    fn peers(&self, now: Instant) -> impl Iterator<Item = &Address> {
        let recent = self
            .seen
            .iter()
            .filter(move |(_, at)| now < **at + EVIDENCE_TIME);
        recent.map(|(peer, _)| peer)
    }

    fn note(&mut self, peer: &Address, now: Instant) {
        self.seen.retain(|_, at| now < *at + EVIDENCE_TIME);
        if self.seen.len() < PARTNERS_MAX || self.seen.contains_key(peer) {
            self.seen.insert(peer.clone(), now);
        }
    }

    /// Returns the recently reported generation that replaces `theirs`.
    fn replacing(&self, theirs: Generation, now: Instant) -> Option<Generation> {
        let (recovered, at) = self.recovered?;
        (now < at + EVIDENCE_TIME && recovered.replaces(theirs)).then_some(recovered)
    }

    fn note_recovered(&mut self, theirs: Generation, now: Instant) {
        if theirs.is_recovered() && self.replacing(theirs, now).is_none() {
            self.recovered = Some((theirs, now));
        }
    }
}

impl Member {
    /// Returns the generation of our log, unless the log is empty.
    pub(super) fn generation(&self) -> Option<Generation> {
        Generation::of(self.last_entry().index)
    }

    /// Returns the generation to compare with `theirs`. An empty log counts as that of a partner who
    /// has replaced `theirs`: we would otherwise copy the old log and archive it, again and again.
    fn generation_against(&self, theirs: Generation) -> Option<Generation> {
        let replacing = || self.other_generations.replacing(theirs, self.now);
        self.generation().or_else(replacing)
    }

    /// Returns `true` if `recover` created our Raft group.
    pub(crate) fn is_of_recovered_group(&self) -> bool {
        self.generation().is_some_and(Generation::is_recovered)
    }

    /// Returns `true` if we have seen a later generation than ours. That is persisted as a conflict
    /// with the other generation's log.
    pub(crate) fn is_replaced(&self) -> bool {
        let diverged = self.local.borrow().diverged;
        diverged.is_some_and(|diverged| Generation::replacing(&diverged).is_some())
    }

    /// Returns `true` if `peer` recently had the log of another generation.
    pub(crate) fn is_of_other_generation(&self, peer: &Address) -> bool {
        self.other_generations.peers(self.now).any(|it| it == peer)
    }

    /// Returns the running peers whose generation is not ours, and whose state should be reset.
    pub(in crate::member) fn old_members(&self) -> Vec<Address> {
        let peers = self.other_generations.peers(self.now).cloned();
        peers
            .filter(|it| !self.is_replaced() && !self.yields_to(it))
            .collect()
    }

    /// Requests `status` from the members and partners without a connection. They may be old members
    /// that have returned, or belong to a group that `recover` has created.
    pub(in crate::member) fn poll_outsiders(&mut self) {
        let next_poll = self.other_generations.next_poll;
        if next_poll.is_some_and(|due| self.now < due) {
            return;
        }
        self.other_generations.next_poll = Some(self.now + POLL_INTERVAL);
        self.recall_old_servers();
        // The advice without a quorum depends on the partners that are not members.
        let needs_partners = self.is_of_recovered_group() || self.known_leader().is_none();
        for peer in self.members_and_partners() {
            if needs_partners && !self.is_member(&peer) {
                if self.peers.begin_refresh(&peer, Duration::ZERO, self.now) {
                    self.start(BackgroundTask::Refresh(peer));
                }
            } else if !self.is_accepted_by(&peer) && self.uses_etcd3() {
                self.start(BackgroundTask::CompareGroups(peer));
            }
        }
    }

    /// Returns `true` if `message` must be dropped, because either log belongs to a replaced
    /// generation. This also covers a peer whose `status` cannot be requested.
    pub(in crate::member) fn rejects_message(&mut self, peer: &Address, message: &Message) -> bool {
        if self.is_replaced() {
            return true;
        }
        let Some(theirs) = Generation::revealed_by(message) else {
            return false;
        };
        let ours = self.generation_against(theirs);
        let ours = ours.filter(|ours| ours.is_recovered() && *ours != theirs);
        ours.is_some_and(|ours| self.exclude(peer, ours, theirs))
    }

    /// Compares the generation in a peer's `status` with ours. Returns `true` if they differ, in
    /// which case the reply must not be used for any Raft decision.
    pub(crate) fn rejects_status(&mut self, peer: &Address, status: &StatusReply) -> bool {
        // Only pg-witness creates generations, and a PySyncObj node may report any index.
        let is_credible =
            |theirs: &Generation| !theirs.is_recovered() || status.version.starts_with(PG_WITNESS);
        let theirs = Generation::reported_in(status).filter(is_credible);
        let is_partner = self.is_member(peer) || self.config.partner_addrs.contains(peer);
        if let Some(theirs) = theirs.filter(|_| is_partner) {
            self.other_generations.note_recovered(theirs, self.now);
        }
        match (theirs.and_then(|it| self.generation_against(it)), theirs) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                if is_partner && theirs.replaces(ours) {
                    self.restart_empty(peer);
                }
                return self.exclude(peer, ours, theirs);
            }
            (None, Some(theirs)) if theirs.is_recovered() && self.has_old_members(peer, status) => {
                self.restart_empty(peer);
            }
            _ => {}
        }
        self.other_generations.seen.remove(peer);
        false
    }

    /// Returns `true` if our log is empty, but we took its members from another leader than `peer`,
    /// which now leads. We could not join the group of `peer` with that list.
    fn has_old_members(&self, peer: &Address, status: &StatusReply) -> bool {
        let lists_us = status.partners.iter().any(|it| it.address == self.me);
        let answer = self.own_state().peer_evidence.members_answer;
        let is_outdated = |answer: MembersAnswer| {
            !self.is_member(peer) || (answer == MembersAnswer::Listed && !lists_us)
        };
        status.state == NodeState::Leader && answer.is_some_and(is_outdated)
    }

    /// Archives the log of a member that is not a voter. No quorum depends on that log (S7, voter
    /// eligibility), so the member may join the new group without an operator's decision.
    fn restart_empty(&mut self, peer: &Address) {
        if self.is_recovering() && self.has_engine() {
            self.report(RebuildReason::GroupReplaced(peer.clone()));
        }
    }

    /// Stops voting until a reset. A recovering member archives its log instead.
    pub(super) fn on_replaced(&mut self, peer: &Address, status: &StatusReply) {
        let index = LogIndex::new(status.commit_idx).filter(|_| !self.is_recovering());
        let Some(index) = index.filter(|_| !self.is_replaced() && !planted(Bug::OldMemberAdmitted))
        else {
            return;
        };
        let term = status.raft_term;
        let diverged = Diverged {
            ours: self.last_entry(),
            theirs: EntryId { index, term },
            leader_term: term,
        };
        self.local.borrow_mut().diverged = Some(diverged);
        self.save_hard_state();
        self.report(RebuildReason::Replaced);
        log::error!(
            "{}: REPLACED: pg-witness recover has created a new Raft group, to which {peer} belongs. This member no longer votes. {}",
            self.name,
            self.remedy(Reason::Replaced)
        );
    }

    /// Disconnects a peer of the generation `theirs`, and reports it. Returns `true` if the peer is
    /// excluded.
    fn exclude(&mut self, peer: &Address, ours: Generation, theirs: Generation) -> bool {
        if planted(Bug::OldMemberAdmitted) {
            return false;
        }
        if !self.is_replaced()
            && let Some(times) = self.throttles.count_of_member("old member")
        {
            log::error!(
                "{}: OLD MEMBER: {peer} runs with the state of another Raft group (generation {theirs}; ours is {ours}), and is ignored. Two groups can cause split brain; the status shows which host to reset{times}",
                self.name
            );
        }
        self.other_generations.note(peer, self.now);
        if let Some(connection) = self.connection(peer) {
            connection.close();
        }
        true
    }

    /// Returns `true` if `address` may be added to a recovered group. `status` is its reply, if any.
    pub(crate) fn admits(&mut self, address: &Address, status: Option<&StatusReply>) -> bool {
        if let Some(status) = status {
            return !self.rejects_status(address, status);
        }
        // A second member that cannot be reached would cost the group its quorum again.
        let is_needed = self.others().is_empty();
        if is_needed && let Some(times) = self.throttles.count_of_member("unreachable member") {
            log::warn!(
                "{}: not adding a second member that does not reply on its Raft port: {address}{times}",
                self.name
            );
        }
        !is_needed && !self.is_of_other_generation(address)
    }
}

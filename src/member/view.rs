//! Read-only queries about this member, its Raft group and its connections.

use std::rc::Rc;
use std::time::Duration;

use pysyncobj::Keys;
use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex, Term};
use pysyncobj::utility::NodeState;

use super::Member;
use super::election::check_quorum;
use super::eligibility::bootstrap::OwnState;
use crate::disk::VoterStatus;
use crate::patroni::servers::PostgresServer;
use crate::raft::engine::Role;
use crate::raft::epoch::EpochId;
use crate::raft::leader::Leader;
use crate::reactor::Instant;
use crate::transport::connection::Connection;
use crate::util::bugs::{Bug, planted};
use crate::util::limits;

impl Member {
    pub(super) fn since(&self, at: Instant) -> Duration {
        self.now.saturating_duration_since(at)
    }

    /// Returns the encryption keys derived from the Raft password, the preferred one first. There
    /// are none without a password.
    pub(crate) fn keys(&self) -> Keys {
        self.keys.clone()
    }

    pub(crate) fn has_engine(&self) -> bool {
        self.supervisor.engine.is_some()
    }

    pub(crate) fn leads(&self) -> bool {
        self.leadership.is_some()
    }

    /// Returns our term as leader, or `None` if we are not the leader.
    pub(crate) fn leading_term(&self) -> Option<Term> {
        self.leadership.as_ref().map(|l| l.term)
    }

    /// Returns the Raft role that we report to others.
    pub(super) fn node_state(&self) -> NodeState {
        match self.supervisor.engine.map(|engine| engine.role) {
            Some(Role::Leader) if self.leads() => NodeState::Leader,
            Some(Role::Candidate) => NodeState::Candidate,
            _ => NodeState::Follower,
        }
    }

    /// Returns our current term, or the saved term while the engine (openraft) is being rebuilt.
    /// Reporting 0 then would make peers conclude that we had forgotten our term (S13, stale logs).
    pub(super) fn term(&self) -> Term {
        let engine = self.supervisor.engine;
        engine.map_or_else(|| self.saved_term(), |engine| engine.term)
    }

    /// Returns the term of our last vote that is safe against a crash: either the vote or a higher
    /// term, reserved in advance, is on disk.
    pub(super) fn saved_term(&self) -> Term {
        self.local.borrow().vote.term.term
    }

    /// Returns the highest term that any peer has reported.
    pub(super) fn greatest_term(&self) -> Term {
        self.peers
            .greatest_term()
            .map_or(Term::ZERO, |(term, _)| term)
    }

    /// Returns the index and term of the last entry in our log.
    pub(crate) fn last_entry(&self) -> EntryId {
        self.local.borrow().log.last().entry_id()
    }

    /// Returns our commit index.
    pub(crate) fn commit(&self) -> LogIndex {
        self.local.borrow().log.commit()
    }

    /// Returns `true` if our log contains `entry`.
    pub(super) fn holds(&self, entry: EpochId) -> bool {
        self.local.borrow().log.id_at(entry.index) == Some(entry)
    }

    pub(super) fn voter_status(&self) -> VoterStatus {
        self.local.borrow().voter_status
    }

    /// Returns the parts of our persistent state that determine voter eligibility.
    pub(crate) fn own_state(&self) -> OwnState {
        let local = self.local.borrow();
        OwnState {
            voter_status: local.voter_status,
            diverged: local.diverged,
            peer_evidence: local.peer_evidence,
            empty: local.log.last().index == LogIndex::FIRST,
        }
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.own_state().is_recovering()
    }

    pub(crate) fn is_member(&self, address: &Address) -> bool {
        self.local.borrow().log.members().contains(address)
    }

    /// Returns `true` if the committed membership includes us.
    pub(crate) fn is_member_as_committed(&self) -> bool {
        let local = self.local.borrow();
        let log = &local.log;
        log.members_at(log.commit()).contains(&self.me)
    }

    /// Returns all members except this one.
    pub(crate) fn others(&self) -> Vec<Address> {
        self.local.borrow().others().cloned().collect()
    }

    /// Returns `true` if every member is known to be a pg-witness.
    pub(super) fn is_pg_witness_group(&self) -> bool {
        let local = self.local.borrow();
        local.others().all(|peer| self.peers.is_pg_witness(peer))
    }

    pub(super) fn is_pending_member(&self, address: &Address) -> bool {
        self.pending_members.accepted() == Some(address)
    }

    /// Returns `true` if `address` is a member, or a node accepted before its `add` entry arrived.
    pub(crate) fn treats_as_member(&self, address: &Address) -> bool {
        self.is_member(address) || self.is_pending_member(address)
    }

    /// Returns our own address if we lead, and otherwise the leader that we follow, if any.
    pub(crate) fn known_leader(&self) -> Option<Address> {
        if self.leads() {
            return Some(self.me.clone());
        }
        let (term, timing) = (self.saved_term(), &self.config.timing);
        let leader = self
            .leaders
            .known(term, timing, |it| self.is_connected(it), self.now);
        leader.cloned()
    }

    /// Returns the time for which we have had no leader.
    pub(super) fn leaderless_for(&self) -> Duration {
        let is_led = self.known_leader().is_some() || self.leader_paused_for_disk().is_some();
        self.since(self.last_led) * u32::from(!is_led)
    }

    /// Returns the time for which no write can have reached our store, or zero while we have a leader.
    /// It includes the time for which we were a leader without a quorum.
    pub(super) fn unwritten_for(&self) -> Duration {
        let leaderless = self.leaderless_for();
        leaderless.saturating_add(self.silence_when_last_led * u32::from(!leaderless.is_zero()))
    }

    /// Returns the leader that peers recently reported during pre-vote but that we cannot reach.
    pub(super) fn unreachable_leader(&self) -> Option<Address> {
        self.pre_vote.leader(self.recent(), self.now).cloned()
    }

    /// Returns the maximum time from one pre-vote to the end of the next. A peer's report is
    /// considered current for this long.
    pub(super) fn recent(&self) -> Duration {
        self.timer
            .longest()
            .saturating_add(limits::PRE_VOTE_TIME_MAX)
    }

    /// Returns the connection to `peer` if it is ready for sending.
    pub(super) fn connection(&self, peer: &Address) -> Option<&Rc<Connection>> {
        self.links.get(peer)?.up()
    }

    /// Returns all member connections that are ready for sending.
    pub(super) fn connections(&self) -> impl Iterator<Item = &Rc<Connection>> {
        self.links.values().filter_map(|link| link.up())
    }

    /// Returns the time since data last arrived from `peer`, if it is connected.
    pub(crate) fn peer_silence(&self, peer: &Address) -> Option<Duration> {
        self.connection(peer)?.peer_silence()
    }

    pub(crate) fn is_connected(&self, peer: &Address) -> bool {
        self.connection(peer).is_some()
    }

    /// Returns the other members to which we have a connection.
    pub(crate) fn connected_members(&self) -> Vec<Address> {
        let mut others = self.others();
        others.retain(|peer| self.is_connected(peer));
        others
    }

    /// Returns `true` if `peer` is connected, and either is the leader or has not missed its last
    /// `status` request. A connection alone proves nothing, because a host that loses power does
    /// not close it.
    pub(super) fn is_reachable(&self, peer: &Address, leader: Option<&Address>) -> bool {
        self.is_accepted_by(peer) && (leader == Some(peer) || !self.peers.is_silent(peer))
    }

    /// Returns `true` if we initiate the connection to `peer`. The member with the higher address
    /// dials; a PySyncObj peer that is dialled in the wrong direction never recovers (spec 1.6). A
    /// read-only client dials every member.
    pub(super) fn dials(&self, peer: &Address) -> bool {
        *peer < self.me || self.reads_only
    }

    /// Returns the connection to `peer` if we initiated it.
    pub(super) fn dialled(&self, peer: &Address) -> Option<&Rc<Connection>> {
        self.connection(peer).filter(|_| self.dials(peer))
    }

    /// Returns `true` if the `status` of `peer` reports a commit index beyond the end of our log.
    /// We must not replicate to such a peer.
    pub(super) fn is_behind(&self, peer: &Address) -> bool {
        let end = self.last_entry().index;
        self.peers.has_committed_beyond(peer, end)
    }

    /// Returns `true` if we lead but have had no replies from a quorum for so long that another
    /// leader may have been elected.
    pub(super) fn may_be_superseded(&self) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| {
            let silence = self.majority_silence(&leadership.leader);
            check_quorum::may_be_superseded(silence, &self.config.timing)
                && !planted(Bug::IsolatedLeaderReplicates)
        })
    }

    pub(super) fn majority_silence(&self, leader: &Leader) -> Duration {
        leader.majority_silence(self.local.borrow().log.members(), &self.me, self.now)
    }

    /// Returns `true` if we may request the vote of `peer` and replicate our log to it.
    pub(super) fn may_lead(&self, peer: &Address) -> bool {
        // S28 (forced recovery): the peer's `status` must first show that it is not an old member.
        let dialled = self.dials(peer) || self.is_of_recovered_group();
        let may_be_superseded = self.may_be_superseded();
        let connected = |other: &Address| self.is_connected(other);
        let (others, now) = (self.others(), self.now);
        self.peers
            .may_be_led(peer, dialled, may_be_superseded, &others, connected, now)
    }

    /// Returns `true` if no peer needs another `status` request, and we are not waiting for the
    /// `add` entry of a node that we already treat as a member.
    pub(super) fn are_all_peers_checked(&self) -> bool {
        let local = self.local.borrow();
        self.pending_members.accepted().is_none()
            && local
                .others()
                .all(|member| self.peers.is_fully_checked(member))
    }

    /// Returns the PostgreSQL servers found by the last scan of the key-value store.
    pub(super) fn postgres_servers(&self) -> Rc<[PostgresServer]> {
        self.servers.list.found().clone()
    }
}

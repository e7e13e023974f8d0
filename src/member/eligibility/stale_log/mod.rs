//! Detects a *stale* log: one from a history that the cluster has since replaced. Enforces
//! S13 (stale logs).
//!
//! PySyncObj up to 0.3.15 restarts at term 0 (H7). If the peers restarted while this witness was
//! down, its higher last term would win every election and overwrite their newer committed entries.
//! `LogSummary::is_stale` is the only check for this. It is applied to `status` replies and Raft
//! messages, and only if the sender's identity is confirmed.
//!
//! A pg-witness keeps its term, so a conflict with one follows from a reverted disk, and either log may be the replaced
//! one. The majority then decides.

use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex, Term, majority_of};
use pysyncobj::utility::{NodeState, PG_WITNESS, StatusReply};

use crate::disk::VoterStatus;
use crate::member::peers::table::{LastStatus, PeerTable};
use crate::member::{Member, RebuildReason};
use crate::raft::follower::VoteView;
use crate::util::bugs::{Bug, planted};

/// A leader that we do not follow, as reported by itself or by one of its followers. Also
/// represents a candidate whose log conflicts with ours.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherLeader {
    pub address: Address,
    /// The leader's term or, for a candidate, the term of its last entry.
    pub term: Term,
    /// The commit index reported by this leader or candidate, or by the leader's follower.
    pub commit: u64,
}

impl OtherLeader {
    /// Returns the leader named in a peer's `status`, with that peer's term and commit index. A quarantined
    /// pg-witness names a leader that it does not follow, so its figures belong to another history.
    pub fn named_in(status: &StatusReply) -> Option<Self> {
        let follows = status.leader_commit_idx.is_some() || !status.version.starts_with(PG_WITNESS);
        Some(Self {
            address: status.leader.clone().filter(|_| follows)?,
            term: status.raft_term,
            commit: status.commit_idx,
        })
    }
}

/// Summary of our log and vote, for comparison with another node's committed entries.
#[derive(Debug, Clone)]
pub struct LogSummary {
    voter_status: VoterStatus,
    /// Our current vote: the leader that we follow, or the candidate that we voted for.
    vote: VoteView,
    /// Our last log entry.
    last: EntryId,
    /// Our commit index.
    pub commit: u64,
    /// Term of our entry at the other node's commit index, if our log has that entry.
    term_at_its_commit: Option<Term>,
    /// True if we know a current leader, which may be this member.
    is_led: bool,
    /// The number of members of our group.
    members: usize,
}

impl LogSummary {
    /// Returns the term below which a leader may have been elected after the cluster restarted its
    /// terms at 0.
    ///
    /// For a voter, this is the term of its last entry. For a recovering member, it is the term of
    /// its vote. No quorum depends on that member under S7 (voter eligibility), yet it ignores
    /// leaders of lower terms, and would otherwise wait until the cluster reached its term.
    fn binding_term(&self) -> Term {
        match self.voter_status {
            VoterStatus::Recovering => self.vote.term.term,
            VoterStatus::Voter | VoterStatus::Orphaned => self.last.term,
        }
    }

    /// Returns `true` if our log belongs to a history that the leader `other` has replaced.
    ///
    /// `forgets` means that the leader, or the peer that reported it, loses its term on restart.
    /// Only such nodes can make our log stale, but they may have been upgraded since. A lower term
    /// alone proves nothing: a leader that was merely suspended has one too, but our log contains
    /// all its committed entries.
    fn is_stale(&self, other: &OtherLeader, forgets: bool) -> bool {
        // If a majority has lost our entries, our log may be the last copy, so never discard it.
        if self.voter_status == VoterStatus::Orphaned || planted(Bug::StaleLogKept) {
            return false;
        }
        if other.commit <= self.commit {
            return false;
        }
        let earlier = other.term < self.binding_term();
        match self.term_at_its_commit {
            // A leader of an earlier term has committed beyond the end of our log.
            None if earlier => forgets || !planted(Bug::UpgradeHidesTermReset),
            // Our entry at the leader's commit index has a term above the leader's own, which is
            // impossible if it is merely a former leader of the same log.
            Some(term) if earlier && term > other.term => forgets,
            _ => forgets && self.is_term_reused(other),
        }
    }

    /// Returns `true` if the term of our last entries was used twice: `other` leads that term, but
    /// we knew a different leader in it (possibly ourselves) and have no leader now.
    fn is_term_reused(&self, other: &OtherLeader) -> bool {
        let vote = &self.vote;
        let another = vote.committed && vote.node != other.address && vote.term.term == other.term;
        another && self.binding_term() == other.term && !self.is_led
    }
}

/// Returns `true` if a candidate's log proves that the cluster's terms were reset: it has committed
/// beyond our last index, yet its last entry has a lower term than ours. In a single history, the
/// leader of our last term would have had those committed entries and appended ours after them.
///
/// `ours` and `theirs` are the last entries, and `commit` is the candidate's commit index.
fn contradicts(ours: EntryId, theirs: EntryId, commit: u64) -> bool {
    // A node that lost its journal may still report its old commit index.
    let committed = commit.min(theirs.index.get());
    theirs.term < ours.term && committed > ours.index.get()
}

/// Result of comparing a peer's `status` with our log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StatusVerdict {
    /// The given leader proves that the cluster has replaced our log's history.
    Stale(OtherLeader),
    /// We still act as leader, but another leader has been elected since. If the peer has lost its
    /// term, our appends would truncate its committed entries.
    Superseded,
    /// The peer's `status` does not conflict with our log, so the peer may now receive our votes
    /// and acknowledgements.
    Verified {
        /// True if we must postpone campaigning so that the peer can find its leader first. After a
        /// restart on either side, our last term could win and overwrite the peer's committed
        /// entries.
        defers: bool,
        /// True if we had no leader, and the peer's first `status` since it connected shows it
        /// leading in our term or a later one.
        is_new_leader: bool,
    },
}

impl PeerTable {
    /// Compares a peer's `status` with our log, and marks the peer as verified if they are
    /// compatible. `may_be_superseded` means that we lead but the peers may have elected a
    /// successor.
    pub fn evaluate_status(
        &mut self,
        peer: &Address,
        status: &StatusReply,
        ours: &LogSummary,
        may_be_superseded: bool,
    ) -> StatusVerdict {
        let other = OtherLeader::named_in(status);
        if let Some(other) = other.filter(|other| self.shows_stale(peer, other, ours)) {
            return StatusVerdict::Stale(other);
        }
        if may_be_superseded && status.commit_idx > ours.commit {
            return StatusVerdict::Superseded;
        }
        // Assume a restart only at the peer's first `status` since it connected: a lagging peer is
        // polled repeatedly.
        let restarted = !self.is_verified(peer);
        self.verified(peer);
        let last = ours.last;
        let would_lose = status.raft_term < last.term || status.commit_idx > last.index.get();
        let leads = status.state == NodeState::Leader && status.raft_term >= ours.vote.term.term;
        StatusVerdict::Verified {
            defers: restarted && self.forgets_terms(peer) && would_lose,
            is_new_leader: restarted && leads && !ours.is_led,
        }
    }

    /// Returns `true` if the leader `other` proves our log stale. `peer` is the source of the
    /// report: that leader or one of its followers.
    fn shows_stale(&self, peer: &Address, other: &OtherLeader, ours: &LogSummary) -> bool {
        let forgets = self.forgets_terms(peer) || self.forgets_terms(&other.address);
        // A recovering member has helped to commit nothing, so the group loses nothing with its log.
        let needs_majority = self.is_pg_witness(peer)
            && !forgets
            && ours.voter_status != VoterStatus::Recovering
            && !planted(Bug::MinorityProvesStale);
        ours.is_stale(other, forgets) && (!needs_majority || self.has_majority_continued(ours))
    }

    /// Returns `true` if a majority of the members reports commits beyond our log, in terms before that of our last entry.
    fn has_majority_continued(&self, ours: &LogSummary) -> bool {
        let has_continued =
            |last: &&LastStatus| last.term < ours.last.term && last.commit > ours.last.index.get();
        let reports = self
            .records()
            .filter_map(|(peer, _)| self.last_status(peer));
        reports.filter(has_continued).count() >= majority_of(ours.members)
    }

    /// Returns `true` if the peer reported a commit index beyond `end`, our last index.
    ///
    /// The peer has then followed a newer leader, although it may have lost that term (H7). If it
    /// forwarded a command to us, our response would name an index that it has already passed (H3).
    pub fn has_committed_beyond(&self, peer: &Address, end: LogIndex) -> bool {
        self.last_status(peer)
            .is_some_and(|last| last.commit > end.get())
    }

    /// Returns the candidate as an `OtherLeader` if its log proves that the terms were reset.
    /// Without a leader, that log is the only evidence. `ours` and `theirs` are the last entries.
    fn contradicting_candidate(
        &self,
        candidate: &Address,
        theirs: EntryId,
        ours: EntryId,
    ) -> Option<OtherLeader> {
        let commit = self.last_status(candidate)?.commit;
        contradicts(ours, theirs, commit).then(|| OtherLeader {
            address: candidate.clone(),
            term: theirs.term,
            commit,
        })
    }
}

impl Member {
    /// Summarizes our log for comparison with a node whose commit index is `its_commit`.
    pub(in crate::member) fn log_summary(&self, its_commit: u64) -> LogSummary {
        let local = self.local.borrow();
        let log = &local.log;
        let at_its_commit = LogIndex::new(its_commit).and_then(|commit| log.id_at(commit));
        LogSummary {
            voter_status: local.voter_status,
            vote: local.vote.clone(),
            last: log.last().entry_id(),
            commit: log.commit().get(),
            term_at_its_commit: at_its_commit.map(|id| id.term.term),
            is_led: self.known_leader().is_some(),
            members: log.members().len(),
        }
    }

    /// Returns `true` if the leader `other` proves our log stale (S13). `peer` is the source of the
    /// report: that leader or one of its followers.
    pub(in crate::member) fn is_stale(&self, peer: &Address, other: &OtherLeader) -> bool {
        let ours = self.log_summary(other.commit);
        self.peers.shows_stale(peer, other, &ours)
    }

    pub(in crate::member) fn report_stale(&mut self, peer: &Address, other: OtherLeader) {
        let peer = peer.clone();
        self.report(RebuildReason::StaleLog { peer, other });
    }

    /// Requests archiving of our log and returns `true` if a message from `peer` proves it stale.
    /// Ignores an unverified peer, because another cluster's node may be connected under its
    /// address.
    pub(in crate::member) fn consider_stale(&mut self, peer: &Address, other: OtherLeader) -> bool {
        let is_identified = self.peers.is_identified(peer);
        let stale = is_identified && self.is_stale(peer, &other);
        if stale {
            self.report_stale(peer, other);
        }
        stale
    }

    /// Requests archiving of our log and returns `true` if a candidate's last entry and commit
    /// index prove it stale. This detects a stale log when the cluster has no leader.
    pub(in crate::member) fn consider_stale_by_candidate(
        &mut self,
        candidate: &Address,
        last: EntryId,
    ) -> bool {
        let other = self
            .peers
            .contradicting_candidate(candidate, last, self.last_entry());
        other.is_some_and(|other| self.consider_stale(candidate, other))
    }
}

#[cfg(test)]
mod tests;

//! Maps the in-memory vote to and from the persisted hard state. The persisted term may be higher,
//! so that later votes need no fsync: S23 (slow disks). See `raft::reservation`.

use pysyncobj::address::Address;
use pysyncobj::ids::Term;

use super::LocalState;
use crate::disk::{Completion, HardState, VoterStatus};
use crate::raft::epoch::EpochTerm;
use crate::raft::follower::{EngineVote, VoteView};

impl LocalState {
    /// Returns the hard state to persist. The vote, our eligibility to vote and any recorded log
    /// conflict share one disk block, so each write carries the newest value of all of them,
    /// including a vote still being saved.
    pub fn hard_state(&self) -> HardState {
        let vote = self.vote_pending.as_ref().unwrap_or(&self.vote);
        let reserved = self
            .reservation
            .ahead_of(vote)
            .map(|term| self.own_vote(term));
        let vote = reserved.as_ref().unwrap_or(vote);
        HardState {
            epoch: vote.term.epoch,
            term: vote.term.term,
            voted_for: (vote.term.term > Term::ZERO).then(|| vote.node.clone()),
            committed: vote.committed,
            voter_status: self.voter_status,
            diverged: self.diverged,
            peer_evidence: self.peer_evidence,
            rest: self.resting.record,
        }
    }

    fn own_vote(&self, term: EpochTerm) -> VoteView {
        VoteView {
            term,
            node: self.me.clone(),
            committed: false,
        }
    }

    /// Returns `true` if we are a voter whose disk is so slow that an fsync would delay elections.
    pub fn votes_on_slow_disk(&self) -> bool {
        self.voter_status == VoterStatus::Voter && self.disk.is_slow()
    }

    /// Returns `true` if changing our vote now would block openraft behind slow pending writes
    /// (E7).
    pub fn waits_for_slow_disk(&self) -> bool {
        self.writes_pending > 0 && self.disk.is_slow()
    }

    /// Returns `true` if the vote for `candidate` may be sent while openraft still waits for
    /// earlier appends (E7): openraft is saving this vote, and a higher term on disk already
    /// prevents a double vote. The candidate's log is compared with ours again, because openraft
    /// also saves a vote for a peer that has merely reported a higher term.
    pub fn can_send_reserved_vote(&self, candidate: &Address, vote: EngineVote) -> bool {
        let is_it = |it: &VoteView| it.term == vote.candidate && it.node == *candidate;
        self.vote_pending.as_ref().is_some_and(is_it)
            && self.reservation.covers(vote.candidate)
            && vote.last >= self.log.last()
    }

    /// Returns the lowest term in which we could follow a leader, normally our vote's term. After a
    /// crash, that term may have been persisted in advance and never reached (S23); the result is
    /// then at most the term of our last entry.
    pub fn least_term(&self) -> Term {
        let term = self.vote.term.term;
        if self.reservation.is_inherited() {
            term.min(self.log.last().term.term)
        } else {
            term
        }
    }

    /// Returns `true` if `term` is below ours, but ours may only have been persisted in advance
    /// before a crash (S23), and our last entry's term is not above `term`.
    pub fn may_lower_term_to(&self, term: Term) -> bool {
        (self.least_term()..self.vote.term.term).contains(&term)
    }

    /// Lowers our term, which was persisted in advance before a crash, to a leader's `term`. We
    /// vote for ourselves in it so that no candidate gets our vote. Returns `false` and changes
    /// nothing unless `may_lower_term_to` allows it. openraft must be stopped.
    pub fn lower_term_to(&mut self, term: Term) -> bool {
        let (may, stored) = (self.may_lower_term_to(term), self.vote.term);
        if may {
            self.reservation.take_over(stored);
            self.vote = self.own_vote(EpochTerm { term, ..stored });
        }
        may
    }

    /// Ends a rest (S32), replaces any term persisted in advance (S23) with our actual vote, flushes
    /// the queued writes and unlocks the data directory.
    pub fn close(&mut self) -> Completion {
        self.end_rest();
        if self.reservation.end() {
            // The result can be dropped: if saving the vote fails, `disk.close()` fails too.
            drop(self.disk.save_hard_state(self.hard_state()));
        }
        self.disk.close()
    }
}

/// Extracts the vote from a recovered hard state.
pub(super) fn of(hard: &HardState, me: &Address) -> VoteView {
    VoteView {
        term: EpochTerm {
            epoch: hard.epoch,
            term: hard.term,
        },
        node: hard.voted_for.clone().unwrap_or_else(|| me.clone()),
        committed: hard.committed,
    }
}

//! Quarantines a witness whose committed entries the rest of the cluster no longer has.
//!
//! A witness is *diverged* if a leader's log conflicts with its committed entries; see
//! S2 (committed entries are permanent). It is *orphaned* if a majority has lost those entries and
//! no peer is known to have them. In both states it does not vote, campaign or acknowledge entries,
//! even after a restart.
//!
//! The quarantine is lifted when:
//!
//! * A leader proves, entry by entry, that it has our committed entries; see
//!   S15 (recoverable state). After a divergence, its term must be at least that of the conflicting
//!   leader, because an earlier leader proves nothing.
//! * The witness is orphaned, and a candidate has the same last entry.
//! * The witness is diverged, and the cluster has long been committing without it. The log is then
//!   archived under S13 (stale logs). A server's member, for which Patroni waits, needs only one such commit.
//! * An operator runs `reset` or `adopt`.

use pysyncobj::address::Address;
use pysyncobj::ids::{Entry, EntryId, LogIndex, Term};
use pysyncobj::message::{Append, AppendBody, Message};

use super::bootstrap::OwnState;
use super::stale_log::OtherLeader;
use crate::disk::{Diverged, VoterStatus};
use crate::failover::Reason;
use crate::member::peers::table::PeerTable;
use crate::member::replication::reassembly::Reassembled;
use crate::member::{Member, RebuildReason};
use crate::raft::epoch::EpochId;
use crate::raft::follower::{self, Divergence, Incoming};
use crate::raft::local_state::LocalState;
use crate::raft::reconcile::{Finding, Reconciliation, is_outvoted};
use crate::reactor::Instant;
use crate::transport::connection::Connection;
use crate::util::bugs::{Bug, planted};

/// Action to take when a leader's log conflicts with our committed entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contradiction {
    /// Archive the log and restart with an empty one.
    Reinitialize,
    /// Persist the log conflict, and stop voting, campaigning and acknowledging entries.
    Quarantine {
        diverged: Diverged,
        /// True if no conflict with a leader's log was recorded before.
        is_new: bool,
    },
    /// No action: a conflict with a leader of this or a later term is already recorded.
    Known,
}

/// Describes the conflict with a leader of `term` whose log ends before `ours`, our last committed
/// entry. `commit` is the leader's commit index, if it has reported one.
fn shorter_log(ours: EntryId, term: Term, commit: Option<u64>) -> Divergence {
    let end = commit.and_then(LogIndex::new).unwrap_or(LogIndex::FIRST);
    let before_ours = ours.index.prev().unwrap_or(LogIndex::FIRST);
    let theirs = EntryId {
        index: end.min(before_ours),
        term,
    };
    Divergence { ours, theirs }
}

impl OwnState {
    /// Returns `true` if the log may be discarded because a leader conflicts with a committed
    /// entry.
    ///
    /// Under S7 (voter eligibility), a recovering witness has not voted or acknowledged since its
    /// log was empty, so no quorum depends on it. `held` is our current entry at the conflict's
    /// index, which must still be the conflicting one.
    fn may_reinitialize(self, held: Option<EntryId>, contradicted: Divergence) -> bool {
        self.is_recovering() && held == Some(contradicted.ours) && !planted(Bug::RecoveringDiverges)
    }

    /// Decides how to handle a conflict between our committed entries and the leader of
    /// `leader_term`. `held` is our current entry at the conflict's index.
    fn on_contradiction(
        self,
        held: Option<EntryId>,
        leader_term: Term,
        contradicted: Divergence,
    ) -> Contradiction {
        if self.may_reinitialize(held, contradicted) {
            return Contradiction::Reinitialize;
        }
        let before = self.diverged;
        if before.is_some_and(|before| before.leader_term >= leader_term) {
            return Contradiction::Known;
        }
        let Divergence { ours, theirs } = contradicted;
        Contradiction::Quarantine {
            diverged: Diverged {
                ours,
                theirs,
                leader_term,
            },
            is_new: before.is_none(),
        }
    }

    /// Returns `true` if our log conflicts with a leader's and may be archived once the cluster has
    /// continued without it. A log that a majority has lost is kept, because it may be the last
    /// copy.
    fn may_archive_log(self) -> bool {
        self.diverged.is_some() && self.voter_status != VoterStatus::Orphaned
    }

    /// Returns `true` if this member must become orphaned because a majority has lost our committed
    /// entries. Only a voter can be orphaned, because leaving that state makes it a voter (S7).
    pub fn is_orphaned_by(self, others: &[Address], peers: &PeerTable, now: Instant) -> bool {
        self.voter_status == VoterStatus::Voter && peers.has_majority_lost_log(others, now)
    }

    /// Returns the conflict with a leader's log, if any, that still applies after the state is
    /// reloaded from disk.
    ///
    /// `saved` is the persisted divergence. If a disk failure prevented saving it, the one in
    /// memory remains (S2), unless the log with the conflicting entry no longer exists
    /// (`is_fresh`).
    pub fn diverged_when_reopened(
        self,
        saved: Option<Diverged>,
        is_fresh: bool,
    ) -> Option<Diverged> {
        saved.or(self.diverged.filter(|_| !is_fresh))
    }

    /// Returns `true` if this leader could prove to have our committed entries, which would allow
    /// us to participate again.
    fn may_end_with(self, leader: &Address, term: Term, peers: &PeerTable) -> bool {
        match self.diverged {
            Some(diverged) => term >= diverged.leader_term,
            None => peers.is_verified(leader) && !peers.lacks_entries(leader),
        }
    }

    /// Returns `true` if a candidate's last entry, `theirs`, lifts the quarantine. If it equals our
    /// last entry, the log that the peers seemed to have lost has another copy.
    fn ends_with(self, ours: EntryId, theirs: EntryId) -> bool {
        ours == theirs && self.voter_status == VoterStatus::Orphaned && self.diverged.is_none()
    }

    /// Returns the voter status after the quarantine is lifted. A member that was not yet a voter
    /// before does not become one.
    fn status_after_quarantine(self) -> VoterStatus {
        match self.voter_status {
            VoterStatus::Orphaned => VoterStatus::Voter,
            other => other,
        }
    }
}

impl Member {
    /// Returns the ID of our current entry at the index of the conflict.
    fn entry_at_conflict(&self, contradicted: Divergence) -> Option<EntryId> {
        let held = self.local.borrow().log.id_at(contradicted.ours.index);
        held.map(EpochId::entry_id)
    }

    /// Returns `true` if the log may be discarded because a leader conflicts with a committed
    /// entry.
    pub(in crate::member) fn may_reinitialize(&self, contradicted: Divergence) -> bool {
        let held = self.entry_at_conflict(contradicted);
        self.own_state().may_reinitialize(held, contradicted)
    }

    /// Handles a leader whose log conflicts with our committed entries. Persists the state
    /// `diverged` or, if this member is still recovering, restarts with an empty log.
    pub(in crate::member) fn diverge(
        &mut self,
        peer: &Address,
        leader_term: Term,
        divergence: Divergence,
    ) {
        let (own, held) = (self.own_state(), self.entry_at_conflict(divergence));
        match own.on_contradiction(held, leader_term, divergence) {
            Contradiction::Reinitialize => self.report(RebuildReason::Contradicted {
                leader: peer.clone(),
                divergence,
            }),
            Contradiction::Quarantine { diverged, is_new } => {
                self.local.borrow_mut().diverged = Some(diverged);
                self.save_hard_state();
                if is_new {
                    self.peers.restart_grace_periods();
                    self.report_divergence(peer, divergence);
                }
            }
            Contradiction::Known => {}
        }
    }

    fn report_divergence(&self, peer: &Address, divergence: Divergence) {
        let (name, remedy) = (&self.name, self.remedy(Reason::Diverged));
        let Divergence { ours, theirs } = divergence;
        if theirs.index < ours.index {
            log::error!(
                "{name}: DIVERGED: entry {ours} is committed here, but {peer} leads with a log that ends before it. This witness no longer votes. {remedy}"
            )
        } else {
            log::error!(
                "{name}: DIVERGED: entry {ours} is committed here, but {peer} leads with entry {theirs} in its place. This witness no longer votes. {remedy}"
            )
        }
    }

    /// Handles a leader of `term` whose log ends before our commit index as a conflict with our committed
    /// entries (S2).
    pub(in crate::member) fn diverge_from_shorter(&mut self, leader: &Address, term: Term) {
        let ours = self.local.borrow().log.id_at(self.commit());
        let Some(ours) = ours.map(EpochId::entry_id) else {
            return;
        };
        let commit = self.peers.last_status(leader).map(|last| last.commit);
        self.diverge(leader, term, shorter_log(ours, term, commit));
    }

    /// Returns `true` if an append shows that the group has replaced entries which this server has already compacted, and
    /// therefore cannot compare.
    pub(in crate::member) fn replaces_compacted(&self, append: &Incoming<'_>) -> bool {
        let log = &self.local.borrow().log;
        let compacted = append.prev.filter(|prev| prev.index < log.first());
        compacted.is_some_and(|prev| is_outvoted(log, append.term, prev, append.commit))
            && self.rejoins_at_once(append.from)
    }

    /// Handles an append during quarantine: checks whether the leader has our committed entries,
    /// without storing its entries.
    pub(in crate::member) fn on_append_quarantined(
        &mut self,
        peer: &Address,
        connection: &Connection,
        append: Append,
    ) {
        let Append { term, commit, body } = append;
        self.consider_archiving_log(peer, term, commit, &body);
        // Record the leader for the status output, although we do not follow it.
        if term >= self.saved_term() {
            self.leaders.note(peer, term, self.now);
        }
        if !self.own_state().may_end_with(peer, term, &self.peers) {
            return;
        }
        let found = match self.assemble(peer, term, body) {
            Reassembled::Entries(prev, entries) => self.observe_entries(peer, term, prev, &entries),
            Reassembled::PartOfEntry(prev) => self.observe_entries(peer, term, prev, &[]),
            Reassembled::Snapshot(Ok(snapshot)) => self.observe(peer, |seen, local| {
                seen.observe_snapshot(&local.log, term, [&snapshot.prev, &snapshot.last])
            }),
            Reassembled::Snapshot(Err(_)) | Reassembled::Nothing => return,
        };
        match found {
            Finding::Nothing => {}
            Finding::Ask(from) => connection.send(&Message::NextNodeIdx(follower::reset(from))),
            Finding::Contradicts(divergence) if self.has_diverged() => {
                self.diverge(peer, term, divergence);
            }
            // The peers lost our entries when the cluster was recreated, so conflicts are expected.
            Finding::Contradicts(_) => {}
            Finding::Agrees => {
                self.lift_quarantine(peer);
                log::warn!(
                    "{}: the Raft leader {peer} has all entries that this witness committed, so this witness participates again",
                    self.name
                );
            }
        }
    }

    /// Requests archiving of our log if this leader, in any term, has long been committing beyond
    /// our last entry, or has outvoted this server (S13).
    fn consider_archiving_log(
        &mut self,
        leader: &Address,
        term: Term,
        commit: LogIndex,
        body: &AppendBody,
    ) {
        let (goes_on, has_outvoted) = {
            let log = &self.local.borrow().log;
            let grace_period = self.peers.grace_period(leader);
            let goes_on = grace_period.supersedes_our_log(log, term, commit, self.now);
            let outvotes = |prev| is_outvoted(log, term, prev, commit);
            let has_outvoted =
                matches!(body, AppendBody::Entries { prev, .. } if prev.is_some_and(outvotes));
            (goes_on, has_outvoted)
        };
        // The log is not archived if this same append proves that the leader has our entries.
        if (goes_on || (has_outvoted && self.rejoins_at_once(leader)))
            && self.may_archive_log_for(leader)
        {
            self.report(RebuildReason::LogAbandoned(OtherLeader {
                address: leader.clone(),
                term,
                commit: commit.get(),
            }));
        }
    }

    /// Returns `true` if this member serves Patroni, and its group never reuses a term.
    fn rejoins_at_once(&self, leader: &Address) -> bool {
        self.config.etcd3.is_some() && self.is_pg_witness_group() && self.peers.is_verified(leader)
    }

    /// Returns `true` if our log may be archived in favour of this leader's. The leader's `status`
    /// must confirm its identity or a commit index beyond our log, because the appends might come from
    /// another cluster's node that is connected under its address.
    pub(in crate::member) fn may_archive_log_for(&self, leader: &Address) -> bool {
        (self.is_behind(leader) || self.rejoins_at_once(leader))
            && self.own_state().may_archive_log()
    }

    fn observe_entries(
        &mut self,
        peer: &Address,
        term: Term,
        prev: Option<EntryId>,
        entries: &[Entry],
    ) -> Finding {
        self.observe(peer, |seen, local| {
            seen.observe(&local.log, local.compared_from(), term, prev, entries)
        })
    }

    fn observe<T>(
        &mut self,
        peer: &Address,
        check: impl FnOnce(&mut Reconciliation, &LocalState) -> T,
    ) -> T {
        check(self.peers.reconciliation(peer), &self.local.borrow())
    }

    /// Handles a vote request during quarantine. If the peers seemed to have lost our log but the
    /// candidate has the same last entry, this member participates again.
    pub(in crate::member) fn on_candidate_quarantined(&mut self, peer: &Address, last: EntryId) {
        if self.own_state().ends_with(self.last_entry(), last) {
            self.lift_quarantine(peer);
            log::warn!(
                "{}: {peer} has all Raft entries that this witness committed, so this witness participates again",
                self.name
            );
        }
    }

    fn lift_quarantine(&mut self, peer: &Address) {
        let voter_status = self.own_state().status_after_quarantine();
        {
            let mut local = self.local.borrow_mut();
            local.diverged = None;
            local.voter_status = voter_status;
        }
        self.save_hard_state();
        self.peers.clear_missing_entries(peer);
        self.restart_timer();
        self.notify();
    }
}

#[cfg(test)]
mod tests;

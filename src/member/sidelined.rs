//! Carries out what `election::sidelined` decides: takes no part in the group when what is
//! committed here is contradicted, and takes part again when a leader holds it, or gives it up when
//! the others have long gone on without it.

use super::assembly::Assembled;
use super::{Member, RebuildReason};
use crate::address::Address;
use crate::election::past::OtherLeader;
use crate::election::sidelined::{Contradiction, shorter_log};
use crate::ids::{Entry, EntryId, LogIndex, Term};
use crate::links::connection::Connection;
use crate::links::epoch::EpochId;
use crate::links::follower::Divergence;
use crate::links::reconcile::{Finding, Reconciliation};
use crate::raft::replica::Replica;
use crate::reason::Reason;
use crate::wire::message::{Append, Message, NextNodeIdx};

impl Member {
    /// What we hold in the place of a committed entry that a leader contradicts.
    fn held_in_place_of(&self, contradicted: Divergence) -> Option<EntryId> {
        let held = self.replica.borrow().log.id_at(contradicted.ours.index);
        held.map(EpochId::entry_id)
    }

    /// Whether what is committed here may go because a leader contradicts it.
    pub(super) fn may_begin_anew(&self, contradicted: Divergence) -> bool {
        let held = self.held_in_place_of(contradicted);
        self.own_state().may_begin_anew(held, contradicted)
    }

    /// A leader contradicts what is committed here. Takes no part from now on,
    /// durably; or begins anew if its vote does not count yet.
    pub(super) fn diverge(&mut self, peer: &Address, leader_term: Term, divergence: Divergence) {
        let (own, held) = (self.own_state(), self.held_in_place_of(divergence));
        match own.on_contradiction(held, leader_term, divergence) {
            Contradiction::BeginAnew => self.report(RebuildReason::Contradicted {
                leader: peer.clone(),
                divergence,
            }),
            Contradiction::Sideline { diverged, is_news } => {
                self.replica.borrow_mut().diverged = Some(diverged);
                self.save_hard_state();
                if is_news {
                    self.report_divergence(peer, divergence);
                }
            }
            Contradiction::Known => {}
        }
    }

    fn report_divergence(&self, peer: &Address, divergence: Divergence) {
        let (name, remedy) = (&self.name, self.remedy(Reason::Diverged));
        let Divergence { ours, theirs } = divergence;
        match theirs.index < ours.index {
            true => log::error!(
                "{name}: DIVERGED: entry {ours} is committed here, but {peer} leads with a log that ends before it. This witness no longer votes. {remedy}"
            ),
            false => log::error!(
                "{name}: DIVERGED: entry {ours} is committed here, but {peer} leads with entry {theirs} in its place. This witness no longer votes. {remedy}"
            ),
        }
    }

    /// The leader was elected without what is committed here (S2).
    pub(super) fn diverge_from_shorter(&mut self, leader: &Address) {
        let (term, ours) = {
            let replica = self.replica.borrow();
            let commit = replica.log.id_at(replica.log.commit());
            (replica.vote.term.term, commit)
        };
        let Some(ours) = ours.map(EpochId::entry_id) else {
            return;
        };
        let commit = self.peers.last_status(leader).map(|last| last.commit);
        self.diverge(leader, term, shorter_log(ours, term, commit));
    }

    /// Looks, while we take no part, whether a leader holds what is committed here.
    pub(super) fn on_append_sidelined(
        &mut self,
        peer: &Address,
        connection: &Connection,
        append: Append,
    ) {
        let Append { term, commit, body } = append;
        self.consider_giving_up(peer, term, commit);
        // We do not follow it, but the status shows that it leads.
        if term >= self.saved_term() {
            self.leaders.note(peer, term, self.now);
        }
        if !self.own_state().may_end_with(peer, term, &self.peers) {
            return;
        }
        let found = match self.assemble(peer, term, body) {
            Assembled::Entries(prev, entries) => self.observe_entries(peer, term, prev, &entries),
            Assembled::PartOfEntry(prev) => self.observe_entries(peer, term, prev, &[]),
            Assembled::Snapshot(Ok(snapshot)) => self.observe(peer, |seen, replica| {
                seen.observe_snapshot(&replica.log, term, [&snapshot.prev, &snapshot.last])
            }),
            Assembled::Snapshot(Err(_)) | Assembled::Nothing => return,
        };
        match found {
            Finding::Nothing => {}
            Finding::Ask(from) => connection.send(&Message::NextNodeIdx(NextNodeIdx {
                next: from.get().cast_signed(),
                reset: true,
                success: false,
            })),
            Finding::Contradicts(divergence) if self.has_diverged() => {
                self.diverge(peer, term, divergence);
            }
            // An orphaned witness expects nothing else: the cluster was recreated.
            Finding::Contradicts(_) => {}
            Finding::Agrees => {
                self.take_part_again(peer);
                log::warn!(
                    "{}: {peer} leads with all that is committed here: this witness takes part again",
                    self.name
                );
            }
        }
    }

    /// Gives up our log if this leader, of whatever term, has long gone on without it (S13).
    fn consider_giving_up(&mut self, leader: &Address, term: Term, commit: LogIndex) {
        let now = self.now;
        let goes_on = self.observe(leader, |seen, replica| {
            seen.goes_on_without_us(&replica.log, term, commit, now)
        });
        // Should this very message show that it holds our log, nothing comes of the report.
        if goes_on && self.may_give_up_to(leader) {
            self.report(RebuildReason::GoneOnWithout(OtherLeader {
                address: leader.clone(),
                term,
                commit: commit.get(),
            }));
        }
    }

    /// Whether our log may go if this leader has long gone on without it. Its `status` must show
    /// that too: another cluster's node may be connected in its name.
    pub(super) fn may_give_up_to(&self, leader: &Address) -> bool {
        self.is_behind(leader) && self.own_state().may_give_up()
    }

    fn observe_entries(
        &mut self,
        peer: &Address,
        term: Term,
        prev: Option<EntryId>,
        entries: &[Entry],
    ) -> Finding {
        self.observe(peer, |seen, replica| {
            seen.observe(&replica.log, replica.compared_from(), term, prev, entries)
        })
    }

    fn observe<T>(
        &mut self,
        peer: &Address,
        look: impl FnOnce(&mut Reconciliation, &Replica) -> T,
    ) -> T {
        look(self.peers.reconciliation(peer), &self.replica.borrow())
    }

    /// A candidate names the end of its log, which may be ours.
    pub(super) fn on_candidate_sidelined(&mut self, peer: &Address, last: EntryId) {
        if self.own_state().ends_with(self.last_entry(), last) {
            self.take_part_again(peer);
            log::warn!(
                "{}: {peer} holds all that is committed here: this witness takes part again",
                self.name
            );
        }
    }

    fn take_part_again(&mut self, peer: &Address) {
        let standing = self.own_state().standing_again();
        {
            let mut replica = self.replica.borrow_mut();
            replica.diverged = None;
            replica.standing = standing;
        }
        self.save_hard_state();
        self.peers.remembers_again(peer);
        self.restart_timer();
        self.notify();
    }
}

//! Why a witness takes no part in its group, and what ends that.
//!
//! It has *diverged* if a leader's log contradicts what is committed here (S2), and is *orphaned*
//! if all others have forgotten that. It gives no vote, starts no election and
//! acknowledges nothing, also after a restart.
//!
//! Both end without an operator when the evidence is gone (S15): a leader shows, entry by entry,
//! that it holds what is committed here. After a divergence it must lead in the term of the one
//! that contradicted us or a later one; a leader of an earlier term proves nothing. A divergence
//! also ends when the others have long gone on without us: our log is then set aside (S13).
//! An operator ends both by `reset` or `adopt`.

use super::beginning::OwnState;
use super::peers::PeerTable;
use crate::address::Address;
use crate::disk::{Diverged, Standing};
use crate::ids::{EntryId, LogIndex, Term};
use crate::links::follower::Divergence;
use crate::reactor::Instant;

/// What follows when a leader contradicts what is committed here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contradiction {
    /// Our log goes, and we begin anew.
    BeginAnew,
    /// We take no part, which is to be saved.
    Sideline {
        /// What is to be saved.
        diverged: Diverged,
        /// We took part until now.
        is_news: bool,
    },
    /// A leader of this term or a later one has contradicted us before.
    Known,
}

/// How the leader of `term` contradicts us if its log ends before `ours`, the last entry that is
/// committed here. `commit`: what it has committed, if it told that.
pub fn shorter_log(ours: EntryId, term: Term, commit: Option<u64>) -> Divergence {
    let end = commit.and_then(LogIndex::new).unwrap_or(LogIndex::FIRST);
    let before_ours = ours.index.prev().unwrap_or(LogIndex::FIRST);
    let theirs = EntryId {
        index: end.min(before_ours),
        term,
    };
    Divergence { ours, theirs }
}

impl OwnState {
    /// Whether we take no part.
    pub fn is_sidelined(self) -> bool {
        self.diverged.is_some() || self.standing == Standing::Orphaned
    }

    /// Whether what is committed here may go because a leader contradicts it: this witness has
    /// neither voted nor acknowledged anything since it was empty (S7), so no majority was
    /// counted with it. `held`: the entry that we hold in that place now.
    pub fn may_begin_anew(self, held: Option<EntryId>, contradicted: Divergence) -> bool {
        self.is_recovering() && held == Some(contradicted.ours)
    }

    /// The leader of `leader_term` contradicts what is committed here. `held`: as above.
    pub fn on_contradiction(
        self,
        held: Option<EntryId>,
        leader_term: Term,
        contradicted: Divergence,
    ) -> Contradiction {
        if self.may_begin_anew(held, contradicted) {
            return Contradiction::BeginAnew;
        }
        let before = self.diverged;
        if before.is_some_and(|before| before.leader_term >= leader_term) {
            return Contradiction::Known;
        }
        let Divergence { ours, theirs } = contradicted;
        Contradiction::Sideline {
            diverged: Diverged {
                ours,
                theirs,
                leader_term,
            },
            is_news: before.is_none(),
        }
    }

    /// Whether our log may go once the others have gone on without it. What an orphaned member
    /// holds may be the last copy.
    pub fn may_give_up(self) -> bool {
        self.diverged.is_some() && self.standing != Standing::Orphaned
    }

    /// Whether all others have forgotten what is committed here, so that we take no part. Only a
    /// voter can be orphaned: it is a voter again afterwards (S7).
    pub fn is_orphaned_by(self, others: &[Address], peers: &PeerTable, now: Instant) -> bool {
        self.standing == Standing::Voter && peers.has_majority_forgotten(others, now)
    }

    /// What contradicts us after our state was read from the disk again. `saved`: what the disk has
    /// of it, which may be nothing if it had failed (S2); `is_fresh`: our log is gone, and with it
    /// what was contradicted.
    pub fn diverged_when_reopened(
        self,
        saved: Option<Diverged>,
        is_fresh: bool,
    ) -> Option<Diverged> {
        saved.or(self.diverged.filter(|_| !is_fresh))
    }

    /// Whether what the leader of `term` holds could make us take part again.
    pub fn may_end_with(self, leader: &Address, term: Term, peers: &PeerTable) -> bool {
        match self.diverged {
            Some(diverged) => term >= diverged.leader_term,
            None => peers.is_verified(leader) && !peers.lacks_something(leader),
        }
    }

    /// Whether a candidate makes us take part again, by the end of its log (`theirs`): if that is
    /// the end of ours, we are not the only one that holds it, and so not orphaned.
    pub fn ends_with(self, ours: EntryId, theirs: EntryId) -> bool {
        ours == theirs && self.standing == Standing::Orphaned && self.diverged.is_none()
    }

    /// Our standing when we take part again. One that was recovering still is.
    pub fn standing_again(self) -> Standing {
        match self.standing {
            Standing::Orphaned => Standing::Voter,
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::PeerEvidence;
    use crate::election::testing::{address, addresses, id, status, term};

    /// `before`: the term of the leader that has contradicted us, if one has.
    fn own(standing: Standing, before: Option<u64>) -> OwnState {
        OwnState {
            standing,
            diverged: before.map(|leader_term| Diverged {
                ours: id(50, 5),
                theirs: id(50, 6),
                leader_term: term(leader_term),
            }),
            peer_evidence: PeerEvidence::default(),
            empty: false,
        }
    }

    /// S2: entry 50 of term 5 is committed here, and the leader of term 7 has another.
    #[test]
    fn who_is_contradicted_takes_no_part_unless_it_has_promised_nothing() {
        use Standing::{Recovering, Voter};
        let contradicted = Divergence {
            ours: id(50, 5),
            theirs: id(50, 7),
        };
        for (standing, before, held, wanted) in [
            (Voter, None, Some(id(50, 5)), "is sidelined"),
            (Voter, Some(6), Some(id(50, 5)), "notes the later leader"),
            (Voter, Some(7), Some(id(50, 5)), "knows"),
            (Voter, Some(8), Some(id(50, 5)), "knows"),
            (Recovering, None, Some(id(50, 5)), "begins anew"),
            // What was contradicted is gone already.
            (Recovering, None, Some(id(50, 6)), "is sidelined"),
            (Recovering, None, None, "is sidelined"),
        ] {
            let own = own(standing, before);
            let follows = match own.on_contradiction(held, term(7), contradicted) {
                Contradiction::BeginAnew => "begins anew",
                Contradiction::Known => "knows",
                Contradiction::Sideline { diverged, is_news } => {
                    assert_eq!(diverged.leader_term, term(7));
                    match is_news {
                        true => "is sidelined",
                        false => "notes the later leader",
                    }
                }
            };
            assert_eq!(follows, wanted, "{standing:?} {before:?} {held:?}");
        }
    }

    /// S13
    #[test]
    fn only_what_was_contradicted_is_given_up_and_never_the_last_copy() {
        use Standing::{Orphaned, Recovering, Voter};
        for (standing, before, may) in [
            (Voter, None, false),
            (Voter, Some(6), true),
            (Recovering, Some(6), true),
            (Orphaned, None, false),
            (Orphaned, Some(6), false),
        ] {
            let found = own(standing, before).may_give_up();
            assert_eq!(found, may, "{standing:?} {before:?}");
        }
    }

    /// S7. 90 entries are committed here.
    #[test]
    fn only_a_voter_is_orphaned_when_all_others_have_forgotten() {
        use Standing::{Orphaned, Recovering, Voter};
        for (standing, log_len, orphaned) in [
            (Voter, 1, true),
            (Voter, 90, false),
            (Recovering, 1, false),
            (Orphaned, 1, false),
        ] {
            let (others, mut peers, now) = (addresses("A B"), PeerTable::default(), Instant::now());
            for peer in &others {
                let shown = status("A", "", log_len, log_len, log_len);
                peers.compare(peer, &shown, 90, now);
                peers.verified(peer);
            }
            let found = own(standing, None).is_orphaned_by(&others, &peers, now);
            assert_eq!(found, orphaned, "{standing:?} {log_len}");
        }
    }

    /// S2. Each row: the term of the leader that had contradicted us until the engine was rebuilt,
    /// of the one that the disk shows, whether it holds no log, and what counts then.
    #[test]
    fn a_divergence_outlives_a_disk_that_has_not_taken_it() {
        for (before, saved, is_fresh, counts) in [
            (None, None, false, None),
            (Some(6), None, false, Some(6)),
            (Some(7), Some(6), false, Some(6)),
            (None, Some(6), false, Some(6)),
            // The log was set aside, and with it what was contradicted.
            (Some(6), None, true, None),
        ] {
            let saved = own(Standing::Voter, saved).diverged;
            let found = own(Standing::Voter, before).diverged_when_reopened(saved, is_fresh);
            let wanted = own(Standing::Voter, counts).diverged;
            assert_eq!(found, wanted, "{before:?} {saved:?} {is_fresh}");
        }
    }

    #[test]
    fn a_shorter_log_contradicts_what_is_committed_behind_its_end() {
        for (ours, commit, end) in [
            (50, Some(40), 40),
            (50, Some(60), 49),
            (50, None, 1),
            (1, Some(9), 1),
        ] {
            let found = shorter_log(id(ours, 5), term(7), commit);
            let wanted = Divergence {
                ours: id(ours, 5),
                theirs: id(end, 7),
            };
            assert_eq!(found, wanted, "{ours} {commit:?}");
        }
    }

    /// S15. B leads; 90 entries are committed here.
    #[test]
    fn only_a_leader_that_may_hold_all_can_end_it() {
        use Standing::{Orphaned, Voter};
        for (standing, before, leader_term, log_len, may) in [
            (Voter, Some(6), 5, 90, false),
            (Voter, Some(6), 6, 90, true),
            (Voter, Some(6), 7, 1, true),
            (Orphaned, None, 7, 90, true),
            (Orphaned, None, 7, 1, false),
        ] {
            let (leader, mut peers) = (address("B"), PeerTable::default());
            let own = own(standing, before);
            if before.is_none() {
                let unknown = own.may_end_with(&leader, term(leader_term), &peers);
                assert!(!unknown, "it has not shown its status");
            }
            let shown = status("B", "", log_len, log_len, log_len);
            peers.compare(&leader, &shown, 90, Instant::now());
            peers.verified(&leader);
            let found = own.may_end_with(&leader, term(leader_term), &peers);
            assert_eq!(found, may, "{standing:?} {leader_term} {log_len}");
        }
    }

    #[test]
    fn a_candidate_that_holds_our_log_ends_being_orphaned() {
        use Standing::{Orphaned, Recovering, Voter};
        for (standing, before, theirs, ends) in [
            (Orphaned, None, id(90, 5), true),
            (Orphaned, None, id(90, 4), false),
            (Orphaned, None, id(91, 5), false),
            (Orphaned, Some(6), id(90, 5), false),
            (Voter, Some(6), id(90, 5), false),
            (Recovering, None, id(90, 5), false),
        ] {
            let own = own(standing, before);
            let found = own.ends_with(id(90, 5), theirs);
            assert_eq!(found, ends, "{standing:?} {before:?} {theirs}");
        }
    }

    #[test]
    fn who_had_lost_its_state_has_no_vote_afterwards() {
        use Standing::{Orphaned, Recovering, Voter};
        for (standing, before, sidelined, again) in [
            (Voter, None, false, Voter),
            (Voter, Some(6), true, Voter),
            (Orphaned, None, true, Voter),
            (Recovering, None, false, Recovering),
            (Recovering, Some(6), true, Recovering),
        ] {
            let own = own(standing, before);
            assert_eq!(own.is_sidelined(), sidelined, "{standing:?} {before:?}");
            // What others hold may end it.
            let keeps_asking = sidelined || standing == Recovering;
            assert_eq!(own.keeps_asking(false, true), keeps_asking);
            assert_eq!(own.standing_again(), again, "{standing:?} {before:?}");
        }
    }
}

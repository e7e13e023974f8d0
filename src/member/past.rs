//! Whether our log is from a past that the group has left (S13, `election::past`), as a peer's
//! `status` or its messages show.

use super::{Member, RebuildReason};
use crate::address::Address;
use crate::election::past::{HeldLog, OtherLeader};
use crate::ids::{EntryId, LogIndex};

impl Member {
    /// What we hold, beside another that has committed up to `its_commit`.
    pub(super) fn held_log(&self, its_commit: u64) -> HeldLog {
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
        self.peers.shows_stale(peer, other, &ours)
    }

    pub(super) fn report_stale(&mut self, peer: &Address, other: OtherLeader) {
        let peer = peer.clone();
        self.report(RebuildReason::StalePast { peer, other });
    }

    /// Gives way to that leader if our log is stale, as a message of the peer shows; whether it is.
    /// Until the peer is verified, another cluster's node may be connected in its name.
    pub(super) fn consider_stale(&mut self, peer: &Address, other: OtherLeader) -> bool {
        let is_itself = self.peers.is_itself(peer);
        let stale = is_itself && self.is_stale(peer, &other);
        if stale {
            self.report_stale(peer, other);
        }
        stale
    }

    /// The same for a candidate: where no leader is left, its log alone shows it.
    pub(super) fn consider_stale_beside(&mut self, candidate: &Address, last: EntryId) -> bool {
        let other = self
            .peers
            .contradicting_candidate(candidate, last, self.last_entry());
        other.is_some_and(|other| self.consider_stale(candidate, other))
    }
}

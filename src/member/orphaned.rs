//! Whether the others still hold what is committed here ([`crate::election::orphaned`]). If all have
//! forgotten it, the witness takes no part. If one of them turns out to hold it after all, it takes
//! part again (`sidelined`).

use super::{Member, RebuildReason};
use crate::address::Address;
use crate::disk::Standing;
use crate::reason::Reason;
use crate::wire::utility::StatusReply;

impl Member {
    /// Compares what a peer shows of its log with what is committed here.
    pub(super) fn note_lack(&mut self, peer: &Address, status: &StatusReply) {
        let (commit, now) = (self.commit(), self.now);
        if self.peers.compare(peer, status, commit.get(), now)
            && self
                .own_state()
                .is_orphaned_by(&self.others(), &self.peers, now)
        {
            // Should the disk fail, the next start finds the same again.
            self.set_standing(Standing::Orphaned);
            log::error!(
                "{}: ORPHANED: this witness holds {commit} committed entries, and all other members have forgotten them. It no longer votes. {}",
                self.name,
                self.remedy(Reason::Orphaned)
            );
            self.report(RebuildReason::Orphaned);
        }
        self.lead_waiting();
    }
}

//! Collects the conditions that currently prevent this member from voting.
//! [`crate::failover::Evidence`] ranks them and decides what each one forbids.

use super::slow_disk::DiskSpeed;
use crate::config::VotePolicy;
use crate::disk::VoterStatus;
use crate::failover::{Evidence, Reason};
use crate::member::Member;
use crate::member::membership::partners::{self, Difference};
use crate::member::replication::quota::StoreFill;
use crate::util::bugs::{Bug, planted};

impl Member {
    /// Evaluates every possible reason against voting.
    pub(in crate::member) fn evidence(&self) -> Evidence {
        let voter_status = self.voter_status();
        Evidence::new(|reason| match reason {
            Reason::AddressTaken => self.duplicate.is_found(),
            Reason::DiskUnusable => self.supervisor.disk_error.is_some(),
            Reason::DiskHangs => self.disk.speed() == DiskSpeed::Hangs,
            Reason::Replaced => self.is_replaced(),
            Reason::Diverged => self.has_diverged(),
            Reason::OtherGroup => self.is_of_other_group(),
            Reason::Orphaned => voter_status == VoterStatus::Orphaned,
            Reason::StoreFull => self.store_fill() == StoreFill::BeyondQuota,
            Reason::NeverVotes | Reason::SharedZone => {
                self.servers.placement.withheld == Some(reason)
            }
            Reason::NotWanted => self.data_nodes_if_withdrawn().is_some(),
            Reason::NoMember => !self.is_member(&self.me),
            Reason::Unprotected => self.awaits_passwords(),
            Reason::Recovering => {
                voter_status == VoterStatus::Recovering || planted(Bug::NeverAVoter)
            }
            // It withholds no vote from a candidate that has those entries; see `reason`.
            Reason::Behind => false,
            Reason::Restarting => !self.has_engine(),
        })
    }

    /// Returns the reason to display for not voting or campaigning, or `None` if there is none.
    pub(crate) fn reason(&self) -> Option<Reason> {
        let omitted = self.is_omitted().then_some(Reason::NoMember);
        let behind = self.awaits_position().then_some(Reason::Behind);
        [self.evidence().first(), omitted, behind]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns `true` if we have no leader and a peer's recent `status` omits us from the
    /// membership.
    ///
    /// PySyncObj does not notify a removed node (H16). The result is for display only, because a
    /// stale leader could omit us too.
    fn is_omitted(&self) -> bool {
        let mut others = self.others().into_iter();
        self.known_leader().is_none()
            && others.any(|other| self.peers.just_omitted_us(&other, self.now))
    }

    /// Returns `true` if this member may vote and campaign.
    pub(in crate::member) fn may_vote(&self) -> bool {
        self.evidence().may_vote()
    }

    /// Returns `true` if this member may acknowledge appends as successful (E9). Voting has its own
    /// check, [`Member::may_vote`].
    pub(in crate::member) fn may_acknowledge(&self) -> bool {
        self.evidence().may_acknowledge()
    }

    /// Returns `true` if a leader's log conflicts with our committed entries; see
    /// S2 (committed entries are permanent).
    pub(crate) fn has_diverged(&self) -> bool {
        self.local.borrow().diverged.is_some()
    }

    pub(in crate::member) fn store_fill(&self) -> StoreFill {
        StoreFill::of(self.local.borrow().store.bytes())
    }

    /// Returns `true` if the disk accepts no writes: it hangs, or the Raft state cannot be opened.
    pub(in crate::member) fn is_disk_unavailable(&self) -> bool {
        self.disk.speed() == DiskSpeed::Hangs || self.supervisor.disk_error.is_some()
    }

    /// Returns the difference between `partner_addrs` and the other members in the log, if any.
    pub(in crate::member) fn difference(&self) -> Option<Difference> {
        partners::difference(&self.config.partner_addrs, &self.others())
    }

    /// Returns `true` if the stored state belongs to a Raft group that contains no configured
    /// partner. The condition clears automatically when a configured partner becomes a member.
    pub(crate) fn is_of_other_group(&self) -> bool {
        self.other_group && self.difference().is_some_and(|d| d.disjoint)
    }

    /// Returns the number of data nodes if this witness has left the group under `vote: auto`
    /// because its vote is not needed.
    pub(in crate::member) fn data_nodes_if_withdrawn(&self) -> Option<usize> {
        if self.config.placement.vote != VotePolicy::Auto {
            return None;
        }
        let others = self.local.borrow().others().count();
        let log = (self.is_member(&self.me), others);
        self.auto_vote.withdrawn(log)
    }
}

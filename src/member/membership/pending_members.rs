//! Pending members: nodes whose `add` entry has not reached us yet.
//!
//! The group may have added a node while we were down or partitioned. If that node is now the
//! leader, or the candidate with the longest log, only it can send us the entry that adds it. If we
//! ignored it and the group needed our vote, no leader would ever be elected. In Raft, a server
//! grants votes and accepts entries without consulting its own configuration (dissertation, 4.1).
//! That is safe because the candidate counts votes by its configuration, and each server votes once
//! per term.
//!
//! However, an unknown node may belong to another cluster, or may have been removed without knowing
//! it. So we accept one node at a time, and only while we have no leader. The `status` served at
//! its own address must report a configuration that contains ours, or that one of our members
//! confirms.
//!
//! The usual checks apply to a pending member: its `status` is compared with our log (S13, stale
//! logs), and it gets a vote only if its log is not behind ours. Until its `add` arrives, we do not
//! request its vote, replicate to it, or count it towards a quorum. If another node becomes leader,
//! the pending member has to wait for its `add`.
//!
//! A witness that has lost its state may receive from such a node a snapshot that predates the
//! node's own `add`. The sender is not a member according to that snapshot, yet it has the entry
//! that adds it.

use std::collections::{BTreeMap, BTreeSet};

use pysyncobj::address::Address;
use pysyncobj::utility::StatusReply;

use crate::member::Member;
use crate::member::eligibility::bootstrap::OwnState;
use crate::member::event::BackgroundTask;
use crate::util::bugs::{Bug, planted};
use crate::util::limits;

/// Tracks nodes that the group may have added without our log showing it yet. At most one of them
/// is treated as a member.
#[derive(Debug, Default)]
pub struct PendingMembers {
    accepted: Option<Address>,
    /// For each member, the nodes in its last `status` that are missing from our membership.
    listed: BTreeMap<Address, BTreeSet<Address>>,
}

impl PendingMembers {
    /// Returns the node that is treated as a member although its `add` entry has not arrived.
    pub fn accepted(&self) -> Option<&Address> {
        self.accepted.as_ref()
    }

    /// Returns `true` if we may now treat a node as a member before its `add` entry arrives.
    /// `acknowledges` is `true` if we may acknowledge appends, and `leader` is the known leader.
    fn may_accept(
        &self,
        own: OwnState,
        acknowledges: bool,
        leader: Option<&Address>,
        is_connected: impl FnOnce(&Address) -> bool,
    ) -> bool {
        let taken = self.accepted.as_ref().is_some_and(is_connected);
        // A witness that has lost its state neither votes nor acknowledges, so it can safely follow
        // any node of its group.
        let may_follow = acknowledges || own.is_recovering();
        !taken && may_follow && !own.is_quarantined() && leader.is_none()
    }

    /// Treats `node` as a member before its `add` entry arrives, replacing any other such node.
    fn accept(&mut self, node: &Address) {
        self.accepted = Some(node.clone());
    }

    /// Records the nodes that a member's `status` lists but our membership lacks. Returns those
    /// that we must dial, which have a lower address than ours (spec 1.2). The others dial us.
    fn on_status(
        &mut self,
        member: &Address,
        status: &StatusReply,
        me: &Address,
        members: &BTreeSet<Address>,
    ) -> Vec<Address> {
        let accepted = self.accepted.as_ref();
        let is_unknown = |a: &&Address| *a != me && !members.contains(*a) && accepted != Some(*a);
        let listed = status.partners.iter().map(|partner| &partner.address);
        let unknown = listed.filter(is_unknown).take(limits::PARTNERS_MAX);
        let unknown: BTreeSet<Address> = unknown.cloned().collect();
        let dialled = unknown.range(..me).cloned().collect();
        self.listed.retain(|member, _| members.contains(member));
        self.listed.insert(member.clone(), unknown);
        dialled
    }

    /// Returns `true` if the unknown node that sent `status` belongs to our group. It must list us,
    /// and either all our members or one member that lists it in return.
    fn belongs_to_our_group(
        &self,
        status: &StatusReply,
        me: &Address,
        members: &BTreeSet<Address>,
    ) -> bool {
        let Some(this) = &status.this else {
            return false;
        };
        let listed: BTreeSet<&Address> = status.partners.iter().map(|p| &p.address).collect();
        let lists_it = |member: &Address| {
            let unknown = self.listed.get(member);
            unknown.is_some_and(|unknown| unknown.contains(this))
        };
        let mut others = members.iter().filter(|member| *member != me);
        members.len() > 1
            && members.contains(me)
            && !members.contains(this)
            && listed.contains(me)
            && (members.iter().all(|member| listed.contains(member))
                || others.any(|member| listed.contains(member) && lists_it(member)))
    }

    /// Ends a node's provisional membership once its `add` entry has arrived or another node is the
    /// leader. Returns `true` if this call ended it.
    fn review(&mut self, members: &BTreeSet<Address>, leader: Option<&Address>) -> bool {
        let is_over = |node: &Address| members.contains(node) || leader.is_some_and(|l| l != node);
        let over = self.accepted.as_ref().is_some_and(is_over);
        if over {
            self.accepted = None;
        }
        over
    }
}

impl Member {
    /// Returns `true` if we may now treat a node as a member before its `add` entry arrives.
    pub(crate) fn may_accept_pending_member(&self) -> bool {
        let (own, leader) = (self.own_state(), self.known_leader());
        let acknowledges = self.may_acknowledge();
        let is_connected = |node: &Address| self.is_connected(node);
        self.pending_members
            .may_accept(own, acknowledges, leader.as_ref(), is_connected)
    }

    /// Treats a node as a member before its `add` entry arrives, if its `status` shows that it
    /// belongs to our group and we have no leader. Returns `true` if it is accepted.
    pub(crate) fn evaluate_pending_member(
        &mut self,
        address: &Address,
        status: &StatusReply,
    ) -> bool {
        if self.rejects_status(address, status) {
            return false;
        }
        let belongs_to_our_group = self.pending_members.belongs_to_our_group(
            status,
            &self.me,
            self.local.borrow().log.members(),
        );
        if !belongs_to_our_group || !self.may_accept_pending_member() {
            return false;
        }
        if let Some(times) = self.throttles.count("newcomer") {
            let name = &self.name;
            log::warn!(
                "{name}: no contact with a Raft leader; accepting a connection from an unknown member, which may have been added recently: {address}{times}"
            );
        }
        self.accept_pending_member(address);
        true
    }

    fn accept_pending_member(&mut self, address: &Address) {
        self.pending_members.accept(address);
        self.sync_links();
    }

    /// Accepts an unknown `leader` while we are a read-only client, because it may have been added
    /// after we left the group.
    pub(crate) fn read_from(&mut self, leader: &Address) {
        if self.reads_only
            && *leader != self.me
            && !self.treats_as_member(leader)
            && !planted(Bug::ReaderIgnoresNewLeader)
        {
            self.accept_pending_member(leader);
        }
    }

    /// Requests `status` from the nodes that `member` lists but our membership lacks. Those with a
    /// higher address are skipped, because they dial us.
    pub(in crate::member) fn seek_pending_member(
        &mut self,
        member: &Address,
        status: &StatusReply,
    ) {
        let dialled = self.pending_members.on_status(
            member,
            status,
            &self.me,
            self.local.borrow().log.members(),
        );
        for address in dialled {
            self.start(BackgroundTask::QueryPendingMember(address));
        }
    }

    /// Ends a node's provisional membership once its `add` entry has arrived or another node is the
    /// leader.
    pub(in crate::member) fn review_pending_member(&mut self) {
        // Fast path: usually we are not waiting for any node's `add` entry.
        if self.pending_members.accepted().is_none() {
            return;
        }
        let leader = self.known_leader();
        if self
            .pending_members
            .review(self.local.borrow().log.members(), leader.as_ref())
        {
            self.sync_links();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{PeerEvidence, VoterStatus};
    use crate::member::testing::{address, addresses, status};

    fn group(members: &str) -> BTreeSet<Address> {
        addresses(members).into_iter().collect()
    }

    #[test]
    fn unknown_node_is_accepted_if_it_lists_us_and_either_all_our_members_or_one_that_lists_it() {
        // `partners` is the unknown node's member list, and `a_lists` is member A's.
        for (members, this, partners, a_lists, heard) in [
            ("A B W", Some("C"), "A B W", "", true),
            // Both C and D joined the group without our log showing it.
            ("A B W", Some("C"), "A B D W", "", true),
            // C has replaced B. This is accepted only if A lists C, and C lists both A and us.
            ("A B W", Some("C"), "A W", "C", true),
            ("A B W", Some("C"), "A W", "D", false),
            ("A B W", Some("C"), "A", "C", false),
            ("A B W", Some("C"), "B W", "C", false),
            // The node's membership omits us or one of our members.
            ("A B W", Some("C"), "A B", "", false),
            ("A B W", Some("C"), "A W", "", false),
            ("A B W", Some("C"), "X Y W", "", false),
            ("A B W", Some("C"), "", "", false),
            ("A B W", None, "A B W", "", false),
            // A is already a member.
            ("A B W", Some("A"), "A B W", "", false),
            // We are no longer a member, or we are the only member.
            ("A B", Some("C"), "A B W", "", false),
            ("W", Some("C"), "W", "", false),
        ] {
            let (me, members) = (address("W"), group(members));
            let mut pending_members = PendingMembers::default();
            let of_a = status("A", a_lists, 9, 9, 9);
            pending_members.on_status(&address("A"), &of_a, &me, &members);
            let mut shown = status("C", partners, 9, 9, 9);
            shown.this = this.map(address);
            let found = pending_members.belongs_to_our_group(&shown, &me, &members);
            assert_eq!(found, heard, "{members:?}: {this:?} lists {partners}");
        }
    }

    #[test]
    fn node_is_accepted_before_its_add_entry_only_without_a_leader_and_one_at_a_time() {
        use VoterStatus::{Orphaned, Recovering, Voter};
        // `accepted` is `Some(is_connected)` if another node was already accepted before its `add`
        // entry.
        for (voter_status, acknowledges, accepted, leader, wanted) in [
            (Voter, true, None, None, true),
            (Voter, true, None, Some("A"), false),
            (Voter, true, Some(false), None, true),
            (Voter, true, Some(true), None, false),
            // We may not acknowledge: the group omits us, or our state belongs to another group.
            (Voter, false, None, None, false),
            (Recovering, false, None, None, true),
            (Recovering, false, None, Some("A"), false),
            (Orphaned, false, None, None, false),
        ] {
            let own = OwnState {
                voter_status,
                diverged: None,
                peer_evidence: PeerEvidence::default(),
                empty: false,
            };
            let mut pending_members = PendingMembers::default();
            if accepted.is_some() {
                pending_members.accept(&address("C"));
            }
            let leader = leader.map(address);
            let is_connected = |_: &Address| accepted == Some(true);
            let found =
                pending_members.may_accept(own, acknowledges, leader.as_ref(), is_connected);
            assert_eq!(
                found, wanted,
                "{voter_status:?} {acknowledges} {accepted:?}"
            );
        }
    }

    #[test]
    fn provisional_membership_ends_when_the_add_entry_arrives_or_another_node_leads() {
        for (members, leader, over) in [
            ("A B W", None, false),
            ("A B W", Some("C"), false),
            ("A B W", Some("A"), true),
            ("A B C W", None, true),
            ("A B C W", Some("C"), true),
        ] {
            let mut pending_members = PendingMembers::default();
            let leader = leader.map(address);
            assert!(
                !pending_members.review(&group(members), leader.as_ref()),
                "none"
            );
            pending_members.accept(&address("C"));
            let found = pending_members.review(&group(members), leader.as_ref());
            assert_eq!(found, over, "{members}: {leader:?}");
            assert_eq!(pending_members.accepted().is_none(), over);
        }
    }

    #[test]
    fn node_known_only_from_a_peers_status_is_dialled_only_if_its_address_is_below_ours() {
        let mut pending_members = PendingMembers::default();
        pending_members.accept(&address("D"));
        let shown = status("A", "B C D W X", 9, 9, 9);
        let dialled =
            pending_members.on_status(&address("A"), &shown, &address("W"), &group("A B W"));
        assert_eq!(dialled, addresses("C"));
    }
}

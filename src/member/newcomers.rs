//! Members whose `add` has not reached us yet: those that `election::newcomers` accepts are treated
//! as members.

use super::Member;
use super::event::Series;
use crate::address::Address;
use crate::wire::utility::StatusReply;

impl Member {
    /// Whether an unknown node may be accepted now.
    pub(crate) fn may_accept_newcomer(&self) -> bool {
        let (own, leader) = (self.own_state(), self.known_leader());
        let acknowledges = self.may_acknowledge();
        let is_connected = |node: &Address| self.is_connected(node);
        self.newcomers
            .may_accept(own, acknowledges, leader.as_ref(), is_connected)
    }

    /// An unknown node has told its `status`. Whether it is accepted.
    pub(crate) fn judge_newcomer(&mut self, address: &Address, status: &StatusReply) -> bool {
        let is_of_ours =
            self.newcomers
                .is_of_ours(status, &self.me, self.replica.borrow().log.members());
        if !is_of_ours || !self.may_accept_newcomer() {
            return false;
        }
        if let Some(times) = self.tallies.count("newcomer") {
            let name = &self.name;
            log::warn!(
                "{name}: no leader is heard; accepting a member whose add has not arrived: {address}{times}"
            );
        }
        self.accept_newcomer(address);
        true
    }

    fn accept_newcomer(&mut self, address: &Address) {
        self.newcomers.accept(address);
        self.sync_links();
    }

    /// As a read-only client, follows the group's leader also if its `add` came after we had left.
    pub(crate) fn read_from(&mut self, leader: &Address) {
        if self.reads_only && *leader != self.me && !self.treats_as_member(leader) {
            self.accept_newcomer(leader);
        }
    }

    /// Considers the unknown nodes that a member lists in its `status` and that are
    /// ours to dial. Those that dial us are considered then.
    pub(super) fn seek_newcomer(&mut self, member: &Address, status: &StatusReply) {
        let dialled = self.newcomers.on_status(
            member,
            status,
            &self.me,
            self.replica.borrow().log.members(),
        );
        for address in dialled {
            self.start(Series::AskNewcomer(address));
        }
    }

    /// Ends the exception when the `add` has arrived, or another node leads.
    pub(super) fn review_newcomer(&mut self) {
        // The usual case.
        if self.newcomers.accepted().is_none() {
            return;
        }
        let leader = self.known_leader();
        if self
            .newcomers
            .review(self.replica.borrow().log.members(), leader.as_ref())
        {
            self.sync_links();
        }
    }
}

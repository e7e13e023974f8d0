//! Joins the group as `election::joining` decides (S17), by what the driver finds when it looks at
//! its members.

use std::mem;

use super::parts::InitialState;
use super::{Member, RebuildReason};
use crate::address::Address;
use crate::election::joining::{GroupStatus, JoinObstacle, JoinStep, obstacle, second_witness};
use crate::election::leader_search::LeaderSearch;
use crate::election::removal::Removal;
use crate::ids::LogIndex;
use crate::raft::types::Members;

impl Member {
    /// Whom to ask for the leader, in order.
    pub(crate) fn leader_search(&self) -> LeaderSearch {
        let (replica, partners) = (self.replica.borrow(), &self.config.partner_addrs);
        LeaderSearch::new(&self.me, self.own_state(), replica.log.members(), partners)
    }

    /// Whether the group may have lost our `add`.
    pub(crate) fn misses_leader(&self) -> bool {
        self.known_leader().is_none() && !self.own_state().is_sidelined()
    }

    /// Takes the first answer of a leader for the members with which we begin (S7 c). Whoever starts
    /// the next engine saves them before. `end`: of its log, if it does not list us.
    pub(crate) fn on_first_members(&mut self, members: Members, end: LogIndex) {
        let is_listed = members.contains(&self.me);
        // `true`: it leads, or we would not have asked for its members.
        if !self.eligibility.on_members(true, is_listed, end) {
            return;
        }
        self.joining.on_first_members(is_listed);
        self.machinery.initial_state = Some(InitialState::Members(members));
        if self.has_engine() {
            self.report(RebuildReason::NewInitialState);
        }
    }

    /// What to do next, if a leader lists us or does not.
    pub(crate) fn join_step(&mut self, is_listed: bool) -> JoinStep {
        let step = self
            .joining
            .on_members(is_listed, self.is_member_as_committed());
        if matches!(step, JoinStep::End) {
            self.note_obstacle(None);
        }
        step
    }

    /// Our removal was looked for.
    pub(crate) fn on_removal(&mut self, leader: &Address, removal: Removal) {
        self.joining.on_search(removal);
        let name = &self.name;
        match removal {
            Removal::Made => log::warn!("{name}: the group of {leader} has removed this witness"),
            Removal::Pending => {}
            Removal::Absent => log::warn!(
                "{name}: the group of {leader} has not removed this witness, but has lost its add"
            ),
        }
    }

    /// Whether to ask the leader to add us: not if the group has shown an obstacle.
    pub(crate) fn asks_to_be_added(&mut self, group: &GroupStatus) -> bool {
        let acknowledges = !self.is_recovering() || self.eligibility.is_unlisted();
        let is_witness = self.config.etcd3.is_none();
        let second = || second_witness(group).filter(|_| is_witness);
        let obstacle = obstacle(group, &self.me, acknowledges).or_else(second);
        let asks = obstacle.is_none() && self.machinery.initial_state.is_none();
        self.note_obstacle(obstacle);
        if asks {
            log::info!("{}: asking {} to add this witness", self.name, group.leader);
            self.joining.asks();
            self.enter_group();
        }
        asks
    }

    /// Whether we stay outside because the group has a witness. Then only that remedy is shown.
    pub(super) fn is_second_witness(&self) -> bool {
        let obstacle = self.joining.obstacle();
        matches!(obstacle, Some(JoinObstacle::SecondWitness { .. }))
    }

    /// Keeps why we do not ask, and logs what changed.
    fn note_obstacle(&mut self, obstacle: Option<JoinObstacle>) {
        if self.joining.note_obstacle(obstacle)
            && let Some(obstacle) = self.joining.obstacle()
        {
            log::error!(
                "{}: not asking to be added: {obstacle}. {}",
                self.name,
                obstacle.remedy(&self.config.commands)
            );
        }
    }

    /// Logs who has become a member and who is none any more, and has the links follow.
    pub(super) fn watch_members(&mut self) {
        // The usual case.
        if *self.replica.borrow().log.members() == self.members_seen {
            return;
        }
        let now = self.replica.borrow().log.members().clone();
        let before = mem::replace(&mut self.members_seen, now.clone());
        // The first list after a start is no change.
        if !before.is_empty() {
            let (name, count) = (&self.name, now.len());
            for address in now.difference(&before) {
                log::warn!("{name}: new member {address}; {count} members");
            }
            for address in before.difference(&now) {
                log::warn!("{name}: member removed: {address}; {count} members");
            }
            if now.contains(&self.me) && !before.contains(&self.me) {
                self.enter_group();
            }
        }
        self.sync_links();
    }
}

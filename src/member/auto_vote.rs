//! Carries out `vote: auto` as `election::auto_vote` decides, by what the driver finds when it looks
//! at the group.
//!
//! Outside the group the witness is a read-only client: it dials every member, as patronictl
//! does (spec 3.9), and the leader streams to it. So its log and store stay up to date, its
//! status shows the primary, and it lacks almost nothing when it is added again. Its answers
//! never count.

use std::collections::BTreeMap;
use std::mem;

use super::{Member, RebuildReason};
use crate::address::Address;
use crate::config::VotePolicy;
use crate::election::auto_vote::{AutoVote, Group, Obstacle, Settled, WithdrawalStep};
use crate::election::joining::GroupStatus;
use crate::raft::types::Members;
use crate::status::words::{ms, seconds};

impl Member {
    /// Whether we only read, because the group does not count us.
    pub(crate) fn reads_only(&self) -> bool {
        self.reads_only
    }

    /// How far the rule is.
    pub(crate) fn auto_vote(&self) -> &AutoVote {
        &self.auto_vote
    }

    /// Nobody leads. `is_listed`: a member lists us, and may need our vote.
    pub(crate) fn on_leaderless_group(&mut self, is_listed: bool) {
        self.auto_vote.on_no_leader(is_listed);
    }

    /// The leader does not list us. Whether our vote is wanted.
    pub(crate) fn on_unlisted(&mut self, members: Members, asked: &GroupStatus) -> bool {
        let group = Group::new(&asked.leader, members, &asked.statuses, &self.peers);
        self.auto_vote.on_unlisted(&group, &self.me, asked.commits)
    }

    /// It lists us. The group, if that does not want our vote.
    pub(crate) fn on_listed(&mut self, leader: &Address, members: Members) -> Option<Group> {
        let group = Group::new(leader, members, &[], &self.peers);
        self.auto_vote.on_listed(&group, &self.me).then_some(group)
    }

    /// Our links to the group, which must stay the same until we are removed; or the obstacle.
    pub(crate) fn links_to(&self, group: &Group) -> Result<BTreeMap<Address, u64>, Obstacle> {
        let log = &self.replica.borrow().log;
        let members = [log.members(), log.members_at(log.commit())];
        group.links(&self.me, members, |member| {
            Some(self.connection(member)?.id.0)
        })
    }

    /// Whether to ask the leader to remove us now, by how settled its group is.
    pub(crate) fn on_settled(
        &mut self,
        leader: &Address,
        settled: Result<Settled, Obstacle>,
    ) -> bool {
        let after = self.config.placement.vote_withdraws_after;
        match self
            .auto_vote
            .on_settled(settled, &self.me, after, self.now)
        {
            WithdrawalStep::Wait => false,
            WithdrawalStep::StepDown => {
                log::info!(
                    "{}: this witness's vote is not needed; no data node takes over leadership, so it stops leading",
                    self.name
                );
                self.report(RebuildReason::VoteWithheld);
                false
            }
            WithdrawalStep::AskRemoval => {
                log::info!(
                    "{}: this witness's vote is not needed beside {} data nodes; asking {leader} to remove it",
                    self.name,
                    self.auto_vote.unwanted().unwrap_or_default()
                );
                true
            }
        }
    }

    /// A look at the group has ended. `before`: the obstacle when it began.
    pub(crate) fn end_look_at_group(&mut self, before: Option<&Obstacle>) {
        self.report_obstacle(before);
        self.sync_reading();
    }

    /// We ask to be added, or our log shows that we were.
    pub(super) fn enter_group(&mut self) {
        self.auto_vote.enter_group();
        self.sync_reading();
    }

    /// Makes all connections anew if we have become a read-only client, or are one no more.
    fn sync_reading(&mut self) {
        let reads = self.auto_vote.is_outside();
        if mem::replace(&mut self.reads_only, reads) == reads {
            return;
        }
        if let Some(times) = self.tallies.count_of_member("reading") {
            let name = &self.name;
            match reads {
                true => log::info!(
                    "{name}: outside the Raft group, connecting as a read-only client{times}"
                ),
                false => log::info!("{name}: connecting as a member of the Raft group{times}"),
            }
        }
        self.hang_up();
        self.sync_links();
        self.notify();
    }

    /// Logs why the vote is not withdrawn, if that is news.
    fn report_obstacle(&self, before: Option<&Obstacle>) {
        let Some(obstacle) = self.auto_vote.obstacle().filter(|now| Some(*now) != before) else {
            return;
        };
        if let Some(times) = self.tallies.count_of_member("not withdrawn") {
            log::warn!(
                "{}: this witness's vote is not needed, but cannot be withdrawn yet: {obstacle}. {}{times}",
                self.name,
                obstacle.remedy(&self.config.commands)
            );
        }
    }

    /// What an operator should know of a vote that is not wanted: how many data nodes there are,
    /// and when it is withdrawn or why it is not.
    pub(super) fn unwanted_vote(&self) -> Option<String> {
        let auto = &self.auto_vote;
        let data = auto
            .unwanted()
            .filter(|_| self.config.placement.vote == VotePolicy::Auto)?;
        let after = self.config.placement.vote_withdraws_after;
        let then = match (auto.obstacle(), auto.remaining(after, self.now)) {
            (Some(obstacle), _) => format!("not withdrawn yet: {obstacle}"),
            (None, Some(left)) => format!("withdrawn in {}", seconds(ms(left))),
            (None, None) => "to be withdrawn".into(),
        };
        Some(format!("{data} data nodes; {then}"))
    }
}

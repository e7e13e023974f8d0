//! Carries out `vote: auto` as `election::auto_vote` decides: looks at the group at
//! intervals, and asks its leader to remove or to add this witness.
//!
//! Outside the group the witness is a read-only client: it dials every member, as patronictl
//! does (spec 3.9), and the leader streams to it. So its log and store stay up to date, its
//! status shows the primary, and it lacks almost nothing when it is added again. Its answers
//! never count.

use std::rc::Rc;
use std::time::Duration;

use super::{Member, RebuildReason};
use crate::address::Address;
use crate::config::VotePolicy;
use crate::election::auto_vote::{Group, Obstacle, Settled, WithdrawalStep};
use crate::limits;
use crate::links::utility_client::{ask_for_change, ask_status};
use crate::raft::types::Members;
use crate::reactor::{Instant, Timer};
use crate::status::words::{ms, seconds};
use crate::wire::utility::{MemberTarget, MembersReply, StatusReply, UtilityRequest};

/// From one look at the group to the next while something is awaited.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// The same while nothing is.
const REST_PAUSE: Duration = Duration::from_secs(10);

impl Member {
    fn has_auto_vote(&self) -> bool {
        self.config.placement.vote == VotePolicy::Auto
    }

    /// Whether we only read, because the group does not count us.
    pub(super) fn reads_only(&self) -> bool {
        self.sockets.is_read_only.get()
    }

    /// The number of data members, if we have left the group because it wants no vote of
    /// ours.
    pub(super) fn withdrawn_beside(&self) -> Option<usize> {
        if !self.has_auto_vote() {
            return None;
        }
        let others = self.replica.borrow().others().count();
        let log = (self.is_member(&self.me), others);
        self.elector.auto_vote.borrow().withdrawn(log)
    }

    /// Looks at the group again and again, and does what follows.
    pub(super) async fn follow_rule(self: Rc<Self>) {
        loop {
            if !self.is_of_other_group() {
                self.look_at_group().await;
            }
            let rests = self.elector.auto_vote.borrow().is_at_rest();
            Timer::after(if rests { REST_PAUSE } else { LOOK_PAUSE }).await;
        }
    }

    async fn look_at_group(self: &Rc<Self>) {
        let leads = self.leadership.borrow().is_some();
        let found = match leads {
            true => Some((self.me.clone(), self.members())),
            false => self.find_leader(limits::STATUS_TIME_MAX).await,
        };
        let before = self.elector.auto_vote.borrow().obstacle().cloned();
        match found {
            Some((leader, reply)) => {
                self.on_members(&leader, &reply).await;
                self.read_from(&leader);
            }
            None => {
                let listed = self.reads_only() && self.is_listed_by_somebody().await;
                self.elector.auto_vote.borrow_mut().on_no_leader(listed);
            }
        }
        self.report_obstacle(before.as_ref());
        self.sync_reading();
    }

    /// Does what follows from the members that `leader` lists.
    async fn on_members(self: &Rc<Self>, leader: &Address, reply: &MembersReply) {
        self.read_members(leader, reply).await;
        let members: Members = reply.0.iter().map(|m| m.address.clone()).collect();
        let (auto, peers, me) = (&self.elector.auto_vote, &self.elector.peers, &self.me);
        if !members.contains(me) {
            let Some(asked) = self.ask_group(leader, reply).await else {
                return;
            };
            let group = Group::new(leader, members, &asked.statuses, &peers.borrow());
            let is_wanted = auto.borrow_mut().on_unlisted(&group, me, asked.commits);
            if is_wanted {
                self.ask_to_be_added(&asked).await;
            }
            return;
        }
        let group = Group::new(leader, members, &[], &peers.borrow());
        let is_unwanted = auto.borrow_mut().on_listed(&group, me);
        if is_unwanted {
            let settled = self.look_if_settled(reply, &group).await;
            let (after, now) = (self.config.placement.vote_withdraws_after, Instant::now());
            let step = auto.borrow_mut().on_settled(settled, me, after, now);
            self.take_step(step, leader).await;
        }
    }

    async fn take_step(&self, step: WithdrawalStep, leader: &Address) {
        match step {
            WithdrawalStep::Wait => {}
            WithdrawalStep::StepDown => {
                log::info!(
                    "{}: this witness's vote is not needed; no data node takes over leadership, so it stops leading",
                    self.name
                );
                self.report(RebuildReason::VoteWithheld);
            }
            WithdrawalStep::AskRemoval => {
                let data = self.elector.auto_vote.borrow().unwanted();
                log::info!(
                    "{}: this witness's vote is not needed beside {} data nodes; asking {leader} to remove it",
                    self.name,
                    data.unwrap_or_default()
                );
                let keys = self.keys.borrow().clone();
                let request = UtilityRequest::Remove(MemberTarget::Address(self.me.clone()));
                ask_for_change(leader, &keys, request, limits::MEMBERSHIP_TIME_MAX).await;
            }
        }
    }

    /// All that must stay the same until we are removed, or the obstacle.
    async fn look_if_settled(
        &self,
        reply: &MembersReply,
        group: &Group,
    ) -> Result<Settled, Obstacle> {
        let links = {
            let log = &self.replica.borrow().log;
            let members = [log.members(), log.members_at(log.commit())];
            let connection = |member: &Address| Some(self.connection(member)?.id.0);
            group.links(&self.me, members, connection)?
        };
        let asked = match group.leader == self.me {
            true => self.ask_group_as_leader(reply).await,
            false => self.ask_group(&group.leader, reply).await,
        };
        let asked = asked.ok_or(Obstacle::NoLeader)?;
        group.settled(&self.me, links, &asked)
    }

    /// Whether a member lists us: while nobody leads it may need our vote.
    async fn is_listed_by_somebody(&self) -> bool {
        let keys = self.keys.borrow().clone();
        for member in self.others() {
            let status = ask_status(&member, &keys, limits::STATUS_TIME_MAX).await;
            let lists = |s: &StatusReply| s.partners.iter().any(|p| p.address == self.me);
            if status.as_ref().is_ok_and(lists) {
                return true;
            }
        }
        false
    }

    /// We ask to be added, or our log shows that we were.
    pub(super) fn enter_group(self: &Rc<Self>) {
        self.elector.auto_vote.borrow_mut().enter_group();
        self.sync_reading();
    }

    /// Makes all connections anew if we have become a read-only client, or are one no more.
    fn sync_reading(self: &Rc<Self>) {
        let reads = self.elector.auto_vote.borrow().is_outside();
        if self.sockets.is_read_only.replace(reads) == reads {
            return;
        }
        if let Some(times) = self.counts.tallies.count_of_member("reading") {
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
        let auto = self.elector.auto_vote.borrow();
        let Some(obstacle) = auto.obstacle().filter(|now| Some(*now) != before) else {
            return;
        };
        if let Some(times) = self.counts.tallies.count_of_member("not withdrawn") {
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
        let auto = self.elector.auto_vote.borrow();
        let data = auto.unwanted().filter(|_| self.has_auto_vote())?;
        let after = self.config.placement.vote_withdraws_after;
        let then = match (auto.obstacle(), auto.remaining(after, Instant::now())) {
            (Some(obstacle), _) => format!("not withdrawn yet: {obstacle}"),
            (None, Some(left)) => format!("withdrawn in {}", seconds(ms(left))),
            (None, None) => "to be withdrawn".into(),
        };
        Some(format!("{data} data nodes; {then}"))
    }
}

//! `vote: auto`: leaves the Raft group when it does not need our vote, and rejoins when it does.
//!
//! The rule is that of Canonical's watcher: a witness votes while the number of data nodes is even
//! or less than three. The data nodes are all members that the leader lists, up or down, except us
//! and other witnesses.
//!
//! An unneeded vote is withdrawn only after the group has been stable for `vote_withdraws_after`:
//! the membership is unchanged, every member is connected and replies, and all follow one leader
//! that commits and is not us. Any interruption restarts the wait. The witness considers itself
//! outside only once its removal is committed, because no later leader can then need it for a
//! quorum (Raft dissertation, 4.1). When its vote is needed again, it asks to be added (S17, safe
//! joining), one membership change at a time (H17).
//!
//! If an operator removes us while our vote is needed, we do not rejoin (H16) until we are added
//! manually or restarted, or until our vote has become unnecessary and then necessary again.
//!
//! Outside the group, the witness dials every member as a read-only client, as patronictl does
//! (spec 3.9), and the leader replicates to it. Its log and key-value store stay current, so its
//! status shows the primary and it has little to catch up when it rejoins. Its replies never count
//! towards a quorum.
//!
//! Read `group` first, which evaluates one poll of the members. This file tracks the results over
//! time, and `tests` covers both.

mod group;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use pysyncobj::address::Address;

pub use self::group::{Blocker, Group, Settled};
use super::joining::GroupStatus;
use crate::config::VotePolicy;
use crate::member::{Member, RebuildReason};
use crate::raft::types::Members;
use crate::reactor::Instant;
use crate::util::format::{ms, seconds};

/// Returns `true` if a group with `data` data nodes needs a witness's vote.
const fn is_wanted(data: usize) -> bool {
    data < 3 || data.is_multiple_of(2)
}

/// The next step in leaving a group that does not need our vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WithdrawalStep {
    /// Poll the group again later.
    Wait,
    /// Ask the leader to remove us.
    AskRemoval,
    /// Step down, because no data node has taken over through a leadership transfer.
    StepDown,
}

/// Our membership according to the most recent report from a leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum VoteStage {
    /// We do not know whether we are a member: no leader has sent its member list since startup, or
    /// we may have been added since.
    #[default]
    Unknown,
    /// The leader lists us. `wanted` is `true` if the group needs our vote.
    Inside { wanted: bool },
    /// The leader's committed membership omits us. `by_operator` is `true` if an operator removed us
    /// while our vote was needed.
    Outside { by_operator: bool },
}

/// The state machine for `vote: auto`.
#[derive(Debug, Default)]
pub struct AutoVote {
    stage: VoteStage,
    /// The number of data nodes at the last poll.
    data: Option<usize>,
    /// The time since which the leader, term, members and connections have been unchanged, and
    /// their values.
    stable: Option<(Instant, Settled)>,
    /// `true` if we have asked to be removed and have not seen the outcome yet.
    asked: bool,
    blocker: Option<Blocker>,
}

impl AutoVote {
    /// Handles a leader's member list that includes us. Returns `true` if our vote is not needed;
    /// the caller then polls every member and passes the result to [`Self::on_settled`].
    fn on_listed(&mut self, group: &Group, me: &Address) -> bool {
        let data = group.data(me);
        let wanted = is_wanted(data);
        self.data = Some(data);
        self.stage = VoteStage::Inside { wanted };
        if wanted {
            self.asked = false;
            self.wait_for(None);
        }
        !wanted
    }

    /// Returns the next step in leaving the group, given the result of polling all members. The
    /// leader, term, members and connections must have been unchanged for the duration `after`.
    fn on_settled(
        &mut self,
        settled: Result<Settled, Blocker>,
        me: &Address,
        after: Duration,
        now: Instant,
    ) -> WithdrawalStep {
        let settled = match settled {
            Ok(settled) => settled,
            Err(blocker) => {
                self.wait_for(Some(blocker));
                return WithdrawalStep::Wait;
            }
        };
        if std::mem::take(&mut self.asked) {
            self.wait_for(Some(Blocker::NotDone(settled.led.0)));
            return WithdrawalStep::Wait;
        }
        let leads = settled.led.0 == *me;
        self.blocker = leads.then_some(Blocker::Leads);
        let since = match &self.stable {
            Some((since, before)) if *before == settled => *since,
            _ => now,
        };
        self.stable = Some((since, settled));
        if now.saturating_duration_since(since) < after {
            return WithdrawalStep::Wait;
        }
        self.stable = None;
        if leads {
            return WithdrawalStep::StepDown;
        }
        self.asked = true;
        WithdrawalStep::AskRemoval
    }

    /// Handles a leader's member list that omits us. `commits` is `true` if the leader has
    /// committed all entries that it had when it sent the list. Returns `true` if we should ask to
    /// be added, subject to the checks in `joining` (S17).
    fn on_unlisted(&mut self, group: &Group, me: &Address, commits: bool) -> bool {
        self.wait_for(None);
        if !commits {
            return false;
        }
        self.asked = false;
        let data = group.data(me);
        self.data = Some(data);
        let wanted = is_wanted(data);
        let by_operator = match self.stage {
            VoteStage::Unknown => false,
            VoteStage::Inside { wanted } => wanted,
            VoteStage::Outside { by_operator } => by_operator,
        };
        let by_operator = by_operator && wanted;
        self.stage = VoteStage::Outside { by_operator };
        wanted && !by_operator
    }

    /// Handles a poll that found no leader. If a member still lists us (`listed`), we stop being a
    /// read-only client, because it may need our vote.
    fn on_no_leader(&mut self, listed: bool) {
        self.asked = false;
        let unwanted = matches!(self.stage, VoteStage::Inside { wanted: false });
        self.wait_for(unwanted.then_some(Blocker::NoLeader));
        if listed && self.is_outside() {
            self.stage = VoteStage::Unknown;
        }
    }

    /// Stops assuming that we are outside the group, because we are asking to be added or our log
    /// shows that we were.
    fn enter_group(&mut self) {
        if self.is_outside() {
            self.stage = VoteStage::Unknown;
        }
    }

    fn wait_for(&mut self, blocker: Option<Blocker>) {
        self.stable = None;
        self.blocker = blocker;
    }

    /// Returns `true` if we are known to be outside the group, and so act as a read-only client.
    fn is_outside(&self) -> bool {
        matches!(self.stage, VoteStage::Outside { .. })
    }

    /// Returns `true` if our membership is known and no request to add or remove us is pending.
    pub fn is_at_rest(&self) -> bool {
        !self.asked
            && match self.stage {
                VoteStage::Unknown => false,
                VoteStage::Inside { .. } => true,
                VoteStage::Outside { by_operator } => {
                    by_operator || !self.data.is_none_or(is_wanted)
                }
            }
    }

    /// Returns the number of data nodes if we are outside the group and it does not need our vote.
    /// `log` is the fallback until a leader has reported: whether our own log lists us, and how
    /// many other members it lists.
    pub fn withdrawn(&self, log: (bool, usize)) -> Option<usize> {
        let (listed, others) = log;
        let data = match self.stage {
            VoteStage::Outside { .. } => self.data?,
            VoteStage::Unknown if !listed => self.data.unwrap_or(others),
            _ => return None,
        };
        (!is_wanted(data)).then_some(data)
    }

    /// Returns the number of data nodes if we are still a member but our vote is not needed.
    fn unwanted(&self) -> Option<usize> {
        match self.stage {
            VoteStage::Inside { wanted: false } => self.data,
            _ => None,
        }
    }

    /// Returns why we cannot leave the group yet, although it does not need our vote.
    pub fn blocker(&self) -> Option<&Blocker> {
        self.blocker.as_ref()
    }

    /// Returns how much longer the leader, members and connections must stay unchanged before we
    /// leave the group, or `None` if that wait has not begun.
    fn remaining(&self, after: Duration, now: Instant) -> Option<Duration> {
        let (since, _) = self.stable.as_ref()?;
        Some(after.saturating_sub(now.saturating_duration_since(*since)))
    }
}

impl Member {
    /// Returns `true` if we are outside the group and connect as a read-only client.
    pub(crate) fn reads_only(&self) -> bool {
        self.reads_only
    }

    pub(crate) fn auto_vote(&self) -> &AutoVote {
        &self.auto_vote
    }

    /// Handles a poll that found no leader. `is_listed` is `true` if a member lists us and so may
    /// need our vote.
    pub(crate) fn on_leaderless_group(&mut self, is_listed: bool) {
        self.auto_vote.on_no_leader(is_listed);
    }

    /// Handles a leader's member list that omits us. Returns `true` if we should ask to be added.
    pub(crate) fn on_unlisted(&mut self, members: Members, asked: &GroupStatus) -> bool {
        let group = Group::new(&asked.leader, members, &asked.statuses, &self.peers);
        self.auto_vote.on_unlisted(&group, &self.me, asked.commits)
    }

    /// Handles a leader's member list that includes us. Returns the group if it does not need our
    /// vote.
    pub(crate) fn on_listed(&mut self, leader: &Address, members: Members) -> Option<Group> {
        let group = Group::new(leader, members, &[], &self.peers);
        self.auto_vote.on_listed(&group, &self.me).then_some(group)
    }

    /// Returns the IDs of our connections to the members, which reveal any reconnection while we
    /// wait to leave the group, or the reason why we cannot leave.
    pub(crate) fn links_to(&self, group: &Group) -> Result<BTreeMap<Address, u64>, Blocker> {
        let log = &self.local.borrow().log;
        let members = [log.members(), log.members_at(log.commit())];
        group.links(&self.me, members, |member| {
            Some(self.connection(member)?.id.0)
        })
    }

    /// Handles the result of polling all members. Returns `true` if the driver should now ask the
    /// leader to remove us.
    pub(crate) fn on_settled(
        &mut self,
        leader: &Address,
        settled: Result<Settled, Blocker>,
    ) -> bool {
        let after = self.config.placement.vote_withdraws_after;
        match self
            .auto_vote
            .on_settled(settled, &self.me, after, self.now)
        {
            WithdrawalStep::Wait => false,
            WithdrawalStep::StepDown => {
                log::info!(
                    "{}: this witness's vote is not needed (vote: auto); stepping down as Raft leader, because no server has taken over",
                    self.name
                );
                self.report(RebuildReason::VoteWithheld);
                false
            }
            WithdrawalStep::AskRemoval => {
                log::info!(
                    "{}: this witness's vote is not needed with {} servers (vote: auto); asking {leader} to remove it from the Raft group",
                    self.name,
                    self.auto_vote.unwanted().unwrap_or_default()
                );
                true
            }
        }
    }

    /// Completes a poll of the group: logs why we cannot leave it, unless the reason is still
    /// `before`, and switches between member and read-only client if necessary.
    pub(crate) fn end_group_poll(&mut self, before: Option<&Blocker>) {
        self.report_blocker(before);
        self.sync_reading();
    }

    /// Stops being a read-only client, because we are asking to be added or our log shows that we
    /// were.
    pub(super) fn enter_group(&mut self) {
        self.auto_vote.enter_group();
        self.sync_reading();
    }

    /// Reopens all connections if we have switched between member and read-only client.
    fn sync_reading(&mut self) {
        let reads = self.auto_vote.is_outside();
        if mem::replace(&mut self.reads_only, reads) == reads {
            return;
        }
        if let Some(times) = self.throttles.count_of_member("reading") {
            let name = &self.name;
            if reads {
                log::info!(
                    "{name}: outside the Raft group, connecting as a read-only client{times}"
                )
            } else {
                log::info!("{name}: connecting as a member of the Raft group{times}")
            }
        }
        self.hang_up();
        self.sync_links();
        self.notify();
    }

    /// Logs why we cannot leave the group yet, if the reason differs from `before`.
    fn report_blocker(&self, before: Option<&Blocker>) {
        let Some(blocker) = self.auto_vote.blocker().filter(|now| Some(*now) != before) else {
            return;
        };
        if let Some(times) = self.throttles.count_of_member("not withdrawn") {
            log::warn!(
                "{}: this witness's vote is not needed (vote: auto), but it cannot leave the Raft group yet: {blocker}. {}{times}",
                self.name,
                blocker.remedy(&self.config.commands)
            );
        }
    }

    /// Describes an unneeded vote for the status: the number of data nodes, and either the time
    /// until we leave the group or the reason why we cannot.
    pub(in crate::member) fn unwanted_vote(&self) -> Option<String> {
        let auto = &self.auto_vote;
        let data = auto
            .unwanted()
            .filter(|_| self.config.placement.vote == VotePolicy::Auto)?;
        let after = self.config.placement.vote_withdraws_after;
        let then = match (auto.blocker(), auto.remaining(after, self.now)) {
            (Some(blocker), _) => format!("cannot leave the Raft group yet: {blocker}"),
            (None, Some(left)) => format!("leaves the Raft group in {}", seconds(ms(left))),
            (None, None) => "will leave the Raft group".into(),
        };
        Some(format!("{data} servers; {then}"))
    }
}

#[cfg(test)]
mod tests;

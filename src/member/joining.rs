//! Joins the group as `election::joining` decides (S17): looks at its members, and asks to
//! be added.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::parts::InitialState;
use super::{Member, RebuildReason};
use crate::address::Address;
use crate::bugs::{Bug, planted};
use crate::config::VotePolicy;
use crate::election::joining::{
    GroupStatus, JoinObstacle, JoinStep, has_committed, obstacle, second_witness,
};
use crate::election::leader_search::LeaderSearch;
use crate::election::removal::{Removal, RemovalSearch};
use crate::ids::{LogIndex, Term};
use crate::limits;
use crate::links::utility_client::{
    NoReply, ask_for_change, ask_log_end, ask_members, ask_status, read_log,
};
use crate::reactor::Timer;
use crate::wire::utility::{MemberStatus, MemberTarget, MembersReply, UtilityRequest};

/// From one look at the group to the next.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// How often a member looks whether it still hears a leader.
const WATCH_PAUSE: Duration = Duration::from_secs(5);

/// How often a leader is asked whether it has committed what it held.
const COMMIT_LOOKS: u32 = 10;

/// From one of these questions to the next.
const COMMIT_PAUSE: Duration = Duration::from_millis(100);

impl Member {
    /// Becomes a member of the group: looks at it, and asks to be added until we are (H20). With
    /// `vote: auto` it does so whenever its vote is wanted. A witness that was removed while it ran
    /// does not ask, nor does one that never votes: it would count towards every majority.
    pub(super) async fn join(self: Rc<Self>) {
        if self.config.partner_addrs.is_empty() {
            return;
        }
        match self.config.placement.vote {
            VotePolicy::Always => self.stay_member().await,
            VotePolicy::Auto => Box::pin(self.follow_rule()).await,
            VotePolicy::Never => {}
        }
    }

    /// Joins, and looks again whenever no leader is heard: the group may have lost our `add`.
    async fn stay_member(self: Rc<Self>) {
        loop {
            // Boxed: this task nearly always sleeps.
            Box::pin(self.join_once()).await;
            Timer::some_time_after(WATCH_PAUSE).await;
            while self.known_leader().is_some() || self.own_state().is_withdrawn() {
                Timer::some_time_after(WATCH_PAUSE).await;
            }
        }
    }

    /// Asks until a leader lists us and that is committed, or we turn out to have been removed.
    async fn join_once(self: &Rc<Self>) {
        while self.leadership.borrow().is_none() {
            let found = match self.is_of_other_group() {
                true => None,
                false => self.find_leader(limits::STATUS_TIME_MAX).await,
            };
            if let Some((leader, reply)) = found {
                self.read_members(&leader, &reply).await;
                let (listed, committed) = (self.is_in(&reply), self.is_member_as_committed());
                let joining = &self.elector.joining;
                let next = joining.borrow_mut().on_members(listed, committed);
                match next {
                    JoinStep::End => return self.note_obstacle(None),
                    JoinStep::Wait => {}
                    JoinStep::Search => self.search_removal(&leader).await,
                    JoinStep::Ask => {
                        if let Some(group) = self.ask_group(&leader, &reply).await {
                            self.ask_to_be_added(&group).await;
                        }
                    }
                }
            }
            Timer::after(LOOK_PAUSE).await;
        }
    }

    /// Looks for our removal: in our own log, or else in the leader's.
    async fn search_removal(&self, leader: &Address) {
        let (keys, commit) = (
            self.keys.borrow().clone(),
            self.replica.borrow().log.commit(),
        );
        let search = RefCell::new(RemovalSearch::new(&self.me, commit));
        let on_append = |append: &_| search.borrow_mut().on_append(append).map_continue(Some);
        let found = match self.is_member_as_committed() {
            true => read_log(leader, &keys, limits::MEMBERSHIP_TIME_MAX, on_append).await,
            false => Ok(Removal::Made),
        };
        let Ok(removal) = found else { return };
        self.elector.joining.borrow_mut().on_search(removal);
        let name = &self.name;
        match removal {
            Removal::Made => log::warn!("{name}: the group of {leader} has removed this witness"),
            Removal::Pending => {}
            Removal::Absent => log::warn!(
                "{name}: the group of {leader} has not removed this witness, but has lost its add"
            ),
        }
    }

    fn is_in(&self, reply: &MembersReply) -> bool {
        reply.0.iter().any(|member| member.address == self.me)
    }

    /// The member that says itself that it leads, and whom it lists.
    pub(super) async fn find_leader(&self, limit: Duration) -> Option<(Address, MembersReply)> {
        let keys = self.keys.borrow().clone();
        let mut search = {
            let (own, replica) = (self.own_state(), self.replica.borrow());
            let (members, partners) = (replica.log.members(), &self.config.partner_addrs);
            LeaderSearch::new(&self.me, own, members, partners)
        };
        while let Some(node) = search.ask() {
            let reply = ask_members(&node, &keys, limit).await;
            self.note_responder(&node, reply.as_ref().err());
            let Ok(reply) = reply else { continue };
            if search.on_members(&reply) {
                return Some((node, reply));
            }
        }
        None
    }

    /// Takes the first answer of a leader for the members with which we begin
    /// (S7 c), if our log is still empty. Whoever starts the next engine saves them before.
    pub(super) async fn read_members(&self, leader: &Address, reply: &MembersReply) {
        if !self.own_state().has_yet_to_begin() {
            return;
        }
        let listed = self.is_in(reply);
        let end = if listed {
            LogIndex::FIRST
        } else {
            let keys = self.keys.borrow().clone();
            // Asked after the answer: it can only lie beyond the end as it was.
            match ask_log_end(leader, &keys, limits::STATUS_TIME_MAX).await {
                Ok((_, end)) => end,
                Err(_) => return,
            }
        };
        let eligibility = &self.elector.eligibility;
        // `true`: it leads, or we would not have asked for its members.
        let is_first = eligibility.borrow_mut().on_members(true, listed, end);
        if !is_first {
            return;
        }
        self.elector.joining.borrow_mut().on_first_members(listed);
        let members = reply.0.iter().map(|member| member.address.clone());
        *self.machinery.initial_state.borrow_mut() = Some(InitialState::Members(members.collect()));
        if self.machinery.engine.borrow().is_some() {
            self.report(RebuildReason::NewInitialState);
        }
    }

    /// Asks the leader to add us, unless the group has shown an obstacle.
    pub(super) async fn ask_to_be_added(self: &Rc<Self>, group: &GroupStatus) {
        let acknowledges = !self.is_recovering() || self.elector.eligibility.borrow().is_unlisted();
        let is_witness = self.config.etcd3.is_none();
        let second = || second_witness(group).filter(|_| is_witness);
        let obstacle = obstacle(group, &self.me, acknowledges).or_else(second);
        let clear = obstacle.is_none();
        self.note_obstacle(obstacle);
        if !clear || self.machinery.initial_state.borrow().is_some() {
            return;
        }
        let leader = &group.leader;
        log::info!("{}: asking {leader} to add this witness", self.name);
        self.elector.joining.borrow_mut().asks();
        self.enter_group();
        let keys = self.keys.borrow().clone();
        let request = UtilityRequest::Add(MemberTarget::Address(self.me.clone()));
        ask_for_change(leader, &keys, request, limits::MEMBERSHIP_TIME_MAX).await;
    }

    /// Asks the leader whether it commits, and every member how it is.
    pub(super) async fn ask_group(
        &self,
        leader: &Address,
        reply: &MembersReply,
    ) -> Option<GroupStatus> {
        let keys = self.keys.borrow().clone();
        let (term, end) = ask_log_end(leader, &keys, limits::STATUS_TIME_MAX)
            .await
            .ok()?;
        let (mut commits, mut last) = (false, None);
        for _ in 0..COMMIT_LOOKS {
            let status = ask_status(leader, &keys, limits::STATUS_TIME_MAX)
                .await
                .ok()?;
            commits = has_committed(&status, term, end)?;
            last = Some(status);
            if commits {
                break;
            }
            Timer::after(COMMIT_PAUSE).await;
        }
        let mut group = self.ask_others(leader, term, reply).await;
        group.commits = commits;
        group.statuses.extend(last);
        Some(group)
    }

    /// The same as [`Self::ask_group`] while we lead ourselves.
    pub(super) async fn ask_group_as_leader(&self, reply: &MembersReply) -> Option<GroupStatus> {
        let term = self.leading_term()?;
        let end = self.replica.borrow().log.last().index;
        let mut group = self.ask_others(&self.me, term, reply).await;
        group.commits = self.replica.borrow().log.commit() >= end;
        Some(group)
    }

    /// Asks all members but the leader how they are, until one does not answer.
    async fn ask_others(&self, leader: &Address, term: Term, reply: &MembersReply) -> GroupStatus {
        let members = reply.0.iter().map(|member| member.address.clone());
        let mut group = GroupStatus {
            leader: leader.clone(),
            term,
            commits: false,
            members: members.collect(),
            statuses: Vec::new(),
            silent: None,
        };
        for MemberStatus { address, .. } in &reply.0 {
            if address == leader || *address == self.me {
                continue;
            }
            match self.ask_peer(address, limits::STATUS_TIME_MAX).await {
                Ok(status) => group.statuses.push(status),
                Err(_) if planted(Bug::JoinsWithoutAll) => {}
                Err(error) => {
                    let other = match error {
                        NoReply::AnotherNode(other) => other,
                        _ => None,
                    };
                    group.silent = Some((address.clone(), other));
                    break;
                }
            }
        }
        group
    }

    /// Keeps why we do not ask, and logs what changed.
    fn note_obstacle(&self, obstacle: Option<JoinObstacle>) {
        let mut joining = self.elector.joining.borrow_mut();
        if joining.note_obstacle(obstacle)
            && let Some(obstacle) = joining.obstacle()
        {
            log::error!(
                "{}: not asking to be added: {obstacle}. {}",
                self.name,
                obstacle.remedy(&self.config.commands)
            );
        }
    }

    /// Whether to dial members.
    pub(super) fn may_dial(&self) -> bool {
        let joining = self.elector.joining.borrow();
        joining.may_dial(self.is_member(&self.me), self.reads_only())
    }
}

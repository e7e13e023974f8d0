//! Queries the Raft group's membership, and asks the leader to add this witness when `Member`
//! decides to (S17, safe joining).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term};
use pysyncobj::utility::{MemberStatus, MemberTarget, MembersReply, UtilityRequest};

use super::Driver;
use crate::config::VotePolicy;
use crate::member::Member;
use crate::member::membership::joining::{GroupStatus, JoinStep, has_committed};
use crate::member::membership::removal::{Removal, RemovalSearch};
use crate::raft::types::Members;
use crate::reactor::Timer;
use crate::transport::utility_client::{
    NoReply, ask_for_change, ask_log_end, ask_members, ask_status, read_log,
};
use crate::util::bugs::{Bug, planted};
use crate::util::limits;

/// Interval between membership queries while joining.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a member that has joined checks that it still has a leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How many times we poll the leader's `status` to see it commit its last entry, before we conclude
/// that it is not committing.
const COMMIT_POLLS_MAX: u32 = 10;

/// Interval between polls of the leader's commit index.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the addresses in a `members` reply.
pub(super) fn listed(reply: &MembersReply) -> Members {
    reply
        .0
        .iter()
        .map(|member| member.address.clone())
        .collect()
}

impl Driver {
    /// Joins the Raft group, repeating the `add` request until it takes effect (H20). With
    /// `vote: auto`, joins whenever the group needs our vote.
    ///
    /// A witness that was removed while running does not ask to be added. Nor does one with
    /// `vote: never`, because it would count towards the quorum size without ever voting.
    pub(super) async fn join(self: Rc<Self>) {
        if self.config.partner_addrs.is_empty() {
            return;
        }
        match self.config.placement.vote {
            VotePolicy::Always => self.stay_member().await,
            VotePolicy::Auto => Box::pin(self.run_auto_vote()).await,
            VotePolicy::Never => {}
        }
    }

    /// Joins the group, and rechecks our membership whenever we have no leader, because the group
    /// may have lost our `add` entry.
    async fn stay_member(self: Rc<Self>) {
        loop {
            // Boxed to keep this mostly idle task small.
            Box::pin(self.join_once()).await;
            Timer::some_time_after(LEADER_CHECK_INTERVAL).await;
            while !self.ask(Member::misses_leader) {
                Timer::some_time_after(LEADER_CHECK_INTERVAL).await;
            }
        }
    }

    /// Tries to join until our membership is committed, or until we learn that we were removed.
    async fn join_once(&self) {
        while !self.ask(Member::leads) {
            if !self.ask(|it| it.is_of_other_group() || it.is_replaced())
                && let Some((leader, reply)) = self.find_leader(limits::STATUS_TIME_MAX).await
            {
                self.read_members_if_engine_runs(&leader, &reply).await;
                match self.tell(|it| it.join_step(listed(&reply).contains(&self.me))) {
                    JoinStep::End => return,
                    JoinStep::Wait => {}
                    JoinStep::Search => self.search_removal(&leader).await,
                    JoinStep::Ask => {
                        if let Some(group) = self.ask_group(&leader, &reply).await {
                            self.ask_to_be_added(&group).await;
                        }
                    }
                }
            }
            Timer::after(POLL_INTERVAL).await;
        }
    }

    /// Searches for an entry that removed this member, first in our log and then in the leader's.
    async fn search_removal(&self, leader: &Address) {
        let (keys, commit) = self.ask(|it| (it.keys(), it.commit()));
        let search = RefCell::new(RemovalSearch::new(&self.me, commit));
        let on_append = |append: &_| search.borrow_mut().on_append(append).map_continue(Some);
        let found = if self.ask(Member::is_member_as_committed) {
            read_log(leader, &keys, limits::MEMBERSHIP_TIME_MAX, on_append).await
        } else {
            Ok(Removal::Made)
        };
        if let Ok(removal) = found {
            self.tell(|it| it.on_removal(leader, removal));
        }
    }

    /// Finds the member that reports itself as leader. Returns its address and its member list.
    pub(super) async fn find_leader(&self, limit: Duration) -> Option<(Address, MembersReply)> {
        let (keys, mut search) = self.ask(|it| (it.keys(), it.leader_search()));
        while let Some(node) = search.ask() {
            if self.ask(|it| it.is_of_other_generation(&node)) {
                continue;
            }
            let reply = ask_members(&node, &keys, limit).await;
            self.tell(|it| it.note_responder(&node, reply.as_ref().err()));
            let Ok(reply) = reply else { continue };
            if search.on_members(&reply) {
                return Some((node, reply));
            }
        }
        None
    }

    /// Adopts the leader's member list as our initial membership if our log is still empty (S7 c,
    /// voter eligibility).
    pub(super) async fn read_members(&self, leader: &Address, reply: &MembersReply) {
        if !self.awaits_initial_members() {
            return;
        }
        let (members, had_engine) = (listed(reply), self.ask(Member::has_engine));
        let end = if members.contains(&self.me) {
            Ok(LogIndex::FIRST)
        } else {
            // Request the leader's last log index after its member list, so that the index is an
            // upper bound of where the log ended when the list omitted us.
            let keys = self.ask(Member::keys);
            ask_log_end(leader, &keys, limits::STATUS_TIME_MAX)
                .await
                .map(|(_, end)| end)
        };
        if let Ok(end) = end
            && self.ask(Member::has_engine) == had_engine
        {
            self.tell(|it| it.on_first_members(members, end));
        }
    }

    /// Adopts the leader's member list for an empty log, unless the engine (openraft) is
    /// restarting. `reply` could then describe the cluster of a log that we have just archived as
    /// obsolete (S13, stale logs), so the restart requests its own list.
    pub(super) async fn read_members_if_engine_runs(&self, leader: &Address, reply: &MembersReply) {
        if self.ask(Member::has_engine) {
            self.read_members(leader, reply).await;
        }
    }

    /// Asks the leader to add us, unless the status of `group` makes joining unsafe.
    pub(super) async fn ask_to_be_added(&self, group: &GroupStatus) {
        if self.tell(|it| it.asks_to_be_added(group)) {
            self.ask_for(UtilityRequest::Add, &group.leader).await;
        }
    }

    /// Sends the leader an `add` or `remove` request for our own address.
    pub(super) async fn ask_for(
        &self,
        change: fn(MemberTarget) -> UtilityRequest,
        leader: &Address,
    ) {
        let (keys, request) = (
            self.ask(Member::keys),
            change(MemberTarget::Address(self.me.clone())),
        );
        ask_for_change(leader, &keys, request, limits::MEMBERSHIP_TIME_MAX).await;
    }

    /// Collects the members' `status`, and checks that the leader is committing entries.
    pub(super) async fn ask_group(
        &self,
        leader: &Address,
        reply: &MembersReply,
    ) -> Option<GroupStatus> {
        let keys = self.ask(Member::keys);
        let (term, end) = ask_log_end(leader, &keys, limits::STATUS_TIME_MAX)
            .await
            .ok()?;
        let (mut commits, mut last) = (false, None);
        for _ in 0..COMMIT_POLLS_MAX {
            let status = ask_status(leader, &keys, limits::STATUS_TIME_MAX)
                .await
                .ok()?;
            commits = has_committed(&status, term, end)?;
            last = Some(status);
            if commits {
                break;
            }
            Timer::after(COMMIT_POLL_INTERVAL).await;
        }
        let mut group = self.ask_others(leader, term, reply).await;
        group.commits = commits;
        group.statuses.extend(last);
        Some(group)
    }

    /// As leader, collects the other members' `status` and checks that our last entry is committed.
    pub(super) async fn ask_group_as_leader(&self, reply: &MembersReply) -> Option<GroupStatus> {
        let term = self.leading_term()?;
        let end = self.ask(Member::last_entry).index;
        let mut group = self.ask_others(&self.me, term, reply).await;
        group.commits = self.ask(Member::commit) >= end;
        Some(group)
    }

    /// Requests `status` from each peer except the leader. Stops at the first that does not reply.
    async fn ask_others(&self, leader: &Address, term: Term, reply: &MembersReply) -> GroupStatus {
        let mut group = GroupStatus {
            leader: leader.clone(),
            term,
            commits: false,
            members: reply.0.iter().map(|it| it.address.clone()).collect(),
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
}

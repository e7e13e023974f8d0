//! Joins the Raft group without reducing its availability (S17, safe joining).
//!
//! A member that is down still counts towards the quorum size. So a witness asks to be added only
//! while every member replies and the leader commits. If a member does not reply, the witness logs
//! its address and the remedies.

use std::fmt;
use std::mem;

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term, majority_of};
use pysyncobj::utility::{NodeState, StatusReply};

use super::leader_search::LeaderSearch;
use super::removal::Removal;
use crate::config::Commands;
use crate::failover::Remedy;
use crate::member::state::InitialState;
use crate::member::{Member, RebuildReason};
use crate::raft::types::Members;

/// The result of polling the leader and the other members before we join or leave the group.
#[derive(Debug, Clone)]
pub struct GroupStatus {
    /// The leader, as confirmed by its own reply.
    pub leader: Address,
    /// The leader's term.
    pub term: Term,
    /// `true` if the leader has committed all entries that it had when we began to poll the group.
    pub commits: bool,
    /// The membership according to the leader.
    pub members: Vec<Address>,
    /// The other members' `status` replies, up to the first member that did not reply.
    pub statuses: Vec<StatusReply>,
    /// The first member that did not reply, and the node that replied at its address instead, if
    /// any.
    pub silent: Option<(Address, Option<Address>)>,
}

/// Returns whether the sender of `status` has committed up to `end`, or `None` if it is no longer
/// the leader of `term`.
pub fn has_committed(status: &StatusReply, term: Term, end: LogIndex) -> Option<bool> {
    let leads = status.state == NodeState::Leader && status.raft_term == term;
    leads.then(|| status.commit_idx >= end.get())
}

/// A reason not to ask the leader to add us.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinBlocker {
    /// A member does not reply to `status`.
    Silent {
        /// The member that does not reply.
        member: Address,
        /// The node that replies at the member's address instead, if any.
        other: Option<Address>,
        /// `true` if the member's address leads to this witness.
        ourselves: bool,
        /// The current leader.
        leader: Address,
    },
    /// The leader is not committing entries.
    NotCommitting {
        /// The current leader.
        leader: Address,
    },
    /// Committing our `add` entry would need our own acknowledgement, which we must withhold while
    /// we recover from lost state.
    NeedsUs {
        /// The current leader.
        leader: Address,
    },
    /// One member of our group now leads a group of its own. Our `add` entry would make its quorum
    /// depend on us, while we may follow the others, or overwrite its log with ours.
    SplitOff {
        /// The only member of that group.
        leader: Address,
    },
    /// The group already has a running witness.
    SecondWitness {
        /// The existing witness.
        first: Address,
        /// The current leader.
        leader: Address,
    },
}

/// Returns the reason not to ask to be added, or `None` if joining is safe. `acknowledges` is
/// `true` if we may acknowledge our own `add` entry (S7 c, voter eligibility).
pub fn blocker(group: &GroupStatus, me: &Address, acknowledges: bool) -> Option<JoinBlocker> {
    let leader = group.leader.clone();
    if let Some((member, other)) = &group.silent {
        if other.is_none() && !could_commit_removal(group) {
            return Some(JoinBlocker::NotCommitting { leader });
        }
        return Some(JoinBlocker::Silent {
            member: member.clone(),
            ourselves: other.as_ref() == Some(me),
            other: other.clone(),
            leader,
        });
    }
    if !group.commits {
        return Some(JoinBlocker::NotCommitting { leader });
    }
    // The `add` entry needs a majority of the enlarged group. Only a single-member group cannot
    // reach that without us.
    let with_us = group.members.len().saturating_add(1);
    let needs_us = group.members.len() < majority_of(with_us);
    (needs_us && !acknowledges).then_some(JoinBlocker::NeedsUs { leader })
}

/// Returns `false` if the leader reports too few connected members to commit the removal of one.
fn could_commit_removal(group: &GroupStatus) -> bool {
    let needed = majority_of(group.members.len().saturating_sub(1));
    let is_leader = |status: &&StatusReply| status.this.as_ref() == Some(&group.leader);
    group.statuses.iter().find(is_leader).is_none_or(|status| {
        let connected = status.partners.iter().filter(|partner| partner.connected);
        status.has_quorum || connected.count().saturating_add(1) >= needed
    })
}

/// Returns a reason not to join if the leader is alone, and our log has further members, the `others`.
fn split_off(group: &GroupStatus, others: &[Address]) -> Option<JoinBlocker> {
    let leader = group.leader.clone();
    let is_split = group.members.len() == 1 && others.iter().any(|it| *it != leader);
    is_split.then_some(JoinBlocker::SplitOff { leader })
}

/// Returns a reason not to join if the data nodes already have a witness, because a second one
/// would only increase the quorum. An operator who wants both can add the second manually.
fn second_witness(group: &GroupStatus) -> Option<JoinBlocker> {
    let first = group.statuses.iter().find(|it| it.is_of_witness())?;
    let has_data_node = group.statuses.iter().any(|it| !it.is_of_witness());
    let (first, leader) = (first.this.clone()?, group.leader.clone());
    has_data_node.then_some(JoinBlocker::SecondWitness { first, leader })
}

impl fmt::Display for JoinBlocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silent {
                member,
                ourselves: true,
                ..
            } => write!(
                f,
                "the Raft group lists the member {member}, which is another address of this host"
            ),
            Self::Silent {
                member,
                other: Some(other),
                ..
            } => write!(
                f,
                "the Raft group lists the member {member}, but {other} answers at that address"
            ),
            Self::Silent { member, .. } => {
                write!(
                    f,
                    "the Raft group lists the member {member}, which does not answer"
                )
            }
            Self::SecondWitness { first, .. } => {
                write!(f, "the group has a witness already, {first}")
            }
            Self::SplitOff { leader } => {
                write!(
                    f,
                    "{leader} has left this Raft group, and leads one of its own"
                )
            }
            Self::NotCommitting { leader } => {
                write!(f, "the Raft leader {leader} cannot commit entries")
            }
            Self::NeedsUs { leader } => write!(
                f,
                "the Raft leader {leader} would need this member for a quorum, but this member cannot vote yet"
            ),
        }
    }
}

impl JoinBlocker {
    /// Returns the action with which the operator can unblock the join.
    pub fn remedy(&self, commands: &Commands) -> Remedy {
        let subject = commands.subject();
        let (advice, step) = match self {
            Self::Silent {
                member,
                ourselves: true,
                ..
            } => (
                format!("Set self_addr to {member} and restart {subject}"),
                None,
            ),
            Self::Silent { member, leader, .. } => (
                format!(
                    "If {subject} is meant to be {member}, set self_addr to it and restart; if {member} is down, start it; if it is lost permanently, "
                ),
                Some(commands.remove_from(leader.as_str(), member.as_str())),
            ),
            Self::SecondWitness { first, leader } => (
                format!(
                    "A cluster needs only one witness, so shut this one down. If it replaces {first}, shut that one down permanently instead; this status then shows how to remove it. Only if both must vote, "
                ),
                Some(commands.add_to(leader.as_str())),
            ),
            Self::SplitOff { leader } => (
                format!(
                    "If {leader} has the right primary, keep Patroni on the other servers stopped, and see pg-witness help recovery. To join its group, "
                ),
                Some(commands.reset()),
            ),
            Self::NotCommitting { .. } => ("Start the other servers".into(), None),
            Self::NeedsUs { .. } => (
                "To discard this member's Raft state and join again, ".into(),
                Some(commands.reset()),
            ),
        };
        Remedy::new(&advice, step)
    }
}

/// The next step in joining, after the leader has reported its membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinStep {
    /// Stop: we are a committed member, or were removed while this process was running (H16).
    End,
    /// Check again later: the leader lists us, but our `add` entry is not committed here yet.
    Wait,
    /// Ask to be added, unless there is a `JoinBlocker`.
    Ask,
    /// Search the leader's log for our removal: we were a member and are no longer listed.
    Search,
}

/// Our progress in joining the Raft group.
#[derive(Debug, Default)]
pub struct Joining {
    /// `true` if the leader's last member list omitted us and we have not asked to be added since.
    unlisted: bool,
    /// `true` if we have followed a leader as a voting member since process start. If the group
    /// omits us after that, we may have been removed.
    followed: bool,
    /// `true` if we were removed and no leader has listed us since.
    removed: bool,
    /// The current reason not to ask to be added.
    blocker: Option<JoinBlocker>,
}

impl Joining {
    /// Records contact with a leader. `counts` is `true` if we may acknowledge appends, and
    /// `is_member` if the committed membership includes us. A node that was never a committed
    /// member cannot have been removed (H16).
    pub fn hears_leader(&mut self, counts: bool, is_member: bool) {
        self.followed |= counts && is_member;
    }

    /// Returns `true` if we have followed a leader as a voting member since process start.
    pub fn has_followed(&self) -> bool {
        self.followed
    }

    /// Returns the next step in joining. `listed` is `true` if the leader's membership includes us,
    /// and `committed` if our own committed membership does.
    fn on_members(&mut self, listed: bool, committed: bool) -> JoinStep {
        self.unlisted = !listed && (self.unlisted || !self.followed);
        self.removed &= !listed;
        match (listed, committed) {
            (true, true) => JoinStep::End,
            (true, false) => JoinStep::Wait,
            (false, _) if self.removed => JoinStep::End,
            (false, _) if self.followed => JoinStep::Search,
            (false, _) => JoinStep::Ask,
        }
    }

    /// Records the result of searching the leader's log for our removal.
    fn on_search(&mut self, removal: Removal) {
        match removal {
            Removal::Made => self.removed = true,
            Removal::Pending => {}
            Removal::Absent => self.followed = false,
        }
    }

    /// Decides whether to dial the members, once a leader first reports the membership while our
    /// log is empty. If it omits us, we dial only if we were a voter before our log was archived,
    /// so that an operator can add us back.
    fn on_first_members(&mut self, listed: bool) {
        self.unlisted = !listed && !self.followed;
    }

    /// Enables dialling once we ask to be added: the leader may need our acknowledgement, and we
    /// may be the side that must connect.
    fn asks(&mut self) {
        self.unlisted = false;
    }

    /// Returns `true` if we should dial the members. A group that has never listed us would only
    /// close the connection. A member that was removed while running keeps dialling, because it may
    /// be added back, and read-only clients are always accepted.
    pub fn may_dial(&self, is_member: bool, reads_only: bool) -> bool {
        is_member || reads_only || !self.unlisted
    }

    /// Stores the reason not to ask to be added. Returns `true` if it changed.
    fn note_blocker(&mut self, blocker: Option<JoinBlocker>) -> bool {
        let is_new = self.blocker != blocker;
        self.blocker = blocker;
        is_new
    }

    /// Returns the current reason not to ask to be added.
    pub fn blocker(&self) -> Option<&JoinBlocker> {
        self.blocker.as_ref()
    }
}

impl Member {
    /// Starts a search for the leader among the known members and partners.
    pub(crate) fn leader_search(&self) -> LeaderSearch {
        let (local, partners) = (self.local.borrow(), &self.config.partner_addrs);
        LeaderSearch::new(&self.me, self.own_state(), local.log.members(), partners)
    }

    /// Returns `true` if we have no leader, which may mean that the group has lost our `add` entry.
    /// Returns `false` if we stay out because our committed log conflicts with the group's or no
    /// other member has it.
    pub(crate) fn misses_leader(&self) -> bool {
        self.known_leader().is_none() && !self.own_state().is_quarantined()
    }

    /// Adopts the leader's first member list as our initial membership (S7 c). The driver persists
    /// it before it next starts openraft. `end` is the leader's last log index, which matters only
    /// if the list omits us.
    pub(crate) fn on_first_members(&mut self, members: Members, end: LogIndex) {
        let is_listed = members.contains(&self.me);
        // The first argument is `true` because the member list always comes from the leader.
        if !self.eligibility.on_members(true, is_listed, end) {
            return;
        }
        self.joining.on_first_members(is_listed);
        self.supervisor.initial_state = Some(InitialState::Members(members));
        if self.has_engine() {
            self.report(RebuildReason::NewInitialState);
        }
    }

    /// Returns the next step in joining. `is_listed` is `true` if the leader's membership includes
    /// us.
    pub(crate) fn join_step(&mut self, is_listed: bool) -> JoinStep {
        let step = self
            .joining
            .on_members(is_listed, self.is_member_as_committed());
        if matches!(step, JoinStep::End) {
            self.note_blocker(None);
        }
        step
    }

    /// Records and logs the result of searching the leader's log for our removal.
    pub(crate) fn on_removal(&mut self, leader: &Address, removal: Removal) {
        self.joining.on_search(removal);
        let name = &self.name;
        match removal {
            Removal::Made => log::warn!("{name}: the group of {leader} has removed this witness"),
            Removal::Pending => {}
            Removal::Absent => log::warn!(
                "{name}: the Raft group of {leader} has lost the entry that added this witness, so the witness must join again"
            ),
        }
    }

    /// Returns `true` if the driver should now ask the leader to add us. Otherwise logs any new
    /// reason why joining is unsafe.
    pub(crate) fn asks_to_be_added(&mut self, group: &GroupStatus) -> bool {
        let acknowledges = !self.is_recovering() || self.eligibility.is_unlisted();
        let is_witness = self.config.etcd3.is_none();
        let second = || second_witness(group).filter(|_| is_witness);
        let split = || split_off(group, &self.others()).filter(|_| !self.is_recovering());
        let blocker = blocker(group, &self.me, acknowledges);
        let blocker = blocker.or_else(split).or_else(second);
        let asks = blocker.is_none() && self.supervisor.initial_state.is_none();
        self.note_blocker(blocker);
        if asks {
            log::info!(
                "{}: asking {} to add this witness to the Raft group",
                self.name,
                group.leader
            );
            self.joining.asks();
            self.enter_group();
        }
        asks
    }

    /// Returns `true` if we do not join because the group already has a witness. The status then
    /// shows only the remedy for that.
    pub(in crate::member) fn is_second_witness(&self) -> bool {
        let blocker = self.joining.blocker();
        matches!(blocker, Some(JoinBlocker::SecondWitness { .. }))
    }

    /// Stores the reason not to ask to be added, and logs it if it changed.
    fn note_blocker(&mut self, blocker: Option<JoinBlocker>) {
        if self.joining.note_blocker(blocker)
            && let Some(blocker) = self.joining.blocker()
        {
            log::error!(
                "{}: not asking to be added: {blocker}. {}",
                self.name,
                blocker.remedy(&self.config.commands)
            );
        }
    }

    /// Logs added and removed members, and updates the connections to match the membership.
    pub(in crate::member) fn watch_members(&mut self) {
        // Fast path: the membership rarely changes.
        if *self.local.borrow().log.members() == self.members_seen {
            return;
        }
        let now = self.local.borrow().log.members().clone();
        let before = mem::replace(&mut self.members_seen, now.clone());
        // Do not log the initial membership at startup as a change.
        if !before.is_empty() {
            let (name, count) = (&self.name, now.len());
            for address in now.difference(&before) {
                log::warn!("{name}: new member {address}; the Raft group has {count} members");
            }
            for address in before.difference(&now) {
                log::warn!("{name}: member removed: {address}; the Raft group has {count} members");
            }
            if now.contains(&self.me) && !before.contains(&self.me) {
                self.enter_group();
            }
        }
        self.sync_links();
    }
}

#[cfg(test)]
mod tests;

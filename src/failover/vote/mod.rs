//! Why this witness's vote does not count, and what ends that: its vote is
//! withheld, it starts no election, and for most reasons it acknowledges nothing.
//!
//! The log, `status`, JSON, the page, the metrics and `/readyz` show the same name, words and
//! remedy. Pure, and below all that use it: the member gathers the [`Evidence`].

use std::fmt;

pub use self::concern::Concern;
pub use self::vote_state::{Outlook, VoteState};
use super::{Level, Remedy};
use crate::config::{ADDING_PASSWORDS, ALLOW_NO_PASSWORD, Commands};

mod concern;
mod vote_state;

/// The remedy for a board whose card is too slow: nothing else uses that.
const NEW_CARD: &str = "While all servers are up, replace the SD card: write the image to a new one, and copy the same files to it";

/// The remedy while members are unreachable for an unknown reason.
pub const START_ALL: &str = "Bring up all servers, and check the network between the members";

/// Returns the remedy for a member that the Raft group has removed.
pub fn restart_to_join(subject: &str) -> String {
    format!("Restart {subject}, which then asks to be added")
}

/// What a remedy needs to know of this witness.
#[derive(Debug, Clone, Copy)]
pub struct RemedyContext<'a> {
    /// The commands for its cluster.
    pub commands: &'a Commands,
    /// Another member of the Raft group, to be asked; one that is there, if any is.
    pub member: Option<&'a str>,
    /// Whether all members are there. Else the vote of any may be needed.
    pub are_all_reachable: bool,
    /// Whether nobody hears a member, and nothing hints that this witness is set up wrongly: only then
    /// `adopt` helps, and harms no more than it says.
    pub may_adopt: bool,
}

/// Why a witness does not vote, the most urgent first: a witness too many, and one that cannot
/// read its state, say nothing else; then
/// comes what an operator must decide, then what passes by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Another machine takes part under its address (S24).
    AddressTaken,
    /// Its state could not be opened when that was tried last.
    DiskUnusable,
    /// A write has not ended for so long that no commit can wait for it (S23).
    DiskHangs,
    /// `recover` has replaced its Raft group (S28).
    Replaced,
    /// A leader contradicted what is committed here (S2).
    Diverged,
    /// Its state is of a group to which no configured partner belongs.
    OtherGroup,
    /// All other members have forgotten what is committed here.
    Orphaned,
    /// The store is beyond its quota (S15).
    StoreFull,
    /// `vote: never`.
    NeverVotes,
    /// `zone_policy: enforce`, and a data node shares its zone.
    SharedZone,
    /// `vote: auto`, and it is outside the Raft group, which does not need its vote.
    NotWanted,
    /// The Raft group does not list it.
    NoMember,
    /// The group is new, and a server lacks the Raft password or the login of its `etcd3` port.
    Unprotected,
    /// Its state is new, or was lost, and it is not yet safe to vote (S7).
    Recovering,
    /// The witness has crashed while it rested, and the candidate lacks its position too (S32).
    Behind,
    /// Its engine is stopped, to be rebuilt from disk (S14).
    Restarting,
}

/// All reasons that hold now, in their order. The default is a voter's: none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Evidence([Option<Reason>; Reason::ALL.len()]);

impl Evidence {
    /// The reasons that `holds` is true for.
    pub fn new(holds: impl Fn(Reason) -> bool) -> Self {
        Self(Reason::ALL.map(|reason| holds(reason).then_some(reason)))
    }

    fn reasons(&self) -> impl Iterator<Item = Reason> {
        self.0.into_iter().flatten()
    }

    /// Why the vote does not count: the most urgent reason; none if it does.
    pub fn first(&self) -> Option<Reason> {
        self.reasons().next()
    }

    /// Whether an entry may be acknowledged. A vote that is withheld for where
    /// the witness stands takes no durability from the group.
    pub fn may_acknowledge(&self) -> bool {
        use Reason::{
            AddressTaken, Diverged, NoMember, Orphaned, OtherGroup, Recovering, Replaced,
            Unprotected,
        };
        let forbidding = [
            AddressTaken,
            Replaced,
            Diverged,
            OtherGroup,
            Orphaned,
            NoMember,
            Unprotected,
            Recovering,
        ];
        !self.reasons().any(|reason| forbidding.contains(&reason))
    }

    /// Whether a vote may be given, and an election started: our vote counts, and nobody told us
    /// not to. That our vote is not wanted forbids none: who asks for it lists us, and may
    /// need it.
    pub fn may_vote(&self) -> bool {
        self.reasons().all(|reason| reason == Reason::NotWanted)
    }
}

impl Reason {
    /// All reasons, the most urgent first.
    pub const ALL: [Self; 16] = [
        Self::AddressTaken,
        Self::DiskUnusable,
        Self::DiskHangs,
        Self::Replaced,
        Self::Diverged,
        Self::OtherGroup,
        Self::Orphaned,
        Self::StoreFull,
        Self::NeverVotes,
        Self::SharedZone,
        Self::NotWanted,
        Self::NoMember,
        Self::Unprotected,
        Self::Recovering,
        Self::Behind,
        Self::Restarting,
    ];

    /// The reason of this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.name() == name)
    }

    /// For scripts: the same in JSON and as a label of the metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AddressTaken => "address-taken",
            Self::DiskUnusable => "disk-unusable",
            Self::DiskHangs => "disk-hangs",
            Self::Replaced => "replaced",
            Self::Diverged => "diverged",
            Self::OtherGroup => "other-group",
            Self::Orphaned => "orphaned",
            Self::StoreFull => "store-full",
            Self::NeverVotes => "never-votes",
            Self::SharedZone => "shared-zone",
            Self::NotWanted => "not-wanted",
            Self::NoMember => "no-member",
            Self::Unprotected => "unprotected",
            Self::Recovering => "recovering",
            Self::Behind => "behind",
            Self::Restarting => "restarting",
        }
    }

    /// In words that follow "this witness" or "it".
    pub const fn words(self) -> &'static str {
        match self {
            Self::AddressTaken => {
                "has the same self_addr as another host that is already in the Raft group"
            }
            Self::DiskUnusable => "cannot use its disk",
            Self::DiskHangs => "is waiting for a disk write that hangs",
            Self::Replaced => "belongs to a Raft group that pg-witness recover has replaced",
            Self::Diverged => {
                "has diverged: the Raft leader's log conflicts with entries that are committed here"
            }
            Self::OtherGroup => {
                "has the state of another Raft group: none of its members is in partner_addrs"
            }
            Self::Orphaned => "is the only member that still has the cluster's Raft log",
            Self::StoreFull => {
                "stores more DCS data than its quota allows, because another Raft leader accepted it"
            }
            Self::NeverVotes => "is configured never to vote",
            Self::SharedZone => "shares its zone with a server, and zone_policy is enforce",
            Self::NotWanted => "has left the Raft group, which does not need its vote (vote: auto)",
            Self::NoMember => "is not a member of the Raft group",
            Self::Unprotected => "does not form a new Raft group that lacks its passwords",
            Self::Recovering => "started without Raft state, and waits until it can vote safely",
            Self::Behind => {
                "knows of committed DCS writes that it did not store, and that the server it reaches has lost"
            }
            Self::Restarting => "is restarting its Raft engine from disk",
        }
    }

    /// Whether nothing that a leader sends is taken in: what the store says is
    /// then as old as that.
    pub const fn stops_following(self) -> bool {
        matches!(
            self,
            Self::AddressTaken
                | Self::DiskUnusable
                | Self::DiskHangs
                | Self::Replaced
                | Self::Diverged
                | Self::Orphaned
        )
    }

    /// How severe it is.
    pub const fn level(self) -> Level {
        match self {
            Self::AddressTaken
            | Self::DiskUnusable
            | Self::DiskHangs
            | Self::Replaced
            | Self::Diverged
            | Self::OtherGroup
            | Self::Orphaned
            | Self::StoreFull
            | Self::NoMember
            | Self::Behind
            | Self::Unprotected => Level::Alarm,
            Self::SharedZone | Self::Recovering => Level::Warning,
            Self::NeverVotes | Self::NotWanted | Self::Restarting => Level::Advice,
        }
    }

    /// What ends it.
    pub fn remedy(self, context: &RemedyContext<'_>) -> Remedy {
        let commands = context.commands;
        let repair = commands.repair_card();
        let subject = commands.subject();
        let restart = restart_to_join(subject);
        let (advice, step) = match self {
            // The address may be that of the other machine alone: then this one cannot take its place.
            Self::AddressTaken if commands.are_for_a_board() => (
                "If this appliance replaces that host and has its IP address, shut that host down permanently. Otherwise turn this appliance off, and set self_addr in pg-witness.json on its SD card to its own address",
                None,
            ),
            Self::AddressTaken => (
                "Shut one of the two hosts down permanently; the other then votes automatically. If the other host is a server, correct self_addr here instead",
                None,
            ),
            Self::DiskUnusable => (
                repair.as_deref().unwrap_or(
                    "Free space in data_dir or replace the disk; pg-witness retries every second",
                ),
                None,
            ),
            Self::DiskHangs if commands.are_for_a_board() => (NEW_CARD, None),
            Self::DiskHangs => (
                "Reduce the I/O load, or replace the disk. Voting resumes when the write completes",
                None,
            ),
            Self::Replaced if commands.are_for_a_data_node() => (
                "If this server has been a primary, a reset can lose the commits that only it has: first save them, as pg-witness help when-an-old-member-returns shows. To join the other group, ",
                Some(commands.reset()),
            ),
            Self::Replaced => ("To join the other group, ", Some(commands.reset())),
            Self::Diverged if commands.are_for_a_data_node() => (
                "No action is needed: pg-witness archives its Raft log and rejoins as soon as the other members have committed without it",
                None,
            ),
            Self::Diverged => (
                "If the servers' DCS contents are correct, ",
                Some(commands.reset()),
            ),
            Self::OtherGroup => (
                "If the state is the right one, correct partner_addrs and restart; if partner_addrs is right, ",
                Some(commands.reset()),
            ),
            Self::Orphaned => ("If the cluster was recreated, ", Some(commands.reset())),
            Self::StoreFull if commands.are_for_a_board() => (
                "On a server, delete the DCS keys that Patroni did not write",
                None,
            ),
            Self::StoreFull => (
                "Delete the DCS keys that Patroni did not write. Voting then resumes automatically",
                None,
            ),
            Self::NeverVotes => (
                "If that is not intended, set vote to always, and restart pg-witness",
                None,
            ),
            Self::SharedZone => (
                "Move this witness to a zone of its own, or set zone_policy to warn",
                None,
            ),
            Self::NotWanted => (
                "No action is needed: the witness rejoins when the number of servers is even or below three. To make it vote anyway, set vote to always, and restart pg-witness",
                None,
            ),
            Self::NoMember => match context.member {
                Some(member) => {
                    return Remedy::new(&format!("{restart}, or "), Some(commands.add_to(member)));
                }
                None => (&*restart, None),
            },
            Self::Unprotected => (
                &*format!(
                    "Give all members the same Raft password, and each etcd3 port a login: see {ADDING_PASSWORDS}. To accept the risk instead, restart pg-witness on each server with {ALLOW_NO_PASSWORD}=true"
                ),
                None,
            ),
            Self::Recovering if context.may_adopt => (
                "Bring up all servers; if one will never come back, ",
                Some(commands.adopt()),
            ),
            Self::Recovering | Self::Behind => (START_ALL, None),
            Self::Restarting => ("No action is needed: this takes a moment", None),
        };
        Remedy::new(advice, step)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this witness {}", self.words())
    }
}

/// Why a candidate gets no vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoteRefusal {
    /// We give none to anybody.
    Ours(Reason),
    /// It is not in our log's list of members.
    NoMember,
    /// It has not answered a status request since it connected (S13).
    Unverified,
    /// Another leads, and is heard.
    Led,
}

impl fmt::Display for VoteRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ours(reason) => reason.fmt(f),
            Self::NoMember => f.write_str("the candidate is not a member"),
            Self::Unverified => f.write_str("the candidate has not answered a status request yet"),
            Self::Led => f.write_str("the current Raft leader is reachable from here"),
        }
    }
}

#[cfg(test)]
mod tests;

//! The interface through which the simulation controls and observes either kind of member.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use pg_witness::disk::{self, SimulatedDisk};
use pg_witness::reactor::simulated::nodes::Processes;
use pysyncobj::address::Address;

use crate::faults::LostFile;
use crate::pysyncobj::Files;

/// The observed state of a running member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The term in which it leads, if it does.
    pub leads: Option<u64>,
    /// The members of its log.
    pub members: BTreeSet<Address>,
    /// Whether the member is a voter.
    pub votes: bool,
    /// Whether it waits for the proof that its vote is safe (S7).
    pub recovers: bool,
    /// How far its log is committed and applied.
    pub commit: u64,
    pub applied: u64,
    /// Term and index of its last entry.
    pub end: (u64, u64),
    /// Whether the whole log is durable. A leader sends entries before they are (S1).
    pub durable: bool,
    /// The keys and values in the store.
    pub store: BTreeMap<String, String>,
    /// Entries that it holds in memory.
    pub log_len: usize,
}

/// A copy of what a member has stored.
pub enum Backup {
    /// The disk of a witness.
    Disk(Box<disk::Backup>),
    /// The files of a PySyncObj node.
    Files(Files),
}

/// A simulated member, with the state that outlives its process. The simulation kills the process
/// by dropping the tasks of its host.
pub trait Node {
    /// Returns the name that prefixes the member's log lines.
    fn name(&self) -> &str;

    /// The address by which the others know it; its host is an IP address.
    fn address(&self) -> &Address;

    /// Starts its process on its host.
    fn start(&self, nodes: &mut Processes);

    /// Returns the observed state, or `None` if the process is down.
    fn view(&self) -> Option<View>;

    /// Parses a log line that reports a vote, and returns the term and the candidate.
    fn vote_of(&self, line: &str) -> Option<(u64, String)>;

    /// Parses a log line that reports a won election, and returns the term.
    fn leads_of(&self, line: &str) -> Option<u64>;

    /// Returns `true` if a log line reports a reload from disk, which may drop unsynced state.
    fn opens_state(&self, _line: &str) -> bool {
        false
    }

    /// Parses a log line that reports a stale log being archived (S13), and returns the group's
    /// term. Higher term numbers will be reused.
    fn past_left_in(&self, _line: &str) -> Option<u64> {
        None
    }

    /// Parses a log line that reports voting again after a loss of state (S7) or a term reservation
    /// (S23), and returns the group's term.
    fn votes_again_from(&self, _line: &str) -> Option<u64> {
        None
    }

    /// Returns `true` if the member may lose its vote and vote twice in a term (H7).
    fn may_vote_twice(&self) -> bool {
        false
    }

    /// Returns the highest term that the member has lost, whether or not it voted in it (H7), or 0.
    fn left_term(&self) -> u64 {
        0
    }

    /// Returns the simulated disk, if the member has one.
    fn disk(&self) -> Option<&SimulatedDisk>;

    /// Prepares for the process being killed. With `power`, unsynced data is lost.
    fn dies(&self, power: bool);

    /// A copy of what it has stored by now.
    fn backup(&self) -> Backup;

    /// Restores the stopped member from a backup.
    fn restore(&self, backup: &Backup);

    /// Returns `true` if a newer release exists.
    fn can_upgrade(&self) -> bool {
        false
    }

    /// Upgrades the stopped member to the next release.
    fn upgrade(&self) {}

    /// Returns the empty member that replaces this one after an address change, or `None` if this
    /// kind of member does not move.
    fn moved_to(&self, _name: &str, _address: &Address) -> Option<Box<dyn Node>> {
        None
    }

    /// Replaces a partner's address in the configuration, effective at the next start.
    fn is_told(&self, _old: &Address, _new: &Address) {}

    /// Overrides `self_addr` from the next start. `None` restores the correct address.
    fn takes_itself_for(&self, _address: Option<&Address>) {}

    /// Runs `reset` on the stopped member.
    fn reset(&self) {}

    /// Runs `adopt` on the stopped member. The command may refuse.
    fn is_adopted(&self, _nodes: &mut Processes) {}

    /// Deletes a file of the stopped member. Returns `false` if it has no such files.
    fn loses(&self, _file: LostFile) -> bool {
        false
    }

    /// Returns `true` if the process exists but has stopped working, and needs a restart.
    fn is_dead(&self) -> bool {
        false
    }

    /// The host of its address.
    fn host(&self) -> IpAddr {
        self.address().host().parse().unwrap()
    }
}

/// Replaces `old` with `new` in `addresses`.
pub fn rename(addresses: &mut [Address], old: &Address, new: &Address) {
    for address in addresses {
        if *address == *old {
            *address = new.clone();
        }
    }
}

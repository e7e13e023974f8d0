//! Decides from the reachable members' states whether a Raft group must be recovered, and what a
//! `reset` costs: S28 (forced recovery). Pure.
//!
//! `recover` and the advice in the status share this decision, so that the status never suggests a
//! recovery that the command would refuse.

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, majority_of};
use pysyncobj::utility::StatusReply;

use crate::raft::generation::Generation;
use crate::raft::types::Members;

/// The Raft state of one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostState {
    /// The host's current `self_addr`.
    pub address: Address,
    /// The members according to its log. A host whose address has changed is not among them, except
    /// in its `status`, which does not reveal that.
    pub members: Members,
    /// The last log index of the local host, or the commit index of a peer.
    pub index: u64,
    /// Whether its state allows it to vote.
    pub is_voter: bool,
    /// The members to which it is connected, if it has a leader.
    pub led_with: Vec<Address>,
}

impl HostState {
    /// Returns the state that the peer at `address` reports.
    pub fn reported(address: &Address, status: &StatusReply) -> Self {
        let partners = status.partners.iter();
        let connected = partners.clone().filter(|it| it.connected);
        let led_with = connected.filter(|_| status.leader.is_some());
        let partners = partners.map(|it| it.address.clone());
        Self {
            address: address.clone(),
            members: partners.chain([address.clone()]).collect(),
            index: status.commit_idx,
            is_voter: status.has_vote,
            led_with: led_with.map(|it| it.address.clone()).collect(),
        }
    }

    /// Returns `true` unless the host's log is empty.
    pub fn has_data(&self) -> bool {
        self.generation().is_some()
    }

    fn generation(&self) -> Option<Generation> {
        Generation::of(LogIndex::new(self.index)?)
    }

    /// Returns `true` if this host and `other` are voters of the same group.
    fn votes_with(&self, other: &Self) -> bool {
        let generations = self.generation().zip(other.generation());
        self.is_voter
            && other.is_voter
            && self.members.contains(&other.address)
            && other.members.contains(&self.address)
            && generations.is_none_or(|(ours, theirs)| ours == theirs)
    }

    /// Returns the voters of this host's group among `hosts`, if they are a quorum. A member that
    /// only this host reaches is assumed to vote.
    fn quorum(&self, hosts: &[&Self]) -> Option<Vec<Address>> {
        let votes = |member: &&Address| match hosts.iter().find(|it| it.address == **member) {
            Some(host) => self.votes_with(host),
            None => self.led_with.contains(member),
        };
        let voters: Vec<Address> = self.members.iter().filter(votes).cloned().collect();
        (voters.len() >= majority_of(self.members.len())).then_some(voters)
    }
}

/// Returns the voters of a quorum among `own` and the `peers` that have replied. A sole member is no
/// quorum here, so that it may repeat its recovery.
pub fn quorum(own: &HostState, peers: &[HostState]) -> Option<Vec<Address>> {
    let hosts: Vec<&HostState> = peers.iter().chain([own]).collect();
    // The members of an empty log are only configured ones, and any other log would replace them.
    let are_all_empty = !hosts.iter().any(|host| host.has_data());
    let views = hosts.iter().filter(|host| are_all_empty || host.has_data());
    let mut quorums = views.filter_map(|host| host.quorum(&hosts));
    quorums.find(|voters| voters.iter().any(|it| *it != own.address))
}

/// Returns `true` if the state of `witness` is that of another group, such as a former cluster of the
/// same name: none of its other members is `configured`, or is known to one of the `servers`. After a move
/// to new addresses, the servers' states have the same old members.
pub fn is_foreign(witness: &HostState, configured: &[Address], servers: &[&HostState]) -> bool {
    let is_ours = |member: &Address| {
        configured.contains(member) || servers.iter().any(|it| it.members.contains(member))
    };
    let others = || witness.members.iter().filter(|it| **it != witness.address);
    // After a crash, a voter can report a commit index that is far behind its log.
    let has_state = witness.has_data() || witness.is_voter;
    has_state && others().next().is_some() && !others().any(is_ours)
}

/// The harm that a `reset` does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetCost {
    /// The other members have a quorum only with this one.
    EndsQuorum,
    /// No peer that has replied has a Raft state.
    LastCopy,
}

/// Returns the harm of emptying the state `own`, if there is any.
pub fn reset_cost(own: &HostState, peers: &[HostState]) -> Option<ResetCost> {
    let emptied = HostState {
        index: LogIndex::FIRST.get(),
        is_voter: false,
        ..own.clone()
    };
    if !own.has_data() {
        None
    } else if !peers.iter().any(HostState::has_data) {
        Some(ResetCost::LastCopy)
    } else {
        let ends_quorum = quorum(own, peers).is_some() && quorum(&emptied, peers).is_none();
        ends_quorum.then_some(ResetCost::EndsQuorum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::address;

    /// Returns a host that is a voter unless its log is empty.
    fn host(name: &str, members: &str, index: u64) -> HostState {
        HostState {
            address: address(name),
            members: members.split(' ').map(address).collect(),
            index,
            is_voter: index > 1,
            led_with: Vec::new(),
        }
    }

    #[test]
    fn state_is_foreign_unless_a_configured_member_or_a_server_connects_it() {
        let configured = ["a", "b", "w"].map(address);
        for (members, index, server, expected) in [
            ("x y w", 9, host("a", "a b w", 1), true),
            ("x y w", 9, host("a", "a b w", 5), true),
            // The hosts have moved.
            ("x y w", 9, host("a", "x y v", 5), false),
            ("x b w", 9, host("a", "a b w", 1), false),
            ("x y w", 1, host("a", "a b w", 1), false),
            ("w", 9, host("a", "a b w", 1), false),
        ] {
            let found = is_foreign(&host("w", members, index), &configured, &[&server]);
            assert_eq!(found, expected, "{members}, {server:?}");
        }
    }

    #[test]
    fn recovery_is_refused_only_for_a_quorum() {
        let quorum = |names: &str| Some(names.split(' ').map(address).collect::<Vec<_>>());
        let of_all = |name, index| host(name, "A B W", index);
        let recovered = Generation::default().first_index_of_next(0).unwrap().get();
        let led_with = |name| HostState {
            led_with: vec![address(name)],
            ..of_all("B", 50)
        };
        for (own, peers, expected) in [
            (of_all("A", 50), vec![], None),
            (of_all("A", 50), vec![of_all("B", 1), of_all("W", 1)], None),
            (of_all("A", 50), vec![of_all("B", 40)], quorum("A B")),
            (of_all("A", 1), vec![of_all("B", 40)], None),
            (of_all("A", 1), vec![led_with("W")], quorum("B W")),
            // A leader that only empty members follow cannot commit.
            (of_all("A", 1), vec![led_with("A")], None),
            // The addresses have changed.
            (of_all("C", 50), vec![host("D", "A B W D", 50)], None),
            (of_all("C", 50), vec![of_all("B", 51)], None),
            (
                of_all("A", 50),
                vec![host("B", "B", recovered)],
                quorum("B"),
            ),
            (host("A", "A", recovered), vec![of_all("B", 50)], None),
            (of_all("A", recovered), vec![of_all("B", 50)], None),
        ] {
            assert_eq!(super::quorum(&own, &peers), expected, "{own:?} {peers:?}");
        }
    }

    #[test]
    fn reset_costs_a_quorum_that_needs_this_member_or_the_last_copy() {
        use ResetCost::{EndsQuorum, LastCopy};
        let of_all = |name, index| host(name, "A B W", index);
        let recovered = Generation::default().first_index_of_next(0).unwrap().get();
        for (index, peers, expected) in [
            (50, vec![of_all("B", 50), of_all("W", 50)], None),
            (50, vec![of_all("B", 50)], Some(EndsQuorum)),
            (50, vec![of_all("B", 50), of_all("W", 1)], Some(EndsQuorum)),
            (50, vec![of_all("W", 1)], Some(LastCopy)),
            (50, vec![], Some(LastCopy)),
            (1, vec![], None),
            (50, vec![host("B", "B", recovered), of_all("W", 50)], None),
        ] {
            assert_eq!(
                reset_cost(&of_all("A", index), &peers),
                expected,
                "{peers:?}"
            );
        }
    }
}

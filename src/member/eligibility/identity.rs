//! Checks that `self_addr` is not another member's address, part of S7 (voter eligibility).
//!
//! A witness that restarts with another member's address would be counted twice: under its old
//! address for earlier acknowledgements, and under the new one. An entry on one disk would count as
//! two copies. The witness therefore persists its current address, and its previous addresses for
//! as long as they are in the membership.

use std::collections::BTreeSet;

use pysyncobj::address::Address;

use crate::disk::VoterStatus;
use crate::util::bugs::{Bug, planted};

/// Returns `true` if `self_addr` is among the log's `members` but not among this witness's recorded
/// addresses, `known`. Returns `false` if no address was recorded.
pub fn is_of_another_member(
    known: &[Address],
    self_addr: &Address,
    members: &BTreeSet<Address>,
) -> bool {
    !known.is_empty()
        && !known.contains(self_addr)
        && members.contains(self_addr)
        && !planted(Bug::ForeignAddressAccepted)
}

/// Returns this witness's addresses to persist at startup, with the current one last.
///
/// # Errors
/// Returns the most recently recorded address if `self_addr` belongs to another member.
pub fn remembered(
    known: &[Address],
    self_addr: &Address,
    members: &BTreeSet<Address>,
    voter_status: VoterStatus,
) -> Result<Vec<Address>, Address> {
    // A witness that has not voted or acknowledged since its log was empty may use any address,
    // because no quorum depends on its state.
    if voter_status == VoterStatus::Recovering {
        return Ok(vec![self_addr.clone()]);
    }
    if let Some(latest) = known.last()
        && is_of_another_member(known, self_addr, members)
    {
        return Err(latest.clone());
    }
    // Drop addresses that have left the membership, because another node may reuse them.
    let before = known
        .iter()
        .filter(|address| *address != self_addr && members.contains(*address));
    Ok(before.chain([self_addr]).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::{address, addresses};

    #[test]
    fn witness_may_start_with_another_members_address_only_before_it_becomes_a_voter() {
        use VoterStatus::{Orphaned, Recovering, Voter};
        for (known, self_addr, members, voter_status, expected) in [
            ("W", "W", "A B W", Voter, Ok("W")),
            ("W", "A", "A B W", Voter, Err("W")),
            ("W", "A", "A B W", Orphaned, Err("W")),
            ("W", "A", "A B W", Recovering, Ok("A")),
            // The state was written by a version that did not record addresses.
            ("", "W", "A B W", Voter, Ok("W")),
            // The witness moves from address W to X. The group adds X and then removes W.
            ("W", "X", "A B W", Voter, Ok("W X")),
            ("W X", "X", "A B W X", Voter, Ok("W X")),
            ("W X", "X", "A B X", Voter, Ok("X")),
            // After its removal, the witness's old address W may be reused by a data node.
            ("X", "W", "A B X W", Voter, Err("X")),
            // The address X was a mistake. The operator reverts to W, or wrongly enters A's
            // address.
            ("W X", "W", "A B W", Voter, Ok("W")),
            ("W X", "A", "A B W", Voter, Err("X")),
        ] {
            let group = addresses(members).into_iter().collect();
            let found = remembered(&addresses(known), &address(self_addr), &group, voter_status);
            let expected = expected.map(addresses).map_err(address);
            assert_eq!(found, expected, "{known}: {self_addr} of {members}");
        }
    }

    /// If `self_addr` appears to be another member's, startup resolves it, which may wait for a
    /// name server and violate S18 (election liveness).
    #[test]
    fn self_addr_is_not_mistaken_for_another_members_on_the_first_start() {
        let group = addresses("A B W").into_iter().collect();
        assert!(!is_of_another_member(&[], &address("W"), &group));
        assert!(is_of_another_member(&addresses("W"), &address("A"), &group));
    }
}

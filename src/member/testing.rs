//! Constructors for table-driven unit tests.

use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex, Term};
use pysyncobj::utility::{NodeState, PartnerStatus, StatusReply};

/// Returns the address of the node called `name`.
pub fn address(name: &str) -> Address {
    format!("{name}:2222").parse().unwrap()
}

/// Returns the addresses for a list of node names such as `A B C`.
pub fn addresses(names: &str) -> Vec<Address> {
    names.split_whitespace().map(address).collect()
}

/// Converts a number to a `Term`.
pub fn term(term: u64) -> Term {
    Term::new(term).unwrap()
}

/// Converts a number to a `LogIndex`.
pub fn index(index: u64) -> LogIndex {
    LogIndex::new(index).unwrap()
}

/// Returns the ID of the entry with index `at` and term `of`.
pub fn id(at: u64, of: u64) -> EntryId {
    EntryId {
        index: index(at),
        term: term(of),
    }
}

/// Returns the `status` reply of the follower `this`, which is connected to all `partners`.
pub fn status(
    this: &str,
    partners: &str,
    log_len: u64,
    last_applied: u64,
    commit_idx: u64,
) -> StatusReply {
    let partner = |address| PartnerStatus {
        address,
        connected: true,
        next: None,
        matched: None,
    };
    StatusReply {
        version: "0.3.17".into(),
        this: Some(address(this)),
        state: NodeState::Follower,
        leader: None,
        has_quorum: true,
        has_vote: true,
        leader_is_silent: false,
        disk_fault: None,
        missing_passwords: Default::default(),
        etcd3: None,
        partners: addresses(partners).into_iter().map(partner).collect(),
        readonly: Vec::new(),
        log_len,
        last_applied,
        commit_idx,
        raft_term: Term::ZERO,
        leader_commit_idx: None,
        uptime_s: 0,
        self_code_version: 0,
        enabled_code_version: 0,
    }
}

/// Builds a `status` reply from a string such as `A: B c`, which means that A is connected to B
/// (upper case) and disconnected from C (lower case).
pub fn member(text: &str) -> StatusReply {
    let (this, partners) = text.split_once(':').unwrap();
    let mut status = status(this, &partners.to_uppercase(), 9, 9, 9);
    for (partner, name) in status.partners.iter_mut().zip(partners.split_whitespace()) {
        partner.connected = name == name.to_uppercase();
    }
    status
}

/// Returns the state of a voter with an empty log, for tests that do not depend on it.
pub(crate) fn host_state() -> super::eligibility::survey::HostState {
    super::eligibility::survey::HostState::reported(&address("A"), &status("A", "B W", 1, 1, 1))
}

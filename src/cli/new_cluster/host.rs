//! One of the three hosts of a new cluster.

use super::address::HostAddress;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NewHost {
    /// Patroni's `name`, and the name of the host's subdirectory.
    pub(super) name: String,
    pub(super) address: HostAddress,
    pub(super) raft_port: u16,
}

impl NewHost {
    pub(super) fn raft_address(&self) -> String {
        format!("{}:{}", self.address, self.raft_port)
    }
}

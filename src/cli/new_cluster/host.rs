//! One of the three hosts of a new cluster.

use super::address::HostAddress;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) struct NewHost {
    /// Patroni's `name`, and the name of the host's subdirectory.
    pub(in crate::cli) name: String,
    pub(in crate::cli) address: HostAddress,
    pub(in crate::cli) raft_port: u16,
}

impl NewHost {
    pub(in crate::cli) fn raft_address(&self) -> String {
        format!("{}:{}", self.address, self.raft_port)
    }
}

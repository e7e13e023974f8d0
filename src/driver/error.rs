//! Errors that prevent a member from starting.

use std::fmt;

use pysyncobj::address::Address;

use crate::config::Commands;
use crate::disk::DiskError;
use crate::failover::Remedy;
use crate::raft::checkpoint::CheckpointError;
use crate::raft::engine::Stopped;

/// The reason why a member cannot start.
#[derive(Debug)]
pub enum StartError {
    /// The state on disk cannot be opened or written.
    Disk(DiskError),
    /// The checkpoint on disk cannot be decoded.
    Checkpoint(CheckpointError),
    /// openraft failed to start.
    Engine(Stopped),
    /// `adopt` cannot make this witness a voter, because another host is running under its Raft
    /// address (S24, duplicate addresses).
    AddressTaken(Address),
    /// The state on disk is a voter's, but `self_addr` is now the address of a different member
    /// (S7, voter eligibility).
    OtherMembersAddress {
        /// The configured address.
        self_addr: Address,
        /// The address under which this state last participated in the cluster.
        latest: Address,
        /// The corrective action for the operator.
        remedy: Box<Remedy>,
    },
}

impl StartError {
    /// Formats the error. On an appliance, appends the appliance's repair instructions to disk and
    /// checkpoint errors, which have no remedy of their own there.
    pub fn with_remedy(&self, commands: &Commands) -> String {
        match (self, commands.repair_card()) {
            (Self::Disk(_) | Self::Checkpoint(_), Some(remedy)) => format!("{self}. {remedy}"),
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(error) => error.fmt(f),
            Self::Checkpoint(error) => error.fmt(f),
            Self::Engine(error) => error.fmt(f),
            Self::AddressTaken(me) => write!(
                f,
                "not adopted: another member runs under {me}, so both would vote as the same member. If that is a server, correct self_addr; otherwise shut it down permanently"
            ),
            Self::OtherMembersAddress {
                self_addr,
                latest,
                remedy,
            } => write!(
                f,
                "self_addr {self_addr} is another member's address, and the Raft state in data_dir belongs to {latest}. {remedy}"
            ),
        }
    }
}

impl std::error::Error for StartError {}

impl From<DiskError> for StartError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_error_on_appliance_suggests_factory_reset() {
        let commands = Commands::of_a_test("main", "10.0.3.9:2222");
        let path = "/data/main".into();
        let full = StartError::Disk(DiskError::Full { path });
        assert_eq!(full.with_remedy(&commands), full.to_string());
        let told = full.with_remedy(&commands.on_a_board());
        assert!(told.contains("\"factory_reset\": \""), "{told}");
    }
}

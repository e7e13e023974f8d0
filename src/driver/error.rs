//! Why a member cannot start.

use std::fmt;

use crate::address::Address;
use crate::disk::DiskError;
use crate::raft::checkpoint::CheckpointError;
use crate::raft::engine::Stopped;
use crate::reason::Remedy;

/// Why a member cannot start.
#[derive(Debug)]
pub enum StartError {
    /// Its state cannot be opened.
    Disk(DiskError),
    /// Its state can be opened and not understood.
    Checkpoint(CheckpointError),
    /// The engine refuses to run.
    Engine(Stopped),
    /// It is to be adopted, and another machine takes part under its address (S24).
    AddressTaken(Address),
    /// It was a voter, and its `self_addr` is another member's now (S7).
    OtherMembersAddress {
        /// The address that is configured.
        self_addr: Address,
        /// The one under which it took part last.
        latest: Address,
        /// What to do.
        remedy: Remedy,
    },
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(error) => error.fmt(f),
            Self::Checkpoint(error) => error.fmt(f),
            Self::Engine(error) => error.fmt(f),
            Self::AddressTaken(me) => write!(
                f,
                "not adopted: another member runs under {me}, and the two would vote as one. If that is a data node, correct self_addr; otherwise switch it off for good"
            ),
            Self::OtherMembersAddress {
                self_addr,
                latest,
                remedy,
            } => write!(
                f,
                "self_addr {self_addr} is another member's address, and the state in data_dir is that of {latest}. {remedy}"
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

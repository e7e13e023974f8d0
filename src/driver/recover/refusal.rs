//! The reasons for which a recovery is refused or fails.

use std::fmt;
use std::path::PathBuf;

use pysyncobj::address::Address;

use crate::disk::DiskError;
use crate::member::eligibility::recovery::AddressList;
use crate::util::format::shown;

/// The reason why the state was not recovered.
#[derive(Debug)]
pub enum Refusal {
    /// The state cannot be opened or written.
    Disk(DiskError),
    /// The state is damaged.
    Unreadable(String),
    /// pg-witness has never run with this directory, or not since a `reset`.
    NoState(PathBuf),
    /// The state changed after it was inspected.
    Changed,
    /// No term or log index is left for another generation.
    Exhausted,
    /// The data nodes use Patroni's `raft:`.
    RaftSetup,
    /// Another process replies at our address.
    AddressTaken(Address),
    /// These members form a quorum.
    Quorum(Vec<Address>),
    /// A member has a newer state, and has not sent it.
    NewerState {
        /// The member's address.
        member: Address,
        /// The command that recovers the group there.
        command: String,
    },
    /// This partner closes the connection without a reply.
    HangsUp(Address),
    /// The name is not that of exactly one known server.
    UnknownServer {
        /// The name as given.
        name: String,
        /// The names that are accepted.
        known: Vec<String>,
    },
    /// No server, or more than one, was named as the primary of this Patroni cluster.
    NotOnePrimary(String),
}

impl From<DiskError> for Refusal {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(error) => error.fmt(f),
            Self::Unreadable(why) => write!(
                f,
                "the Raft state cannot be read: {why}. If pg-witness is running, stop it and try again; otherwise start pg-witness on a host that has its state"
            ),
            Self::NoState(directory) => write!(
                f,
                "there is no Raft state in {}. Check data_dir, or start pg-witness here and follow its status",
                directory.display()
            ),
            Self::Changed => f.write_str("the Raft state has just changed; try again"),
            Self::Exhausted => f.write_str(
                "the term or log index of this state is too high for a new group; recover on another host",
            ),
            Self::RaftSetup => f.write_str(
                "the servers use Patroni's raft:, whose state pg-witness cannot rebuild. Follow pg-witness help loss-of-quorum-with-raft",
            ),
            Self::AddressTaken(me) => write!(
                f,
                "another pg-witness replies at {me}. Stop it, or correct self_addr"
            ),
            Self::Quorum(voters) => write!(
                f,
                "a quorum exists: {}. Run pg-witness on all these hosts, and follow its status. To replace their group nevertheless, stop pg-witness on them first",
                AddressList(voters)
            ),
            Self::NewerState { member, command } => write!(
                f,
                "{member} has a newer Raft state, but has not sent it. Try again, or stop it to give that state up. Alternatively, recover on that host, with the server that is to be the primary as NAME, and then follow the status here. On an appliance, add the line from its status page to pg-witness.json on its SD card. Elsewhere, stop pg-witness, run this command, and start it again: {command}"
            ),
            Self::HangsUp(partner) => write!(
                f,
                "{partner} closes the connection without a reply, and may have a quorum. Use the same Raft password as that host, stop the program on that port, or correct partner_addrs"
            ),
            Self::UnknownServer { name, known } => {
                let known: Vec<String> = known.iter().map(|it| shown(it)).collect();
                let (name, known) = (shown(name), known.join(", "));
                write!(f, "'{name}' does not identify a server; the known servers are: {known}")
            }
            Self::NotOnePrimary(scope) => write!(
                f,
                "name exactly one primary for the Patroni cluster {}; separate those of several clusters with commas",
                shown(scope)
            ),
        }
    }
}

impl std::error::Error for Refusal {}

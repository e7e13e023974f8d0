//! Classifies the outcome of a `status` request, to decide whether the cluster is new and a witness
//! without state may therefore vote; see S7 (voter eligibility), case b.

use std::collections::BTreeSet;

use pysyncobj::address::Address;
use pysyncobj::ids::Term;
use pysyncobj::utility::StatusReply;

use crate::transport::utility_client::NoReply;

/// Outcome of a `status` request to a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StatusEvidence {
    /// The requested member replied.
    Status(ReportedState),
    /// The member's host is up and refused the connection, so no process listens on its port.
    Refused,
    /// The request failed in a way that proves nothing, such as a timeout, a routing or name
    /// resolution error, or a reply from a different node.
    Silent,
}

impl StatusEvidence {
    /// Classifies a `status` reply or the failure to get one.
    pub fn of(reply: Result<&StatusReply, &NoReply>) -> Self {
        match reply {
            Ok(status) => Self::Status(ReportedState::by(status)),
            Err(error) if error.is_refusal() => Self::Refused,
            Err(_) => Self::Silent,
        }
    }
}

/// The parts of a member's `status` that show whether the cluster is new.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReportedState {
    /// True if the log is empty: `commit_idx`, `log_len` and `last_applied` are at most 1.
    pub has_empty_log: bool,
    /// The member's `raft_term`.
    pub term: Term,
    /// Peers that the member reports as connected.
    pub connected: BTreeSet<Address>,
}

impl ReportedState {
    /// Extracts those parts from a reply.
    pub fn by(status: &StatusReply) -> Self {
        let connected = status.partners.iter().filter(|p| p.connected);
        Self {
            has_empty_log: status.commit_idx <= 1
                && status.log_len <= 1
                && status.last_applied <= 1,
            term: status.raft_term,
            connected: connected.map(|p| p.address.clone()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Error, ErrorKind};

    use super::*;
    use crate::member::testing::{address, status};

    #[test]
    fn peer_log_counts_as_empty_only_without_entries_beyond_the_initial_one() {
        for (log_len, last_applied, commit_idx, has_empty_log) in [
            (0, 0, 0, true),
            (1, 1, 1, true),
            (1, 0, 1, true),
            // Uncommitted entries are data too, as are entries that exist only in a snapshot.
            (2, 1, 1, false),
            (1, 2, 1, false),
            (1, 1, 2, false),
            (9, 9, 9, false),
        ] {
            let mut status = status("A", "B W", log_len, last_applied, commit_idx);
            status.raft_term = Term::new(7).unwrap();
            status.partners[1].connected = false;
            let shown = ReportedState {
                has_empty_log,
                term: Term::new(7).unwrap(),
                connected: [address("B")].into(),
            };
            assert_eq!(
                StatusEvidence::of(Ok(&status)),
                StatusEvidence::Status(shown)
            );
        }
    }

    #[test]
    fn status_request_errors_other_than_connection_refused_do_not_prove_that_a_peer_is_down() {
        let unreachable = |kind: ErrorKind| NoReply::Unreachable(Error::from(kind));
        for (error, answer) in [
            (
                unreachable(ErrorKind::ConnectionRefused),
                StatusEvidence::Refused,
            ),
            (
                unreachable(ErrorKind::HostUnreachable),
                StatusEvidence::Silent,
            ),
            (unreachable(ErrorKind::TimedOut), StatusEvidence::Silent),
            (unreachable(ErrorKind::NotFound), StatusEvidence::Silent),
            (NoReply::Late, StatusEvidence::Silent),
            (NoReply::Malformed, StatusEvidence::Silent),
            (
                NoReply::AnotherNode(Some(address("B"))),
                StatusEvidence::Silent,
            ),
            (NoReply::AnotherNode(None), StatusEvidence::Silent),
        ] {
            assert_eq!(StatusEvidence::of(Err(&error)), answer, "{error}");
        }
    }
}

//! The results of the write check on one server, from each member that runs it.

use crate::probe::write_check::{WriteReport, WriteState};

/// One member's result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteObservation {
    /// The Raft address of that member.
    pub observer: String,
    /// The result. That of another member has no stall and no times.
    pub report: WriteReport,
}

/// The results of all members for one server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteChecks(pub Vec<WriteObservation>);

impl WriteChecks {
    /// Returns the result of the member with this Raft address.
    pub fn by(&self, observer: &str) -> Option<&WriteReport> {
        let found = self.0.iter().find(|it| it.observer == observer);
        found.map(|it| &it.report)
    }

    /// Returns the most conclusive result. A fault that the server has reported outranks a success,
    /// and a success outranks a silence, for which one observer's network may be to blame.
    pub fn conclusion(&self) -> Option<&WriteObservation> {
        self.0.iter().min_by_key(|it| match it.report.state {
            WriteState::DiskFull => 0,
            WriteState::DiskError => 1,
            WriteState::DiskStalled => 2,
            WriteState::RefusesWrites => 3,
            WriteState::ConnectionsExhausted => 4,
            WriteState::WaitsForStandby => 5,
            WriteState::Failed => 6,
            WriteState::Commits => 7,
            WriteState::Standby => 8,
            WriteState::Crashed => 9,
            WriteState::Unresponsive => 10,
            WriteState::Waiting => 11,
            WriteState::Untested => 12,
        })
    }

    /// Returns `true` if the check commits, in a new session or despite exhausted connections.
    pub fn commits(&self) -> bool {
        let commits = |it: &WriteReport| it.state == WriteState::Commits || it.still_commits;
        matches!(
            self.state(),
            Some(WriteState::Commits | WriteState::ConnectionsExhausted)
        ) && self.0.iter().any(|it| commits(&it.report))
    }

    /// Returns `true` if the check waits for the server itself.
    pub fn is_stalled(&self) -> bool {
        use WriteState::{DiskStalled, Unresponsive, Waiting};
        matches!(self.state(), Some(DiskStalled | Unresponsive | Waiting))
    }

    /// Returns the state of [`Self::conclusion`].
    pub fn state(&self) -> Option<WriteState> {
        self.conclusion().map(|it| it.report.state)
    }
}

//! Converts the errors and waits of the write check to its states. Pure.

use std::rc::Rc;

use crate::probe::ServerError;
use crate::probe::conversation::statement::StatementError;
use crate::probe::write_check::WriteState;
use crate::probe::write_check::sql::Wait;

/// A state, with the server's error or wait event.
pub(super) type Finding = (WriteState, Option<Rc<str>>);

/// Returns the state that `error` shows. `writes_file`: the statement needs no privilege, so 42501 is
/// PostgreSQL's code for a read-only file system.
fn state_of(error: &ServerError, writes_file: bool) -> WriteState {
    match &*error.sqlstate {
        "53100" => WriteState::DiskFull,
        _ if &*error.severity == "PANIC" => WriteState::DiskError,
        code if code.starts_with("58") => WriteState::DiskError,
        "42501" | "XX000" if writes_file => WriteState::DiskError,
        // The server assigns no transaction id, to avoid a wraparound.
        "54000" if !writes_file => WriteState::RefusesWrites,
        // The role's `temp_file_limit` or privileges, a conflict with recovery, a cancel or a shutdown.
        "53400" | "40001" => WriteState::Untested,
        code if code.starts_with("42") || code.starts_with("57") => WriteState::Untested,
        _ => WriteState::Failed,
    }
}

pub(super) fn is_disk_failure(finding: &Finding) -> bool {
    matches!(finding.0, WriteState::DiskFull | WriteState::DiskError)
}

/// Replaces `last` with the failure of a statement, unless that would hide a disk error.
pub(super) fn record_failure(
    last: &mut Option<Finding>,
    error: &StatementError,
    writes_file: bool,
) {
    let state = error.server_error().map(|it| state_of(it, writes_file));
    let finding = (
        state.unwrap_or(WriteState::Untested),
        Some(error.to_string().into()),
    );
    if is_disk_failure(&finding) || !last.as_ref().is_some_and(is_disk_failure) {
        *last = Some(finding);
    }
}

pub(super) fn overdue_commit(wait: &Wait) -> Finding {
    match wait {
        Wait::Disk(event) => (WriteState::DiskStalled, Some(event.clone())),
        Wait::Standby => (WriteState::WaitsForStandby, None),
        Wait::Other(event) => (WriteState::Waiting, event.clone()),
    }
}

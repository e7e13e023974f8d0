//! The faults of one server, whatever its role. The primary and the standbys get the same advice.
//!
//! These functions describe a server whose Patroni reports, so none of them advises starting a Patroni
//! that is known to run. `standby::silence` describes the other servers.

use super::{liveness, write_check};
use crate::failover::{Diagnosis, Raft, Scope, Server};
use crate::patroni::State;

/// Returns the most specific fault, in words that follow the server's name. A failed disk explains a
/// server that does not run, and that explains one that accepts no connections.
pub fn fault(raft: &Raft, scope: &Scope, server: &Server) -> Option<Diagnosis> {
    write_check::disk_diagnosis(scope, server)
        .or_else(|| not_running(server))
        .or_else(|| liveness::diagnosis(raft, scope, server))
}

/// Returns the state that Patroni reports, unless PostgreSQL runs.
pub fn not_running(server: &Server) -> Option<Diagnosis> {
    let name = &server.name;
    let read = server.read_errors();
    let logs = format!("If this lasts, {read}");
    let correct = format!(
        "Correct the error that PostgreSQL logs on {name}, such as an invalid setting or pg_hba record, or \
         a full disk. To find it, {read}. Patroni retries the start. If the error is in the dynamic \
         configuration, use patronictl edit-config"
    );
    // Between two failed starts, Patroni reports other states.
    let keeps_failing = server.wal.failing_to_start_ms.is_some();
    Some(match &server.key.state {
        State::Running | State::Streaming => return None,
        State::StartFailed => Diagnosis::new("failed to start", correct),
        State::Stopped | State::Starting if keeps_failing => {
            Diagnosis::new("failed to start", correct)
        }
        State::RestartFailed => Diagnosis::new("failed to restart", correct),
        State::Stopped => stopped(server),
        State::Unreported => Diagnosis::new("is in an unknown state", logs),
        State::CreatingReplica => Diagnosis::new("is being cloned", logs),
        State::StopFailed => Diagnosis::new("failed to stop", logs),
        State::Crashed => Diagnosis::new("has crashed", logs),
        State::Other(state) => Diagnosis::new(format!("is in the state \"{state}\""), logs),
        state => Diagnosis::new(format!("is {state}"), logs),
    })
}

/// Patroni also reports this state once when it exits, so only a later sign shows that it runs.
fn stopped(server: &Server) -> Diagnosis {
    let name = &server.name;
    if server.faults.is_kept_stopped || server.patroni_within(server.key.age_ms).is_some() {
        let advice = format!(
            "Wait: Patroni on {name} keeps PostgreSQL stopped during crash recovery and pg_rewind, which \
             can take minutes. If this lasts, {}",
            server.read_errors()
        );
        return Diagnosis::new("is stopped, and its Patroni is running", advice);
    }
    let advice = format!(
        "If Patroni on {name} has exited, start it. Otherwise wait, because it restarts PostgreSQL. If \
         this lasts, {}",
        server.read_errors()
    );
    Diagnosis::new("is stopped", server.unless_maintained(advice))
}

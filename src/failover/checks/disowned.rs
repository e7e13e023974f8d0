//! Finds a PostgreSQL that runs although its Patroni regards it as down. That Patroni can neither demote nor
//! stop it.
//!
//! Patroni then keeps starting another postmaster, and mistakes the responses of the first for a success. Its
//! reports therefore alternate between `crashed`, `starting` and `running`, and no single one is evidence.

use crate::failover::remedy::stop_postmaster;
use crate::failover::{Diagnosis, Raft, Scope, Server};
use crate::util::format::ms;

/// The time after which a probe shows the state of a server that was really stopped or restarted.
const CONFIRMATION_MS: u64 = 10_000;

/// Returns `true` if PostgreSQL accepts connections, and its Patroni has just reported it as down.
pub fn is_suspected(scope: &Scope, server: &Server) -> bool {
    // At the address of another server, the probe may reach that one.
    let mut others = scope.members.iter().filter(|it| it.name != server.name);
    server.down_reports.is_some()
        && !server.stale
        && server.accepts_connections()
        && !others.any(|it| !it.gone && it.has_address_of(server))
}

/// Returns `true` if the probes and those reports have overlapped for too long to come from two restarts.
pub fn is_confirmed(scope: &Scope, server: &Server) -> bool {
    let accepted_ms = server.probe.as_ref().and_then(|it| it.health_age_ms);
    let Some((reports, accepted_ms)) = server.down_reports.zip(accepted_ms) else {
        return false;
    };
    let reported_ms = reports.last_age_ms + ms(scope.config.start_cycle_time());
    let overlap_ms = accepted_ms.min(reports.first_age_ms);
    is_suspected(scope, server)
        && overlap_ms >= reported_ms.max(server.probe_age_ms()) + CONFIRMATION_MS
}

/// Returns the first such server's fault, as a sentence.
pub fn diagnosis(raft: &Raft, scope: &Scope) -> Option<Diagnosis> {
    let name = &scope
        .members
        .iter()
        .find(|it| is_confirmed(scope, it))?
        .name;
    let why = format!(
        "PostgreSQL on {name} is running, but its Patroni regards it as down, as after a step of the clock. \
         Patroni cannot demote it, so it may accept writes alongside another primary."
    );
    Some(Diagnosis::new(why, stop_postmaster(raft, scope, name)))
}

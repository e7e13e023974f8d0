//! Determines the [`Symptom`]s of each server, from this member's probe and from the findings that the
//! member on the server's own host has shared.

use std::time::Duration;

use crate::failover::{Raft, Replaying, Scope, Server, Symptom};
use crate::patroni::Name;
use crate::probe::write_check::WriteState;
use crate::util::format::ms;

/// The time for which a reader explains a lag after it was last seen. Between two readers, replay runs.
const READER_TIME: Duration = Duration::from_secs(5);

/// Fills `symptoms` of each server. Its replication must have been measured.
pub(super) fn observe(raft: &Raft, scope: &mut Scope) {
    let shared = scope.shared.iter().flat_map(|(_, it)| &it.symptoms);
    let of_own_hosts = Vec::from_iter(shared.cloned().chain(of_this_host(raft, scope)));
    let of_server = |server: &Server| {
        let is_reported = |it: Symptom| of_own_hosts.contains(&(it, server.name.clone()));
        let has = |it: &Symptom| match it {
            // A firewall can refuse any one host.
            Symptom::NotListening => is_reported(*it) && !is_reached(scope, server),
            Symptom::RestApiStopped => is_reported(*it),
            Symptom::RestApiUnreached => is_reported(*it) && server.rest_api().is_none(),
            _ => is_reported(*it) || is_probed(scope, server, *it),
        };
        Vec::from_iter(Symptom::ALL.into_iter().filter(has))
    };
    let found = Vec::from_iter(scope.members.iter().map(of_server));
    for (server, symptoms) in scope.members.iter_mut().zip(found) {
        server.symptoms = symptoms;
    }
}

/// Returns the symptoms that this member's probe finds on its own host.
pub(in crate::failover) fn of_this_host(raft: &Raft, scope: &Scope) -> Vec<(Symptom, Name)> {
    let local = scope.members.iter().filter(|it| is_local(raft, it));
    let all = local.flat_map(|server| Symptom::ALL.map(|it| (it, server)));
    let found = all.filter(|(symptom, server)| is_probed(scope, server, *symptom));
    found
        .map(|(it, server)| (it, server.name.clone()))
        .collect()
}

fn is_local(raft: &Raft, server: &Server) -> bool {
    raft.etcd3.is_some() && raft.members.iter().any(|it| it.this && it.is_on(server))
}

/// Returns `true` if any host is known to connect to the server.
fn is_reached(scope: &Scope, server: &Server) -> bool {
    let streams = |it: &Server| !it.stale && it.key.replicates == Some(true);
    let mut checks = server.write_checks.0.iter();
    server.responds()
        || checks.any(|it| it.report.state != WriteState::Untested)
        || scope.is_primary(server) && scope.replicas().any(streams)
}

fn is_probed(scope: &Scope, server: &Server, symptom: Symptom) -> bool {
    let Some(probe) = server.probe_within(u64::MAX) else {
        return false;
    };
    match symptom {
        // The reader must explain the last measurement of replay, which can be older than its end.
        Symptom::ReplayWaitsForReader => match (probe.reader_age_ms, &server.wal.replaying) {
            (Some(seen), Replaying::Measured { age_ms, .. }) => seen <= age_ms + ms(READER_TIME),
            _ => false,
        },
        Symptom::ConnectionsExhausted => {
            probe.used_reserved_slot || probe.is_full() && server.failed_probe().is_some()
        }
        Symptom::HasTablespace => probe.has_tablespace,
        // A restart of Patroni does not repair DNS, which has its own note.
        Symptom::RestApiStopped | Symptom::RestApiUnreached => {
            scope.is_primary(server)
                && !probe.is_unresolved()
                && server.faults.rest_api_failing_ms > Some(ms(scope.config.ttl()))
                && server.faults.has_rest_api_worked == (symptom == Symptom::RestApiStopped)
        }
        // A standby's own host cannot see whether others connect. If it never could itself, NAT may be the cause.
        Symptom::NotListening => {
            let is_refused = server.failed_probe().is_some() && probe.is_refused();
            let is_running = server.rest_api().is_some_and(|it| it.is_running);
            is_refused && is_running && (scope.is_primary(server) || !probe.has_never_worked)
        }
    }
}

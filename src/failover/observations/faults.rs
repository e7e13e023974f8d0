//! Measures for how long a server has not run, not streamed, or not answered on its REST API.

use std::collections::BTreeMap;

use super::{ago, lasted};
use crate::failover::{Scope, Server};
use crate::patroni::{Name, State};
use crate::reactor::Instant;
use crate::util::format::ms;

/// The measurements of one server's faults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Faults {
    /// Whether the server does not run, does not stream, or does not answer on its REST API.
    pub has_any: bool,
    /// The time since it last had none, unless that was before this process started.
    pub since_ms: Option<u64>,
    /// The time for which a standby has received no WAL, while its Patroni reported and a primary ran.
    pub unstreamed_ms: Option<u64>,
    /// The primary's timeline when the standby last streamed.
    pub streamed_timeline: Option<u64>,
    /// Whether its Patroni has reported more than once that PostgreSQL is stopped.
    pub is_kept_stopped: bool,
    /// The time for which its REST API has failed, while its Patroni reported.
    pub rest_api_failing_ms: Option<u64>,
    /// Whether its REST API has ever answered this process.
    pub has_rest_api_worked: bool,
}

/// The history of all servers of one cluster.
#[derive(Debug, Default)]
pub(super) struct FaultHistory(BTreeMap<Name, ServerFaults>);

#[derive(Debug, Default)]
struct ServerFaults {
    last: Faults,
    /// The last report without a fault.
    well: Option<Instant>,
    /// The first of the consecutive observations of each condition.
    unstreamed: Option<Instant>,
    stopped: Option<Instant>,
    rest_api_failing: Option<Instant>,
    position: Option<u64>,
}

impl FaultHistory {
    /// Fills `faults` of each server. Its replication must have been measured.
    pub(super) fn observe(&mut self, scope: &mut Scope, now: Instant) {
        self.0
            .retain(|name, _| scope.members.iter().any(|it| it.name == *name));
        let servers = scope.members.iter();
        let found = Vec::from_iter(servers.map(|it| {
            self.0
                .entry(it.name.clone())
                .or_default()
                .observe(scope, it, now)
        }));
        for (server, faults) in scope.members.iter_mut().zip(found) {
            server.faults = faults;
        }
    }
}

impl ServerFaults {
    fn observe(&mut self, scope: &Scope, server: &Server, now: Instant) -> Faults {
        let reported = ago(now, server.key_age());
        let source = scope
            .primary_member()
            .filter(|it| it.is_running() && !it.stale && it.name != server.name);
        let streams = streams(scope, server);
        // A standby can also advance from a WAL archive.
        let before = std::mem::replace(&mut self.position, server.key.lsn);
        let has_advanced = before
            .zip(self.position)
            .is_some_and(|(old, new)| new > old);
        let is_copying = server.key.state == State::CreatingReplica;
        // A Patroni that exits at each start reports only now and then.
        let reports = !server.stale || !server.gone && self.unstreamed.is_some();
        let waits = source.is_some() && reports && !streams && !has_advanced && !is_copying;
        let unstreamed = lasted(&mut self.unstreamed, waits, now);
        let is_stopped = !server.gone && server.key.state == State::Stopped;
        let probe = server.probe_within(u64::MAX).filter(|_| !server.stale);
        let is_api_failing = probe.is_some_and(|it| it.is_rest_api_down);
        let has_any =
            server.stale || !server.is_running() || source.is_some() && !streams || is_api_failing;
        self.well = (!has_any).then_some(reported).or(self.well);
        let stopped = lasted(&mut self.stopped, is_stopped, reported);
        self.last = Faults {
            has_any,
            since_ms: self
                .well
                .filter(|_| has_any)
                .map(|it| ms(now.saturating_duration_since(it))),
            unstreamed_ms: unstreamed.filter(|_| !server.stale).map(ms),
            streamed_timeline: source
                .filter(|_| streams)
                .and(scope.timeline())
                .or(self.last.streamed_timeline),
            is_kept_stopped: stopped >= Some(scope.config.loop_wait() / 2),
            rest_api_failing_ms: lasted(&mut self.rest_api_failing, is_api_failing, now).map(ms),
            has_rest_api_worked: self.last.has_rest_api_worked || server.rest_api().is_some(),
        };
        self.last
    }
}

/// Patroni before 3.0.4 does not report whether a standby streams.
fn streams(scope: &Scope, server: &Server) -> bool {
    let follows = || server.wal.stalled_ms() == 0 && scope.diverged_at(server).is_none();
    !server.stale && server.is_running() && server.key.replicates.unwrap_or_else(follows)
}

//! The JSON objects of a PostgreSQL cluster. `image/monitoring/status.schema.json` describes the fields.

use serde::Serialize;

use super::verdict::VerdictJson;
use super::write_check::WriteCheckJson;
use crate::failover::arming::{FastFailover, StallFailover};
use crate::failover::{
    Candidacy, Failover, LinkRisk, MachineRisk, Probe, Raft, Role, ScopeAssessment, Server, Writes,
    what_if,
};
use crate::patroni::{KeyLife, Name, Requested, Sync, SyncMode, namespace_of};
use crate::probe::ProbeAnswer;
use crate::util::format::ms;

/// An element of `postgresql`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ScopeJson<'a> {
    scope: Name,
    namespace: Name,
    path: &'a Name,
    abandoned: bool,
    failover: VerdictJson<'a>,
    writes: &'a Writes,
    fast_failover: &'a FastFailover,
    stall_failover: &'a StallFailover,
    machines: Vec<MachineRisk>,
    lines: Vec<LinkRisk>,
    primary: Option<&'a Name>,
    leader_key: Option<KeyLife>,
    timeline: Option<u64>,
    lsn: Option<u64>,
    paused: bool,
    standby_cluster: bool,
    failsafe_mode: bool,
    synchronous_mode: SyncMode,
    synchronous_mode_strict: bool,
    sync: Option<SyncJson<'a>>,
    maximum_lag_on_failover: u64,
    ttl_s: u64,
    loop_wait_s: u64,
    previous_primary: Option<&'a Name>,
    primary_since_ms: Option<u64>,
    primary_changes: u64,
    failovers: &'a [Failover],
    requested: Option<&'a Requested>,
    history: Option<u64>,
    system_identifier: Option<&'a Name>,
    members: Vec<ServerJson<'a>>,
    members_hidden: usize,
}

impl<'a> ScopeJson<'a> {
    pub(super) fn of(raft: &Raft, assessed: &'a ScopeAssessment) -> Self {
        let (scope, risks) = (&assessed.scope, what_if::foresee(raft, assessed));
        let (config, keys) = (&scope.config, &scope.keys);
        Self {
            scope: scope.name(),
            namespace: namespace_of(scope.path.raw()).into(),
            path: &scope.path,
            abandoned: keys.abandoned,
            failover: VerdictJson::of(&assessed.failover),
            writes: &assessed.writes,
            fast_failover: &assessed.fast_failover,
            stall_failover: &assessed.stall_failover,
            machines: risks.machines,
            lines: risks.lines,
            primary: scope.primary(),
            leader_key: keys.leader_key,
            timeline: scope.timeline(),
            lsn: keys.lsn,
            paused: config.paused,
            standby_cluster: config.standby_cluster,
            failsafe_mode: config.failsafe_mode,
            synchronous_mode: config.synchronous_mode,
            synchronous_mode_strict: config.synchronous_mode_strict,
            sync: keys.sync.as_ref().map(SyncJson::of),
            maximum_lag_on_failover: config.maximum_lag_on_failover,
            ttl_s: config.ttl_s,
            loop_wait_s: config.loop_wait_s,
            previous_primary: scope.previous_primary.as_ref(),
            primary_since_ms: scope.primary_since_ms,
            primary_changes: scope.primary_changes,
            failovers: &scope.failovers,
            requested: keys.requested.as_ref(),
            history: keys.history,
            system_identifier: keys.system_identifier.as_ref(),
            members: scope
                .members
                .iter()
                .map(|it| ServerJson::of(assessed, it))
                .collect(),
            members_hidden: keys.members_hidden,
        }
    }
}

/// The object `sync`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SyncJson<'a> {
    leader: &'a Name,
    standbys: &'a [Name],
    quorum: u64,
}

impl<'a> SyncJson<'a> {
    pub(super) fn of(sync: &'a Sync) -> Self {
        Self {
            leader: &sync.leader,
            standbys: &sync.standbys,
            quorum: sync.quorum,
        }
    }
}

/// An element of `members`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ServerJson<'a> {
    name: &'a Name,
    role: Role,
    says: Option<&'a Name>,
    state: String,
    host: Option<&'a str>,
    port: Option<u16>,
    timeline: Option<u64>,
    lsn: Option<u64>,
    lag_bytes: Option<u64>,
    lag_ms: Option<u64>,
    replay_lsn: Option<u64>,
    replay_lag_bytes: Option<u64>,
    replay_lag_ms: Option<u64>,
    apply_delay_ms: u64,
    faulty: bool,
    faulty_ms: Option<u64>,
    last_seen_ms: u64,
    key: KeyLife,
    stale: bool,
    gone: bool,
    former_primary: bool,
    clock_ahead_ms: Option<i64>,
    patroni: Option<&'a Name>,
    pending_restart: bool,
    nofailover: bool,
    zone: Option<&'a Name>,
    candidacy: CandidacyJson<'a>,
    probe: Option<ProbeJson<'a>>,
    write_check: Option<WriteCheckJson<'a>>,
}

impl<'a> ServerJson<'a> {
    pub(super) fn of(assessed: &'a ScopeAssessment, server: &'a Server) -> Self {
        let (key, wal) = (&server.key, &server.wal);
        Self {
            name: &server.name,
            role: server.role,
            says: server.conflicting_role(),
            state: if server.gone {
                "gone".into()
            } else {
                server.state().shown()
            },
            host: key.host.as_deref(),
            port: key.port,
            timeline: key.timeline,
            lsn: key.lsn,
            lag_bytes: wal.lag_bytes,
            lag_ms: wal.lag_ms,
            replay_lsn: wal.replay_lsn,
            replay_lag_bytes: wal.replay_lag_bytes,
            replay_lag_ms: wal.replay_lag_ms,
            faulty: server.faults.has_any,
            faulty_ms: server.faults.since_ms,
            apply_delay_ms: ms(server.settings.apply_delay),
            last_seen_ms: server.last_seen_ms,
            key: KeyLife {
                age_ms: key.age_ms,
                expires_in_ms: key.expires_in_ms,
            },
            stale: server.stale,
            gone: server.gone,
            former_primary: assessed.scope.is_former_primary(server),
            clock_ahead_ms: key.clock_ahead_ms,
            patroni: key.version.as_ref(),
            pending_restart: key.pending_restart,
            nofailover: key.nofailover,
            write_check: server.write_checks.conclusion().map(WriteCheckJson::of),
            zone: key.zone.as_ref(),
            candidacy: CandidacyJson::of(assessed.candidacy(server)),
            probe: server.probe.as_ref().map(ProbeJson::of),
        }
    }
}

/// The object `candidacy`, which the primary has too.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct CandidacyJson<'a> {
    ready: bool,
    why: Option<&'a str>,
    unknown: bool,
}

impl<'a> CandidacyJson<'a> {
    pub(super) fn of(candidacy: Option<&'a Candidacy>) -> Self {
        Self {
            ready: candidacy.is_some_and(|it| it.ready),
            why: candidacy.and_then(|it| it.why()),
            unknown: candidacy.is_some_and(|it| it.unknown),
        }
    }
}

/// The object `probe`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ProbeJson<'a> {
    health: &'static str,
    answer: Option<&'static str>,
    target: &'a str,
    age_ms: Option<u64>,
    latency_us: Option<u64>,
    tries: u32,
    sqlstate: Option<&'a str>,
    message: Option<&'a str>,
    in_recovery: Option<bool>,
    login_failure: Option<&'a str>,
    tls: Option<&'static str>,
    tls_failure: Option<&'a str>,
    rest_api_url: Option<&'a str>,
    rest_api_tls: Option<&'static str>,
    rest_api_failure: Option<&'a str>,
    library_error: Option<&'a str>,
    backup_age_s: Option<u64>,
    stale: bool,
}

impl<'a> ProbeJson<'a> {
    pub(super) fn of(probe: &'a Probe) -> Self {
        let answer = probe.answer.as_ref();
        Self {
            health: probe.health.as_str(),
            answer: answer.map(ProbeAnswer::as_str),
            target: &probe.target,
            age_ms: probe.age_ms,
            latency_us: probe.latency_us,
            tries: probe.tries,
            sqlstate: answer.and_then(ProbeAnswer::error).map(|it| &*it.sqlstate),
            message: probe.message(),
            in_recovery: probe.in_recovery,
            login_failure: probe.login_failure.as_deref(),
            tls: answer.map(|_| probe.protection.as_str()),
            tls_failure: probe.tls_failure.as_deref(),
            rest_api_url: probe.rest_api_url.as_deref(),
            rest_api_tls: probe.rest_api.as_ref().map(|it| it.protection.as_str()),
            rest_api_failure: probe.rest_api_failure.as_deref(),
            library_error: probe
                .audit
                .as_ref()
                .and_then(|it| it.library_error.as_deref()),
            backup_age_s: probe.audit.as_ref().and_then(|it| it.backup_age_s),
            stale: probe.stale,
        }
    }
}

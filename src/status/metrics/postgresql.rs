//! The PostgreSQL clusters and their servers.

use super::exposition::{Families, MetricsFormat, millionths, thousandths};
use crate::failover::{
    Assessment, FailoverAnswer, Level, ScopeAssessment, Server, Topic, WritesAnswer,
};
use crate::patroni::namespace_of;
use crate::probe::Health;
use crate::status::Overview;
use crate::util::format::shown;

pub(super) type OfScope = fn(&ScopeAssessment) -> Option<String>;

/// Families with one sample a PostgreSQL cluster.
pub(super) const SCOPE: &[(&str, &str, OfScope)] = &[
    (
        "pg_witness_patroni_failover_possible",
        "1 if a failover of this PostgreSQL cluster would work now.",
        |s| Some(u8::from(s.failover.answer == FailoverAnswer::Yes).to_string()),
    ),
    (
        "pg_witness_patroni_accepts_writes",
        "1 if the database accepts writes, 0 if not; no sample if that is unknown.",
        |s| {
            (s.writes.answer != WritesAnswer::Unknown)
                .then(|| u8::from(s.writes.answer == WritesAnswer::Yes).to_string())
        },
    ),
    (
        "pg_witness_patroni_outage_seconds",
        "The duration of the current outage for writes; 0 if none is observed.",
        |s| {
            Some(thousandths(
                s.writes.level.and(s.writes.since_ms).unwrap_or(0),
            ))
        },
    ),
    (
        "pg_witness_patroni_failover_deadline_seconds",
        "The time that a failover may take: ttl plus two loop_wait.",
        |s| Some(s.scope.config.failover_time().as_secs().to_string()),
    ),
    (
        "pg_witness_patroni_failover_expected_seconds",
        "The expected time from a power cut of the primary to the next commit.",
        |s| Some(thousandths(s.fast_failover.expected_ms)),
    ),
    (
        "pg_witness_patroni_fast_failover_armed",
        "Whether fast failover is armed; no sample unless it is enabled.",
        |s| (s.fast_failover.enabled).then(|| u8::from(s.fast_failover.armed).to_string()),
    ),
    (
        "pg_witness_patroni_stall_failover_armed",
        "Whether stall failover is armed; no sample unless it is enabled.",
        |s| (s.stall_failover.enabled).then(|| u8::from(s.stall_failover.armed).to_string()),
    ),
    (
        "pg_witness_patroni_protections_lapsed",
        "The number of enabled protections that have been unable to act for five minutes.",
        |s| Some(s.protections.lapsed().to_string()),
    ),
    (
        "pg_witness_patroni_audit_alarms",
        "The number of alarms about archiving, roles, libraries and pg_hba.conf.",
        |s| {
            let alarms = s.scope.audit_notes().filter(|it| it.level == Level::Alarm);
            Some(alarms.count().to_string())
        },
    ),
    (
        "pg_witness_patroni_backup_age_seconds",
        "The time since the last backup; no sample before the first, or without a login.",
        |s| Some(s.scope.backup_age()?.as_secs().to_string()),
    ),
    (
        "pg_witness_patroni_standby_differs",
        "Whether the audit has found that a standby differs from the primary.",
        |s| {
            let differs = s
                .scope
                .audit_notes()
                .any(|it| it.is_about(Topic::StandbyDiffers));
            Some(u8::from(differs).to_string())
        },
    ),
    (
        "pg_witness_patroni_at_risk_bytes",
        "Reported WAL that an asynchronous failover could lose now.",
        |s| Some(s.failover.at_risk?.bytes.to_string()),
    ),
    (
        "pg_witness_patroni_at_risk_seconds",
        "The time whose commits an asynchronous failover could lose now.",
        |s| Some(thousandths(s.failover.at_risk?.ms)),
    ),
    (
        "pg_witness_patroni_leader_key_held",
        "Whether somebody holds the leader key.",
        |s| Some(u8::from(s.scope.primary().is_some()).to_string()),
    ),
    (
        "pg_witness_patroni_leader_key_expires_seconds",
        "How long the leader key still lives.",
        |s| Some(thousandths(s.scope.keys.leader_key?.expires_in_ms?)),
    ),
    (
        "pg_witness_patroni_paused",
        "Whether Patroni was told to do nothing by itself.",
        |s| Some(u8::from(s.scope.config.paused).to_string()),
    ),
    (
        "pg_witness_patroni_timeline",
        "The primary's timeline.",
        |s| Some(s.scope.timeline()?.to_string()),
    ),
];

/// Who is primary by name, and how often that has changed.
pub(super) fn primaries(overview: &Overview, out: &mut Families) {
    out.family(
        "pg_witness_patroni_primary",
        "gauge",
        "1 for the server that holds the leader key.",
    );
    for (labels, scope) in scopes(overview) {
        if let Some(primary) = scope.scope.primary() {
            out.sample(&labels.and(&[("server", &primary.shown())]), 1);
        }
    }
    out.family(
        "pg_witness_patroni_primary_changes",
        "counter",
        "How often another server has taken the leader key.",
    );
    for (labels, scope) in scopes(overview) {
        out.sample(&labels.and(&[]), scope.scope.primary_changes);
    }
}

/// The last change of primary of each PostgreSQL cluster.
pub(super) fn failovers(overview: &Overview, out: &mut Families) {
    let last = || {
        scopes(overview).filter_map(|(labels, scope)| {
            let last = scope
                .scope
                .failovers
                .last()
                .filter(|it| it.from.is_some())?;
            Some((labels, last))
        })
    };
    out.family(
        "pg_witness_patroni_last_failover_timestamp_seconds",
        "gauge",
        "When the primary changed last, since the epoch.",
    );
    for (labels, failover) in last() {
        let at = failover.at.duration_since(std::time::UNIX_EPOCH);
        out.sample(&labels.and(&[]), at.map_or(0, |at| at.as_secs()));
    }
    out.family(
        "pg_witness_patroni_last_failover_without_primary_seconds",
        "gauge",
        "How long there was no primary then, if this witness saw it.",
    );
    for (labels, failover) in last() {
        if let Some(without) = failover.without_ms {
            out.sample(&labels.and(&[]), thousandths(without));
        }
    }
    out.family(
        "pg_witness_patroni_last_failover_lost_bytes",
        "gauge",
        "The reported WAL that the new primary lacked then, if it is known; a lower bound.",
    );
    for (labels, failover) in last() {
        if let Some(lost) = failover.loss.bytes {
            out.sample(&labels.and(&[]), lost);
        }
    }
}

/// The result of the write check on each server, as a label.
pub(super) fn write_checks(overview: &Overview, out: &mut Families) {
    out.family(
        "pg_witness_postgresql_write_check",
        "gauge",
        "1 for the result of the write check on the server; no sample unless a member runs it.",
    );
    for (labels, scope) in scopes(overview) {
        for server in &scope.scope.members {
            if let Some(state) = server.write_checks.state() {
                let name = server.name.shown();
                out.sample(
                    &labels.and(&[("server", &name), ("state", state.as_str())]),
                    1,
                );
            }
        }
    }
}

/// The state of each check, as a label.
pub(super) fn checks(overview: &Overview, out: &mut Families) {
    out.family(
        "pg_witness_patroni_check",
        "gauge",
        "1 for the state of each check: passed, failed or not-checked.",
    );
    for (labels, scope) in scopes(overview) {
        for check in &scope.failover.checks {
            let (name, state) = (check.name.as_str(), check.state.as_str());
            out.sample(&labels.and(&[("check", name), ("state", state)]), 1);
        }
    }
}

pub(super) type OfServer = fn(&ScopeAssessment, &Server) -> Option<String>;

/// Families with one sample a server.
pub(super) const SERVER: &[(&str, &str, OfServer)] = &[
    (
        "pg_witness_postgresql_accepting",
        "Whether the probe found the server accepting connections.",
        |_, m| {
            let probe = m.probe.as_ref().filter(|it| it.has_result())?;
            Some(u8::from(probe.health == Health::Healthy).to_string())
        },
    ),
    (
        "pg_witness_postgresql_unhealthy",
        "Whether so many probes in a row failed that it counts as down.",
        |_, m| Some(u8::from(m.probe.as_ref()?.health == Health::Unhealthy).to_string()),
    ),
    (
        "pg_witness_postgresql_connections_exhausted",
        "Whether it has no free connection slot for applications.",
        |_, m| Some(u8::from(m.is_full()).to_string()),
    ),
    (
        "pg_witness_postgresql_probe_age_seconds",
        "How old the last probe is.",
        |_, m| Some(thousandths(m.probe.as_ref()?.age_ms?)),
    ),
    (
        "pg_witness_postgresql_probe_latency_seconds",
        "From the connection to the server's first answer.",
        |_, m| Some(millionths(m.probe.as_ref()?.latency_us?)),
    ),
    (
        "pg_witness_postgresql_primary",
        "Whether it holds the leader key.",
        |s, m| Some(u8::from(s.scope.is_primary(m)).to_string()),
    ),
    (
        "pg_witness_postgresql_candidate",
        "Whether it could be promoted now.",
        |s, m| Some(u8::from(s.is_ready(m)).to_string()),
    ),
    (
        "pg_witness_postgresql_lag_bytes",
        "The receive lag: WAL that the primary had reported before the standby reported its position.",
        |_, m| Some(m.wal.lag_bytes?.to_string()),
    ),
    (
        "pg_witness_postgresql_lag_seconds",
        "The age of the oldest WAL in the receive lag.",
        |_, m| Some(thousandths(m.wal.lag_ms?)),
    ),
    (
        "pg_witness_postgresql_replay_lag_bytes",
        "The replay lag, including the receive lag.",
        |_, m| Some(m.wal.replay_lag_bytes?.to_string()),
    ),
    (
        "pg_witness_postgresql_replay_lag_seconds",
        "The age of the oldest WAL in the replay lag.",
        |_, m| Some(thousandths(m.wal.replay_lag_ms?)),
    ),
    (
        "pg_witness_postgresql_key_expires_seconds",
        "How long the member's own key still lives.",
        |_, m| Some(thousandths(m.key.expires_in_ms?)),
    ),
    (
        "pg_witness_postgresql_clock_ahead_seconds",
        "How far the member's wall clock is ahead of ours.",
        |_, m| {
            let ahead = m.key.clock_ahead_ms?;
            let sign = if ahead < 0 { "-" } else { "" };
            Some(format!("{sign}{}", thousandths(ahead.unsigned_abs())))
        },
    ),
];

/// The PostgreSQL clusters that exist: not those of which only keys are left.
fn scopes(overview: &Overview) -> impl Iterator<Item = (ScopeLabels, &ScopeAssessment)> {
    let clusters = overview.clusters.iter();
    clusters.flat_map(|cluster| {
        let scopes = cluster
            .postgresql
            .iter()
            .filter(|it| !it.scope.keys.abandoned);
        scopes.map(move |scope| (ScopeLabels::of(cluster, scope), scope))
    })
}

/// The labels that identify a PostgreSQL cluster. One Raft group may hold the same scope in
/// two namespaces.
struct ScopeLabels([String; 3]);

impl ScopeLabels {
    fn of(cluster: &Assessment, assessed: &ScopeAssessment) -> Self {
        let (cluster, scope) = (cluster.cluster.clone(), &assessed.scope);
        let namespace = shown(namespace_of(scope.path.raw()));
        Self([cluster, namespace, scope.name().shown()])
    }

    /// Returns the labels of a sample: these, followed by `more`.
    fn and<'a>(&'a self, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let values = self.0.iter().map(String::as_str);
        let own = ["cluster", "namespace", "scope"].into_iter().zip(values);
        own.chain(more.iter().copied()).collect()
    }
}

pub(super) fn of_scopes(
    overview: &Overview,
    format: MetricsFormat,
    (name, help, value): &(&'static str, &str, OfScope),
) -> String {
    let mut out = Families::new(format);
    out.family(name, "gauge", help);
    for (labels, scope) in scopes(overview) {
        if let Some(value) = value(scope) {
            out.sample(&labels.and(&[]), value);
        }
    }
    out.text
}

pub(super) fn of_servers(
    overview: &Overview,
    format: MetricsFormat,
    (name, help, value): &(&'static str, &str, OfServer),
) -> String {
    let mut out = Families::new(format);
    out.family(name, "gauge", help);
    for (labels, scope) in scopes(overview) {
        for member in &scope.scope.members {
            let Some(value) = value(scope, member) else {
                continue;
            };
            out.sample(&labels.and(&[("server", &member.name.shown())]), value);
        }
    }
    out.text
}

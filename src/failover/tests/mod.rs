//! A healthy cluster, which the tests of this folder change in one way or two.

use std::time::Duration;

use super::*;
use crate::config::Commands;
use crate::patroni::servers::PostgresServer;
use crate::patroni::{self, ReportedRole, StoreRow};
use crate::probe::rest_api::{PatroniAnswer, WalSender};
use crate::probe::{Acceptance, AuthMethod, Health, ProbeAnswer, ServerError};
use crate::reactor::Instant;

mod after_failover;
mod answers;
mod audit;
mod certificates;
mod diagnoses;
mod durability;
mod durations;
mod fast_failover;
mod first_remedy;
pub(crate) mod maintenance;
mod mark;
mod notes;
mod progress;
mod promises;
mod protections;
mod rejoining;
mod several_scopes;
mod slow_witness;
mod symptoms;
mod third_server;
mod tuning;
mod what_if;
mod write_check;
mod writes;

/// A store as two data nodes write it, and what the probes got.
#[derive(Clone)]
pub(crate) struct Case {
    pub(crate) keys: Vec<(String, String, u64, Option<u64>)>,
    pub(crate) raft: Raft,
    pub(crate) probes: Vec<(&'static str, Probe)>,
    pub(crate) write_checks: Vec<(&'static str, WriteObservation)>,
    /// Adds what the witness remembers beyond the store.
    pub(crate) remembered: fn(&mut Scope),
    /// The seconds for which the cluster has been like this, after it was healthy.
    pub(crate) lasted_s: u64,
}

pub(crate) const CONFIG: &str = r#"{"ttl": 30, "loop_wait": 10, "retry_timeout": 10,
    "maximum_lag_on_failover": 1073741824, "synchronous_mode": true, "member_slots_ttl": "7d",
    "postgresql": {"parameters": {"wal_sender_timeout": "5s", "max_slot_wal_keep_size": "9GB"}}}"#;

/// The part of [`CONFIG`] that [`Case::config`] replaces.
const SYNCHRONOUS: &str = r#""maximum_lag_on_failover": 1073741824, "synchronous_mode": true"#;

pub(crate) fn replica(more: &str) -> String {
    format!(
        r#"{{"conn_url": "postgres://10.0.0.2:5432/postgres", "api_url": "http://10.0.0.2:8008/patroni",
            "state": "running", "role": "replica", "version": "4.1.5", "xlog_location": 67108960,
            "replication_state": "streaming", "timeline": 3{more}}}"#
    )
}

pub(crate) fn member(address: &str, this: bool) -> RaftMember {
    RaftMember {
        address: address.into(),
        this,
        connected: true,
        commit_index: Some(100),
        ..RaftMember::default()
    }
}

/// Returns a primary's list with one standby that streams.
pub(crate) fn sender(name: &str, is_synchronous: bool) -> Vec<WalSender> {
    vec![WalSender {
        name: name.into(),
        address: None,
        is_streaming: true,
        is_synchronous,
        is_waited_for: is_synchronous,
    }]
}

impl Case {
    pub(crate) fn healthy() -> Self {
        let key = |name: &str, value: &str, age_s, left_s| {
            let name = format!("/service/orders/{name}");
            (name, value.to_owned(), age_s, left_s)
        };
        let primary = r#"{"conn_url": "postgres://10.0.0.1:5432/postgres", "api_url": "http://10.0.0.1:8008/patroni",
            "state": "running", "role": "primary", "version": "4.1.5", "xlog_location": 67108960, "timeline": 3}"#;
        let mut case = Self {
            keys: vec![
                key("config", CONFIG, 900, None),
                key("leader", "a", 2, Some(28)),
                key("members/a", primary, 2, Some(28)),
                key("members/b", &replica(""), 3, Some(27)),
                key("status", r#"{"optime": 67108960, "slots": {}}"#, 2, None),
                key(
                    "sync",
                    r#"{"leader": "a", "sync_standby": "b", "quorum": 0}"#,
                    900,
                    None,
                ),
                key(
                    "history",
                    r#"[[1, 5, "x", "2026"], [2, 6, "y", "2026"]]"#,
                    900,
                    None,
                ),
                key("initialize", "7300000000000000001", 900, None),
            ],
            raft: Raft {
                self_addr: "10.0.0.9:5010".into(),

                votes: true,
                leader: Some("10.0.0.1:5010".into()),
                members: vec![
                    member("10.0.0.1:5010", false),
                    member("10.0.0.2:5010", false),
                    member("10.0.0.9:5010", true),
                ],
                counters: Counters::default(),
                disk: Disk::default(),
                ..Raft::default()
            },
            probes: Vec::new(),
            write_checks: Vec::new(),
            remembered: |_| (),
            lasted_s: 0,
        };
        case.probe("a", "healthy", "accepting");
        case.probe("b", "healthy", "accepting");
        case
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<String>) {
        self.remove(name);
        let name = format!("/service/orders/{name}");
        self.keys.push((name, value.into(), 2, Some(28)));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        let name = format!("/service/orders/{name}");
        self.keys.retain(|(key, ..)| *key != name);
    }

    pub(crate) fn age(&mut self, name: &str, age_s: u64, left_s: u64) {
        let name = format!("/service/orders/{name}");
        for key in self.keys.iter_mut().filter(|(key, ..)| *key == name) {
            (key.2, key.3) = (age_s, Some(left_s));
        }
    }

    /// Replaces the WAL position in a member key.
    pub(crate) fn position(&mut self, server: &str, lsn: u64) {
        let name = format!("/service/orders/members/{server}");
        for (_, value, ..) in self.keys.iter_mut().filter(|(key, ..)| *key == name) {
            let (before, rest) = value.split_once("\"xlog_location\": ").unwrap();
            let after = rest.trim_start_matches(|c: char| c.is_ascii_digit());
            *value = format!("{before}\"xlog_location\": {lsn}{after}");
        }
    }

    pub(crate) fn config(&mut self, more: &str) {
        self.set("config", CONFIG.replace(SYNCHRONOUS, more));
    }

    /// Sets the last probe of a server, by the codes that JSON has for its health and its result.
    pub(crate) fn probe(&mut self, name: &'static str, health: &str, answer: &str) {
        let error = ServerError {
            severity: "FATAL".into(),
            sqlstate: "57P03".into(),
            message: "not now".into(),
            detail: None,
            routine: None,
        };
        let answers = [
            ProbeAnswer::Accepting(Acceptance::Authentication(AuthMethod::Md5)),
            ProbeAnswer::TooManyConnections(error.clone()),
            ProbeAnswer::StartingUp(error),
            ProbeAnswer::Refused,
            ProbeAnswer::Unreachable("no route".into()),
            ProbeAnswer::Silent { connected: false },
        ];
        let healths = [Health::Healthy, Health::Suspect, Health::Unhealthy];
        let health = healths
            .into_iter()
            .find(|it| it.as_str() == health)
            .unwrap();
        let answer = answers
            .into_iter()
            .find(|it| it.as_str() == answer)
            .unwrap();
        self.probes.retain(|(member, _)| *member != name);
        let probe = Probe {
            health,
            answer: Some(answer),
            target: format!("{name}:5432"),
            ..Probe::default()
        };
        self.probes.push((name, probe));
    }

    pub(crate) fn in_recovery(&mut self, name: &'static str, yes: bool) {
        for (_, probe) in self.probes.iter_mut().filter(|(member, _)| *member == name) {
            probe.in_recovery = Some(yes);
        }
    }

    pub(crate) fn unlink(&mut self, address: &str) {
        for member in self
            .raft
            .members
            .iter_mut()
            .filter(|m| m.address == address)
        {
            member.connected = false;
        }
        // Unless a test knows better, nobody hears it.
        for member in self
            .raft
            .members
            .iter_mut()
            .filter(|it| it.version.is_none())
        {
            member.misses.get_or_insert_default().push(address.into());
        }
    }

    /// Patroni's REST API on that server answers, of a server that runs.
    pub(crate) fn rest_api(&mut self, name: &'static str, change: impl FnOnce(&mut PatroniAnswer)) {
        let mut told = PatroniAnswer {
            is_running: true,
            requested: Some(Instant::now()),
            ..PatroniAnswer::default()
        };
        change(&mut told);
        let mut probes = self.probes.iter_mut();
        probes
            .find(|(member, _)| *member == name)
            .unwrap()
            .1
            .rest_api = Some(told.into());
    }

    pub(crate) fn judged(self) -> Assessment {
        let (mut memory, start) = (History::default(), Instant::now());
        if self.lasted_s > 0 {
            Self::healthy().judged_at(&mut memory, start);
            self.clone().judged_at(&mut memory, start);
        }
        let now = start + Duration::from_secs(self.lasted_s);
        self.judged_at(&mut memory, now)
    }

    pub(crate) fn facts(mut self) -> Facts {
        self.raft.count();
        let rows = self.keys.iter().map(|(key, value, age, left)| StoreRow {
            key,
            value,
            age: Duration::from_secs(*age),
            remaining: left.map(Duration::from_secs),
            clock_ahead_ms: None,
        });
        let mut postgresql: Vec<Scope> = patroni::clusters(rows)
            .into_iter()
            .map(Scope::from)
            .collect();
        for member in postgresql.iter_mut().flat_map(|scope| &mut scope.members) {
            let probe = self.probes.iter().find(|(name, _)| member.name == *name);
            member.probe = probe.map(|(_, probe)| probe.clone());
            let checks = self
                .write_checks
                .iter()
                .filter(|(name, _)| member.name == *name);
            member.write_checks = WriteChecks(checks.map(|(_, it)| it.clone()).collect());
        }
        postgresql.iter_mut().for_each(self.remembered);
        Facts {
            cluster: "orders".into(),
            raft: self.raft,
            postgresql,
            requires_sync_check: true,
            ..Facts::default()
        }
    }

    pub(crate) fn judged_at(self, history: &mut History, now: Instant) -> Assessment {
        let cluster = evaluate(self.facts(), history, now);
        let verdict = &cluster.failover;
        let has_next_step = verdict.answer != FailoverAnswer::No || verdict.remedy.is_some();
        assert!(has_next_step, "{}", verdict.sentence);
        cluster
    }
}

/// Replaces a server by one that was the primary, and has had no key for `age_s`.
pub(crate) fn lose_key(scope: &mut Scope, at: usize, age_s: u64) {
    lose_key_as(ReportedRole::Primary, scope, at, age_s);
}

pub(crate) fn lose_key_as(role: ReportedRole, scope: &mut Scope, at: usize, age_s: u64) {
    let server = &scope.members[at];
    let last = PostgresServer {
        path: scope.path.raw().into(),
        scope: scope.name().raw().into(),
        name: server.name.raw().into(),
        conn_url: server
            .key
            .host
            .as_ref()
            .map(|it| format!("postgres://{it}").into()),
        api_url: None,
        role,
        is_unreplicated: false,
        is_down: false,
        zone: None,
        timeline: None,
        lsn: None,
        reports_flush: false,
    };
    scope.members[at] = Server {
        probe: server.probe.clone(),
        ..Server::without_key(scope, &last, Duration::from_secs(age_s))
    };
}

pub(crate) type Change = fn(&mut Case);
type Row3 = (&'static str, Change, &'static str);

pub(crate) fn power_cut(case: &mut Case, age_s: u64) {
    case.age("leader", age_s, 0);
    case.age("members/a", age_s, 0);
    case.probe("a", "unhealthy", "silent");
}

pub(crate) fn hung_promotion(case: &mut Case) {
    case.set(
        "members/a",
        replica("").replace("\"replica\"", "\"promoted\""),
    );
}

fn risks(cluster: &Assessment) -> Risks {
    super::what_if::foresee(&cluster.raft, &cluster.postgresql[0])
}

fn failover_to_a(timeline: Option<u64>) -> Failover {
    Failover {
        number: 2,
        scope: "orders".into(),
        path: "/service/orders".into(),
        from: Some("b".into()),
        to: "a".into(),
        timeline,
        at: std::time::UNIX_EPOCH,
        without_ms: Some(4_000),
        cause: FailoverCause::Expired,
        is_of_maintenance: false,
        trigger: None,
        loss: Loss::default(),
    }
}

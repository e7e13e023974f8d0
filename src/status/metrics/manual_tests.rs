//! Compares `src/manual/metrics.md` with the exported metrics.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::{MetricsFormat, text};
use crate::failover::*;
use crate::patroni::KeyLife;
use crate::probe::ProbeAnswer;
use crate::probe::audit::AuditReport;
use crate::probe::write_check::{WriteReport, WriteState};
use crate::reactor::Instant;
use crate::status::*;

/// A metric's name, type and label names.
type Metric<'a> = (&'a str, String, Vec<&'a str>);

const KEY: KeyLife = KeyLife {
    age_ms: 0,
    expires_in_ms: Some(0),
};

fn server() -> Server {
    let mut server = Server {
        probe: Some(Probe {
            answer: Some(ProbeAnswer::Refused),
            age_ms: Some(0),
            latency_us: Some(0),
            audit: Some(Rc::new(AuditReport {
                backup_age_s: Some(0),
                ..AuditReport::new(Instant::now())
            })),
            ..Probe::default()
        }),
        write_checks: WriteChecks(vec![WriteObservation {
            observer: String::new(),
            report: WriteReport::reported(WriteState::Commits, ""),
        }]),
        ..Server::default()
    };
    let (key, wal) = (&mut server.key, &mut server.wal);
    (key.expires_in_ms, key.clock_ahead_ms, key.timeline) = (Some(0), Some(0), Some(2));
    (wal.lag_bytes, wal.lag_ms) = (Some(0), Some(0));
    (wal.replay_lag_bytes, wal.replay_lag_ms) = (Some(0), Some(0));
    server
}

fn scope() -> ScopeAssessment {
    let (mut scope, server) = (ScopeAssessment::default(), server());
    scope.writes = Writes::on(&server.name);
    (scope.scope.keys.leader, scope.scope.keys.leader_key) = (Some(server.name.clone()), Some(KEY));
    scope.scope.members.push(server);
    (scope.fast_failover.enabled, scope.stall_failover.enabled) = (true, true);
    scope.failover.at_risk = Some(AtRisk::default());
    scope.failover.checks.push(Check {
        name: CheckName::Quorum,
        state: CheckState::Passed,
        observation: String::new(),
        age_ms: None,
        implied: false,
    });
    scope.scope.failovers.push(Failover {
        number: 1,
        scope: String::new(),
        path: String::new(),
        from: Some("pg1".into()),
        to: "pg2".into(),
        timeline: Some(2),
        at: std::time::UNIX_EPOCH,
        without_ms: Some(0),
        cause: FailoverCause::Expired,
        is_of_maintenance: false,
        trigger: None,
        loss: Loss::new(false, Some(2), Some(1)),
    });
    scope
}

/// Returns a status in which every optional metric has a sample.
fn complete_overview() -> Overview {
    Overview {
        watcher: Watcher {
            memory_bytes: Some(0),
            cpu_ms: Some(0),
            open_files: Some(0),
            start_time_s: Some(0),
            notifications: vec![NotificationOverview::default()],
            certificates: vec![CertificateOverview {
                issuer: None,
                cluster: None,
                key: String::new(),
                file: String::new(),
                expires_at_s: 0,
            }],
            ..Watcher::default()
        },
        clusters: vec![Assessment {
            raft: Raft {
                reason: Some(Reason::Recovering),
                etcd3: Some(Etcd3Clients::default()),
                members: vec![RaftMember::default()],
                ..Raft::default()
            },
            postgresql: vec![scope()],
            maintenance: Some(Maintenance::default()),
            notes: vec![Note::new(Level::Alarm, "")],
            certificates: vec![crate::failover::WatchedCertificate::example("a")],
            ..Assessment::default()
        }],
    }
}

fn exported(exposition: &str) -> BTreeSet<Metric<'_>> {
    let mut metrics = BTreeSet::new();
    for family in exposition.split("# TYPE ").skip(1) {
        let mut lines = family.lines();
        let (name, kind) = lines.next().unwrap().split_once(' ').unwrap();
        let samples: Vec<&str> = lines.filter(|line| line.starts_with(name)).collect();
        assert!(!samples.is_empty(), "add {name} to complete_overview");
        for sample in samples {
            let pairs = sample.split(['{', ',']).filter_map(|it| it.split_once('='));
            let labels = pairs.map(|(label, _)| label).filter(|label| *label != "le");
            metrics.insert((name, kind.to_owned(), labels.collect()));
        }
    }
    metrics
}

fn documented(page: &str) -> BTreeSet<Metric<'_>> {
    let mut metrics = BTreeSet::new();
    for section in page.split("\n## ") {
        let mut lines = section.lines();
        let common = lines.find(|line| line.starts_with("Common label"));
        let common = common.unwrap_or_default().split('`').skip(1).step_by(2);
        for entry in section.lines().filter_map(|line| line.strip_prefix("* `")) {
            let (series, description) = entry.split_once("`: ").unwrap();
            let (kind, _meaning) = description.split_once(". ").unwrap();
            let mut words = series.trim_end_matches('}').split(['{', ',']);
            let name = words.next().unwrap();
            let labels = common.clone().chain(words).collect();
            metrics.insert((name, kind.to_lowercase(), labels));
        }
    }
    metrics
}

#[test]
fn manual_lists_exactly_the_exported_metrics_with_types_and_labels() {
    let exposition: String = text(&complete_overview(), MetricsFormat::Text).collect();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/manual/metrics.md");
    let page = std::fs::read_to_string(file).unwrap();
    let (exported, documented) = (exported(&exposition), documented(&page));
    let missing: Vec<_> = exported.difference(&documented).collect();
    let obsolete: Vec<_> = documented.difference(&exported).collect();
    assert!(
        missing.is_empty() && obsolete.is_empty(),
        "not in metrics.md: {missing:?}\nnot exported: {obsolete:?}"
    );
}

//! Compares the failover verdict with Patroni's own `ha.py` on random stores
//! (`tests/integration/python/leader_race.py`). Needs the interpreters of tests/setup.
//! PG_WITNESS_SEED and PG_WITNESS_CASES set the seed and the number of stores.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use pg_witness::failover::{
    Facts, FailoverAnswer, History, Probe, RaftMember, Scope, ScopeAssessment, VerdictReason,
    evaluate,
};
use pg_witness::patroni::{StoreRow, clusters};
use pg_witness::probe::rest_api::PatroniAnswer;
use pg_witness::reactor::Instant;

/// One store, and the servers that Patroni would promote.
#[derive(Debug, serde::Deserialize)]
struct Race {
    keys: BTreeMap<String, String>,
    watchdog_failed: Vec<String>,
    promoted: Vec<String>,
}

fn races() -> Vec<Race> {
    let setting = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.into());
    let venvs = PathBuf::from(setting("PG_WITNESS_VENVS", "/opt/pg-witness-tests/venvs"));
    let mut python = Command::new(venvs.join("patroni-4.1.6/bin/python"));
    python.args([
        "-B",
        "-W",
        "ignore",
        "tests/integration/python/leader_race.py",
    ]);
    python.args([
        setting("PG_WITNESS_SEED", "1"),
        setting("PG_WITNESS_CASES", "1500"),
    ]);
    let output = python.output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    lines.map(Result::unwrap).collect()
}

/// The cluster as a witness with a healthy Raft group judges it. All servers were at the same position
/// until the keys of the race were written, a little more than one loop ago.
fn judged(race: &Race) -> ScopeAssessment {
    let (mut memory, start) = (History::default(), Instant::now());
    let mut before = snapshot(race);
    before.postgresql[0].keys.lsn = Some(1);
    for server in &mut before.postgresql[0].members {
        server.key.lsn = Some(1);
    }
    evaluate(before, &mut memory, start);
    evaluate(snapshot(race), &mut memory, start);
    let mut cluster = evaluate(snapshot(race), &mut memory, start + Duration::from_secs(13));
    cluster.postgresql.remove(0)
}

fn snapshot(race: &Race) -> Facts {
    let mut cluster = Facts::default();
    let member = |name: &str| RaftMember {
        address: format!("{name}:1"),
        this: name == "w",
        connected: true,
        commit_index: Some(1),
        ..RaftMember::default()
    };
    let raft = &mut cluster.raft;
    (raft.votes, raft.leader) = (true, Some("a:1".into()));
    raft.members = ["a", "b", "w"].map(member).into();
    raft.count();
    let keys = race.keys.iter();
    let keys: Vec<_> = keys
        .map(|(key, value)| (format!("/service/orders/{key}"), value))
        .collect();
    let clusters = clusters(keys.iter().map(|(key, value)| StoreRow {
        key,
        value,
        age: Duration::ZERO,
        remaining: None,
        clock_ahead_ms: None,
    }));
    cluster.postgresql = clusters.into_iter().map(Scope::from).collect();
    for server in cluster.postgresql[0].members.iter_mut().skip(1) {
        let told = PatroniAnswer {
            watchdog_failed: race.watchdog_failed.contains(&server.name.to_string()),
            ..PatroniAnswer::default()
        };
        server.probe = Some(Probe {
            rest_api: Some(Rc::new(told)),
            ..Probe::default()
        });
    }
    cluster
}

/// One difference is intended: where Patroni promotes a replica on an older timeline, the verdict
/// reports lost writes.
#[test]
#[ignore = "needs Python; run tests/run"]
fn verdict_agrees_with_patronis_leader_race() {
    let (mut yes, mut no, mut wrong) = (0, 0, Vec::new());
    for mut race in races() {
        let scope = judged(&race);
        let mut promoted = scope
            .scope
            .members
            .iter()
            .filter(|it| race.promoted.contains(&it.name.to_string()));
        let is_right = match (scope.failover.answer, scope.failover.reason) {
            (FailoverAnswer::Yes, _) => {
                yes += 1;
                !race.promoted.is_empty()
                    && promoted.all(|it| scope.candidacy(it).is_some_and(|it| it.is_promoted))
            }
            (FailoverAnswer::No, VerdictReason::WritesLost) => {
                promoted.any(|it| it.key.timeline < scope.scope.timeline())
            }
            (FailoverAnswer::No, _) => {
                no += 1;
                race.promoted.is_empty()
            }
            _ => false,
        };
        if !is_right {
            race.keys.retain(|_, value| value.len() < 1_000);
            wrong.push(format!("{}\n{race:?}\n", scope.failover.sentence));
        }
    }
    assert!(
        wrong.is_empty(),
        "{} differ:\n{}",
        wrong.len(),
        wrong[..wrong.len().min(5)].join("\n")
    );
    assert!(yes > no / 4 && no > yes / 4, "{yes} yes, {no} no");
}

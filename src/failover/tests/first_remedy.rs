//! The order of causes: the remedy that the status prints first.

use super::diagnoses::with_etcd3;
use super::*;
use crate::probe::write_check::WriteState;

const OBSERVER: &str = "10.0.0.2:5010";

fn first_remedy(cluster: &Assessment) -> String {
    let notes = cluster.notes.iter().filter(|it| it.level > Level::Advice);
    let of_notes = notes.filter_map(|it| it.remedy.as_ref());
    let mut all = cluster.failover.remedy.iter().chain(of_notes);
    all.next().map(ToString::to_string).unwrap_or_default()
}

fn report(case: &mut Case, server: &str, state: &str) {
    let key = format!(r#"{{"state": "{state}", "role": "replica"}}"#);
    case.set(&format!("members/{server}"), key);
}

/// Only `a` has every commit, and no server holds the leader key.
fn vacate(case: &mut Case) {
    case.remove("leader");
    case.set("sync", r#"{"leader": "a"}"#);
}

fn answer(case: &mut Case, at: usize, answer: ProbeAnswer) {
    let probe = &mut case.probes[at].1;
    (probe.health, probe.answer) = (Health::Unhealthy, Some(answer));
}

fn fail_sessions(case: &mut Case, at: usize, sqlstate: &str) {
    let error = ServerError {
        severity: "FATAL".into(),
        sqlstate: sqlstate.into(),
        message: "no segment".into(),
        detail: None,
        routine: None,
    };
    answer(case, at, ProbeAnswer::NotAccepting(error));
}

fn fill(case: &mut Case, server: &'static str) {
    case.write_check(server, OBSERVER, WriteState::DiskFull);
}

fn assert_first_remedies(rows: &[(Change, &str)]) {
    for (change, expected) in rows {
        let mut case = Case::healthy();
        with_etcd3(&mut case);
        change(&mut case);
        let remedy = first_remedy(&case.judged());
        assert!(remedy.starts_with(expected), "{expected}: {remedy}");
    }
}

#[test]
fn fault_of_the_primary_precedes_the_obstacles_to_a_failover() {
    let obstacles: [Change; 4] = [
        |_| (),
        |c| c.set("sync", r#"{"leader": "a"}"#),
        |c| c.age("members/b", 20, 10),
        |c| c.unlink("10.0.0.2:5010"),
    ];
    let faults: [(Change, &str); 4] = [
        (|c| fill(c, "a"), "Free space for PostgreSQL on a,"),
        (|c| fail_sessions(c, 0, "58P01"), "Restart PostgreSQL on a,"),
        (
            |c| fail_sessions(c, 0, "57P03"),
            "Check PostgreSQL's log on a.",
        ),
        (
            |c| {
                report(c, "a", "restart failed");
                answer(c, 0, ProbeAnswer::Refused);
            },
            "Correct the error that PostgreSQL logs on a,",
        ),
    ];
    for (obstacle, (fault, expected)) in obstacles.iter().flat_map(|it| faults.map(|of| (it, of))) {
        let mut case = Case::healthy();
        obstacle(&mut case);
        fault(&mut case);
        let remedy = first_remedy(&case.judged());
        assert!(remedy.starts_with(expected), "{expected}: {remedy}");
    }
}

#[test]
fn commits_that_wait_for_a_removed_standby_get_a_reload() {
    for (absent_s, is_advised) in [(5, false), (60, true)] {
        let mut case = Case::healthy();
        case.set("sync", r#"{"leader": "a"}"#);
        case.age("sync", 60, 0);
        case.age("members/b", absent_s, 10);
        case.write_check("a", OBSERVER, WriteState::WaitsForStandby);
        let remedy = first_remedy(&case.judged());
        assert_eq!(
            remedy.starts_with("Reload Patroni on a"),
            is_advised,
            "{remedy}"
        );
    }
}

#[test]
fn split_brain_precedes_an_outage() {
    assert_first_remedies(&[(
        |c| {
            fill(c, "a");
            c.in_recovery("b", false);
        },
        "Stop PostgreSQL on b",
    )]);
}

#[test]
fn full_disk_is_left_only_for_a_standby_that_can_write() {
    assert_first_remedies(&[
        (
            |c| {
                fill(c, "a");
                c.write_check("b", OBSERVER, WriteState::Standby);
            },
            "Switch over to b",
        ),
        (
            |c| ["a", "b"].into_iter().for_each(|it| fill(c, it)),
            "Free space for PostgreSQL on a and b,",
        ),
        (
            |c| {
                fill(c, "b");
                c.set("sync", r#"{"leader": "a"}"#);
            },
            "Free space for PostgreSQL on b,",
        ),
    ]);
}

#[test]
fn former_primary_whose_patroni_reports_is_repaired_and_not_restarted() {
    assert_first_remedies(&[
        (
            |c| {
                vacate(c);
                report(c, "a", "start failed");
            },
            "Correct the error that PostgreSQL logs on a,",
        ),
        (
            |c| {
                vacate(c);
                report(c, "a", "start failed");
                fill(c, "a");
            },
            "Free space for PostgreSQL on a,",
        ),
        (
            |c| {
                vacate(c);
                report(c, "a", "stopped");
                c.rest_api("a", |it| it.is_running = false);
            },
            "Wait: Patroni on a",
        ),
        (
            |c| {
                vacate(c);
                c.config(r#""synchronous_mode": true, "pause": true"#);
                report(c, "a", "stopped");
                report(c, "b", "stopped");
            },
            "Patroni starts no server during a pause",
        ),
        (
            |c| {
                vacate(c);
                c.set("members/a", replica("").replace("10.0.0.2", "10.0.0.1"));
                let request = r#"{"leader": "a", "member": "b", "scheduled_at": "2099-01-01T00:00:00+00:00"}"#;
                c.set("failover", request);
            },
            "Cancel the switchover",
        ),
    ]);
}

#[test]
fn frozen_postmaster_gets_a_command_only_where_the_servers_have_pg_witness() {
    for (at, has_etcd3) in [(0, true), (1, true), (0, false)] {
        let mut case = Case::healthy();
        if has_etcd3 {
            with_etcd3(&mut case);
        }
        answer(&mut case, at, ProbeAnswer::Silent { connected: true });
        case.probes[at].1.is_unresponsive = true;
        let remedy = first_remedy(&case.judged());
        let start = format!("Send SIGCONT to the postmaster on {}", ["a", "b"][at]);
        assert!(remedy.starts_with(&start), "{remedy}");
        assert_eq!(remedy.contains("kill -KILL"), has_etcd3, "{remedy}");
    }
}

#[test]
fn failed_lookup_is_blamed_on_neither_a_process_nor_a_firewall() {
    fn lose_name(case: &mut Case, at: usize) {
        let member = &mut case.raft.members[at];
        (member.connected, member.is_unresolved) = (false, true);
    }
    let changes: [Change; 3] = [
        |c| lose_name(c, 1),
        |c| {
            (0..2).for_each(|at| lose_name(c, at));
            c.raft.recovery = Some("Run recover".into());
        },
        |c| {
            answer(
                c,
                0,
                ProbeAnswer::Unresolved("the DNS lookup timed out".into()),
            )
        },
    ];
    assert_first_remedies(&changes.map(|it| (it, "Repair DNS")));
}

/// Returns the first remedy after one step every 10 s. Each is the state of `b` and the timeline of `a`,
/// which has taken over from `b` on timeline 3.
fn after_steps(steps: &[(&str, u64)], is_reverted: bool) -> String {
    let (mut history, start) = (History::default(), Instant::now());
    let remedies = steps.iter().zip(0..).map(|((state, timeline), step)| {
        let mut case = Case::healthy();
        if *state != "streaming" {
            report(&mut case, "b", state);
        }
        let mut facts = case.facts();
        let scope = &mut facts.postgresql[0];
        scope.members[0].key.timeline = Some(*timeline);
        (scope.previous_primary, scope.primary_since_ms) = (Some("b".into()), Some(900_000));
        scope.failovers.push(failover_to_a(Some(3)));
        let loss = (RevertedWal { from: 9, to: 6 }, Duration::from_secs(9_000));
        scope.reverted = is_reverted.then_some(loss);
        let now = start + Duration::from_secs(10 * step);
        first_remedy(&evaluate(facts, &mut history, now))
    });
    remedies.reduce(|_, last| last).unwrap()
}

#[test]
fn standby_that_does_not_stream_for_a_ttl_gets_one_advice() {
    const READ: &str = "Run pg-witness status on b";
    for (steps, expected) in [
        (&[("stopped", 3)][..], "If Patroni on b has exited"),
        (&[("stopped", 3); 4], "Wait"),
        (&[("stopped", 3); 5], READ),
        (&[("starting", 4); 5], READ),
        (&[("start failed", 3); 5], READ),
        (&[("creating replica", 3); 5], "If this lasts"),
    ] {
        let remedy = after_steps(steps, false);
        assert!(remedy.starts_with(expected), "{steps:?}: {remedy}");
    }
}

#[test]
fn standby_has_the_only_copy_until_it_has_followed_the_reverted_primary() {
    let stop = [("stopped", 3), ("stopped", 3)];
    assert!(after_steps(&stop, true).starts_with("Dump the standby"));
    let mut case = Case::healthy();
    case.set("members/b", replica(r#", "replay_lsn": 67108960"#));
    case.remembered = |scope| {
        scope.reverted = Some((RevertedWal { from: 9, to: 6 }, Duration::from_secs(60)));
    };
    let (mut history, now) = (History::default(), Instant::now());
    let followed = case.clone().judged_at(&mut history, now);
    assert!(first_remedy(&followed).contains("only a WAL archive"));
    case.age("members/b", 20, 10);
    let stopped = case.judged_at(&mut history, now + Duration::from_secs(20));
    assert_eq!(stopped.failover.reason, VerdictReason::NoCandidate);
    assert!(first_remedy(&stopped).starts_with("Start Patroni on b"));
}

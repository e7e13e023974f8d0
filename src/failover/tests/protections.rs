//! When a protection that cannot act is an alarm, and what the hosts tell each other.

use super::fast_failover::{Timeline, VERSIONS};
use super::*;
use crate::failover::arming::{ArmingState, KeyVersions};
use crate::probe::audit::{AuditReport, UnguardedReplication};
use crate::probe::write_check::WriteState;

const STANDBY: usize = 1;
const WITNESS: usize = 2;

/// Assesses a cluster every ten seconds of `seconds`, and returns the last result.
fn during(
    timeline: &mut Timeline,
    seconds: std::ops::RangeInclusive<u64>,
    change: Change,
) -> Assessment {
    let all = Vec::from_iter(seconds.step_by(10).map(|at| timeline.assess(at, change)));
    all.into_iter().next_back().unwrap()
}

fn alarms(cluster: &Assessment) -> Vec<String> {
    cluster
        .alarms_of(AlarmGroup::Protections)
        .map(Note::with_next_step)
        .collect()
}

fn third_server(case: &mut Case) {
    case.set("members/c", replica("").replace("10.0.0.2", "10.0.0.3"));
}

fn no_rest_api(case: &mut Case) {
    case.probes[0].1.rest_api = None;
}

fn share(scope: &mut Scope, change: fn(&mut Findings)) {
    let mut findings = Findings::default();
    change(&mut findings);
    (scope.key_versions, scope.shared) = (Some(VERSIONS), vec![("10.0.0.2:5010".into(), findings)]);
}

#[test]
fn lapse_is_an_alarm_after_five_minutes_and_leaves_the_verdict() {
    let rows: [(usize, Change, &str); 9] = [
        (
            WITNESS,
            |it| {
                it.remembered = |scope| {
                    share(scope, |_| ());
                    scope.mark.failure = Some("denied".into());
                }
            },
            "The mark cannot act, because the probe's role cannot commit on the primary: “denied”",
        ),
        (WITNESS, third_server, "exactly two servers"),
        (
            WITNESS,
            |it| {
                third_server(it);
                it.config(r#""synchronous_mode": true, "pg_witness": {"fast_failover": true, "stall_timeout": 10}"#);
            },
            "stall failover cannot act, because the cluster needs exactly two servers",
        ),
        (STANDBY, no_rest_api, "has not confirmed"),
        (
            WITNESS,
            |it| it.config(r#""pg_witness": {"fast_failover": 7}"#),
            "Correct the setting",
        ),
        (
            WITNESS,
            |it| it.config(r#""pg_witness": {"fast_failover": true, "stall_timeout": 10}"#),
            "Fast failover and stall failover cannot act",
        ),
        (
            STANDBY,
            |it| it.probes[1].1.login_failure = Some("not in probe.allow".into()),
            "Add the servers' addresses",
        ),
        (
            WITNESS,
            |it| {
                it.remembered =
                    |scope| share(scope, |it| it.sync_check_obstacle = Some("no role".into()))
            },
            "The sync check cannot act, because “no role”",
        ),
        (
            WITNESS,
            |it| {
                it.remembered = |scope| {
                    share(scope, |it| {
                        it.fast_failover = Some((ArmingState::Checks, "b is blind".into()))
                    })
                }
            },
            "because “b is blind”",
        ),
    ];
    for (this, change, words) in rows {
        let mut timeline = Timeline::new(this);
        assert_eq!(alarms(&during(&mut timeline, 0..=290, change)), [""; 0]);
        let cluster = during(&mut timeline, 300..=340, change);
        let found = alarms(&cluster);
        assert!(
            found.len() == 1 && found[0].contains(words),
            "{words}: {found:?}"
        );
        assert!(!found[0].contains("synchronous_mode=false"));
        assert_eq!(cluster.failover.answer, FailoverAnswer::Yes);
        assert_eq!(cluster.condition.state, ServiceState::Impaired);
        assert!(during(&mut timeline, 350..=400, |_| ()).is_protected());
    }
}

#[test]
fn refused_write_check_keeps_its_remedy_through_a_slow_login_and_a_partial_recovery() {
    fn refused(case: &mut Case) {
        case.config(r#""synchronous_mode": true, "pg_witness": {"stall_timeout": 10}"#);
        for server in ["a", "b"] {
            case.write_check(server, "10.0.0.2:5010", WriteState::Untested);
        }
    }
    let slow: Change = |it| {
        refused(it);
        it.write_check("a", "10.0.0.1:5010", WriteState::Waiting);
    };
    let recovering: Change = |it| {
        refused(it);
        it.write_check("a", "10.0.0.2:5010", WriteState::Commits);
    };
    let both = "Stall failover and the write check cannot act, because the check fails on a";
    let mut timeline = Timeline::new(WITNESS);
    for (seconds, change, words) in [
        (0..=340, refused as Change, both),
        (350..=350, slow, "because the check fails on a"),
        (360..=360, refused, both),
        (370..=370, recovering, "because the check fails on b"),
    ] {
        let found = alarms(&during(&mut timeline, seconds, change));
        assert!(found.len() == 1 && found[0].contains(words), "{found:?}");
    }
}

#[test]
fn lapse_keeps_its_identity_when_another_protection_recovers_first() {
    let both: Change = |it| {
        third_server(it);
        it.config(r#""synchronous_mode": true, "pg_witness": {"fast_failover": true, "stall_timeout": 10}"#);
    };
    let mut timeline = Timeline::new(WITNESS);
    for (seconds, change) in [(0..=340, both), (350..=360, third_server)] {
        let cluster = during(&mut timeline, seconds, change);
        let found = cluster.alarms_of(AlarmGroup::Protections);
        assert_eq!(
            Vec::from_iter(found.map(Note::identity)),
            ["protection-lapsed for stall failover"]
        );
    }
}

#[test]
fn planned_work_other_faults_and_an_older_members_silence_raise_no_alarm() {
    let changes: [Change; 7] = [
        |it| it.config(r#""pause": true, "pg_witness": {"fast_failover": true}"#),
        |it| it.set("failover", r#"{"leader": "a"}"#),
        |it| {
            it.set(
                "members/c",
                replica("").replace("running", "creating replica"),
            )
        },
        |it| it.remove("members/b"),
        |it| it.remembered = |scope| scope.sync_check = Some(SyncState::Pending.into()),
        |it| {
            it.remembered = |scope| (scope.key_versions, scope.early_releases) = (Some(VERSIONS), 3)
        },
        no_rest_api,
    ];
    for (row, change) in changes.into_iter().enumerate() {
        let cluster = during(&mut Timeline::new(WITNESS), 0..=600, change);
        assert!(
            alarms(&cluster).is_empty() && !cluster.is_protected(),
            "{row}"
        );
    }
}

fn audit_without_guard(case: &mut Case) {
    let mut report = AuditReport::new(Instant::now());
    report.lacks_commit_guard = true;
    case.probes[1].1.audit = Some(report.into());
}

#[test]
fn server_without_the_commit_guard_is_a_lapse_on_each_host_of_a_synchronous_cluster() {
    let shared: Change =
        |it| it.remembered = |scope| share(scope, |it| it.unguarded = Some("b".into()));
    for (this, change) in [(STANDBY, audit_without_guard as Change), (WITNESS, shared)] {
        let mut timeline = Timeline::new(this);
        assert_eq!(alarms(&during(&mut timeline, 0..=290, change)), [""; 0]);
        let found = alarms(&during(&mut timeline, 300..=340, change)).concat();
        let cause = "The commit guard cannot act, because PostgreSQL on b has not loaded it";
        assert!(found.starts_with(cause), "{found}");
        assert!(found.ends_with(": pg-witness install-commit-guard"));
        assert!(during(&mut timeline, 350..=400, |_| ()).is_protected());
    }
    let cluster = during(&mut Timeline::new(STANDBY), 0..=400, |it| {
        audit_without_guard(it);
        it.config("{}");
    });
    assert_eq!(alarms(&cluster), [""; 0]);
}

fn audit_with_logical_replication(case: &mut Case, state: UnguardedReplication) {
    let mut report = AuditReport::new(Instant::now());
    report.unguarded_replication = Some(state);
    case.probes[1].1.audit = Some(report.into());
}

#[test]
fn unguarded_logical_replication_is_a_lapse_unless_the_guard_is_turned_off() {
    let own: Change = |it| audit_with_logical_replication(it, UnguardedReplication::Unaccepted);
    let shared: Change = |it| {
        it.remembered = |scope| {
            share(scope, |it| {
                let finding = AuditFinding::new(Topic::UnguardedLogicalReplication, "");
                (it.unguarded, it.audit) = (Some("b".into()), vec![finding.on(Some("b".into()))]);
            });
        }
    };
    for (this, change) in [(STANDBY, own), (WITNESS, shared)] {
        let found = alarms(&during(&mut Timeline::new(this), 0..=340, change)).concat();
        assert!(found.contains("changes of logical replication"), "{found}");
        assert!(found.ends_with("install-commit-guard && pg-witness maintain"));
    }
    let accepted: Change = |it| audit_with_logical_replication(it, UnguardedReplication::Accepted);
    assert!(during(&mut Timeline::new(STANDBY), 0..=340, accepted).is_protected());
}

#[test]
fn switchover_stops_the_clock_without_resetting_it() {
    let mut timeline = Timeline::new(WITNESS);
    during(&mut timeline, 0..=200, third_server);
    during(&mut timeline, 210..=500, |it| {
        it.set("failover", r#"{"leader": "a"}"#)
    });
    assert!(alarms(&during(&mut timeline, 510..=600, third_server)).is_empty());
    assert_eq!(alarms(&timeline.assess(610, third_server)).len(), 1);
}

#[test]
fn witness_without_the_rest_api_reports_that_the_standby_is_armed() {
    let cluster = during(&mut Timeline::new(WITNESS), 0..=30, |case| {
        no_rest_api(case);
        case.remembered = |scope| {
            share(scope, |it| {
                it.fast_failover = Some((ArmingState::Armed, "".into()))
            })
        };
    });
    assert!(cluster.postgresql[0].fast_failover.armed);
}

#[test]
fn witness_learns_that_commits_do_not_wait() {
    let cluster = Timeline::new(WITNESS).assess(0, |case| {
        case.remembered = |scope| share(scope, |it| it.asynchronous_primary = Some("a".into()));
    });
    assert!(!cluster.failover.sentence.contains("in sync"));
    assert!(
        cluster
            .notes
            .iter()
            .any(|it| it.is_about(Topic::SynchronousCommitOff))
    );
}

/// The wall clock of a `Case` is at the epoch.
fn schedule_switchover(case: &mut Case) {
    let request = r#"{"leader": "a", "member": "b", "scheduled_at": "1970-01-04T00:00:00+00:00"}"#;
    case.set("failover", request);
}

#[test]
fn scheduled_switchover_disarms_and_is_a_lapse_until_it_is_due() {
    for this in 0..=WITNESS {
        let mut timeline = Timeline::new(this);
        during(&mut timeline, 0..=30, |_| ());
        assert!(alarms(&during(&mut timeline, 31..=321, schedule_switchover)).is_empty());
        let found = alarms(&timeline.assess(331, schedule_switchover)).concat();
        assert!(
            found.contains("a switchover is scheduled for 1970-01-04"),
            "{found}"
        );
        assert!(
            found.contains("flush --force -- orders switchover"),
            "{found}"
        );
        assert_eq!(timeline.watch(331), None);
        let due = r#"{"leader": "a", "scheduled_at": "1970-01-01T00:00:30+00:00"}"#;
        assert!(alarms(&timeline.assess(340, |it| it.set("failover", due))).is_empty());
    }
}

#[test]
fn scheduled_switchover_does_not_replace_the_first_alarm() {
    let faults: [Change; 2] = [third_server, |it| {
        it.probes[1].1.login_failure = Some("no role".into())
    }];
    for fault in faults {
        let mut timeline = Timeline::new(STANDBY);
        let first = |cluster: Assessment| cluster.alarm().map(Note::with_next_step);
        let before = first(during(&mut timeline, 0..=300, fault));
        assert!(before.is_some());
        for at in (310..700).step_by(10) {
            let cluster = timeline.assess(at, |case| {
                fault(case);
                schedule_switchover(case);
            });
            assert_eq!(first(cluster), before, "at {at} s");
        }
    }
}

fn standby_is_armed(case: &mut Case) {
    case.config(
        r#""synchronous_mode": true, "pg_witness": {"fast_failover": true, "stall_timeout": 10}"#,
    );
    case.remembered = |scope| {
        share(scope, |it| {
            it.fast_failover = Some((ArmingState::Armed, "".into()));
            it.stall_failover.clone_from(&it.fast_failover);
        });
    };
}

#[test]
fn witness_reports_the_standbys_state_unless_it_has_seen_a_key_change() {
    fn older_keys(case: &mut Case) {
        case.remembered = |scope| {
            scope.key_versions = Some(KeyVersions {
                sync: 1,
                ..VERSIONS
            })
        };
    }
    let rows: [(Change, ArmingState); 3] = [
        (standby_is_armed, ArmingState::Armed),
        (
            |it| {
                older_keys(it);
                it.raft.leader = None;
            },
            ArmingState::Armed,
        ),
        (older_keys, ArmingState::Settling),
    ];
    for (before, expected) in rows {
        let mut timeline = Timeline::new(WITNESS);
        timeline.assess(0, before);
        let scope = &timeline.assess(10, standby_is_armed).postgresql[0];
        assert_eq!(
            [scope.fast_failover.reason, scope.stall_failover.reason],
            [expected; 2]
        );
    }
}

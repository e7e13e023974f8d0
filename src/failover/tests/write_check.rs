//! The write check in the answers, and when stall failover acts. S29 (stall failover).

use super::fast_failover::{LSN, Timeline};
use super::*;
use crate::failover::arming::{KeyVersions, StallFailover};
use crate::probe::write_check::{Stall, StallCause, WriteReport, WriteState};

const ON_PRIMARY: &str = "10.0.0.1:5010";
const ON_STANDBY: &str = "10.0.0.2:5010";

impl Case {
    /// Sets the result of one member's write check on a server.
    pub(super) fn write_check(
        &mut self,
        server: &'static str,
        observer: &str,
        state: WriteState,
    ) -> &mut WriteReport {
        self.write_checks
            .retain(|(name, it)| (*name, &*it.observer) != (server, observer));
        let observation = WriteObservation {
            observer: observer.into(),
            report: WriteReport {
                file_age: Some(Duration::from_secs(4)),
                ..WriteReport::reported(state, "")
            },
        };
        self.write_checks.push((server, observation));
        &mut self.write_checks.last_mut().unwrap().1.report
    }

    fn stall(&mut self, seconds: u64) {
        self.stall_by(StallCause::Disk, WriteState::DiskStalled, seconds);
    }

    fn stall_by(&mut self, cause: StallCause, state: WriteState, seconds: u64) {
        let proven = Duration::from_secs(seconds);
        self.write_check("a", ON_STANDBY, state).stall = Some(Stall { cause, proven });
    }

    /// The primary has not responded for 8 s, and the standby has received nothing for `idle_s`.
    fn silence(&mut self, has_fast_failover: bool, idle_s: u64) {
        let options = format!(r#"10, "fast_failover": {has_fast_failover}"#);
        self.stall_config(&options, "");
        self.stall_by(StallCause::Silence, WriteState::Waiting, 8);
        self.write_check("b", ON_STANDBY, WriteState::Standby)
            .receive_age = Some(Duration::from_secs(idle_s));
    }

    fn stall_config(&mut self, timeout: &str, more: &str) {
        self.config(&format!(
            r#""synchronous_mode": true, "pg_witness": {{"stall_timeout": {timeout}}}{more}"#
        ));
    }
}

#[test]
fn fault_of_the_primary_is_an_alarm_with_a_remedy() {
    for (state, reason, remedy) in [
        (WriteState::DiskStalled, "disk-stalled", "power off a"),
        (WriteState::DiskError, "disk-error", "power off a"),
        (WriteState::Crashed, "primary-not-running", "read-only"),
        (WriteState::DiskFull, "disk-full", "Free space"),
        (
            WriteState::ConnectionsExhausted,
            "primary-full",
            "pg_terminate_backend",
        ),
        (WriteState::Unresponsive, "primary-refuses", "SIGCONT"),
        (WriteState::RefusesWrites, "read-only", "VACUUM"),
    ] {
        let mut case = Case::healthy();
        case.write_check("a", ON_STANDBY, state);
        let cluster = case.judged();
        let writes = &cluster.writes;
        assert_eq!(
            (writes.answer, writes.reason.as_str()),
            (WritesAnswer::No, reason)
        );
        assert_eq!(writes.level, Some(Level::Alarm));
        let note = cluster
            .notes
            .iter()
            .find(|it| it.is_about(Topic::WriteCheckFails));
        let found = note.unwrap().remedy.as_ref().unwrap().to_string();
        assert!(found.contains(remedy), "{found}");
    }
}

#[test]
fn stalled_primary_accepts_no_writes_after_the_handover() {
    let mut case = Case::healthy();
    case.stall(10);
    case.set("leader", "b");
    let writes = case.judged().writes;
    assert_eq!(
        (writes.answer, writes.reason.as_str()),
        (WritesAnswer::No, "disk-stalled")
    );
}

/// A member that shares the hung disk regards its copy of the DCS as outdated.
#[test]
fn outdated_store_does_not_hide_the_stall_of_the_only_primary() {
    for is_replaced in [false, true] {
        let mut case = Case::healthy();
        case.stall(10);
        case.raft.store_outdated = true;
        case.rest_api("a", |it| it.is_primary = true);
        case.rest_api("b", |it| it.is_primary = is_replaced);
        let writes = case.judged().writes;
        let expected = if is_replaced {
            "primary"
        } else {
            "disk-stalled"
        };
        assert_eq!(writes.reason.as_str(), expected);
        assert_eq!(writes.sentence.starts_with("Yes, on b"), is_replaced);
    }
}

#[test]
fn power_off_is_not_advised_without_a_standby_that_has_every_commit() {
    let mut case = Case::healthy();
    case.config(r#""synchronous_mode": false"#);
    case.write_check("a", ON_STANDBY, WriteState::DiskStalled);
    let remedy = case.judged().writes.remedy.unwrap().to_string();
    assert!(!remedy.contains("power off"), "{remedy}");
}

#[test]
fn results_of_two_members_are_combined() {
    use WriteState::*;
    for (states, answer, reason) in [
        ([Commits, Unresponsive], WritesAnswer::Yes, "primary"),
        ([Commits, DiskStalled], WritesAnswer::No, "disk-stalled"),
        (
            [WaitsForStandby, Untested],
            WritesAnswer::No,
            "commits-wait",
        ),
        ([Waiting, Untested], WritesAnswer::Unknown, "check-waits"),
        ([Failed, Commits], WritesAnswer::Unknown, "check-fails"),
    ] {
        let mut case = Case::healthy();
        case.write_check("a", ON_PRIMARY, states[0]);
        case.write_check("a", ON_STANDBY, states[1]);
        let writes = case.judged().writes;
        assert_eq!((writes.answer, writes.reason.as_str()), (answer, reason));
        assert!(
            !writes.sentence.contains("not tested"),
            "{}",
            writes.sentence
        );
    }
}

#[test]
fn check_that_cannot_log_in_is_a_note_and_no_outage() {
    let mut case = Case::healthy();
    case.write_check("a", ON_STANDBY, WriteState::Untested);
    let cluster = case.judged();
    assert_eq!(cluster.writes.answer, WritesAnswer::Yes);
    assert!(
        cluster
            .notes
            .iter()
            .any(|it| it.is_about(Topic::WriteCheckUnusable))
    );
}

#[test]
fn standby_with_a_full_disk_cannot_take_over() {
    let mut case = Case::healthy();
    case.write_check("b", ON_STANDBY, WriteState::DiskFull);
    let cluster = case.judged();
    assert_eq!(cluster.failover.answer, FailoverAnswer::No);
    assert!(cluster.failover.sentence.contains("has a full disk"));
}

/// Returns the assessment by member `this` after the settling period, with a stall of 10 s and a change.
fn stalled(this: usize, change: Change) -> Assessment {
    let enabled = |case: &mut Case| {
        case.stall_config("10", "");
        case.write_check("a", ON_STANDBY, WriteState::Commits);
        case.write_check("b", ON_STANDBY, WriteState::Standby);
    };
    let mut timeline = Timeline::new(this);
    for (seconds, reason) in [(0, "settling"), (30, "armed")] {
        let cluster = timeline.assess(seconds, enabled);
        assert_eq!(state(&cluster).reason, reason);
        assert_eq!(state(&cluster).due, None);
        assert_eq!(cluster.postgresql[0].fast_failover.reason, "off");
    }
    assert_eq!(timeline.watch(30), None);
    timeline.assess(45, |case| {
        enabled(case);
        case.stall(10);
        change(case);
    })
}

fn state(cluster: &Assessment) -> &StallFailover {
    &cluster.postgresql[0].stall_failover
}

/// Each row has the standby's receive and replay positions, in kB, at each second. The stall begins at 20 s,
/// and has lasted for long enough from 30 s on.
#[test]
fn handover_waits_until_replay_has_caught_up() {
    type Positions = fn(u64) -> (u64, u64);
    let rows: [(&str, Positions, Option<u64>); 5] = [
        ("no lag", |at| (at.min(20), at.min(20)), Some(30)),
        ("torn record", |at| (at.min(20), at.min(19)), Some(30)),
        ("slow replay", |at| (at.min(20) * 5, at.min(100)), Some(100)),
        // The last kilobyte is a torn record, which the second equal sample shows.
        ("both", |at| (at.min(20) * 5, at.min(99)), Some(100)),
        ("hung replay", |at| (at.min(20), at.min(5)), None),
    ];
    for (name, positions, expected) in rows {
        let mut timeline = Timeline::new(1);
        let mut assess = |seconds: u64, at: u64| {
            timeline.assess(seconds, |case| {
                let (received, replayed) = positions(at);
                let replayed = format!(r#", "replay_lsn": {}"#, LSN + replayed * 1_000);
                case.set("members/b", replica(&replayed));
                case.position("a", LSN + received * 1_000);
                case.position("b", LSN + received * 1_000);
                case.stall_config("10", "");
                case.write_check("a", ON_STANDBY, WriteState::Commits);
                case.write_check("b", ON_STANDBY, WriteState::Standby);
                if at >= 25 {
                    case.stall(at - 20);
                }
            })
        };
        assess(0, 0);
        let first = (0..120).find(|at| state(&assess(30 + at, *at)).due.is_some());
        assert_eq!(first, expected, "{name}");
    }
}

#[test]
fn only_the_standbys_member_hands_over() {
    let targets = [0, 1, 2].map(|this| {
        state(&stalled(this, |_| ()))
            .due
            .clone()
            .map(|it| it.standby)
    });
    assert_eq!(targets, [None, Some("b".into()), None]);
}

#[test]
fn handover_needs_no_response_from_the_primarys_patroni() {
    let cluster = stalled(1, |case| case.probe("a", "unhealthy", "silent"));
    assert!(state(&cluster).due.is_some());
}

#[test]
fn each_condition_prevents_a_handover() {
    let rows: [(&str, Change); 15] = [
        ("armed", |it| it.stall(9)),
        ("armed", |it| it.silence(true, 3)),
        ("no-write-check", |it| {
            it.write_check("a", ON_STANDBY, WriteState::Commits)
                .observer_error = Some("permission denied".into());
        }),
        ("not-eligible", |it| {
            it.write_check("b", ON_STANDBY, WriteState::DiskStalled);
        }),
        ("no-write-check", |it| {
            it.write_check("b", ON_STANDBY, WriteState::Untested);
        }),
        ("not-eligible", |it| {
            it.set("members/b", replica(r#", "tags": {"nofailover": true}"#))
        }),
        ("not-eligible", |it| {
            it.set(
                "members/b",
                replica(r#", "tags": {"failover_priority": 0}"#),
            )
        }),
        ("not-eligible", |it| {
            it.rest_api("b", |told| told.watchdog_failed = true)
        }),
        ("not-eligible", |it| it.probes[1].1.rest_api = None),
        ("not-eligible", |it| {
            it.stall_config("10", r#", "failsafe_mode": true"#);
            it.set("failsafe", r#"{"a": "http://10.0.0.1:8008/patroni"}"#);
        }),
        ("checks", |it| {
            let primary = it.keys.iter_mut().find(|key| key.0.ends_with("members/a"));
            let value = &mut primary.unwrap().1;
            *value = value.replace("running", "restarting");
        }),
        ("paused", |it| it.stall_config("10", r#", "pause": true"#)),
        ("no-synchronous-standby", |it| {
            it.set("sync", r#"{"leader": "a"}"#)
        }),
        ("repeated", |it| {
            it.remembered = |scope| {
                (scope.key_versions, scope.early_releases) = (Some(fast_failover::VERSIONS), 3);
            };
        }),
        ("off", |it| it.stall_config("0", "")),
    ];
    for (number, (reason, change)) in rows.into_iter().enumerate() {
        let cluster = stalled(1, change);
        let state = state(&cluster);
        assert_eq!(
            (state.reason.as_str(), &state.due),
            (reason, &None),
            "row {number}"
        );
    }
}

#[test]
fn status_explains_each_fault_that_causes_no_handover() {
    let rows: [(&str, Change); 7] = [
        ("reports waits-for-standby", |it| {
            it.write_check("a", ON_STANDBY, WriteState::WaitsForStandby);
        }),
        ("reports disk-full", |it| {
            it.write_check("a", ON_PRIMARY, WriteState::DiskFull);
        }),
        ("a still flushes WAL", |it| it.stall(0)),
        ("only with fast failover", |it| it.silence(false, 8)),
        ("the disk of b has been slow", |it| {
            it.raft.disk.slow_age = Some(Duration::from_secs(9));
        }),
        ("the disk of b has been slow", |it| {
            it.write_check("b", ON_STANDBY, WriteState::Standby)
                .file_fault_age = Some(Duration::from_secs(2));
        }),
        ("b has not written a file", |it| {
            it.write_check("b", ON_STANDBY, WriteState::Standby)
                .file_age = Some(Duration::from_secs(11));
        }),
    ];
    for (why, change) in rows {
        let cluster = stalled(1, change);
        let state = state(&cluster);
        assert!(state.sentence.contains(why), "{}", state.sentence);
        assert_eq!(state.due, None, "{why}");
    }
}

#[test]
fn silent_primary_is_replaced_with_fast_failover_if_the_witness_confirms() {
    let cluster = stalled(1, |case| case.silence(true, 8));
    let witness = state(&cluster).due.clone().unwrap().witness;
    assert_eq!(witness.as_deref(), Some("10.0.0.9:5010"));
}

#[test]
fn stall_outlasts_the_leader_key_that_failsafe_mode_keeps_free() {
    let cluster = stalled(1, |case| {
        case.stall_config("10", r#", "failsafe_mode": true"#);
        case.remove("leader");
        case.remembered = |scope| {
            let checks = scope.members[0].write_checks.clone();
            lose_key(scope, 0, 40);
            scope.members[0].write_checks = checks;
            scope.key_versions = Some(KeyVersions {
                leader: None,
                ..fast_failover::VERSIONS
            });
        };
    });
    let state = state(&cluster);
    assert!(state.due.is_some(), "{}", state.sentence);
}

#[test]
fn invalid_timeout_leaves_the_option_off_with_a_note() {
    let cluster = stalled(1, |case| case.stall_config("1", ""));
    assert_eq!(
        (state(&cluster).reason.as_str(), &state(&cluster).due),
        ("invalid", &None)
    );
    assert!(
        cluster
            .notes
            .iter()
            .any(|it| it.is_about(Topic::StallTimeoutInvalid))
    );
}

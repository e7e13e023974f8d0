//! When fast failover is armed. S26 (fast failover).

use super::*;
use crate::failover::arming::{KeyVersions, PrimaryWatch};

const ENABLED: &str = r#""synchronous_mode": true, "pg_witness": {"fast_failover": true}"#;
pub(super) const LSN: u64 = 67_108_960;

pub(super) const VERSIONS: KeyVersions = KeyVersions {
    leader: Some(5),
    sync: 6,
    config: 7,
};

/// A member's view over time. It begins with a healthy cluster.
pub(super) struct Timeline {
    memory: History,
    start: Instant,
    /// The index of this member: 0 on the primary's host, 1 on the standby's, 2 on the witness.
    this: usize,
}

impl Timeline {
    pub(super) fn new(this: usize) -> Self {
        let (memory, start) = (History::default(), Instant::now());
        Self {
            memory,
            start,
            this,
        }
    }

    pub(super) fn armed(this: usize) -> Self {
        let mut timeline = Self::new(this);
        assert_eq!(timeline.at(0, |_| ()), "settling");
        assert_eq!(timeline.at(30, |_| ()), "armed");
        timeline
    }

    /// Evaluates the cluster with a change, and returns the reason.
    fn at(&mut self, seconds: u64, change: impl FnOnce(&mut Case)) -> &'static str {
        self.assess(seconds, change).postgresql[0]
            .fast_failover
            .reason
            .as_str()
    }

    pub(super) fn assess(&mut self, seconds: u64, change: impl FnOnce(&mut Case)) -> Assessment {
        let now = self.start + Duration::from_secs(seconds);
        let mut case = Case::healthy();
        case.config(ENABLED);
        case.set("members/b", replica(r#", "replay_lsn": 67108960"#));
        case.remembered = |scope| scope.key_versions = Some(VERSIONS);
        for (index, member) in case.raft.members.iter_mut().enumerate() {
            let role = if index < 2 { " (etcd3)" } else { "" };
            member.version = Some(format!("pg-witness 0.10.0{role}"));
            member.this = index == self.this;
        }
        case.raft.etcd3 = (self.this < 2).then(|| Etcd3Clients {
            watches: 1,
            ..Etcd3Clients::default()
        });
        case.probes[0].1.rest_api_url = Some("http://10.0.0.1:8008".into());
        case.rest_api("b", |_| ());
        case.rest_api("a", |it| *it = report(now, LSN, true));
        change(&mut case);
        case.judged_at(&mut self.memory, now)
    }

    pub(super) fn watch(&self, seconds: u64) -> Option<PrimaryWatch> {
        let plan = self
            .memory
            .arming
            .plan(self.start + Duration::from_secs(seconds));
        plan.map(|plan| plan.watch.clone())
    }
}

fn report(requested: Instant, written: u64, is_synchronous: bool) -> PatroniAnswer {
    PatroniAnswer {
        is_running: true,
        is_primary: true,
        senders: sender("b", is_synchronous),
        written: Some(written),
        requested: Some(requested),
        ..PatroniAnswer::default()
    }
}

#[test]
fn each_member_watches_for_the_failure_that_it_can_prove() {
    let host = PrimaryWatch::Host {
        member: "10.0.0.1:5010".into(),
        witness: "10.0.0.9:5010".into(),
    };
    let (rest_api, standby) = (("10.0.0.1".into(), 8008), ("10.0.0.2".into(), 5432));
    let of_standby = Some(Box::new(PrimaryWatch::Host {
        member: "10.0.0.2:5010".into(),
        witness: "10.0.0.9:5010".into(),
    }));
    let watches = [0, 1, 2].map(|this| Timeline::armed(this).watch(30));
    assert_eq!(
        watches,
        [
            Some(PrimaryWatch::Processes {
                rest_api,
                standby,
                of_standby
            }),
            Some(host),
            None
        ]
    );
}

#[test]
fn guard_withdraws_the_plan_at_once() {
    fn config(case: &mut Case, more: &str) {
        case.config(&format!("{more}, {ENABLED}"));
    }
    let rows: [(&str, Change); 13] = [
        ("off", |it| it.config(r#""synchronous_mode": true"#)),
        ("invalid", |it| {
            it.config(r#""pg_witness": {"fast_failover": 7}"#)
        }),
        ("needs-etcd3", |it| {
            it.raft.members[0].version = Some("0.3.17".into())
        }),
        ("asynchronous", |it| {
            it.config(r#""pg_witness": {"fast_failover": true}"#)
        }),
        ("standby-cluster", |it| {
            config(it, r#""standby_cluster": {"host": "x"}"#)
        }),
        ("paused", |it| config(it, r#""pause": true"#)),
        ("switchover", |it| it.set("failover", r#"{"leader": "a"}"#)),
        ("citus", |it| {
            for (key, ..) in &mut it.keys {
                *key = key.replace("/orders/", "/orders/1/");
            }
        }),
        ("not-two-servers", |it| it.set("members/c", replica(""))),
        ("old-patroni", |it| {
            it.set("members/b", replica("").replace("4.1.5", "4.0.5"))
        }),
        ("no-synchronous-standby", |it| {
            it.set("sync", r#"{"leader": "a"}"#)
        }),
        ("not-eligible", |it| {
            it.set("members/b", replica(r#", "tags": {"nofailover": true}"#))
        }),
        ("repeated", |it| {
            it.remembered =
                |scope| (scope.key_versions, scope.early_releases) = (Some(VERSIONS), 3);
        }),
    ];
    for (reason, change) in rows {
        let mut timeline = Timeline::armed(1);
        assert_eq!(timeline.at(31, change), reason);
        assert_eq!(timeline.watch(31), None, "{reason}");
    }
}

#[test]
fn plan_outlasts_the_failure_of_the_primary_briefly() {
    let mut timeline = Timeline::armed(1);
    assert_eq!(
        timeline.at(32, |it| it.probe("a", "suspect", "silent")),
        "checks"
    );
    assert!(timeline.watch(32).is_some() && timeline.watch(50).is_none());
}

#[test]
fn standby_is_promotable_only_if_patronis_race_would_admit_it() {
    let rows: [(Change, bool); 6] = [
        (|it| it.probe("a", "suspect", "silent"), true),
        (|it| it.probes[1].1.rest_api = None, false),
        (|it| it.probe("b", "suspect", "silent"), false),
        (|it| it.rest_api("b", |it| it.watchdog_failed = true), false),
        (|it| it.raft.store_outdated = true, false),
        (
            |it| it.set("members/b", replica(r#", "tags": {"nofailover": true}"#)),
            false,
        ),
    ];
    for (row, (change, is_promotable)) in rows.into_iter().enumerate() {
        let cluster = Timeline::armed(1).assess(31, change);
        let found = cluster.postgresql[0].standbys().promotable_at(&"b".into());
        assert_eq!(found.is_some(), is_promotable, "{row}");
    }
}

#[test]
fn late_key_of_the_standby_withdraws_the_plan_unless_an_election_explains_it() {
    let rows: [(Change, bool); 4] = [
        (|it| it.raft.leader_heard_ms = Some(2_000), true),
        (|it| it.raft.leader = None, true),
        (|it| it.raft.leader_since_ms = Some(200), true),
        (|it| it.raft.leader_since_ms = Some(60_000), false),
    ];
    for (row, (change, is_kept)) in rows.into_iter().enumerate() {
        let late = |case: &mut Case| {
            case.age("members/b", 27, 3);
            change(case);
        };
        let mut timeline = Timeline::armed(1);
        timeline.at(33, late);
        assert_eq!(timeline.watch(33).is_some(), is_kept, "{row}");
        assert_eq!(timeline.at(60, late), "not-eligible", "{row}");
    }
}

#[test]
fn changed_key_restarts_the_wait() {
    let mut timeline = Timeline::armed(1);
    let rewritten = |case: &mut Case| {
        case.remembered = |scope| {
            scope.key_versions = Some(KeyVersions {
                sync: 8,
                ..VERSIONS
            })
        };
    };
    assert_eq!(timeline.at(31, rewritten), "settling");
    assert_eq!(timeline.watch(31), None);
    assert_eq!(timeline.at(60, rewritten), "settling");
    assert_eq!(timeline.at(61, rewritten), "armed");
}

#[test]
fn standby_must_reach_a_position_reported_after_the_wait() {
    let mut timeline = Timeline::new(1);
    let at = |seconds| timeline.start + Duration::from_secs(seconds);
    let steps = [
        (0, report(at(0), LSN, true), LSN, "settling"),
        (30, report(at(29), LSN, true), LSN, "unconfirmed"),
        (
            31,
            report(at(31), LSN, false),
            LSN,
            "no-synchronous-standby",
        ),
        (32, report(at(32), LSN + 8, true), LSN, "unconfirmed"),
        (33, report(at(33), LSN + 16, true), LSN + 8, "armed"),
    ];
    for (seconds, report, received, expected) in steps {
        let reason = timeline.at(seconds, |case| {
            case.position("a", received);
            case.position("b", received);
            case.rest_api("a", |it| *it = report);
        });
        assert_eq!(reason, expected, "at {seconds} s");
    }
}

#[test]
fn unknown_patroni_marks_the_yes_and_stays_armed() {
    let cluster = Timeline::armed(1).assess(31, |case| {
        let member = replica(r#", "replay_lsn": 67108960"#);
        case.set("members/b", member.replace("4.1.5", "4.2.0"));
    });
    let unchecked = &cluster.failover.unchecked;
    assert!(unchecked.len() == 1 && unchecked[0].contains("Patroni 4.2.0"));
    assert!(cluster.postgresql[0].fast_failover.armed);
}

/// Returns the status after replay has not advanced for `held_s`, while the standby receives all WAL.
fn with_held_replay(hook: &str, held_s: u64, change: Change) -> (Timeline, Assessment) {
    let mut timeline = Timeline::armed(1);
    let assessed = (31..=31 + held_s).map(|second| {
        timeline.assess(second, |case| {
            let hook = format!(r#""postgresql": {{"pre_promote": "{hook}", "#);
            let config = CONFIG.replace(SYNCHRONOUS, ENABLED);
            case.set("config", config.replace(r#""postgresql": {"#, &hook));
            case.position("a", LSN + (2 << 20));
            case.position("b", LSN + (2 << 20));
            change(case);
        })
    });
    let last = assessed.last().unwrap();
    (timeline, last)
}

const HOOK: &str = "pg-witness end-readers";

fn reader(case: &mut Case) {
    case.probes[1].1.reader_age_ms = Some(900);
}

#[test]
fn replay_lag_drops_the_plan_at_once_unless_the_hook_would_end_its_cause() {
    fn delay(case: &mut Case) {
        case.remembered = |scope| {
            scope.key_versions = Some(VERSIONS);
            scope.members[1].settings.apply_delay = Duration::from_secs(3600);
        };
    }
    let rows: [(&str, Change, bool); 6] = [
        (HOOK, |_| (), false),
        (HOOK, reader, true),
        (HOOK, |it| it.probes[1].1.reader_age_ms = Some(9_000), false),
        ("/usr/local/bin/fence", reader, false),
        (
            "",
            |it| it.rest_api("b", |it| it.is_replay_paused = true),
            true,
        ),
        ("", delay, true),
    ];
    for (row, (hook, change, stays_armed)) in rows.into_iter().enumerate() {
        // The threshold is 10 s plus `loop_wait`.
        assert!(with_held_replay(hook, 20, change).0.watch(51).is_some());
        let (timeline, cluster) = with_held_replay(hook, 21, change);
        assert_eq!(timeline.watch(52).is_some(), stays_armed, "{row}");
        assert_eq!(cluster.failover.answer, FailoverAnswer::Yes, "{row}");
    }
}

#[test]
fn failover_time_names_the_lag() {
    let lag = "In addition, b must replay a lag of 2097 kB and at least 30 s";
    let disarmed = "About 33 s: fast failover is not armed, because WAL replay on b lags";
    for (hook, expected) in [
        (HOOK, format!("About 4 s: fast failover is armed. {lag}.")),
        (
            "",
            format!("{disarmed}. {lag}, and its readers can delay that."),
        ),
    ] {
        let (_, cluster) = with_held_replay(hook, 30, reader);
        assert_eq!(cluster.postgresql[0].fast_failover.sentence, expected);
    }
}

#[test]
fn stalled_replay_is_a_yes_only_with_a_reader_and_the_hook() {
    let (timeline, cluster) = with_held_replay(HOOK, 90, reader);
    assert!(cluster.failover.unchecked[0].contains("waits for a reader"));
    assert!(timeline.watch(121).is_some());
    let shared = [(Symptom::ReplayWaitsForReader, "b".into())];
    assert_eq!(cluster.postgresql[0].findings.symptoms, shared);

    let rows: [(&str, Change, &str); 2] = [
        (HOOK, |_| (), "hangs, unless a reader is the cause."),
        ("/bin/true", reader, "hangs."),
    ];
    for (hook, change, effect) in rows {
        let (timeline, cluster) = with_held_replay(hook, 90, change);
        assert_eq!(cluster.failover.reason, VerdictReason::ReplayStalled);
        assert_eq!(timeline.watch(121), None);
        let what_if = &super::risks(&cluster).machines[0].what_if;
        for sentence in [&cluster.failover.sentence, &what_if.sentence] {
            assert!(sentence.ends_with(effect), "{sentence}");
        }
    }
}

#[test]
fn unknown_replay_disarms_despite_the_hook() {
    let reason = Timeline::armed(1).at(31, |case| {
        case.set("members/b", replica(""));
        case.remembered = |scope| {
            scope.key_versions = Some(VERSIONS);
            scope.config.ends_readers = true;
        };
    });
    assert_eq!(reason, "checks");
}

#[test]
fn race_backoff_adds_to_the_expected_time_unless_the_key_is_handed_over() {
    let assess = |mut timeline: Timeline| {
        timeline.assess(31, |case| {
            case.config(&format!(r#"{ENABLED}, "primary_race_backoff": 60"#));
        })
    };
    let cluster = assess(Timeline::armed(1));
    assert_eq!(cluster.postgresql[0].fast_failover.expected_ms, 4_000);
    let cluster = assess(Timeline::new(1));
    assert_eq!(cluster.postgresql[0].fast_failover.expected_ms, 93_000);
    assert!(cluster.failover.unchecked[0].contains("primary_race_backoff"));
}

#[test]
fn absent_or_restarted_host_is_named_as_the_obstacle() {
    let rows: [(Change, &str); 6] = [
        (
            |_| (),
            "pg-witness on a has followed the cluster for less than one ttl",
        ),
        (|it| it.remove("members/b"), "there is no standby"),
        (
            |it| {
                it.remembered = |scope| {
                    scope.key_versions = Some(VERSIONS);
                    lose_key(scope, 1, 23);
                }
            },
            "b is not reporting",
        ),
        (
            |it| it.raft.members[1].version = None,
            "pg-witness on b has not responded",
        ),
        (
            |it| it.raft.members[2].version = None,
            "pg-witness on 10.0.0.9:5010 has not responded",
        ),
        (
            |it| {
                (it.raft.members[1].version, it.raft.members[2].version) =
                    (Some("0.3.17".into()), None)
            },
            "the cluster needs pg-witness with etcd3 on both servers, and one witness",
        ),
    ];
    for (change, expected) in rows {
        let cluster = Timeline::new(0).assess(0, change);
        assert_eq!(cluster.postgresql[0].fast_failover.obstacle, expected);
    }
}

#[test]
fn member_that_follows_from_memory_is_not_armed() {
    let cluster = Timeline::armed(1).assess(31, |case| {
        case.config(&ENABLED.replace('}', r#", "stall_timeout": 10}"#));
        (case.raft.votes, case.raft.reason) = (false, Some(Reason::DiskUnusable));
    });
    let scope = &cluster.postgresql[0];
    for obstacle in [
        &scope.fast_failover.obstacle,
        &scope.stall_failover.obstacle,
    ] {
        assert_eq!(obstacle, "pg-witness on b cannot use its disk");
    }
}

#[test]
fn failed_primary_is_no_candidate_while_its_member_key_is_fresh() {
    let changes: [Change; 3] = [
        |it| it.remembered = |scope| scope.early_releases = 1,
        |it| {
            it.probe("a", "suspect", "silent");
            it.remove("members/b");
        },
        |it| it.set("leader", "b"),
    ];
    for (row, change) in changes.into_iter().enumerate() {
        let mut case = Case::healthy();
        case.remove("leader");
        change(&mut case);
        let assessed = &case.judged().postgresql[0];
        assert!(!assessed.is_ready(&assessed.scope.members[0]), "{row}");
        assert_eq!(assessed.failover.answer, FailoverAnswer::UnderWay, "{row}");
    }
}

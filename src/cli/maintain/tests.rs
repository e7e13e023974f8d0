use std::time::Duration;

use super::backlog::Backlog;
use super::recent::RecentStatuses;
use super::rule::{self, Step};
use crate::cli::query::report::{ClusterReport, ReplayLag, ServerReport, ServerState, VoteReport};
use crate::config::PatroniServer;
use crate::reactor::Instant;

type Change = fn(&mut ClusterReport);

fn healthy() -> ClusterReport {
    let server = |name: &str, state| ServerReport {
        scope: "orders".into(),
        name: name.into(),
        state,
        replay: Some(ReplayLag::default()),
        loop_wait: Duration::from_secs(2),
        ..ServerReport::default()
    };
    ClusterReport {
        name: "orders".into(),
        vote: VoteReport {
            votes: true,
            has_quorum: true,
            has_spare: true,
            is_isolated: false,
        },
        servers: vec![
            server("pg1", ServerState::Primary),
            server("pg2", ServerState::Candidate),
        ],
        ..ClusterReport::default()
    }
}

fn changed(change: Change) -> [ClusterReport; 1] {
    let mut cluster = healthy();
    change(&mut cluster);
    [cluster]
}

fn patroni(name: &str) -> PatroniServer {
    PatroniServer {
        scope: "orders".into(),
        name: name.into(),
        data_dir: None,
    }
}

fn pause(cluster: &mut ClusterReport) {
    cluster.no_failover = Some("No. Paused.".into());
}

fn darken(cluster: &mut ClusterReport) {
    cluster.no_failover = Some("Unknown. Isolated.".into());
    (cluster.vote.has_quorum, cluster.vote.has_spare) = (false, false);
    cluster.vote.is_isolated = true;
}

#[test]
fn each_host_waits_only_for_its_own_obstacles() {
    // The outcomes for the primary, the standby and the witness.
    let cases: [(Change, [&str; 3]); 14] = [
        (
            |it| (it.incomplete_updates, it.maintained) = (vec!["pg2".into()], Some("pg2".into())),
            ["update of pg2 is still running", "leave", "leave"],
        ),
        (
            |it| it.damaged = vec!["pg2".into()],
            ["pg2 has the alarm checksum-failures", "leave", "leave"],
        ),
        (
            |it| it.incomplete_updates = vec!["pg2".into()],
            ["update of pg2 has not completed", "leave", "leave"],
        ),
        (|_| (), ["to pg2", "leave", "leave"]),
        (pause, ["Paused", "Paused", "leave"]),
        (darken, ["Isolated", "Isolated", "leave"]),
        (|it| it.vote.has_spare = false, ["lose its quorum"; 3]),
        (
            |it| it.no_writes = Some("No. Full.".into()),
            ["Full", "Full", "leave"],
        ),
        (
            |it| (it.no_writes, it.is_standby_cluster) = (Some("No.".into()), true),
            ["to pg2", "leave", "leave"],
        ),
        (
            |it| {
                it.servers
                    .iter_mut()
                    .for_each(|it| it.has_switchover = true)
            },
            ["scheduled", "scheduled", "leave"],
        ),
        (
            |it| it.servers[1].state = ServerState::Down,
            ["No standby", "does not report", "leave"],
        ),
        (
            |it| (it.has_library_alarm, it.servers[0].has_library_error) = (true, true),
            ["to pg2", "leave", "leave"],
        ),
        (
            |it| (it.has_library_alarm, it.servers[1].has_library_error) = (true, true),
            ["library-unloadable", "leave", "leave"],
        ),
        (
            |it| it.has_library_alarm = true,
            ["library-unloadable", "leave", "leave"],
        ),
    ];
    let hosts = [Some(patroni("pg1")), Some(patroni("pg2")), None];
    for (row, (change, expected)) in cases.into_iter().enumerate() {
        let (clusters, mut recent, start) = (
            changed(change),
            RecentStatuses::within(WAIT_TIME),
            Instant::now(),
        );
        for now in [start, start + Duration::from_secs(60)] {
            recent.observe(&clusters, now);
        }
        for (host, expected) in hosts.iter().zip(expected) {
            let found = match rule::next_step(&clusters, &recent, host.as_ref()) {
                Ok(Step::Leave) => "leave".into(),
                Ok(Step::SwitchOver(name)) => format!("to {name}"),
                Err(why) => why,
            };
            assert!(found.contains(expected), "row {row}, {host:?}: {found}");
        }
    }
}

#[test]
fn cluster_without_a_quorum_is_an_obstacle_until_that_has_lasted() {
    let (mut recent, start) = (RecentStatuses::within(WAIT_TIME), Instant::now());
    let statuses: [(u64, Change, bool); 6] = [
        (0, darken, false),
        (1, |_| (), true),
        (20, darken, false),
        (34, darken, false),
        (35, darken, true),
        (90, darken, true),
    ];
    for (at_s, change, may_leave) in statuses {
        let clusters = changed(change);
        recent.observe(&clusters, start + Duration::from_secs(at_s));
        let found = rule::check_quorums(&clusters, &recent);
        assert_eq!(found.is_ok(), may_leave, "{at_s} s");
    }
}

/// Returns the second at which the primary switches over, if that is within ten minutes.
fn switchover_s(
    wait: Duration,
    lag: impl Fn(u64) -> Option<ReplayLag>,
    backlogs: impl Fn(u64) -> Vec<(Backlog, u64)>,
) -> Option<u64> {
    let (mut recent, start) = (RecentStatuses::within(wait), Instant::now());
    (0..600).find(|&second| {
        let mut cluster = healthy();
        cluster.servers[1].replay = lag(second);
        let (clusters, now) = ([cluster], start + Duration::from_secs(second));
        recent.observe(&clusters, now);
        recent.observe_backlogs(backlogs(second), now);
        let step = |server| rule::next_step(&clusters, &recent, Some(&patroni(server)));
        assert_eq!(step("pg2"), Ok(Step::Leave));
        step("pg1").is_ok()
    })
}

#[test]
fn switchover_waits_for_any_slow_replay() {
    // The lag in kilobytes and seconds, and the position of replay, at each second.
    type Replay = fn(u64) -> Option<(u64, u64, u64)>;
    let cases: [(&str, Replay, Option<u64>); 9] = [
        ("idle", |_| Some((0, 0, 0)), Some(16)),
        ("unknown", |_| None, Some(16)),
        ("busy", |s| Some((40_000, 1, s)), Some(16)),
        (
            "little, but slow",
            |s| Some(if s < 99 { (99 - s, s, s) } else { (0, 0, s) }),
            Some(99),
        ),
        (
            "shows late",
            |s| {
                Some(if (10..30).contains(&s) {
                    (9000, s, s)
                } else {
                    (0, 0, s)
                })
            },
            Some(30),
        ),
        ("always a little behind", |s| Some((900, 3, s)), Some(60)),
        ("falls behind", |s| Some((s, s, s)), None),
        ("a reader holds a little", |s| Some((s, s + 2, 0)), Some(60)),
        ("a reader holds much", |s| Some((40_000, s + 2, 0)), None),
    ];
    for (name, replay, expected) in cases {
        let lag = |second| {
            replay(second).map(|(kilobytes, seconds, position)| ReplayLag {
                bytes: kilobytes << 10,
                time: Duration::from_secs(seconds),
                position: Some(position),
            })
        };
        let found = switchover_s(WAIT_TIME, lag, |_| Vec::new());
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn standby_without_lag_and_load_is_not_watched() {
    for (case, bytes_per_s, replayed_by, expected_s) in [
        ("idle", 200, "pg2", 1),
        ("under load", 50_000, "pg2", 16),
        ("a lag that the status does not show yet", 0, "reports", 16),
    ] {
        let (mut recent, start) = (RecentStatuses::within(WAIT_TIME), Instant::now());
        let found = (0..60).find(|&second| {
            let clusters = [healthy()];
            recent.observe(&clusters, start + Duration::from_secs(second));
            recent.observe_replayed(Some(super::recent::Replayed {
                position: second * bytes_per_s,
                standbys: vec![replayed_by.into()],
            }));
            rule::next_step(&clusters, &recent, Some(&patroni("pg1"))).is_ok()
        });
        assert_eq!(found, Some(expected_s), "{case}");
    }
}

#[test]
fn switchover_waits_only_while_a_backlog_shrinks() {
    type Bytes = fn(u64) -> u64;
    let cases: [(&str, Bytes, u64); 6] = [
        ("shrinks", |s| 200_u64.saturating_sub(s), 200),
        ("shrinks in steps", |s| 5_u64.saturating_sub(s / 40), 200),
        ("stops shrinking", |s| 200 - s.min(100), 160),
        ("stands", |_| 5, 60),
        ("grows", |s| 1 + s, 60),
        ("drops with each report", |s| 1 + s % 10, 60),
    ];
    for (name, bytes, expected) in cases {
        for backlog in [Backlog::Archive, Backlog::Consumer("cdc".into())] {
            let backlogs = |s| Vec::from_iter((bytes(s) > 0).then(|| (backlog.clone(), bytes(s))));
            let found = switchover_s(WAIT_TIME, |_| None, backlogs);
            assert_eq!(found, Some(expected), "{name}");
        }
    }
}

#[test]
fn short_wait_shortens_the_observations() {
    let backlogs = |_| vec![(Backlog::Archive, 5)];
    for wait_s in [0, 10] {
        let found = switchover_s(Duration::from_secs(wait_s), |_| None, backlogs);
        assert_eq!(found, Some(wait_s / 2));
        let lag = ReplayLag {
            bytes: 9,
            time: Duration::from_secs(5),
            position: None,
        };
        let found = switchover_s(Duration::from_secs(wait_s), |_| Some(lag), backlogs);
        assert_eq!(found, Some(60));
    }
}

#[test]
fn host_is_back_when_it_serves_each_cluster_as_before() {
    let seconds_until_back = |before: Change, now: Change, server: Option<PatroniServer>| {
        let (before, now) = (changed(before), changed(now));
        let (mut recent, start) = (RecentStatuses::within(WAIT_TIME), Instant::now());
        (0..600).find(|second| {
            recent.observe(&now, start + Duration::from_secs(*second));
            rule::check_return(&before, &now, &now[0], &recent, server.as_ref()).is_ok()
        })
    };
    // The times for the witness and for the standby.
    let cases: [(Change, Change, [Option<u64>; 2]); 7] = [
        (|_| (), |_| (), [Some(0); 2]),
        (|_| (), pause, [Some(60), None]),
        (pause, pause, [Some(0), None]),
        (darken, darken, [Some(0), None]),
        (|_| (), darken, [Some(15), None]),
        (|_| (), |it| it.vote.votes = false, [None; 2]),
        // With a third server, the verdict is Yes before this one runs.
        (
            |_| (),
            |it| it.servers[1].state = ServerState::Down,
            [Some(0), None],
        ),
    ];
    for (row, (before, now, expected)) in cases.into_iter().enumerate() {
        let found = [None, Some(patroni("pg2"))].map(|it| seconds_until_back(before, now, it));
        assert_eq!(found, expected, "row {row}");
    }
}

#[test]
fn server_under_another_configuration_is_noticed() {
    let clusters = changed(|it| it.servers[0].is_local = true);
    for (server, is_noticed) in [(None, true), (Some("pg2"), true), (Some("pg1"), false)] {
        let found = rule::other_local_server(&clusters, server.map(patroni).as_ref());
        assert_eq!(found.is_some(), is_noticed, "{server:?}");
    }
}

/// The default of `--wait`.
const WAIT_TIME: Duration = Duration::from_secs(3600);

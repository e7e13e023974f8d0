use std::time::Duration;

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
    let cases: [(Change, [&str; 3]); 12] = [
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
        let (clusters, mut recent, start) =
            (changed(change), RecentStatuses::default(), Instant::now());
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
    let (mut recent, start) = (RecentStatuses::default(), Instant::now());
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

#[test]
fn switchover_waits_for_replay() {
    let (mut recent, start) = (RecentStatuses::default(), Instant::now());
    // The time, the lag in megabytes and seconds, and whether the primary switches over.
    for (at_s, lag, switches_over) in [
        (0, None, false),
        (1, Some((900, 0)), false),
        (5, Some((800, 4)), false),
        (60, Some((15, 50)), true),
        (61, Some((40, 1)), false),
        (76, Some((40, 1)), false),
        (77, Some((40, 1)), true),
        (78, Some((40, 2)), false),
        (79, None, false),
        (95, None, true),
    ] {
        let mut cluster = healthy();
        cluster.servers[1].replay = lag.map(|(megabytes, seconds)| ReplayLag {
            bytes: megabytes << 20,
            time: Duration::from_secs(seconds),
        });
        let clusters = [cluster];
        recent.observe(&clusters, start + Duration::from_secs(at_s));
        let step = |server| rule::next_step(&clusters, &recent, Some(&patroni(server)));
        assert_eq!(step("pg1").is_ok(), switches_over, "{at_s} s");
        assert_eq!(step("pg2"), Ok(Step::Leave));
    }
}

#[test]
fn host_is_back_when_it_serves_each_cluster_as_before() {
    let seconds_until_back = |before: Change, now: Change, server: Option<PatroniServer>| {
        let (before, now) = (changed(before), changed(now));
        let (mut recent, start) = (RecentStatuses::default(), Instant::now());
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

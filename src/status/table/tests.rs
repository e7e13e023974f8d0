//! The text of `status` for given models.

use super::*;
use crate::status::server::KeyLife;
use crate::status::summary::{ClusterSummary, Summary};
use crate::status::*;

fn server(name: &str, host: &str, role: &'static str, state: &str) -> PgMember {
    let lag = (role != "leader").then_some(0);
    PgMember {
        name: name.into(),
        role,
        state: state.into(),
        host: Some(host.into()),
        port: Some(5432),
        timeline: Some(3),
        lsn: Some(0x300_0060),
        lag_bytes: lag,
        replay_lsn: lag.map(|_| 0x300_0060),
        replay_lag_bytes: lag,
        last_seen_ms: 3_000,
        key: KEY,
        probe: Some(ProbeOverview {
            health: "healthy",
            answer: Some("accepting"),
            sqlstate: Some("28000".into()),
            message: Some("no pg_hba.conf entry".into()),
            ..ProbeOverview::default()
        }),
        ..PgMember::default()
    }
}

const KEY: KeyLife = KeyLife {
    age_ms: 3_000,
    expires_in_ms: Some(27_000),
};

fn check(name: CheckName, state: CheckState, observation: &str) -> Check {
    Check {
        name,
        state,
        observation: observation.into(),
        age_ms: Some(2_000),
    }
}

fn note(level: Level, reason: &'static str) -> Note {
    let note = Note {
        reason: Some(reason),
        ..Note::new(level, format!("Text of {reason}."))
    };
    note.with_remedy(Remedy::new(&format!("Remedy of {reason}"), None))
}

fn healthy() -> ClusterOverview {
    let member = |address: &str, name: Option<&str>| RaftMember {
        address: address.into(),
        name: name.map(Into::into),
        this: name.is_none(),
        leader: name == Some("pg1"),
        connected: true,
        version: Some(name.map_or("pg-witness 0.3.0", |_| "0.3.17").into()),
        commit_index: Some(1042),
        told_ms: Some(2_000),
        ..RaftMember::default()
    };
    let mut raft = Raft {
        state: "follower",
        votes: true,
        term: 7,
        leader: Some("10.0.1.1:2222".into()),
        members: vec![
            member("10.0.1.1:2222", Some("pg1")),
            member("10.0.2.1:2222", Some("pg2")),
            member("10.0.3.9:2222", None),
        ],
        ..Raft::default()
    };
    raft.count();
    let sentence = "Yes. If pg1 fails now, pg2 (in sync) takes over.";
    let what_if = WhatIf {
        outcome: "failover",
        sentence: "If pg1 fails, pg2 takes over.".into(),
    };
    ClusterOverview {
        cluster: "orders".into(),
        failover: Verdict {
            since_ms: Some(11_000_000),
            checks: vec![check(CheckName::Quorum, CheckState::Passed, "Two remain.")],
            ..Verdict::new(FailoverAnswer::Yes, "ready", sentence)
        },
        writes: Writes::on("pg1"),
        raft,
        postgresql: vec![Scope {
            scope: "orders".into(),
            failover: Verdict::new(FailoverAnswer::Yes, "ready", sentence),
            writes: Writes::on("pg1"),
            primary: Some("pg1".into()),
            leader_key: Some(KEY),
            ttl_s: 30,
            synchronous_mode: SyncMode::On,
            fast_failover: fast_failover::FastFailover {
                sentence: "About 33 s: fast failover is off.".into(),
                ..Default::default()
            },
            members: vec![
                server("pg1", "10.0.1.1", "leader", "running"),
                server("pg2", "10.0.2.1", "sync_standby", "streaming"),
            ],
            machines: vec![MachineRisk {
                name: "pg1".into(),
                role: "primary",
                up: Seen::Yes,
                what_if,
            }],
            ..Scope::default()
        }],
        ..ClusterOverview::default()
    }
}

fn overview(cluster: &ClusterOverview) -> Overview {
    Overview {
        watcher: Watcher::default(),
        clusters: vec![cluster.clone()],
    }
}

fn text(cluster: &ClusterOverview, detail: Detail) -> String {
    status(&overview(cluster), detail, Style::default()).collect()
}

/// Returns the lines with single spaces between their words.
fn squeezed(text: &str) -> Vec<String> {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    text.lines().map(words).collect()
}

#[test]
fn the_manual_shows_the_text_of_a_healthy_cluster() {
    let manual = include_str!("../../manual/monitoring.md").replace("\n    ", "\n");
    for (detail, command) in [
        (Detail::Normal, "status"),
        (Detail::Short, "status --short"),
    ] {
        let example = format!("$ pg-witness {command}\n{}\n", text(&healthy(), detail));
        assert!(manual.contains(&example), "{example}");
    }
}

#[test]
fn a_healthy_cluster_fits_in_15_lines_without_cutting_a_name() {
    let cases: [fn(&mut ClusterOverview); 5] = [
        |_| (),
        |it| it.raft.etcd3 = Some(Etcd3Overview::default()),
        // The link between the data nodes cannot be observed.
        |it| it.raft.state = "leader",
        |it| it.failover.unchecked = vec!["the watchdog of pg2 (REST API: TLS)".into(); 5],
        |it| it.postgresql[0].members[1].host = Some("orders-db-02.prod.example.com".into()),
    ];
    for change in cases {
        let mut cluster = healthy();
        let usual = [
            "no-password",
            "old-pysyncobj",
            "wal-sender-timeout",
            "lag-limit",
            "no-slot-limit",
        ];
        cluster.notes = usual.map(|reason| note(Level::Advice, reason)).into();
        change(&mut cluster);
        let text = text(&cluster, Detail::Normal);
        assert!(text.lines().count() <= 15, "{text}");
        assert!(text.lines().all(|line| line.len() <= TABLE_WIDTH), "{text}");
        assert!(text.contains("0/3000060") && !text.contains('…'), "{text}");
        assert!(text.contains("Failover time: About 33 s"), "{text}");
    }
}

#[test]
fn verbose_adds_passed_checks_what_if_rows_advice_and_the_process() {
    let mut cluster = healthy();
    cluster.notes = vec![
        note(Level::Advice, "wal-sender-timeout"),
        note(Level::Advice, "other"),
        note(Level::Warning, "slow-disk"),
    ];
    let [normal, verbose] = [Detail::Normal, Detail::Verbose].map(|it| text(&cluster, it));
    for always in ["Text of slow-disk", "Remedy of slow-disk", "Text of other"] {
        assert!(
            normal.contains(always) && verbose.contains(always),
            "{always}"
        );
    }
    for more in [
        "quorum: Two remain. (2 s ago)",
        "If pg1 fails, pg2 takes over.",
        "Remedy of wal-sender-timeout",
        "Remedy of other",
        "LAST SEEN",
        "sectors written",
    ] {
        assert!(!normal.contains(more) && verbose.contains(more), "{more}");
    }
    assert!(normal.ends_with("Advice: tune Patroni (see status -v)\n"));
}

#[test]
fn a_marked_yes_is_marked_in_every_text() {
    let mut cluster = healthy();
    cluster.failover.unchecked = vec!["the watchdog of pg2".into()];
    for detail in [Detail::Short, Detail::Normal, Detail::Verbose] {
        let text = text(&cluster, detail);
        let first = text.lines().next().unwrap();
        assert!(
            first.starts_with("orders: Yes. ") && first.contains(MARK),
            "{text}"
        );
        let explained = text.contains("Not checked from here: the watchdog of pg2.");
        assert_eq!(explained, detail != Detail::Short, "{text}");
    }
    let list = Summary::new(Watcher::default(), vec![healthy().into(), cluster.into()]);
    for detail in [Detail::Short, Detail::Normal] {
        let text: String = summary(&list, detail, Style::default()).collect();
        assert_eq!(text.matches(MARK).count(), 1, "{text}");
    }
}

#[test]
fn a_hung_promotion_shows_no_primary_and_the_sections_in_order() {
    let mut cluster = healthy();
    cluster.failover = Verdict::new(FailoverAnswer::No, "no-takeover", "No. It hangs.");
    cluster.failover.checks = vec![
        check(CheckName::Quorum, CheckState::Passed, "Two remain."),
        check(CheckName::Receive, CheckState::NotChecked, "No candidate."),
        check(CheckName::Replay, CheckState::Failed, "Stuck."),
        check(CheckName::Liveness, CheckState::NotChecked, "No candidate."),
    ];
    cluster.writes = Writes::no("promoting", "pg1 is not promoted.");
    cluster.writes.since_ms = Some(50_000);
    let scope = &mut cluster.postgresql[0];
    scope.writes = cluster.writes.clone();
    let standby = &mut scope.members[1];
    (standby.gone, standby.key.age_ms, standby.last_seen_ms) = (true, 2_000, 22_000);
    (standby.replay_lag_bytes, standby.replay_lag_ms) = (Some(40_000_000), Some(25_000));
    let lines = squeezed(&text(&cluster, Detail::Normal));
    let expected = [
        "orders: No. It hangs.",
        "Writes: No. pg1 is not promoted. (for 50 s)",
        "pg1 10.0.1.1 key holder running 3 27 s left accepting",
        "pg2 10.0.2.1 sync standby no key 3 0 B none accepting",
        "pg2 0/3000060 0 B 0/3000060 40 MB, 25 s 22 s ago",
        "FAILED replay: Stuck. (2 s ago)",
        "not checked receive, liveness: No candidate. (2 s ago)",
        "MEMBER ROLE LINK COMMIT HEARD VERSION",
    ];
    let found: Vec<&str> = lines
        .iter()
        .map(String::as_str)
        .filter(|it| expected.contains(it))
        .collect();
    assert_eq!(found, expected, "{lines:#?}");
    assert!(!lines.iter().any(|line| line.contains("primary")));
    assert_eq!(
        text(&cluster, Detail::Short),
        format!("{} {}\n", expected[0], expected[1])
    );
}

#[test]
fn a_primary_without_the_leader_key_is_shown_while_it_accepts_writes() {
    let mut cluster = healthy();
    let scope = &mut cluster.postgresql[0];
    (scope.primary, scope.leader_key) = (None, None);
    scope.members[0].role = "replica";
    let lines = squeezed(&text(&cluster, Detail::Normal));
    assert!(
        lines
            .iter()
            .any(|it| it.starts_with("pg1 10.0.1.1 primary ")),
        "{lines:#?}"
    );
}

#[test]
fn a_data_node_does_not_call_itself_a_witness() {
    let mut cluster = healthy();
    cluster.raft.etcd3 = Some(Etcd3Overview::default());
    let text = text(&cluster, Detail::Verbose).replace("pg-witness", "");
    assert!(
        text.contains("this node votes") && !text.contains("witness"),
        "{text}"
    );
}

#[test]
fn short_is_one_line_that_hides_neither_an_alarm_nor_the_worst_cluster() {
    let mut alarming = healthy();
    alarming.notes = vec![note(Level::Alarm, "port-unusable")];
    let line = text(&alarming, Detail::Short);
    assert!(
        line.ends_with("Writes: Yes, on pg1. Alarm: Text of port-unusable.\n"),
        "{line}"
    );
    let short = |clusters: [ClusterOverview; 2]| -> String {
        let list = Summary::new(
            Watcher::default(),
            clusters.map(ClusterSummary::from).into(),
        );
        summary(&list, Detail::Short, Style::default()).collect()
    };
    assert_eq!(
        short([healthy(), healthy()]),
        "A failover would work in all 2 clusters.\n"
    );
    let line = short([healthy(), ClusterOverview::not_started("new", "w:1")]);
    assert!(
        line.starts_with("A failover would work in 1 of 2 clusters. new: No. "),
        "{line}"
    );
    assert_eq!(line.lines().count(), 1);
}

#[test]
fn a_list_shows_an_outage_before_the_verdict() {
    let mut cluster = healthy();
    cluster.writes = Writes::no("read-only", "It is read-only.");
    let list = Summary::new(Watcher::default(), vec![healthy().into(), cluster.into()]);
    for detail in [Detail::Short, Detail::Normal] {
        let text: String = summary(&list, detail, Style::default()).collect();
        assert_eq!(
            text.matches("Writes are down. Failover: Yes.").count(),
            1,
            "{text}"
        );
    }
}

#[test]
fn a_list_omits_the_checks_that_passed() {
    let mut cluster = healthy();
    let open = check(CheckName::Replay, CheckState::NotChecked, "TLS.");
    cluster.failover.checks.push(open.clone());
    assert_eq!(ClusterSummary::from(cluster).failover.checks, [open]);
}

#[test]
fn a_stalled_process_is_reported_without_verbose() {
    let mut overview = overview(&healthy());
    overview.watcher.stalled = Some("orders".into());
    for _with_and_without_a_cluster in 0..2 {
        let text: String = status(&overview, Detail::Normal, Style::default()).collect();
        assert!(text.contains("STALLED:"), "{text}");
        overview.clusters.clear();
    }
}

#[test]
fn health_check_does_not_show_the_rejection_of_the_probes_user() {
    let text: String = health(&overview(&healthy()), Style::default()).collect();
    assert_eq!(
        text.matches("reachable (login not attempted)").count(),
        2,
        "{text}"
    );
}

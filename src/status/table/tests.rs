//! The text of `status` for given models.

use super::verdict::MARK;
use super::*;
use crate::failover::arming::FastFailover;
use crate::failover::*;
use crate::patroni::{ClusterState, Config, KeyLife, Member, ReportedRole, State, SyncMode};
use crate::probe::{Acceptance, Health, ProbeAnswer, ServerError};
use crate::status::Watcher;
use crate::status::summary::{ClusterSummary, Summary};

fn server(name: &str, host: &str, role: Role, state: State) -> Server {
    let lag = (role != Role::Leader).then_some(0);
    let rejection = ServerError {
        severity: "FATAL".into(),
        sqlstate: "28000".into(),
        message: "no pg_hba.conf entry".into(),
        detail: None,
        routine: None,
    };
    Server {
        name: name.into(),
        role,
        key: Member {
            age_ms: KEY.age_ms,
            expires_in_ms: KEY.expires_in_ms,
            role: lag.map_or(ReportedRole::Primary, |_| ReportedRole::Replica),
            state,
            host: Some(host.into()),
            port: Some(5432),
            timeline: Some(3),
            lsn: Some(0x300_0060),
            ..Member::default()
        },
        wal: Replication {
            lag_bytes: lag,
            replay_lsn: lag.map(|_| 0x300_0060),
            replay_lag_bytes: lag,
            ..Replication::default()
        },
        last_seen_ms: 3_000,
        probe: Some(Probe {
            health: Health::Healthy,
            answer: Some(ProbeAnswer::Accepting(Acceptance::Error(rejection))),
            ..Probe::default()
        }),
        ..Server::default()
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
        implied: false,
    }
}

fn note(level: Level, reason: impl Into<NoteReason>) -> Note {
    let reason = reason.into();
    let note = Note::new(level, format!("Text of {}.", reason.as_str())).about(reason);
    note.with_remedy(Remedy::new(&format!("Remedy of {}", reason.as_str()), None))
}

fn healthy() -> Assessment {
    let own_version = concat!("pg-witness ", env!("CARGO_PKG_VERSION"));
    let member = |address: &str, name: Option<&str>| RaftMember {
        address: address.into(),
        name: name.map(Into::into),
        this: name.is_none(),
        leader: name == Some("pg1"),
        connected: true,
        version: Some(name.map_or(own_version, |_| "0.3.17").into()),
        commit_index: Some(1042),
        told_ms: Some(2_000),
        ..RaftMember::default()
    };
    let mut raft = Raft {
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
    Assessment {
        cluster: "orders".into(),
        failover: Verdict {
            since_ms: Some(11_000_000),
            checks: vec![check(CheckName::Quorum, CheckState::Passed, "Two remain.")],
            ..Verdict::new(FailoverAnswer::Yes, VerdictReason::Ready, sentence)
        },
        condition: Condition {
            state: ServiceState::Healthy,
            sentence: "Healthy.".into(),
        },
        writes: Writes::on(&"pg1".into()),
        raft,
        postgresql: vec![ScopeAssessment {
            settles_at: None,
            findings: Default::default(),
            protections: Default::default(),
            stall_failover: Default::default(),
            failover: Verdict::new(FailoverAnswer::Yes, VerdictReason::Ready, sentence),
            writes: Writes::on(&"pg1".into()),
            fast_failover: FastFailover {
                sentence: "About 33 s: fast failover is off.".into(),
                ..Default::default()
            },
            candidacies: vec![Candidacy {
                ready: true,
                ..Candidacy::default()
            }],
            scope: Scope {
                path: "/service/orders".into(),
                keys: ClusterState {
                    leader: Some("pg1".into()),
                    leader_key: Some(KEY),
                    ..ClusterState::default()
                },
                config: Config {
                    ttl_s: 30,
                    synchronous_mode: SyncMode::On,
                    ..Config::default()
                },
                members: vec![
                    server("pg1", "10.0.1.1", Role::Leader, State::Running),
                    server("pg2", "10.0.2.1", Role::SyncStandby, State::Streaming),
                ],
                ..Scope::default()
            },
        }],
        ..Assessment::default()
    }
}

fn overview(cluster: &Assessment) -> Overview {
    Overview {
        watcher: Watcher::default(),
        clusters: vec![cluster.clone()],
    }
}

fn text(cluster: &Assessment, detail: Detail) -> String {
    status(&overview(cluster), detail, Style::default()).collect()
}

/// Returns the lines with single spaces between their words.
fn squeezed(text: &str) -> Vec<String> {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    text.lines().map(words).collect()
}

/// Returns a healthy cluster of `new-cluster`.
fn recommended() -> Assessment {
    let mut cluster = healthy();
    cluster.failover.since_ms = Some(34_000);
    cluster.writes.sentence = "Yes, on pg1. The write check commits.".into();
    cluster.raft.term = 1;
    for member in &mut cluster.raft.members {
        member.commit_index = Some(201);
        member.told_ms = Some(0);
        if !member.this {
            let version = concat!("pg-witness ", env!("CARGO_PKG_VERSION"), " (etcd3)");
            member.version = Some(version.into());
        }
    }
    let assessed = &mut cluster.postgresql[0];
    assessed.fast_failover.sentence = "About 4 s: fast failover is armed.".into();
    assessed.stall_failover.enabled = true;
    assessed.stall_failover.sentence =
        "Armed: a primary that cannot commit for 10 s is replaced.".into();
    let scope = &mut assessed.scope;
    scope.config.ttl_s = 20;
    scope.config.failsafe_mode = true;
    scope.keys.leader_key = Some(KeyLife {
        age_ms: 2_000,
        expires_in_ms: Some(18_000),
    });
    for (server, lsn) in scope.members.iter_mut().zip([0x343_DCE8, 0x343_DE78]) {
        server.key.expires_in_ms = Some(18_000);
        server.key.timeline = Some(1);
        server.key.lsn = Some(lsn);
    }
    cluster
}

#[test]
fn the_manual_shows_the_text_of_a_healthy_cluster() {
    let manual = include_str!("../../manual/monitoring.md").replace("\n    ", "\n");
    for (detail, command) in [
        (Detail::Normal, "status"),
        (Detail::Short, "status --short"),
    ] {
        let example = format!("$ pg-witness {command}\n{}\n", text(&recommended(), detail));
        assert!(manual.contains(&example), "{example}");
    }
}

#[test]
fn a_healthy_cluster_fits_in_15_lines_without_cutting_a_name() {
    let cases: [fn(&mut Assessment); 5] = [
        |_| (),
        |it| it.raft.etcd3 = Some(Etcd3Clients::default()),
        // The link between the data nodes cannot be observed.
        |it| it.raft.state = RaftState::Leader,
        |it| it.failover.unchecked = vec!["the watchdog of pg2 (REST API: TLS)".into(); 5],
        |it| {
            it.postgresql[0].scope.members[1].key.host =
                Some("orders-db-02.prod.example.com".into())
        },
    ];
    for change in cases {
        let mut cluster = healthy();
        let usual = [
            NoteReason::from(Concern::NoPassword),
            Topic::OldPysyncobj.into(),
            Topic::WalSenderTimeout.into(),
            Topic::LagLimit.into(),
            Topic::NoSlotLimit.into(),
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
        note(Level::Advice, Topic::WalSenderTimeout),
        note(Level::Advice, Topic::OldPatroni),
        note(Level::Warning, Concern::SlowDisk),
    ];
    let [normal, verbose] = [Detail::Normal, Detail::Verbose].map(|it| text(&cluster, it));
    for always in [
        "Text of slow-disk",
        "Remedy of slow-disk",
        "Text of old-patroni",
    ] {
        assert!(
            normal.contains(always) && verbose.contains(always),
            "{always}"
        );
    }
    for more in [
        "quorum: Two remain. (2 s ago)",
        "If pg1 fails, pg2 takes over.",
        "Remedy of wal-sender-timeout",
        "Remedy of old-patroni",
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
    cluster.failover = Verdict::new(
        FailoverAnswer::No,
        VerdictReason::NoTakeover,
        "No. It hangs.",
    );
    cluster.failover.checks = vec![
        check(CheckName::Quorum, CheckState::Passed, "Two remain."),
        check(CheckName::Receive, CheckState::NotChecked, "No candidate."),
        check(CheckName::Replay, CheckState::Failed, "Stuck."),
        check(CheckName::Liveness, CheckState::NotChecked, "No candidate."),
    ];
    cluster.writes = Writes::no(WritesReason::Promoting, "pg1 is not promoted.");
    cluster.writes.since_ms = Some(50_000);
    cluster.condition.sentence = "Down.".into();
    let scope = &mut cluster.postgresql[0];
    scope.writes = cluster.writes.clone();
    let standby = &mut scope.scope.members[1];
    (standby.gone, standby.key.age_ms, standby.last_seen_ms) = (true, 2_000, 22_000);
    (standby.wal.replay_lag_bytes, standby.wal.replay_lag_ms) = (Some(40_000_000), Some(25_000));
    let lines = squeezed(&text(&cluster, Detail::Normal));
    let expected = [
        "orders: Down. Failover: No. It hangs.",
        "Writes: No. pg1 is not promoted. (for 50 s)",
        "pg1 10.0.1.1 key holder running 3 27 s left accepting",
        "pg2 10.0.2.1 sync standby no key 3 0 B none accepting",
        "pg2 0/3000060 0 B 0/3000060 40 MB, 25 s 22 s ago",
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
    cluster.writes.level = None;
    let checks = [
        "FAILED replay: Stuck. (2 s ago)",
        "not checked receive, liveness: No candidate. (2 s ago)",
    ];
    let lines = squeezed(&text(&cluster, Detail::Normal));
    assert!(lines.windows(2).any(|it| it == checks), "{lines:#?}");
}

#[test]
fn a_primary_without_the_leader_key_is_shown_while_it_accepts_writes() {
    let mut cluster = healthy();
    let scope = &mut cluster.postgresql[0];
    (scope.scope.keys.leader, scope.scope.keys.leader_key) = (None, None);
    scope.scope.members[0].role = Role::Replica;
    let lines = squeezed(&text(&cluster, Detail::Normal));
    assert!(
        lines
            .iter()
            .any(|it| it.starts_with("pg1 10.0.1.1 primary ")),
        "{lines:#?}"
    );
}

#[test]
fn outage_leaves_checks_advice_and_arming_to_verbose() {
    let mut cluster = recommended();
    cluster.failover.answer = FailoverAnswer::No;
    cluster.failover.checks = vec![check(
        CheckName::Receive,
        CheckState::Failed,
        "pg2 is down.",
    )];
    cluster.postgresql[0].stall_failover.enabled = true;
    cluster.notes = vec![
        note(Level::Alarm, Topic::HbaInvalid),
        note(Level::Advice, Topic::NotReplicated),
    ];
    let shown = |cluster: &Assessment, detail| {
        let text = text(cluster, detail);
        [
            "Remedy of hba-invalid",
            "SERVER",
            "MEMBER",
            "FAILED",
            "not-replicated",
            "Stall failover",
        ]
        .map(|it| text.contains(it))
    };
    assert_eq!(shown(&cluster, Detail::Normal), [true; 6]);
    cluster.writes = Writes::no(WritesReason::NoPrimary, "There is no primary.");
    assert_eq!(
        shown(&cluster, Detail::Normal),
        [true, true, true, false, false, false]
    );
    assert_eq!(shown(&cluster, Detail::Verbose), [true; 6]);
}

#[test]
fn different_sizing_is_named_only_with_verbose() {
    let mut cluster = healthy();
    cluster.notes = vec![note(Level::Advice, Topic::SizingDiffers)];
    assert!(!text(&cluster, Detail::Normal).contains("sizing"));
    assert!(text(&cluster, Detail::Verbose).contains("sizing"));
}

#[test]
fn a_data_node_does_not_call_itself_a_witness() {
    let mut cluster = healthy();
    cluster.raft.etcd3 = Some(Etcd3Clients::default());
    let text = text(&cluster, Detail::Verbose).replace("pg-witness", "");
    assert!(
        text.contains("this node votes") && !text.contains("witness"),
        "{text}"
    );
}

#[test]
fn short_is_one_line_that_hides_neither_an_alarm_nor_the_worst_cluster() {
    let mut alarming = healthy();
    alarming.notes = vec![note(Level::Alarm, Concern::PortUnusable)];
    let line = text(&alarming, Detail::Short);
    assert!(
        line.ends_with(
            "Writes: Yes, on pg1. It runs as the primary. Alarm: Text of port-unusable.\n"
        ),
        "{line}"
    );
    let short = |clusters: [Assessment; 2]| -> String {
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
    let line = short([
        healthy(),
        Assessment::not_started("new", "w:1", Absence::StartFailed),
    ]);
    assert!(
        line.starts_with("A failover would work in 1 of 2 clusters. new: No. "),
        "{line}"
    );
    assert_eq!(line.lines().count(), 1);
}

#[test]
fn a_list_shows_an_outage_before_the_verdict() {
    let mut cluster = healthy();
    cluster.writes = Writes::no(WritesReason::ReadOnly, "It is read-only.");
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

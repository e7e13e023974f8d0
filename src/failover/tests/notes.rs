//! The notes beside the answer, and the count of members.

use super::*;
use crate::probe::{Login, Report, ServerError};

/// What is changed, how, and which note follows.
const NOTES: &[Row3] = &[
    (
        "the primary refuses connections",
        |c| c.probe("a", "unhealthy", "refused"),
        "a holds the leader key, but its PostgreSQL at a:5432 does not accept connections \
         (refused).",
    ),
    (
        "two primaries, where we may ask",
        |c| {
            c.in_recovery("b", false);
            c.age("leader", 20, 10);
        },
        "b does not hold the leader key, but its PostgreSQL reports that it is a primary.",
    ),
    (
        "a password that is wrong",
        |c| {
            let now = Instant::now();
            let report = Report {
                asked: Some(now),
                login: Some(Login::Refused(ServerError {
                    severity: "FATAL".into(),
                    sqlstate: "28P01".into(),
                    message: "password authentication failed".into(),
                    detail: None,
                    routine: None,
                })),
                ..Report::unknown("b:5432".into())
            };
            c.probes = vec![("b", Probe::of(&report, Duration::ZERO, now))];
        },
        "The probe cannot log in to b, so it cannot check the role and the settings of that \
         server: password authentication failed (SQLSTATE 28P01).",
    ),
    (
        "the primary is in recovery",
        |c| c.in_recovery("a", true),
        "a holds the leader key, but its PostgreSQL is in recovery.",
    ),
    (
        "two that say so",
        |c| {
            c.set(
                "members/b",
                replica("").replace("\"replica\"", "\"primary\""),
            )
        },
        "b reports the role primary, but the leader key and the sync key make it sync_standby.",
    ),
    (
        "a key without a member",
        |c| c.remove("members/a"),
        "a holds the leader key, but has no member key.",
    ),
    (
        "the sync key is another's",
        |c| c.set("sync", r#"{"leader": "b", "sync_standby": "a"}"#),
        "a holds the leader key, but the sync key still names another primary.",
    ),
    (
        "a closed port",
        |c| {
            c.probe("a", "unhealthy", "silent");
            c.probe("b", "unhealthy", "silent");
        },
        "No PostgreSQL server responds to the probe, although Patroni reports them as running. A \
         firewall may block their port for this host.",
    ),
    (
        "a switchover",
        |c| {
            c.set(
                "failover",
                r#"{"leader": "a", "member": "b", "scheduled_at": "2026-11-24T04:00"}"#,
            )
        },
        "A switchover is requested: from a to b, 2026-11-24T04:00.",
    ),
    (
        "a store that somebody else fills",
        |c| c.raft.counters.key_bytes = (4 << 20) + 1,
        "The DCS contains 4194 kB, far more than Patroni writes. Beyond 5242 kB, pg-witness \
         rejects further growth and stops voting.",
    ),
];

#[test]
fn notes_what_does_not_fit_together() {
    let quiet = Case::healthy().judged();
    assert_eq!(quiet.notes, []);
    for (what, change, expected) in NOTES {
        let mut case = Case::healthy();
        change(&mut case);
        let cluster = case.judged();
        let texts: Vec<&str> = cluster
            .notes
            .iter()
            .map(|note| note.text.as_str())
            .collect();
        assert!(texts.contains(expected), "with {what}: {texts:?}");
    }
}

/// Each row: `synchronous_mode`, `wal_sender_timeout`, and for how long commits are said to wait.
#[test]
fn synchronous_commits_need_a_short_wal_sender_timeout() {
    for (mode, timeout, waits) in [
        ("true", "null", "for 60 s"),
        ("false", "null", ""),
        ("true", "5000", ""),
        ("true", r#""20000""#, ""),
        ("true", r#"" 7.5 s ""#, ""),
        (r#""quorum""#, r#""30s""#, "for 30 s"),
        ("true", r#""5min""#, "for 5 min"),
        ("true", "0", "until it is repaired"),
        ("true", r#""-1""#, "for 60 s"),
        ("true", r#""1e999d""#, "for 60 s"),
    ] {
        let mut case = Case::healthy();
        let parameters = format!(r#"{{"parameters": {{"wal_sender_timeout": {timeout}}}}}"#);
        case.set(
            "config",
            format!(r#"{{"synchronous_mode": {mode}, "postgresql": {parameters}}}"#),
        );
        let notes = case.judged().notes;
        let Some(note) = notes.iter().find(|it| it.is_about(Topic::WalSenderTimeout)) else {
            assert_eq!(waits, "", "{timeout}");
            continue;
        };
        assert!(
            note.text.contains(&format!("commits wait {waits} (")),
            "{timeout}: {note:?}"
        );
        let command = note
            .remedy
            .as_ref()
            .and_then(|it| Some(&*it.action.as_ref()?.command));
        assert_eq!(
            command,
            Some(
                "patronictl -c /etc/patroni/config.yml edit-config orders --force --quiet -p wal_sender_timeout=4s"
            )
        );
    }
}

#[test]
fn a_primary_with_one_store_needs_failsafe_mode() {
    for (serves, has_other_store, is_on, is_advised) in [
        (true, false, false, true),
        (true, false, true, false),
        (true, true, false, false),
        (false, false, false, false),
    ] {
        let mut case = Case::healthy();
        case.raft.etcd3 = serves.then(Default::default);
        case.raft.has_other_store = has_other_store;
        case.config(&format!(r#""failsafe_mode": {is_on}"#));
        let notes = case.judged().notes;
        let commands = notes
            .iter()
            .filter_map(|it| Some(&*it.remedy.as_ref()?.action.as_ref()?.command));
        let advice =
            is_advised.then_some("patronictl -c /etc/patroni/config.yml edit-config orders --force --quiet -s failsafe_mode=true");
        assert_eq!(Vec::from_iter(commands), Vec::from_iter(advice));
    }
}

/// What was true when the witness stopped following says nothing of now.
#[test]
fn an_old_store_gives_no_note_but_that_it_is_old() {
    let mut case = Case::healthy();
    case.probe("a", "unhealthy", "refused");
    case.set("sync", r#"{"leader": "b", "sync_standby": "a"}"#);
    case.raft.votes = false;
    case.raft.store_outdated = true;
    let cluster = case.judged();
    let texts: Vec<&str> = cluster.notes.iter().map(|note| &*note.text).collect();
    let expected = "The status of orders is outdated, because this witness receives no updates \
                    from the Raft leader.";
    assert_eq!(texts, [expected]);
    assert!(cluster.postgresql[0].candidacies.iter().all(|it| !it.ready));
}

#[test]
fn a_majority_and_one_more_loss_are_counted_apart() {
    // (others connected, others in all, whether we vote) -> (quorum, survives)
    for (connected, others, votes, quorum, survives) in [
        (2, 2, true, true, true),
        (1, 2, true, true, false),
        (0, 2, true, false, false),
        (2, 2, false, true, false),
        (1, 2, false, false, false),
        (1, 1, true, true, false),
        (0, 0, true, true, false),
        (4, 4, true, true, true),
        (3, 4, true, true, true),
        (2, 4, true, true, false),
        (3, 3, true, true, true),
    ] {
        let mut raft = Raft {
            votes,
            leader: Some("x".into()),
            members: vec![member("me", true)],
            ..Raft::default()
        };
        for number in 0..others {
            let mut other = member("other", false);
            other.connected = number < connected;
            raft.members.push(other);
        }
        raft.count();
        assert_eq!(
            (raft.quorum, raft.survives_one_more_loss),
            (quorum, survives),
            "{connected} of {others}, {votes}"
        );
        raft.leader = None;
        raft.count();
        assert!(!raft.quorum && !raft.survives_one_more_loss);
    }
}

#[test]
fn unset_clock_of_the_witness_is_not_blamed_on_the_servers() {
    let mut case = Case::healthy();
    case.remembered = |scope| {
        for member in &mut scope.members {
            member.key.clock_ahead_ms = Some(1_800_000_000_000);
        }
    };
    let now = Instant::now();
    let report = Report {
        asked: Some(now),
        tls_failure: Some("the certificate cannot be verified".into()),
        ..Report::unknown("b:5432".into())
    };
    case.probes = vec![("b", Probe::of(&report, Duration::ZERO, now))];
    let notes = case.judged().notes;
    let clocks = notes.iter().filter(|it| it.text.contains("The clock of"));
    let clocks: Vec<_> = clocks.map(|it| it.text.as_str()).collect();
    assert_eq!(clocks, ["The clock of this witness is not set."]);
    let tls = notes.iter().find(|it| it.is_about(Topic::ProbeTlsFailed));
    let remedy = tls.unwrap().remedy.as_ref().unwrap().to_string();
    assert!(remedy.contains("NTP"), "{remedy}");
}

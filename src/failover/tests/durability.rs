//! Whether commits wait for the standby, before and after a failover.

use super::*;

fn parameters(case: &mut Case, mode: &str, parameters: &str) {
    let postgresql = format!(r#"{{"parameters": {{{parameters}}}}}"#);
    case.set(
        "config",
        format!(r#"{{"synchronous_mode": {mode}, "postgresql": {postgresql}}}"#),
    );
    case.age("config", 900, 0);
}

fn primary_lists(case: &mut Case, is_synchronous: bool) {
    case.rest_api("a", |it| {
        (it.is_primary, it.senders) = (true, sender("b", is_synchronous))
    });
}

fn state(verdict: &Verdict, name: CheckName) -> CheckState {
    verdict
        .checks
        .iter()
        .find(|it| it.name == name)
        .unwrap()
        .state
}

#[test]
fn standby_is_in_sync_only_if_commits_wait_for_it() {
    let rows: [(&str, Change, &str, CheckState); 5] = [
        (
            "the primary agrees",
            |c| primary_lists(c, true),
            "b (in sync) takes over.",
            CheckState::Passed,
        ),
        (
            "the primary does not respond",
            |_| (),
            "b (in sync) takes over.",
            CheckState::NotChecked,
        ),
        (
            "the primary contradicts the sync key",
            |c| primary_lists(c, false),
            "its latest writes are lost.",
            CheckState::Failed,
        ),
        (
            "its response is older than the sync key",
            |c| {
                primary_lists(c, false);
                c.age("sync", 3, 0);
            },
            "b (in sync) takes over.",
            CheckState::NotChecked,
        ),
        (
            "synchronous_commit is off",
            |c| {
                primary_lists(c, true);
                parameters(c, "true", r#""synchronous_commit": false"#);
            },
            "b (asynchronous) takes over.",
            CheckState::Passed,
        ),
    ];
    for (what, change, end, durability) in rows {
        let mut case = Case::healthy();
        change(&mut case);
        let verdict = case.judged().failover;
        assert!(
            verdict.sentence.ends_with(end),
            "{what}: {}",
            verdict.sentence
        );
        assert_eq!(state(&verdict, CheckName::Durability), durability, "{what}");
        assert_eq!(verdict.at_risk.is_none(), end.contains("in sync"), "{what}");
    }
}

#[test]
fn contradiction_is_remembered_after_the_primary_has_failed() {
    for is_synchronous in [true, false] {
        let (mut memory, start) = (History::default(), Instant::now());
        let mut before = Case::healthy();
        primary_lists(&mut before, is_synchronous);
        before.judged_at(&mut memory, start);
        let mut vacant = Case::healthy();
        vacant.remove("leader");
        vacant.age("sync", 930, 0);
        vacant.judged_at(&mut memory, start + Duration::from_secs(30));
        let mut taken = Case::healthy();
        taken.set("leader", "b");
        taken.set("sync", r#"{"leader": "b"}"#);
        taken.judged_at(&mut memory, start + Duration::from_secs(31));
        let found = memory.observations.trusts_sync_key("/service/orders", "b");
        assert_eq!(found, is_synchronous);
    }
}

#[test]
fn unmanaged_standby_names_block_commits_after_a_failover() {
    const ANY: &str = r#""synchronous_standby_names": "*""#;
    let rows: &[Row3] = &[
        (
            "in the dynamic configuration",
            |c| parameters(c, "false", ANY),
            "standby-names-without-standby",
        ),
        (
            "in the primary's own files",
            |c| {
                parameters(c, "false", "");
                primary_lists(c, true);
            },
            "standby-names-without-standby",
        ),
        (
            "just after synchronous_mode was switched off",
            |c| {
                c.config("\"x\": 1");
                primary_lists(c, true);
            },
            "ready",
        ),
        (
            "which synchronous_mode overrides",
            |c| parameters(c, "true", ANY),
            "ready",
        ),
        (
            "with a third server",
            |c| {
                parameters(c, "false", ANY);
                c.set("members/c", replica(""));
            },
            "ready",
        ),
        (
            "for which no commit waits",
            |c| {
                parameters(
                    c,
                    "false",
                    &format!(r#"{ANY}, "synchronous_commit": "local""#),
                )
            },
            "ready",
        ),
    ];
    for (what, change, reason) in rows {
        let mut case = Case::healthy();
        change(&mut case);
        assert_eq!(case.judged().failover.reason, *reason, "{what}");
    }
    let mut case = Case::healthy();
    parameters(&mut case, "false", ANY);
    let machines = risks(&case.judged()).machines.into_iter();
    let outcomes: Vec<_> = machines.map(|it| it.what_if.outcome).collect();
    assert_eq!(outcomes, ["outage", "outage", "goes-on"]);
}

#[test]
fn releases_that_lose_synchronous_commits_get_a_warning() {
    for (version, mode, is_warned) in [
        ("3.0.2", "true", true),
        ("3.1.2", "true", false),
        ("3.0.2", "false", false),
    ] {
        let mut case = Case::healthy();
        parameters(&mut case, mode, "");
        case.set("members/b", replica("").replace("4.1.5", version));
        let notes = case.judged().notes;
        let note = notes
            .iter()
            .find(|it| it.reason == Some(Topic::OldPatroni.into()));
        assert_eq!(note.is_some(), is_warned, "{version}, {mode}");
        assert!(note.is_none_or(|it| it.level == Level::Warning && it.remedy.is_some()));
    }
}

#[test]
fn settings_that_the_login_reads_override_the_dynamic_configuration() {
    for (server, name, value, expected) in [
        (
            0,
            "synchronous_commit",
            "local",
            "yes/ready, writes yes, asynchronous",
        ),
        (
            1,
            "synchronous_commit",
            "local",
            "yes/ready, writes yes, synchronous",
        ),
        (
            0,
            "default_transaction_read_only",
            "on",
            "yes/ready, writes no, synchronous",
        ),
        (
            1,
            "default_transaction_read_only",
            "on",
            "no/read-only, writes yes, synchronous",
        ),
    ] {
        let (mut memory, start) = (History::default(), Instant::now());
        let mut case = Case::healthy();
        case.probes[server].1.settings = Some(format!(r#"{{ "{name}" : "{value}" }}"#).into());
        let cluster = case.judged_at(&mut memory, start);
        let mut vacant = Case::healthy();
        vacant.remove("leader");
        vacant.probe("a", "unhealthy", "unreachable");
        vacant.judged_at(&mut memory, start + Duration::from_secs(30));
        let is_lossless = memory.observations.trusts_sync_key("/service/orders", "b");
        let found = format!(
            "{}/{}, writes {}, {}",
            cluster.failover.answer,
            cluster.failover.reason,
            cluster.writes.answer.as_str(),
            if is_lossless {
                "synchronous"
            } else {
                "asynchronous"
            }
        );
        assert_eq!(found, expected, "{name} on server {server}");
        assert_eq!(cluster.failover.action(), None);
    }
}

/// A restored copy of the standby has its name, and may have taken its replication slot.
#[test]
fn server_that_streams_under_the_standbys_name_voids_the_sync_key() {
    let judged = |hosts: &[u8], is_streaming: bool| {
        let mut case = Case::healthy();
        let from = |host: &u8| WalSender {
            address: Some([10, 0, 0, *host].into()),
            ..sender("b", true).remove(0)
        };
        case.rest_api("a", |it| {
            (it.is_primary, it.senders) = (true, hosts.iter().map(from).collect())
        });
        if !is_streaming {
            case.remembered = |scope| scope.members[1].unreplicated_ms = Some(20_000);
        }
        case.judged()
    };
    for cluster in [judged(&[2, 7], true), judged(&[7], false)] {
        let verdict = &cluster.failover;
        assert_eq!(verdict.reason, VerdictReason::WritesLost);
        assert!(verdict.sentence.contains("a server at 10.0.0.7"));
        assert_eq!(cluster.writes.answer, WritesAnswer::Yes);
    }
    // A translated address, a reconnection, and a connection that the primary has not closed yet.
    for cluster in [
        judged(&[7], true),
        judged(&[2, 2], true),
        judged(&[2], false),
    ] {
        assert!(cluster.failover.sentence.contains("b (in sync)"));
    }
}

#[test]
fn parameters_of_the_primary_role_override_the_common_ones() {
    let mut case = Case::healthy();
    let postgresql = r#"{"parameters_primary": {"synchronous_commit": "local"}}"#;
    let config = format!(r#"{{"synchronous_mode": true, "postgresql": {postgresql}}}"#);
    case.set("config", config);
    let verdict = case.judged().failover;
    assert!(verdict.sentence.contains("b (asynchronous)"));
    assert!(
        verdict
            .unchecked
            .iter()
            .any(|it| it.contains("parameters_primary"))
    );
}

#[test]
fn reverted_primary_is_an_alarm_and_no_remedy_discards_the_standby() {
    let reverted = |timeline: &str| {
        let mut case = Case::healthy();
        let timeline = format!("\"timeline\": {timeline}");
        case.set(
            "members/b",
            replica("").replace("\"timeline\": 3", &timeline),
        );
        case.remembered = |scope| {
            scope.reverted = Some((RevertedWal { from: 9, to: 6 }, Duration::ZERO));
        };
        case.judged()
    };
    let cluster = reverted("2");
    assert_eq!(cluster.failover.answer, FailoverAnswer::No);
    assert!(cluster.failover.sentence.contains("a has lost commits"));
    assert!(!format!("{cluster:?}").contains("patronictl reinit"));

    let rejoined = reverted("3");
    assert_eq!(rejoined.condition.state, ServiceState::Impaired);
    assert!(rejoined.notes[0].is_about(Topic::PrimaryReverted));
}

#[test]
fn standby_is_not_in_sync_while_the_sync_check_is_pending() {
    for (sync, age_s, reason, words) in [
        (
            r#"{"leader": "a", "sync_standby": "b"}"#,
            9,
            "candidate-unknown",
            "is being confirmed as synchronous.",
        ),
        (
            r#"{"leader": "a", "sync_standby": "b"}"#,
            10,
            "writes-lost",
            "latest writes are lost",
        ),
        (
            r#"{"leader": "a"}"#,
            2,
            "no-candidate",
            "no failover or switchover",
        ),
    ] {
        let mut case = Case::healthy();
        case.set("sync", sync);
        case.age("sync", age_s, 9);
        case.remembered = |scope| scope.sync_check = Some(SyncState::Pending.into());
        let verdict = case.judged().failover;
        assert_eq!(verdict.reason, reason);
        let sentence = &verdict.sentence;
        assert!(
            sentence.contains("seen to wait") == (age_s != 9) && sentence.contains(words),
            "{sentence}"
        );
    }
}

#[test]
fn standby_that_a_failing_sync_check_refuses_is_a_no_with_the_cause() {
    let mut case = Case::healthy();
    case.set("sync", r#"{"leader": "a"}"#);
    case.remembered = |scope| {
        scope.sync_check = Some(crate::failover::SyncResult {
            state: SyncState::Pending,
            detail: Some("permission denied (SQLSTATE 42501)".into()),
        });
    };
    let verdict = case.judged().failover;
    assert_eq!(verdict.answer, FailoverAnswer::No);
    assert!(verdict.sentence.contains("fails on a (“permission denied"));
    assert!(format!("{verdict:?}").contains("Grant the missing privilege"));
}

#[test]
fn commits_that_wait_for_a_removed_standby_are_an_outage() {
    let mut case = Case::healthy();
    case.set("sync", r#"{"leader": "a"}"#);
    case.remembered = |scope| scope.sync_check = Some(SyncState::StillWaits.into());
    assert_eq!(case.judged().writes.reason, "commits-wait-for-checkpoint");
}

#[test]
fn sync_check_that_cannot_run_is_a_warning_and_changes_no_answer() {
    let mut case = Case::healthy();
    case.remembered = |scope| scope.sync_check = Some(SyncState::Unusable.into());
    let cluster = case.judged();
    assert!(cluster.failover.sentence.contains("b (in sync)"));
    assert!(cluster.notes[0].is_about(Topic::SyncCheckUnusable));
}

#[test]
fn settings_of_the_old_primary_decide_the_loss_although_the_new_one_is_assessed_first() {
    let (mut history, now) = (History::default(), Instant::now());
    let mut case = Case::healthy();
    case.probes[0].1.settings = Some(r#"{"synchronous_commit": "local"}"#.into());
    case.clone().judged_at(&mut history, now);
    case.set("leader", "b");
    case.judged_at(&mut history, now);
    assert!(!history.observations.trusts_sync_key("/service/orders", "b"));
}

#[test]
fn asynchronous_commits_are_remembered_until_a_reading_refutes_them() {
    let is_trusted_after = |earlier: &str, later: Option<&str>, config_age_s| {
        let (mut history, now) = (History::default(), Instant::now());
        let reading = |value| format!(r#"{{"synchronous_commit": "{value}"}}"#).into();
        let mut case = Case::healthy();
        case.probes[0].1.settings = Some(reading(earlier));
        case.clone().judged_at(&mut history, now);
        case.probes[0].1.settings = later.map(reading);
        case.age("config", config_age_s, 0);
        case.clone().judged_at(&mut history, now);
        case.remove("leader");
        case.probe("a", "unhealthy", "unreachable");
        case.judged_at(&mut history, now);
        history.observations.trusts_sync_key("/service/orders", "b")
    };
    // The dynamic configuration has just changed, or the login has failed.
    assert!(!is_trusted_after("off", Some("off"), 1));
    assert!(!is_trusted_after("off", None, 900));
    assert!(is_trusted_after("off", Some("on"), 1));
    assert!(is_trusted_after("on", None, 900));
}

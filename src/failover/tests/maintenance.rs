//! The excuse that a host's maintenance gives, and the alarms about maintenance.

use super::*;

const STANDBY: &str = "10.0.0.2:5010";
const PRIMARY: &str = "10.0.0.1:5010";

pub(crate) fn lose_standby(case: &mut Case) {
    case.remembered = |scope| lose_key(scope, 1, 40);
    case.probe("b", "unhealthy", "refused");
    case.unlink(STANDBY);
}

/// Assesses a cluster in which the host of `member` has held the lock for `seconds`.
pub(crate) fn locked(case: Case, member: &str, seconds: u64) -> Assessment {
    let mut facts = case.facts();
    facts.maintenance.lock = Some(HeldLock {
        member: member.into(),
        duration: Duration::from_secs(seconds),
        write: 0,
        ..HeldLock::default()
    });
    evaluate(facts, &mut History::default(), Instant::now())
}

fn without_standby(change: Change) -> Case {
    let mut case = Case::healthy();
    lose_standby(&mut case);
    change(&mut case);
    case
}

fn fail_over(scope: &mut Scope, is_of_maintenance: bool) {
    lose_key(scope, 1, 40);
    (scope.previous_primary, scope.primary_since_ms) = (Some("b".into()), Some(45_000));
    scope.failovers = vec![Failover {
        is_of_maintenance,
        ..failover_to_a(Some(3))
    }];
}

#[test]
fn only_the_absence_of_the_lock_holder_is_excused() {
    let rows: [(&str, Change, &str, u64, bool); 11] = [
        ("nothing else", |_| (), STANDBY, 60, true),
        ("the last second", |_| (), STANDBY, 1800, true),
        ("overdue", |_| (), STANDBY, 1801, false),
        ("another host has the lock", |_| (), PRIMARY, 60, false),
        (
            "the witness has the lock",
            |_| (),
            "10.0.0.9:5010",
            60,
            false,
        ),
        (
            "the primary fails",
            |it| power_cut(it, 40),
            STANDBY,
            60,
            false,
        ),
        (
            "the quorum is lost",
            |it| it.unlink(PRIMARY),
            STANDBY,
            60,
            false,
        ),
        (
            "a pause",
            |it| it.config(r#""pause": true"#),
            STANDBY,
            60,
            false,
        ),
        (
            "commits wait",
            |it| it.config(r#""synchronous_mode": true, "synchronous_mode_strict": true"#),
            STANDBY,
            60,
            false,
        ),
        (
            "its switchover",
            |it| it.remembered = |it| fail_over(it, true),
            STANDBY,
            60,
            true,
        ),
        (
            "a failover",
            |it| it.remembered = |it| fail_over(it, false),
            STANDBY,
            60,
            false,
        ),
    ];
    for (name, change, holder, seconds, is_excused) in rows {
        let (plain, cluster) = (
            without_standby(change).judged(),
            locked(without_standby(change), holder, seconds),
        );
        let (before, after) = (&plain.failover, &cluster.failover);
        assert_ne!(before.answer, FailoverAnswer::Yes, "{name}");
        assert_eq!(
            (after.answer, after.reason, &after.sentence),
            (before.answer, before.reason, &before.sentence)
        );
        assert_eq!(after.is_excused, is_excused, "{name}");
        let wait = Some("Wait until the maintenance of b has ended".into());
        assert_eq!(
            &after.remedy,
            if is_excused { &wait } else { &before.remedy },
            "{name}"
        );
        let mut alarms = cluster.alarms();
        assert_eq!(
            alarms.any(|it| it.is_about(Topic::MaintenanceOverdue)),
            seconds > 1800,
            "{name}"
        );
    }
}

#[test]
fn failed_run_is_an_alarm_that_leaves_the_verdict() {
    for is_incomplete in [false, true] {
        let mut facts = Case::healthy().facts();
        facts.maintenance.runs = vec![RunReport {
            member: STANDBY.into(),
            server: None,
            failure: Some("sh has failed".into()),
            is_incomplete,
        }];
        let cluster = evaluate(facts, &mut History::default(), Instant::now());
        assert_eq!(cluster.failover, Case::healthy().judged().failover);
        let alarm = cluster.alarm().unwrap().with_next_step();
        assert!(
            alarm.starts_with("The maintenance of b has failed: “sh has failed”."),
            "{alarm}"
        );
        assert!(alarm.ends_with("run on b: systemctl start pg-witness-maintain"));
        assert_eq!(alarm.contains("an-interrupted-update"), is_incomplete);
        let servers = cluster.incomplete_updates.iter().flat_map(|it| &it.server);
        assert_eq!(servers.map(|it| it.raw()).eq(["b"]), is_incomplete);
    }
}

fn with_lock_of_b(case: Case, is_returning: bool) -> Facts {
    let mut facts = case.facts();
    facts.maintenance.lock = Some(HeldLock {
        member: STANDBY.into(),
        server: Some("b".into()),
        is_returning,
        duration: Duration::from_secs(300),
        write: 0,
    });
    facts
}

#[test]
fn host_that_is_up_after_its_command_is_excused_only_while_its_patroni_reports() {
    let booted: Change = |it| {
        it.remembered = |scope| lose_key(scope, 1, 40);
        it.probe("b", "unhealthy", "silent");
    };
    let off: Change = |it| {
        lose_standby(it);
        it.probe("b", "unhealthy", "silent");
    };
    let recovering: Change = |it| it.set("members/b", r#"{"state": "starting"}"#);
    for (name, change, is_returning, is_still_excused) in [
        ("the command runs", booted, false, true),
        ("the host is off", off, true, true),
        ("crash recovery", recovering, true, true),
        ("Patroni does not run", booted, true, false),
        ("pg-witness does not run either", lose_standby, true, false),
    ] {
        let (mut history, start) = (History::default(), Instant::now());
        let excused = [0, 80, 100].map(|second| {
            let mut case = Case::healthy();
            change(&mut case);
            let now = start + Duration::from_secs(second);
            let cluster = evaluate(with_lock_of_b(case, is_returning), &mut history, now);
            cluster.failover.is_excused
        });
        assert_eq!(excused, [true, true, is_still_excused], "{name}");
    }
}

#[test]
fn no_remedy_starts_patroni_during_the_command() {
    for is_returning in [false, true] {
        let mut case = Case::healthy();
        power_cut(&mut case, 40);
        case.remembered = |scope| lose_key(scope, 1, 40);
        case.probe("b", "unhealthy", "refused");
        let facts = with_lock_of_b(case, is_returning);
        let cluster = evaluate(facts, &mut History::default(), Instant::now());
        let remedy = cluster.failover.remedy.unwrap().advice;
        assert_eq!(remedy.contains("Patroni on b"), is_returning, "{remedy}");
    }
}

//! The cause that the history records for a change of the primary.

use super::*;

#[test]
fn switchover_is_recorded_even_if_the_leader_key_was_never_seen_free() {
    let mut watch = Watch::new();
    watch.see(0, "pg1", Some(7), None);
    watch.see(CURRENT, "pg1", Some(7), None);
    watch.is_replica = true;
    watch.see(CURRENT + 1, "pg2", Some(7), Some(Freed::Released));
    watch.is_replica = false;
    watch.see(CURRENT + 2, "pg2", Some(8), None);
    let line = "2 PRIMARY of main: pg1 -> pg2, timeline 8, 1 s without a primary, released";
    assert_eq!(watch.history()[1..], [line]);
}

#[test]
fn time_of_a_switchover_includes_the_shutdown() {
    let mut watch = Watch::new();
    watch.see(0, "pg1", Some(7), None);
    watch.records.request = Some(Trigger::Switchover);
    for second in 0..30 {
        watch.records.report = Some((ReportedRole::Primary, second < 10));
        watch.see(CURRENT + second, "pg1", Some(7), None);
    }
    watch.see(CURRENT + 30, "", None, Some(Freed::Released));
    watch.see(CURRENT + 31, "pg2", Some(8), None);
    assert!(watch.history()[1].contains(" 21 s without a primary"));
}

#[test]
fn switchover_crash_and_shutdown_are_told_apart() {
    use ReportedRole::{Demoted, Primary, Replica};
    use Trigger::{Crash, ManualFailover, Shutdown, Switchover};
    // The request, how the key was freed, the old primary's first report after that, and the trigger.
    let rows = [
        (Some(Switchover), Freed::Released, Demoted, Some(Switchover)),
        (None, Freed::Released, Demoted, Some(Crash)),
        (None, Freed::Released, Primary, Some(Shutdown)),
        (None, Freed::Released, Replica, None),
        (None, Freed::Expired, Primary, None),
        (Some(Switchover), Freed::Expired, Primary, None),
        (
            Some(ManualFailover),
            Freed::Expired,
            Primary,
            Some(ManualFailover),
        ),
    ];
    for (request, freed, role, expected) in rows {
        let mut watch = Watch::new();
        // This request is withdrawn.
        watch.records.request = Some(Switchover);
        watch.see(0, "pg1", Some(1), None);
        watch.see(1, "pg1", Some(1), None);
        (watch.records.request, watch.records.report) = (request, Some((Primary, false)));
        watch.see(CURRENT, "pg1", Some(1), None);
        watch.records.report = Some((role, false));
        watch.see(CURRENT + 1, "", None, Some(freed));
        (watch.records.request, watch.records.report) = (None, Some((Replica, false)));
        watch.see(CURRENT + 2, "pg2", Some(2), None);
        let failover = watch.primaries.failovers().last().unwrap();
        assert_eq!(
            failover.trigger, expected,
            "{request:?}, {freed:?}, {role:?}"
        );
    }
}

#[test]
fn handover_is_recognized_although_the_last_renewal_was_not_observed() {
    let mut watch = Watch::new();
    watch.see(0, "pg1", Some(1), None);
    watch.see(CURRENT, "pg1", Some(1), None);
    watch.records.handover = Some(1_000_020.0);
    watch.see(120, "pg2", Some(2), None);
    let expected =
        "2 PRIMARY of main: pg1 -> pg2, timeline 2, 10 s without a primary, stalled-disk";
    assert_eq!(watch.history().last().unwrap(), expected);
}

#[test]
fn recovery_is_recorded_once_also_if_the_primary_stays_the_same() {
    for to in ["pg1", "pg2"] {
        let mut watch = Watch::new();
        watch.see(0, "pg1", Some(1), None);
        watch.records.recovery = Some(RecoveryRecord {
            at: wall(20),
            from: Some("pg1".into()),
            to: to.into(),
            others: Vec::new(),
        });
        watch.see(21, "", None, None);
        watch.see(22, to, Some(2), None);
        watch.see(23, to, Some(2), None);
        let entries = watch.primaries.failovers().skip(1);
        let entries: Vec<_> = entries
            .map(|it| (&*it.to, it.trigger, it.loss.kind))
            .collect();
        assert_eq!(entries, [(to, Some(Trigger::Recovery), LossKind::Unknown)]);
    }
}

#[test]
fn host_that_was_away_does_not_say_who_released_the_key() {
    // The host restarts, or is only cut off. Its log arrives at once, or after it seems to have caught up.
    for (restarts, delay) in [(true, 1), (true, CURRENT), (false, 1), (false, CURRENT)] {
        let mut watch = Watch::new();
        watch.see(0, "pg1", Some(1), None);
        watch.see(CURRENT, "pg1", Some(1), None);
        if restarts {
            watch = Watch::after(watch.primaries.failovers().cloned().collect());
        }
        watch.connected = false;
        watch.see(100, "pg1", Some(1), None);
        (watch.connected, watch.records.report) = (true, Some((ReportedRole::Primary, false)));
        watch.see(100 + delay, "pg2", Some(2), Some(Freed::Released));
        let failover = watch.primaries.failovers().last().unwrap();
        assert_eq!(
            (failover.cause, failover.without_ms, failover.explanation()),
            (FailoverCause::Unknown, None, None)
        );
    }
}

#[test]
fn only_the_requested_switchover_belongs_to_a_maintenance() {
    for (successor, freed, expected) in [
        (Some("pg2"), Freed::Released, true),
        (Some("pg2"), Freed::Expired, false),
        (None, Freed::Released, false),
    ] {
        let mut watch = Watch::new();
        (watch.records.successor, watch.records.request) = (successor, Some(Trigger::Switchover));
        watch.see(0, "pg1", Some(1), None);
        watch.see(CURRENT, "pg1", Some(1), None);
        watch.see(CURRENT + 1, "", None, Some(freed));
        watch.see(CURRENT + 2, "pg2", Some(2), None);
        assert_eq!(
            watch
                .primaries
                .failovers()
                .last()
                .unwrap()
                .is_of_maintenance,
            expected
        );
    }
}

//! A primary that has no free connection slot, or that does not listen on its address.

use super::fast_failover::Timeline;
use super::*;
use crate::probe::write_check::WriteState;

const ON_PRIMARY: &str = "10.0.0.1:5010";

fn full(case: &mut Case) {
    let rest_api = case.probes[0].1.rest_api.clone();
    case.probe("a", "unhealthy", "too-many-connections");
    case.probes[1].1.rest_api = rest_api;
}

fn full_with_reserved_slots(case: &mut Case) {
    case.probes[0].1.used_reserved_slot = true;
}

#[test]
fn full_primary_disarms_nothing() {
    for change in [full, full_with_reserved_slots] {
        let mut timeline = Timeline::armed(1);
        let cluster = timeline.assess(90, change);
        assert!(cluster.postgresql[0].fast_failover.armed && timeline.watch(90).is_some());
    }
}

/// Clients could not connect to it after its promotion.
#[test]
fn full_standby_disarms_also_with_reserved_slots() {
    let cluster = Timeline::armed(1).assess(31, |it| it.probes[1].1.used_reserved_slot = true);
    assert_eq!(cluster.postgresql[0].fast_failover.reason, "checks");
}

#[test]
fn full_primary_is_a_warning_while_the_write_check_commits() {
    use WriteState::{Commits, ConnectionsExhausted};
    let rows: [(Change, _, _); 5] = [
        (full, Some((ConnectionsExhausted, true)), WritesAnswer::Yes),
        (full, Some((ConnectionsExhausted, false)), WritesAnswer::No),
        (full, None, WritesAnswer::Unknown),
        (
            full_with_reserved_slots,
            Some((Commits, false)),
            WritesAnswer::Yes,
        ),
        (full_with_reserved_slots, None, WritesAnswer::Unknown),
    ];
    for (row, (change, check, answer)) in rows.into_iter().enumerate() {
        let mut case = Case::healthy();
        change(&mut case);
        if let Some((state, still_commits)) = check {
            case.write_check("a", ON_PRIMARY, state).still_commits = still_commits;
        }
        let cluster = case.judged();
        let writes = (cluster.writes.answer, cluster.writes.reason);
        assert_eq!(writes, (answer, WritesReason::PrimaryFull), "{row}");
        assert_eq!(
            cluster.alarm().is_some(),
            answer == WritesAnswer::No,
            "{row}"
        );
        let mut remedies = cluster.notes.iter().map(Note::with_next_step);
        assert!(
            remedies.any(|it| it.contains("pg_terminate_backend")),
            "{row}"
        );
    }
}

/// The port of `a` refuses this member, and `b` does not stream.
fn refused(case: &mut Case) {
    case.probe("a", "unhealthy", "refused");
    case.rest_api("a", |it| it.is_primary = true);
    let unreplicated = replica("").replace(r#""replication_state": "streaming","#, "");
    case.set("members/b", unreplicated);
}

fn reported(case: &mut Case) {
    case.remembered = |scope| {
        let findings = Findings {
            symptoms: vec![(Symptom::NotListening, "a".into())],
            ..Findings::default()
        };
        scope.shared.push((ON_PRIMARY.into(), findings));
    };
}

#[test]
fn primary_that_refuses_its_own_host_accepts_no_writes_unless_another_connects() {
    let rows: [(usize, Change, bool); 6] = [
        (0, |_| (), true),
        (0, |it| it.set("members/b", replica("")), false),
        (0, |it| it.rest_api("a", |it| it.is_running = false), false),
        (2, |_| (), false),
        (2, reported, true),
        (
            2,
            |it| {
                reported(it);
                it.probe("a", "healthy", "accepting");
            },
            false,
        ),
    ];
    for (row, (host, change, is_down)) in rows.into_iter().enumerate() {
        let cluster = Timeline::new(host).assess(0, |case| {
            refused(case);
            change(case);
        });
        let is_reported = cluster.writes.sentence == "No. a does not listen on its address.";
        assert_eq!(is_reported, is_down, "{row}: {}", cluster.writes.sentence);
        let notes = cluster.notes.iter().filter_map(|it| it.remedy.as_ref());
        let first = cluster.failover.remedy.iter().chain(notes).next();
        let restarts = first.is_some_and(|it| it.advice.starts_with("Restart PostgreSQL on a"));
        assert_eq!(restarts, is_down, "{row}: {first:?}");
    }
}

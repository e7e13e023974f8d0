//! The answer after a failover that went well.

use super::*;

/// a took over from b this long ago; b is as `change` leaves it.
fn after(seconds: u64, change: fn(&mut Case)) -> Verdict {
    let mut case = Case::healthy();
    change(&mut case);
    let mut cluster = case.facts();
    let scope = &mut cluster.postgresql[0];
    scope.previous_primary = Some("b".into());
    scope.primary_since_ms = Some(seconds * 1_000);
    evaluate(cluster, &mut History::default(), Instant::now()).failover
}

#[test]
fn the_new_primary_is_named_and_the_risk() {
    let gone: fn(&mut Case) = |case| case.remove("members/b");
    let starting: fn(&mut Case) = |case| {
        let starting = replica("").replace("\"running\"", "\"starting\"");
        case.set("members/b", starting);
    };
    for (seconds, change, expected) in [
        (
            20,
            gone,
            "Not now. a has been the primary for 20 s, and has no ready standby. b has not \
             returned.",
        ),
        (
            20,
            starting,
            "Not now. a has been the primary for 20 s, and has no ready standby. b is starting.",
        ),
        (
            3_600,
            gone,
            "No. a has been the primary for 60 min, and has no ready standby. b has not returned.",
        ),
        // It came back since: what is wrong now is no matter of the failover.
        (
            3_600,
            starting,
            "No. The standby b is starting. If a fails now, nobody takes over.",
        ),
        (20, |_| (), "Yes. If a fails now, b (in sync) takes over."),
    ] {
        assert_eq!(after(seconds, change).sentence, expected);
    }
    assert_eq!(after(20, gone).answer, FailoverAnswer::UnderWay);
    assert_eq!(after(3_600, gone).answer, FailoverAnswer::No);
}

#[test]
fn diverged_former_primary_would_be_promoted_with_loss() {
    let mut case = Case::healthy();
    case.config("\"x\": 1");
    case.set(
        "members/b",
        replica("").replace("\"timeline\": 3", "\"timeline\": 2"),
    );
    case.remembered = |scope| {
        (scope.previous_primary, scope.primary_since_ms) = (Some("b".into()), Some(20_000));
    };
    let mut memory = History::default();
    let cluster = case.judged_at(&mut memory, Instant::now());
    assert_eq!(
        memory.observations.diverged_at("/service/orders", "b"),
        Some(6)
    );
    let scope = &cluster.postgresql[0];
    assert!(
        scope
            .failover
            .sentence
            .contains("Another failover now would lose writes")
    );
    assert_eq!(risks(&cluster).machines[0].what_if.outcome, "writes-lost");
    assert_eq!(scope.scope.members[1].wal.lag_bytes, None);
}

/// Returns a paused cluster without a leader, in which `primary` has led a later timeline than that of a.
fn paused_after(primary: &str) -> Case {
    let mut case = Case::healthy();
    case.config(r#""pause": true"#);
    case.remove("leader");
    case.set("history", format!(r#"[[3, 7, "z", "2026", "{primary}"]]"#));
    case
}

#[test]
fn superseded_primary_in_a_pause_is_split_brain_and_an_outage() {
    let mut case = paused_after("b");
    case.probes.clear();
    case.lasted_s = 60;
    let cluster = case.judged();
    assert_eq!(cluster.failover.answer, FailoverAnswer::No);
    assert_eq!(cluster.condition.sentence, "Risk of split brain.");
    assert_eq!(cluster.writes.level, Some(Level::Alarm));
    let advice = cluster.failover.remedy.unwrap().advice;
    assert!(advice.starts_with("Stop PostgreSQL on a,"), "{advice}");

    let restored = paused_after("a").judged();
    assert_eq!(restored.failover.reason, VerdictReason::Paused);
}

#[test]
fn pause_does_not_hide_a_second_primary() {
    let mut case = Case::healthy();
    case.config(r#""pause": true"#);
    case.rest_api("b", |it| it.is_primary = true);
    assert_eq!(case.judged().failover.reason, VerdictReason::SecondPrimary);
}

//! Standbys that need a new copy of the database, and those that must keep theirs.

use super::*;
use crate::probe::audit::AuditReport;
use crate::probe::mark::Mark;

fn disconnected() -> String {
    replica("").replace(r#""replication_state": "streaming", "#, "")
}

/// Returns the advice if `reinit` is offered after a minute. `a` has taken over from `b` on
/// the timeline `promoted`.
fn offer(change: Change, promoted: Option<u64>, is_reverted: bool) -> Option<String> {
    let (mut history, start) = (History::default(), Instant::now());
    let mut case = Case::healthy();
    case.set("sync", r#"{"leader": "a"}"#);
    change(&mut case);
    let [.., verdict] = [0, 20, 40, 60].map(|second| {
        let mut facts = case.clone().facts();
        let scope = &mut facts.postgresql[0];
        scope.previous_primary = Some("b".into());
        scope.failovers.push(failover_to_a(promoted));
        scope.reverted = is_reverted.then_some((RevertedWal { from: 9, to: 6 }, Duration::MAX));
        scope.members[1].unreplicated_ms = Some(second * 1_000);
        evaluate(facts, &mut history, start + Duration::from_secs(second)).failover
    });
    let remedy = verdict.remedy?;
    (remedy.action?.name == "patronictl reinit").then(|| {
        assert!(
            verdict.sentence.contains("has not streamed for 60 s"),
            "{}",
            verdict.sentence
        );
        remedy.advice
    })
}

const FAILS_TO_START: Change = |it| it.set("members/b", r#"{"state": "start failed"}"#);

const DIVERGED: Change = |it| {
    it.set(
        "members/b",
        disconnected().replace("\"timeline\": 3", "\"timeline\": 2"),
    );
};

const FAR_BEHIND: Change = |it| {
    it.set("members/b", disconnected());
    it.position("a", 5 << 30);
};

#[test]
fn every_cause_gets_the_same_advice_unless_the_primary_was_reverted() {
    let stopped: Change = |it| it.set("members/b", r#"{"state": "stopped"}"#);
    let advice = offer(stopped, Some(3), false).unwrap();
    assert!(advice.contains("Wait while a rewind") && !advice.contains("a-reverted-primary"));
    for change in [stopped, FAILS_TO_START, DIVERGED, FAR_BEHIND] {
        assert_eq!(offer(change, Some(3), false).as_ref(), Some(&advice));
        assert_eq!(offer(change, Some(3), true), None);
    }
}

#[test]
fn timeline_that_no_failover_explains_may_be_that_of_a_reverted_primary() {
    assert_eq!(offer(DIVERGED, Some(2), false), None);
    assert!(
        offer(FAILS_TO_START, Some(2), false)
            .unwrap()
            .contains("If a was reverted")
    );
}

/// Returns the remedy for `b`, which has failed to start since a restart of the primary if `has_restarted`.
fn remedy_after(has_restarted: bool, change: fn(&mut Scope)) -> Remedy {
    let (mut history, start) = (History::default(), Instant::now());
    let [.., verdict] = [0, 20, 40, 60].map(|second| {
        let mut case = Case::healthy();
        if second > 0 {
            FAILS_TO_START(&mut case);
        }
        let mut facts = case.facts();
        let scope = &mut facts.postgresql[0];
        scope.failovers.push(failover_to_a(Some(3)));
        scope.members[0].key.timeline = Some(3 + u64::from(has_restarted && second > 0));
        change(scope);
        evaluate(facts, &mut history, start + Duration::from_secs(second)).failover
    });
    verdict.remedy.unwrap()
}

#[test]
fn no_command_discards_data_that_may_be_needed() {
    let marked: fn(&mut Scope) = |it| {
        let (xid, lsn, timeline) = (700, 67_108_960, 3);
        it.mark.mark = Some(StoredMark::new("a", Mark { xid, lsn, timeline }));
    };
    let damaged: fn(&mut Scope) = |it| {
        let mut report = AuditReport::new(Instant::now());
        report.checksum_failures = Some("database app".into());
        it.members[0].probe.as_mut().unwrap().audit = Some(report.into());
    };
    let with_tablespace: fn(&mut Scope) =
        |it| it.members[0].probe.as_mut().unwrap().has_tablespace = true;
    for (has_restarted, change, hazard) in [
        (false, (|_| ()) as fn(&mut Scope), None),
        (true, |_| (), Some("a-reverted-primary")),
        (true, marked, None),
        (false, damaged, Some("b may have the only good copy")),
        (false, with_tablespace, Some("a-missing-tablespace")),
    ] {
        let remedy = remedy_after(has_restarted, change);
        assert_eq!(remedy.action.is_none(), hazard.is_some(), "{remedy}");
        assert_eq!(
            remedy.advice.contains("pg-witness help"),
            hazard.is_some(),
            "{remedy}"
        );
        assert!(
            remedy.advice.contains(hazard.unwrap_or_default()),
            "{remedy}"
        );
    }
}

#[test]
fn standby_that_streams_needs_no_copy() {
    assert_eq!(offer(|it| it.position("a", 5 << 30), Some(3), false), None);
}

#[test]
fn postmaster_that_patroni_disowns_is_a_risk_of_split_brain_and_needs_no_copy() {
    // The ages of the first and the last report, of the first and the last accepted probe, and the result.
    for (ages_s, is_confirmed) in [
        ([60, 0, 900, 5], true),
        ([60, 3, 900, 5], true),
        ([60, 0, 900, 55], false),
        ([60, 20, 900, 5], false),
        ([900, 0, 30, 5], false),
        ([30, 0, 900, 5], false),
    ] {
        let (mut history, start) = (History::default(), Instant::now());
        let [first_age_ms, last_age_ms, accepted_ms, probed_ms] = ages_s.map(|it| it * 1000);
        let mut case = Case::healthy();
        FAILS_TO_START(&mut case);
        let [_, verdict] = [0, 60].map(|second| {
            let mut facts = case.clone().facts();
            let server = &mut facts.postgresql[0].members[1];
            server.down_reports = Some(DownReports {
                first_age_ms,
                last_age_ms,
            });
            let probe = server.probe.as_mut().unwrap();
            (probe.health_age_ms, probe.age_ms) = (Some(accepted_ms), Some(probed_ms));
            evaluate(facts, &mut history, start + Duration::from_secs(second)).failover
        });
        let is_reported = verdict.reason == VerdictReason::SecondPrimary;
        assert_eq!(is_reported, is_confirmed, "{ages_s:?}");
        assert!(!verdict.remedy.unwrap().to_string().contains("reinit"));
    }
}

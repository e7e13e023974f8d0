//! The verdict while a server is refused for lack of the mark.

use super::*;
use crate::probe::mark::Mark;

/// Stores a mark at the position of the healthy cluster, and these refusals.
fn refuse(scope: &mut Scope, refusals: &[(&str, MarkAbsence, u64)]) {
    let (xid, lsn, timeline) = (700, 67_108_960, 3);
    scope.mark.mark = Some(StoredMark::new("a", Mark { xid, lsn, timeline }));
    let refusals = refusals
        .iter()
        .map(|&(server, reason, next_xid)| MarkRefusal {
            server: server.into(),
            reason,
            next_xid: Some(next_xid),
            timeline: None,
        });
    scope.mark.refusals = refusals.collect();
}

/// Returns a cluster without a leader, in which these servers run as standbys without an upstream server.
fn vacant(running: &[&str], remembered: fn(&mut Scope)) -> Case {
    let mut case = Case::healthy();
    for key in ["leader", "members/a", "members/b"] {
        case.remove(key);
    }
    for name in running {
        let key = replica("").replace(r#""replication_state": "streaming", "#, "");
        case.set(&format!("members/{name}"), key);
    }
    Case { remembered, ..case }
}

fn text(remedy: Option<&Remedy>) -> String {
    remedy.map(ToString::to_string).unwrap_or_default()
}

#[test]
fn verdict_names_the_refused_server_the_needed_host_and_the_forced_failover() {
    for (case, refused, needed) in [
        (
            vacant(&["a"], |it| refuse(it, &[("a", MarkAbsence::Lacks, 1)])),
            "a",
            "b",
        ),
        (
            vacant(&["b"], |it| refuse(it, &[("b", MarkAbsence::Lacks, 1)])),
            "b",
            "a",
        ),
    ] {
        let verdict = case.judged().failover;
        assert_eq!(
            (verdict.answer, verdict.reason),
            (FailoverAnswer::No, VerdictReason::LacksCommits)
        );
        assert!(
            verdict
                .sentence
                .contains(&format!(". {refused} may not lead"))
        );
        assert!(
            text(verdict.remedy.as_ref())
                .starts_with(&format!("Start pg-witness and Patroni on {needed},"))
        );
        assert!(text(verdict.last_resort.as_ref()).contains(&format!("--candidate={refused}")));
        let durability = verdict
            .checks
            .iter()
            .find(|it| it.name == CheckName::Durability);
        assert_eq!(durability.unwrap().state, CheckState::Failed);
    }
}

#[test]
fn server_that_replays_is_awaited_without_a_time_limit() {
    let mut case = vacant(&["b"], |it| refuse(it, &[("b", MarkAbsence::Replaying, 1)]));
    case.lasted_s = 600;
    let verdict = case.judged().failover;
    assert_eq!(
        (verdict.answer, &verdict.last_resort),
        (FailoverAnswer::UnderWay, &None)
    );
    assert_eq!(
        text(verdict.remedy.as_ref()),
        "Wait for b to finish its replay"
    );
}

#[test]
fn of_two_refused_servers_the_one_with_more_transactions_is_offered() {
    let mut case = vacant(&["a", "b"], |it| {
        refuse(
            it,
            &[
                ("a", MarkAbsence::Lacks, 600),
                ("b", MarkAbsence::Lacks, 650),
            ],
        );
    });
    case.position("a", 83_886_240);
    let verdict = case.judged().failover;
    assert!(verdict.sentence.contains("a and b may not lead"));
    assert!(text(verdict.remedy.as_ref()).contains("To promote b and lose those commits"));
}

#[test]
fn untested_server_behind_the_mark_is_not_said_to_take_over() {
    let mut case = vacant(&["a", "b"], |it| {
        refuse(it, &[("b", MarkAbsence::Lacks, 650)])
    });
    case.position("a", 1_000);
    assert!(
        case.judged()
            .failover
            .sentence
            .contains("a and b may not lead")
    );
}

#[test]
fn refusal_has_no_effect_once_a_server_leads() {
    let mut case = Case::healthy();
    case.remembered = |it| refuse(it, &[("b", MarkAbsence::Replaying, 1)]);
    assert_eq!(case.judged().failover.answer, FailoverAnswer::Yes);
}

#[test]
fn held_server_is_an_alarm_that_says_if_nothing_enforces_the_hold() {
    for (record, is_enforced) in [
        (r#"{"generated": 6}"#, true),
        (r#"{"generated": 5}"#, false),
    ] {
        let mut case = Case::healthy();
        let ident = r#""postgresql": {"pg_ident": ["patroni_local postgres replicator"]}"#;
        case.set(
            "config",
            format!(r#"{{{ident}, "pg_witness_catch_up": {record}}}"#),
        );
        case.remembered = |it| it.holds = vec![("it's".into(), Hold::default())];
        let assessment = case.judged();
        let alarm = assessment
            .alarms()
            .find(|it| it.is_about(Topic::ServerHeld));
        let remedy = text(alarm.unwrap().remedy.as_ref());
        assert_eq!(remedy.contains("Keep Patroni stopped"), !is_enforced);
        assert!(remedy.ends_with(r"/hold-it'\''s'"), "{remedy}");
    }
}

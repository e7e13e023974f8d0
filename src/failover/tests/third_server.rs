//! Clusters with a server at another site.

use super::*;

/// `a` and `b` are in the zone `east`, and `c` has these tags.
fn zone_note(tags: &str, standbys: &str, quorum: u8) -> Option<Note> {
    let mut case = Case::healthy();
    let third = replica(&format!(r#", "tags": {{{tags}}}"#));
    case.set("members/c", third.replace("10.0.0.2", "10.0.0.3"));
    case.set(
        "sync",
        format!(r#"{{"leader": "a", "sync_standby": "{standbys}", "quorum": {quorum}}}"#),
    );
    let mut facts = case.facts();
    facts.member_zones = ["a", "b"].map(|it| (it.into(), "east".into())).into();
    let notes = evaluate(facts, &mut History::default(), Instant::now()).notes;
    notes
        .into_iter()
        .find(|it| it.is_about(Topic::SynchronousZone))
}

#[test]
fn commits_that_stay_in_one_zone_are_noted() {
    const WEST: &str = r#""zone": "west""#;
    for (tags, standbys, quorum, level) in [
        (WEST, "b", 0, Some(Level::Warning)),
        (WEST, "b,c", 1, Some(Level::Warning)),
        (
            r#""zone": "west", "nosync": true"#,
            "b",
            0,
            Some(Level::Advice),
        ),
        (WEST, "c", 0, None),
        (WEST, "b,c", 0, None),
        (r#""zone": "east""#, "b", 0, None),
        ("", "b", 0, None),
    ] {
        let note = zone_note(tags, standbys, quorum);
        assert_eq!(note.map(|it| it.level), level, "{tags}, {standbys}");
    }
    let text = zone_note(WEST, "b", 0).unwrap().with_next_step();
    assert!(text.ends_with("synchronous_node_count=2"), "{text}");
}

#[test]
fn no_failover_is_offered_while_a_standby_follows_a_primary_in_failsafe_mode() {
    for is_active in [true, false] {
        let mut case = Case::healthy();
        case.config(r#""synchronous_mode": true, "failsafe_mode": true"#);
        case.set("sync", r#"{"leader": "a"}"#);
        power_cut(&mut case, 60);
        case.remove("leader");
        case.rest_api("b", |it| it.is_failsafe_active = is_active);
        let verdict = case.judged().failover;
        assert_eq!(verdict.reason == VerdictReason::FailsafePrimary, is_active);
        assert_eq!(verdict.last_resort.is_none(), is_active);
    }
}

#[test]
fn tag_of_the_server_that_recover_has_chosen_is_named() {
    let mut case = Case::healthy();
    case.remove("leader");
    case.remove("members/a");
    case.set("members/b", replica(r#", "tags": {"nofailover": true}"#));
    case.remembered = |scope| scope.keys.awaited_primary = Some("b".into());
    let verdict = case.judged().failover;
    assert!(
        verdict.sentence.contains("nofailover"),
        "{}",
        verdict.sentence
    );
    assert_eq!(
        verdict.remedy.unwrap().action.unwrap().name,
        "patronictl reload"
    );
}

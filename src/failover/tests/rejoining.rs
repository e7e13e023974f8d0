//! Standbys that need a new copy of the database, and those that must keep theirs.

use super::*;

fn disconnected() -> String {
    replica("").replace(r#""replication_state": "streaming", "#, "")
}

/// Returns the verdict's sentence if `reinit` is offered after a minute. `a` has taken over from `b` on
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
        assert!(remedy.advice.contains("A rejected login"));
        verdict.sentence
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
fn cause_is_named_with_reinit_unless_the_primary_was_reverted() {
    for (change, cause) in [
        (FAILS_TO_START, "has not been rewound"),
        (DIVERGED, "has not been rewound"),
        (FAR_BEHIND, "WAL that the primary has removed"),
    ] {
        assert!(offer(change, Some(3), false).unwrap().contains(cause));
        assert_eq!(offer(change, Some(3), true), None);
    }
}

#[test]
fn timeline_that_no_failover_explains_may_be_that_of_a_reverted_primary() {
    for change in [FAILS_TO_START, DIVERGED] {
        assert_eq!(offer(change, Some(2), false), None);
        assert_eq!(offer(change, None, false), None);
    }
}

#[test]
fn long_rewind_and_short_lag_need_no_copy() {
    let changes: [Change; 3] = [
        |it| it.set("members/b", r#"{"state": "stopped"}"#),
        |it| it.position("a", 5 << 30),
        |it| {
            it.set("members/b", disconnected());
            it.position("a", 70 << 20);
        },
    ];
    for change in changes {
        assert_eq!(offer(change, Some(3), false), None);
    }
}

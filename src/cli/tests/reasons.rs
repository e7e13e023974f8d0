//! Generates the lists in `src/manual/reasons.md` from the doc comments of the reasons. After changing
//! one, run `UPDATE_MANUAL=1 cargo test --lib manual`.

use std::collections::BTreeSet;

use super::manual::check_generated;
use crate::cli::manual::search;
use crate::failover::arming::ArmingState;
use crate::failover::{Concern, Reason, Topic, VerdictReason, WritesReason};

const FIRST_HEADING: &str = "## failover\n";

/// The objects of the JSON Schema whose `reason` the lists cover.
const OBJECTS: [&str; 6] = [
    "fast-failover",
    "note",
    "raft",
    "stall-failover",
    "verdict",
    "writes",
];

/// Returns each reason with its field and meaning.
fn rows() -> Vec<(&'static str, &'static str, String)> {
    let not_started = VerdictReason::NotStarted;
    let votes = Reason::ALL.map(|it| (it.name(), format!("This member {}.", it.words())));
    let fields: [(&str, Vec<(&str, String)>); 5] = [
        ("failover", VerdictReason::documented()),
        ("writes", WritesReason::documented()),
        ("fast-failover", ArmingState::documented()),
        (
            "raft",
            [
                &votes[..],
                &[(not_started.as_str(), "This member has not started.".into())],
            ]
            .concat(),
        ),
        (
            "notes",
            [Topic::documented(), Concern::documented()].concat(),
        ),
    ];
    let mut rows = Vec::new();
    for (field, mut reasons) in fields {
        reasons.sort();
        rows.extend(reasons.into_iter().map(|(code, text)| (code, field, text)));
    }
    rows
}

#[test]
fn the_manual_has_every_reason() {
    let mut lists = String::new();
    for (reason, field, meaning) in rows() {
        let is_sentence = meaning.ends_with('.') && !meaning.contains('[');
        assert!(is_sentence, "{reason}: write a sentence for operators");
        let heading = format!("\n## {field}\n\n");
        if !lists.contains(&heading) {
            lists += &heading;
        }
        lists += &format!("* `{reason}`: {meaning}\n");
    }
    check_generated("reasons", FIRST_HEADING, lists.trim_start());
}

#[test]
fn every_field_named_reason_is_listed() {
    let schema = include_str!("../../../image/monitoring/status.schema.json");
    let count = schema.matches("\"reason\": {").count();
    let schema: serde_json::Value = serde_json::from_str(schema).unwrap();
    let objects = schema["$defs"].as_object().unwrap().iter();
    let objects = objects.filter(|(_, it)| it["properties"].get("reason").is_some());
    let found: BTreeSet<_> = objects.map(|(name, _)| name.as_str()).collect();
    assert_eq!((found, count), (OBJECTS.into(), OBJECTS.len()));
}

#[test]
fn search_explains_every_reason() {
    for (reason, _, meaning) in rows() {
        let found = search(reason).expect(reason).reasons;
        assert!(found.iter().any(|it| it.1 == meaning), "{reason}");
    }
}

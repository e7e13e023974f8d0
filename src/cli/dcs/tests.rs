//! Command lines, key names and output. `tests/e2e/raft/test_dcs_command.py` uses real nodes.

use super::*;
use crate::cli::commands::Command;
use crate::reactor::Instant;

fn parsed(line: &str) -> Result<(), String> {
    match crate::cli::parse::parsed(&format!("dcs {line}"))? {
        Command::Dcs(args) => args.check().map_err(|it| it.to_string()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn deleting_the_leader_or_sync_key_needs_force() {
    for (key, needs_force) in [
        ("leader", true),
        ("sync", true),
        ("/service/orders/leader", true),
        ("/prod/db/orders/0/sync", true),
        ("/service/members/sync", true),
        ("/pg-witness/updating", true),
        ("initialize", false),
        ("optime/leader", false),
        ("/service/orders/members/sync", false),
        ("/service/orders/async", false),
    ] {
        let refusal = parsed(&format!("delete {key}")).err();
        assert_eq!(refusal.is_some(), needs_force, "{key}");
        assert!(refusal.is_none_or(|why| why.contains("add --force")));
        assert!(parsed(&format!("delete {key} --force")).is_ok());
        assert!(parsed(&format!("get {key}")).is_ok());
    }
}

#[test]
fn relative_name_needs_one_cluster_or_a_matching_scope() {
    let one = "/p/db/a/config /p/db/a/optime/leader /p/db/a/members/sync /pg-witness/updating";
    let two = "/service/a/config /service/b/sync";
    for (written, stored, scope, expected) in [
        ("leader", one, Some("other"), Some("/p/db/a/leader")),
        ("members/", one, None, Some("/p/db/a/members/")),
        ("sync", two, Some("b"), Some("/service/b/sync")),
        ("sync", two, Some("c"), None),
        ("sync", two, None, None),
        ("sync", "/x/a/config /y/a/config", Some("a"), None),
        ("sync", "", Some("a"), None),
        ("/x", two, None, Some("/x")),
        ("", two, None, Some("")),
    ] {
        let found = names::resolve(written, stored.split_whitespace(), scope);
        assert_eq!(found.as_deref().ok(), expected, "{written} in {stored}");
    }
}

#[test]
fn output_has_no_control_characters_and_json_has_the_exact_value() {
    let value = format!("\"\u{1b}[2J\n\u{202e}\u{e0041}{}", "x".repeat(400_000));
    let stored = Value::dict([
        ("value", Value::str(&value)),
        ("updated", Value::Float(10.0)),
        ("expire", Value::Float(30.0)),
    ]);
    let store = Store::load([(Value::str("/k\u{1b}"), stored)], Instant::now());
    let key = || ShownKey::find(&store, "/k\u{1b}").unwrap();
    for shown in [
        ShownKeys::List(ShownKey::all_below(&store, "/k")),
        ShownKeys::One(key()),
        ShownKeys::Deleted(key()),
    ] {
        let harmful = |c: char| crate::util::text::is_harmful(c) && c != '\n';
        assert!(!shown.text().contains(harmful) && !shown.json().contains(harmful));
        let json: serde_json::Value = serde_json::from_str(&shown.json()).unwrap();
        assert_eq!(json["keys"][0]["value"], value.as_str());
        assert_eq!(json["keys"][0]["ttl-s"], 20.0);
    }
}

#[test]
fn deleting_a_key_that_protects_the_database_warns() {
    let recovery = r#"{"member":"pg1","pg_witness_recovery":{}}"#;
    for (key, value, warns) in [
        ("initialize", "7311", true),
        ("config", "{}", true),
        ("failover", recovery, true),
        ("failover", r#"{"member":"pg1"}"#, false),
        ("history", "[]", false),
    ] {
        let consequence = names::consequence(&format!("/service/orders/{key}"), value);
        assert_eq!(consequence.is_some(), warns, "{key} {value}");
    }
}

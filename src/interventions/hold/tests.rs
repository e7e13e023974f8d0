use pysyncobj::Value;

use super::*;
use crate::failover::{MarkAbsence, MarkRefusal};
use crate::probe::mark::{Mark, Shortfall};
use crate::reactor::Instant;

const PATH: &str = "/service/orders";
const SYNCHRONOUS: (&str, &str) = ("config", r#"{"synchronous_mode":true}"#);
const IN_SYNC: (&str, &str) = ("sync", r#"{"leader":"pg1","sync_standby":"pg2"}"#);
const ALONE: (&str, &str) = ("sync", r#"{"leader":"pg1","sync_standby":null}"#);

/// Returns a store whose keys were written in the given order, and which has a mark of pg1.
fn store(keys: &[(&str, &str)], refusals: Vec<MarkRefusal>) -> Store {
    let (xid, lsn, timeline) = (700, 5000, 1);
    let record = MarkRecord {
        mark: Some(StoredMark::new("pg1", Mark { xid, lsn, timeline })),
        refusals,
        failure: None,
    };
    let keys = [&[("initialize", "7311"), ("status", "{}")], keys].concat();
    let pairs = keys.iter().zip(10..).map(|((key, value), index)| {
        let fields = [
            ("value", Value::str(value)),
            ("index", Value::Int(index)),
            ("mark", Value::str(&record.encode().unwrap())),
        ];
        (Value::str(&format!("{PATH}/{key}")), Value::dict(fields))
    });
    Store::load(pairs, Instant::now())
}

/// Returns the servers to hold if `chosen`, whose next transaction is 650, is forced.
fn held(store: &Store, chosen: &str) -> Vec<String> {
    let possession = Possession::Lacks(Shortfall {
        next_xid: Some(650),
        ..Shortfall::default()
    });
    let holds = required(store, PATH, chosen, possession);
    assert!((holds.iter()).all(|(_, it)| it.is_reverted_primary == (chosen == "pg1")));
    holds.iter().map(|(it, _)| it.to_string()).collect()
}

#[test]
fn either_server_is_held_if_the_other_is_forced() {
    let of = |keys: &[_], chosen| held(&store(keys, Vec::new()), chosen);
    assert_eq!(of(&[SYNCHRONOUS, IN_SYNC], "pg1"), ["pg2"]);
    assert_eq!(of(&[SYNCHRONOUS, IN_SYNC], "pg2"), ["pg1"]);
    assert_eq!(of(&[SYNCHRONOUS, ALONE], "pg2"), ["pg1"]);
    assert_eq!(of(&[SYNCHRONOUS], "pg2"), ["pg1"]);
    assert!(of(&[SYNCHRONOUS, ALONE], "pg1").is_empty());
}

#[test]
fn asynchronous_mode_and_recover_hold_no_server() {
    let recovery = ("failover", r#"{"member":"pg2","pg_witness_recovery":{}}"#);
    for keys in [
        &[("config", "{}"), IN_SYNC][..],
        &[SYNCHRONOUS, IN_SYNC, recovery],
    ] {
        assert!(held(&store(keys, Vec::new()), "pg2").is_empty(), "{keys:?}");
    }
}

#[test]
fn reverted_server_is_held_unless_it_is_known_to_have_no_more() {
    for (next_xid, is_held) in [(Some(650), false), (Some(651), true), (None, true)] {
        let refusal = MarkRefusal {
            server: "pg1".into(),
            reason: MarkAbsence::Lacks,
            next_xid,
            timeline: None,
        };
        let store = store(&[SYNCHRONOUS, IN_SYNC], vec![refusal]);
        assert_eq!(!held(&store, "pg2").is_empty(), is_held, "{next_xid:?}");
    }
}

#[test]
fn hold_ends_only_when_it_protects_nothing() {
    let member = |role, replication, timeline| {
        format!(
            r#"{{"role":"{role}","state":"running","version":"4.1.6","timeline":{timeline}{replication}}}"#
        )
    };
    let streaming = r#","replication_state":"streaming""#;
    let (primary, follower) = (member("primary", "", 2), member("replica", streaming, 2));
    let (behind, stuck) = (member("replica", streaming, 1), member("replica", "", 2));
    let hold = ("hold-pg1", r#"{"lsn":5000,"timeline":1}"#);
    let of_reverted = (
        "hold-pg1",
        r#"{"lsn":5000,"timeline":1,"is_reverted_primary":true}"#,
    );
    let of_same_timeline = ("hold-pg1", r#"{"lsn":5000,"timeline":2}"#);
    let (back, named) = (
        ("members/pg1", &*follower),
        ("sync", r#"{"leader":"pg2","sync_standby":"pg1"}"#),
    );
    let (leader, new) = (("leader", "pg2"), ("members/pg2", &*primary));
    let (short, complete) = (("history", "[[1,4000]]"), ("history", "[[1,5040]]"));
    for (keys, expected) in [
        (&[hold, leader, new, short][..], false),
        (&[hold, leader, new, ("members/pg1", &behind)], false),
        (&[hold, leader, new, ("members/pg1", &stuck)], false),
        (&[hold, leader, new, ("members/pg1", &primary)], false),
        (&[leader, hold, new, ("members/pg1", &follower)], true),
        (&[("members/pg1", &follower), hold, leader, new], false),
        (&[of_same_timeline, leader, new, back], false),
        (&[of_same_timeline, leader, new, named], false),
        (&[of_same_timeline, leader, new, back, named], true),
        (&[("leader", "pg1"), hold], false),
        (&[hold, ("leader", "pg1")], true),
        (&[("hold-pg1", r#"{"lsn":4000,"timeline":1}"#)], true),
        (&[hold, complete], true),
        (&[complete, hold], false),
        (&[of_reverted, complete], false),
    ] {
        let store = store(keys, Vec::new());
        assert_eq!(Hold::read_all(&store, PATH).len(), 1);
        assert_eq!(has_ended(&store, PATH, "pg1"), expected, "{keys:?}");
    }
}

use pysyncobj::Value;

use super::Decision::{Abandon, Admit, Refuse};
use super::LeadRequest::{Alone, Rebind, Take};
use super::*;
use crate::probe::mark::Mark;

const PATH: &str = "/service/orders";
const INITIALIZE: (&str, &str) = ("initialize", "7311");
const STATUS: (&str, &str) = ("status", r#"{"optime":1}"#);
const SYNCHRONOUS: (&str, &str) = ("config", r#"{"synchronous_mode":true}"#);
const LEADER: (&str, &str) = ("leader", "pg1");
const PRIMARY: (&str, &str) = (
    "members/pg1",
    r#"{"conn_url":"postgres://10.0.0.1:5432/postgres"}"#,
);

/// Returns a store whose keys were written in the given order, and whose `status` has this record.
fn store(keys: &[(&str, &str)], record: &MarkRecord) -> Store {
    store_with_field(keys, record.encode().as_deref().map(Value::str))
}

fn store_with_field(keys: &[(&str, &str)], field: Option<Value>) -> Store {
    let pairs = keys.iter().zip(10..).map(|((key, value), index)| {
        let mark = field.clone().filter(|_| *key == "status");
        let fields = [("value", Value::str(value)), ("index", Value::Int(index))];
        let fields = fields.into_iter().chain(mark.map(|it| ("mark", it)));
        (Value::str(&format!("{PATH}/{key}")), Value::dict(fields))
    });
    Store::load(pairs, Instant::now())
}

fn marked(xid: u64) -> MarkRecord {
    let (lsn, timeline) = (xid * 100, 1);
    MarkRecord {
        mark: Some(StoredMark::new("pg\"1", Mark { xid, lsn, timeline })),
        ..MarkRecord::default()
    }
}

fn lacking(replayed: Option<u64>, is_promoted: bool) -> Possession {
    Possession::Lacks(Shortfall {
        replayed,
        next_xid: Some(7),
        timeline: Some(1),
        is_promoted,
    })
}

fn unconfirmed(timeline: Option<u64>, is_promoted: bool) -> Possession {
    Possession::Unconfirmed(Shortfall {
        timeline,
        is_promoted,
        ..Shortfall::default()
    })
}

fn refusal(possession: Possession) -> MarkRefusal {
    ReplayProgress::default().refusal("pg2", possession, Instant::now())
}

/// Checks the decisions on Take, Rebind and Alone, and on each of them for a chosen server.
fn assert_decisions(record: &MarkRecord, cases: &[(Possession, [Decision; 3], Decision)]) {
    for &(possession, expected, if_chosen) in cases {
        let decisions = |is_chosen| {
            [Take, Rebind, Alone].map(|it| decide(("pg2", it), possession, record, is_chosen))
        };
        assert_eq!(
            (decisions(false), decisions(true)),
            (expected, [if_chosen; 3]),
            "{possession:?}"
        );
    }
}

#[test]
fn server_without_the_mark_leads_only_if_it_is_untested_or_chosen() {
    let cases = [
        (Possession::Has, [Admit; 3], Admit),
        (unconfirmed(Some(1), false), [Admit; 3], Admit),
        (Possession::Unknown, [Admit; 3], Abandon),
        (Possession::NotRunning, [Refuse; 3], Abandon),
        (lacking(None, false), [Refuse; 3], Abandon),
        (lacking(None, true), [Abandon, Refuse, Refuse], Abandon),
    ];
    assert_decisions(&marked(5), &cases);
    for passing in [Possession::NotRunning, lacking(Some(10), false)] {
        assert_decisions(&with_refusal(marked(5), refusal(passing)).unwrap(), &cases);
    }
}

#[test]
fn server_that_has_lacked_the_mark_needs_proof_or_force() {
    let mut record = with_refusal(marked(5), refusal(lacking(None, false))).unwrap();
    let cases = [
        (Possession::Has, [Admit; 3], Admit),
        (Possession::Unknown, [Refuse; 3], Abandon),
        (unconfirmed(None, false), [Refuse; 3], Abandon),
        (unconfirmed(Some(1), false), [Refuse; 3], Abandon),
        (unconfirmed(Some(2), false), [Admit; 3], Admit),
        (
            unconfirmed(Some(2), true),
            [Abandon, Refuse, Refuse],
            Abandon,
        ),
    ];
    assert_decisions(&record, &cases);
    // This server had begun a timeline of its own before it was refused.
    record.refusals[0].timeline = Some(2);
    let on_own_timeline = (unconfirmed(Some(2), false), [Refuse; 3], Abandon);
    assert_decisions(&record, &[on_own_timeline]);
}

#[test]
fn lasting_refusal_is_deleted_by_an_admission_and_not_replaced_by_a_weaker_one() {
    let record = with_refusal(marked(5), refusal(lacking(None, false))).unwrap();
    let without_timeline = Possession::Lacks(Shortfall::default());
    for weaker in [
        Possession::NotRunning,
        Possession::Unknown,
        lacking(Some(10), false),
        without_timeline,
    ] {
        assert_eq!(with_refusal(record.clone(), refusal(weaker)), None);
    }
    assert_eq!(without_refusal(record.clone(), "pg1"), None);
    assert_eq!(without_refusal(record, "pg2"), Some(marked(5)));
}

#[test]
fn operator_accepts_a_loss_by_force_or_asynchronous_mode_but_not_by_a_pause() {
    for (key, expected) in [
        (INITIALIZE, false),
        (("failover", r#"{"member":"pg2"}"#), true),
        (
            ("failover", r#"{"member":"pg2","pg_witness_recovery":{}}"#),
            true,
        ),
        (("failover", r#"{"member":"pg1"}"#), false),
        (("failover", r#"{"leader":"pg1","member":"pg2"}"#), false),
        (
            (
                "failover",
                r#"{"member":"pg2","scheduled_at":"2030-01-01T00:00:00+00:00"}"#,
            ),
            false,
        ),
        (
            ("config", r#"{"synchronous_mode":true,"pause":true}"#),
            false,
        ),
        (("config", "{}"), true),
    ] {
        let keys = Vec::from_iter(
            [key]
                .into_iter()
                .chain((key.0 != "config").then_some(SYNCHRONOUS)),
        );
        let store = store(&keys, &MarkRecord::default());
        assert_eq!(is_chosen(&store, PATH, "pg2"), expected, "{key:?}");
    }
}

#[test]
fn stored_mark_only_rises_until_it_is_abandoned() {
    let next = |stored, own| {
        next_record(
            &store(&[INITIALIZE, SYNCHRONOUS, STATUS], &stored),
            PATH,
            own,
        )
    };
    assert_eq!(next(marked(5), marked(6)), marked(6));
    assert_eq!(next(marked(5), marked(4)), marked(5));
    assert_eq!(next(marked(5), MarkRecord::default()), marked(5));
    let mut abandoned = marked(5);
    abandoned.mark.as_mut().unwrap().is_abandoned = true;
    assert_eq!(abandoned.required(), None);
    assert_eq!(next(abandoned, marked(4)), marked(4));
}

#[test]
fn malformed_mark_refuses_no_server_and_is_replaced_by_the_next() {
    let valid = marked(5).encode().unwrap();
    let with_xid = |xid| valid.replace(r#""xid":5"#, &format!(r#""xid":{xid}"#));
    let texts = ["-5", "5.5", "1e30", "null", r#""5; SELECT 1""#].map(with_xid);
    let others = [
        "",
        "\0",
        "[]",
        r#"{"mark":7,"refusals":[1,{}]}"#,
        &valid[..30],
    ];
    let texts = texts.iter().map(|it| &**it).chain(others);
    for field in texts.map(Value::str).chain([Value::Int(5)]) {
        let store = store_with_field(&[INITIALIZE, SYNCHRONOUS, STATUS], Some(field.clone()));
        let read = MarkRecord::read(&store, PATH);
        assert_eq!(read, MarkRecord::default(), "{field:?}");
        assert_eq!(next_record(&store, PATH, marked(1)), marked(1));
    }
}

#[test]
fn mark_ends_with_its_database_and_with_synchronous_mode() {
    for keys in [
        &[SYNCHRONOUS, STATUS, INITIALIZE][..],
        &[SYNCHRONOUS, STATUS],
        &[INITIALIZE, ("config", "{}"), STATUS],
    ] {
        let next = next_record(&store(keys, &marked(5)), PATH, MarkRecord::default());
        assert_eq!(next, MarkRecord::default(), "{keys:?}");
    }
}

#[test]
fn mark_is_not_committed_at_an_address_without_a_seal() {
    let store = store(&[SYNCHRONOUS, LEADER, PRIMARY], &MarkRecord::default());
    assert_eq!(
        Tenure::of(&store, &crate::seal::tests::enforcing(&["secret"]), PATH),
        None
    );
}

#[test]
fn each_put_of_the_leader_key_begins_a_tenure() {
    let tenure =
        |keys: &[_]| Tenure::of(&store(keys, &MarkRecord::default()), &Seal::default(), PATH);
    let first = tenure(&[SYNCHRONOUS, LEADER, PRIMARY]);
    assert!(first.is_some() && first != tenure(&[SYNCHRONOUS, PRIMARY, LEADER]));
    assert_eq!(
        (tenure(&[LEADER, PRIMARY]), tenure(&[SYNCHRONOUS, PRIMARY])),
        (None, None)
    );
}

#[test]
fn refusal_is_stored_once_and_ends_with_its_mark() {
    let refusal = refusal(lacking(None, false));
    let record = with_refusal(marked(5), refusal.clone()).unwrap();
    let store = store(&[INITIALIZE, SYNCHRONOUS, STATUS], &record);
    assert_eq!(MarkRecord::read(&store, PATH), record);
    assert_eq!(next_record(&store, PATH, marked(5)), record);
    assert_eq!(next_record(&store, PATH, marked(6)), marked(6));
    assert_eq!(with_refusal(record, refusal), None);
}

#[test]
fn server_lacks_the_mark_once_its_replay_stands_still() {
    use MarkAbsence::{Lacks, NotRunning, Replaying};
    let (mut progress, start) = (ReplayProgress::default(), Instant::now());
    for (at_s, possession, expected) in [
        (0, lacking(Some(10), false), Replaying),
        (6, lacking(Some(20), false), Replaying),
        (10, lacking(Some(20), false), Replaying),
        (11, lacking(Some(20), false), Lacks),
        (12, Possession::NotRunning, NotRunning),
        (13, lacking(Some(20), false), Replaying),
        (14, lacking(None, false), Lacks),
    ] {
        let refusal = progress.refusal("pg2", possession, start + Duration::from_secs(at_s));
        assert_eq!(refusal.reason, expected, "{at_s}");
    }
}

//! The commands of a handover in every order with the primary's writes. S29 (stall failover).

use std::time::Duration;

use super::*;
use crate::interventions::fast_failover::tests::{TestStore, plan};
use crate::kv::{SpeculativeStore, call_of};
use crate::probe::write_check::Stall;

const STALLED: Duration = Duration::from_secs(10);

fn handover() -> Handover {
    let plan = plan(true);
    Handover {
        path: plan.path,
        primary: plan.primary,
        standby: "pg2".into(),
        versions: plan.versions,
        ttl: Duration::from_secs(20),
        stall: Stall {
            cause: StallCause::Disk,
            proven: STALLED,
        },
        witness: None,
    }
}

fn commands(store: &TestStore) -> Option<HandoverCommands> {
    HandoverCommands::new(&store.0, LogIndex::FIRST, &handover(), 90.0)
}

fn field<'a>(store: &'a TestStore, key: &str, name: &str) -> Option<&'a Value> {
    store.0.get(&format!("/service/orders/{key}"))?.get(name)
}

/// Renews the leader key as a lease does. Returns `false` if it has another holder.
fn renew(store: &mut TestStore) -> bool {
    let stored = Value::dict([
        ("value", Value::str("pg1")),
        ("created", Value::Float(1.0)),
        ("updated", Value::Float(1.0)),
        ("written", Value::Int(1)),
    ]);
    let condition = [("prevValue", Value::str("pg1"))];
    store.apply(&command::set(
        &"/service/orders/leader".into(),
        &stored,
        &condition,
    ))
}

#[test]
fn primary_never_drops_its_standby_if_the_handover_succeeds() {
    // The primary reads `sync`, renews its key and writes `sync`; bit n says whose step comes n-th.
    let (mut handed, mut dropped) = (0, 0);
    for order in (0_u8..64).filter(|order| order.count_ones() == 3) {
        let mut store = TestStore::new();
        let (mut read, mut built) = (None, None);
        let (mut primary, mut member) = ((0, true), (0, true));
        for turn in 0..6 {
            if order >> turn & 1 == 1 {
                primary.0 += 1;
                primary.1 = primary.1
                    && match primary.0 {
                        1 => {
                            read = field(&store, "sync", "index").and_then(Value::as_int);
                            true
                        }
                        2 => renew(&mut store),
                        _ => store.put("sync", read),
                    };
            } else {
                member.0 += 1;
                member.1 = member.1
                    && match (member.0, &built) {
                        (2, Some(HandoverCommands { rewrite, .. })) => {
                            store.apply(rewrite.as_ref().unwrap())
                        }
                        (_, Some(HandoverCommands { transfer, .. })) => store.apply(transfer),
                        (_, None) => {
                            built = commands(&store);
                            built.is_some()
                        }
                    };
            }
        }
        assert!(!(primary.1 && member.1), "{order:06b}");
        let holder = field(&store, "leader", "value").and_then(Value::as_str);
        assert_eq!(holder, Some(if member.1 { "pg2" } else { "pg1" }));
        handed += u8::from(member.1);
        dropped += u8::from(primary.1);
    }
    assert!(handed > 0 && dropped > 0);
}

#[test]
fn defeated_attempt_is_repeated_without_a_new_settling_period() {
    let mut store = TestStore::new();
    let first = commands(&store).unwrap();
    assert!(
        store.apply(first.rewrite.as_ref().unwrap())
            && renew(&mut store)
            && !store.apply(&first.transfer)
    );
    let second = commands(&store).unwrap();
    assert!(store.apply(second.rewrite.as_ref().unwrap()) && store.apply(&second.transfer));
    assert!(store.apply(&second.record));
    // A new Raft leader may still commit the entries of any attempt.
    for late in [
        first.rewrite.unwrap(),
        first.transfer,
        second.rewrite.unwrap(),
        second.transfer,
    ] {
        assert!(!store.apply(&late));
    }
    assert_eq!(release_records::count(&store.0), 1);
    assert_eq!(
        release_records::find(&store.0, 90.0),
        Some((FailoverCause::StalledDisk, STALLED))
    );
    assert!(matches!(
        field(&store, "leader", "expire"),
        Some(Value::Float(110.0))
    ));
    assert!(field(&store, "leader", "lease").is_none());
}

#[test]
fn write_of_sync_by_patroni_ends_the_settled_state() {
    let mut store = TestStore::new();
    let rewrite = commands(&store).unwrap().rewrite.unwrap();
    assert!(store.apply(&rewrite) && store.put("sync", None));
    assert_eq!(commands(&store), None);
}

#[test]
fn expired_key_is_created_only_if_no_key_was_written_since_the_decision() {
    let mut store = TestStore::new();
    assert!(store.apply(&command::delete(&"/service/orders/leader".into(), &[])));
    let mut expired = handover();
    expired.versions.leader = None;
    let read_at = LogIndex::new(4).unwrap();
    let commands = HandoverCommands::new(&store.0, read_at, &expired, 90.0).unwrap();
    assert_eq!(commands.rewrite, None);
    let call = call_of(&commands.transfer).unwrap().unwrap();
    let is_outdated = |store: &TestStore, next| {
        SpeculativeStore::of(&store.0).is_outdated(LogIndex::new(next).unwrap(), &call)
    };
    assert!(!is_outdated(&store, 5));
    assert!(store.put("sync", None));
    assert!(is_outdated(&store, 6));
}

//! The commands of a transfer in every order with the primary's writes. S26 (fast failover), S29 (stall failover).

use std::assert_matches;

use super::*;
use crate::interventions::fast_failover::tests::plan;
use crate::kv::{Change, SpeculativeStore, call_of};
use crate::reactor::Instant;

const STALLED: Duration = Duration::from_secs(10);

/// A store with the keys of a healthy cluster, written by entries 1 to 3.
pub struct TestStore(pub Store, u64);

impl TestStore {
    pub fn new() -> Self {
        let mut store = Self(Store::new(Instant::now()), 0);
        for key in ["leader", "sync", "config"] {
            store.put(key, None);
        }
        store
    }

    /// Returns `true` if the command has changed the store.
    pub fn apply(&mut self, command: &[u8]) -> bool {
        self.1 += 1;
        let (index, call) = (
            LogIndex::new(self.1).unwrap(),
            call_of(command).unwrap().unwrap(),
        );
        let applied = self.0.apply(index, &call, Instant::now());
        !matches!(applied.change, Change::Nothing)
    }

    /// Writes a key and returns `true` on success. If `read` is set, the write is a
    /// compare-and-swap that requires the key's modification index to equal it.
    pub fn put(&mut self, key: &str, read: Option<i64>) -> bool {
        let stored = Value::dict([
            ("value", Value::str("pg1")),
            ("created", Value::Float(1.0)),
            ("updated", Value::Float(1.0)),
        ]);
        let condition = read.map(|index| ("prevIndex", Value::Int(index)));
        let key = format!("/service/orders/{key}");
        self.apply(&command::set(
            &key.as_str().into(),
            &stored,
            condition.as_slice(),
        ))
    }
}

fn handover() -> KeyTransfer {
    let plan = plan(true);
    KeyTransfer {
        path: plan.path,
        primary: plan.primary,
        versions: plan.versions,
        successor: Some(Successor {
            name: plan.standby,
            ttl: plan.ttl,
        }),
        cause: FailoverCause::StalledDisk,
        detection: STALLED,
    }
}

fn deletion() -> KeyTransfer {
    KeyTransfer {
        successor: None,
        cause: FailoverCause::EarlyStopped,
        ..handover()
    }
}

fn commands(store: &TestStore, transfer: &KeyTransfer) -> Option<TransferCommands> {
    transfer.commands(&store.0, LogIndex::FIRST, 90.0)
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
fn primary_never_drops_its_standby_if_the_transfer_succeeds() {
    race_in_every_order(&handover(), Some("pg2"));
    race_in_every_order(&deletion(), None);
}

fn race_in_every_order(kind: &KeyTransfer, successor: Option<&str>) {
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
                        (2, Some(TransferCommands { rewrite, .. })) => {
                            store.apply(rewrite.as_ref().unwrap())
                        }
                        (_, Some(TransferCommands { transfer, .. })) => store.apply(transfer),
                        (_, None) => {
                            built = commands(&store, kind);
                            built.is_some()
                        }
                    };
            }
        }
        assert!(!(primary.1 && member.1), "{order:06b}");
        let holder = field(&store, "leader", "value").and_then(Value::as_str);
        assert_eq!(holder, if member.1 { successor } else { Some("pg1") });
        handed += u8::from(member.1);
        dropped += u8::from(primary.1);
    }
    assert!(handed > 0 && dropped > 0);
}

#[test]
fn defeated_attempt_is_repeated_without_a_new_settling_period() {
    let mut store = TestStore::new();
    let first = commands(&store, &handover()).unwrap();
    assert!(
        store.apply(first.rewrite.as_ref().unwrap())
            && renew(&mut store)
            && !store.apply(&first.transfer)
    );
    let second = commands(&store, &handover()).unwrap();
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
    assert_matches!(field(&store, "leader", "expire"), Some(Value::Float(110.0)));
    assert!(field(&store, "leader", "lease").is_none());
}

#[test]
fn deletion_is_recorded_under_the_last_renewal() {
    let mut store = TestStore::new();
    let commands = commands(&store, &deletion()).unwrap();
    assert!(store.apply(&commands.record));
    let find = |stamp| release_records::find(&store.0, stamp);
    assert_eq!(find(1.0), Some((FailoverCause::EarlyStopped, STALLED)));
    assert_eq!(find(90.0), None);
}

#[test]
fn write_of_sync_by_patroni_ends_the_settled_state() {
    let mut store = TestStore::new();
    let rewrite = commands(&store, &handover()).unwrap().rewrite.unwrap();
    assert!(store.apply(&rewrite) && store.put("sync", None));
    assert_eq!(commands(&store, &handover()), None);
}

#[test]
fn expired_key_is_created_only_if_no_key_was_written_since_the_decision() {
    let mut store = TestStore::new();
    assert!(store.apply(&command::delete(&"/service/orders/leader".into(), &[])));
    let mut expired = handover();
    expired.versions.leader = None;
    let read_at = LogIndex::new(4).unwrap();
    let commands = expired.commands(&store.0, read_at, 90.0).unwrap();
    assert_eq!(commands.rewrite, None);
    let call = call_of(&commands.transfer).unwrap().unwrap();
    let is_outdated = |store: &TestStore, next| {
        SpeculativeStore::of(&store.0).is_outdated(LogIndex::new(next).unwrap(), &call)
    };
    assert!(!is_outdated(&store, 5));
    assert!(store.put("sync", None));
    assert!(is_outdated(&store, 6));
}

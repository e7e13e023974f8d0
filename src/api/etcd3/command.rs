//! Translates the writes of etcd clients to commands of Patroni's `KVStoreTTL` (spec 6). The stored
//! dict of a leased key has the lease ID in addition to the fields that `raft:` knows. After a
//! renewal it also has the index of the entry in which a client wrote the key. Python nodes
//! preserve and ignore both.

use std::sync::Arc;
use std::time::Duration;

use pysyncobj::command;
use pysyncobj::ids::LogIndex;
use pysyncobj::value::{Str, Value};

use super::leases::LeaseId;
use super::request::{KeyRange, WriteCondition};
use crate::kv::{Field, NewRecord, Record, unchanged_since};

/// The wall-clock time of a write, in seconds since 1970, as Patroni stores it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Stamp(pub f64);

/// The lease of a key, with its time to live.
pub type KeyLease = Option<(LeaseId, Duration)>;

/// Returns the command that writes a key. `old` is the key's current record, if any.
pub fn put(
    (key, value): (&str, &str),
    old: Option<Record<'_>>,
    lease: KeyLease,
    condition: Option<&WriteCondition>,
    now: Stamp,
) -> Arc<[u8]> {
    put_sealed((key, value), None, old, lease, condition, now)
}

/// Returns the command of [`put`], with the text of a `seal`.
pub fn put_sealed(
    (key, value): (&str, &str),
    seal: Option<&str>,
    old: Option<Record<'_>>,
    lease: KeyLease,
    condition: Option<&WriteCondition>,
    now: Stamp,
) -> Arc<[u8]> {
    let mut stored = stored(Value::str(value), created(old, now), lease, now);
    if let Some(seal) = seal {
        stored = stored.text(Field::Seal, seal);
    }
    command::set(&key.into(), &stored.build(), &arguments(condition))
}

/// Writes a key without a lease, and with a `seal`. Without a `condition`, the write has no effect if the key has changed
/// since `old` was read.
pub fn put_lasting(
    (key, value): (&str, Option<&str>),
    seal: &str,
    old: Option<Record<'_>>,
    condition: Option<&WriteCondition>,
    now: Stamp,
) -> Arc<[u8]> {
    let value = value.map_or(Value::None, Value::str);
    let stored = stored(value, created(old, now), None, now).text(Field::Seal, seal);
    let arguments = condition.map_or_else(|| unless_changed(old), |it| arguments(Some(it)));
    command::set(&key.into(), &stored.build(), &arguments)
}

/// Deletes a key, unless it has changed since `old` was read.
pub fn delete_unchanged(key: &str, old: Record<'_>) -> Option<Arc<[u8]>> {
    Some(command::delete(&key.into(), &[old.unless_changed()?]))
}

fn unless_changed(old: Option<Record<'_>>) -> Vec<(&'static str, Value)> {
    match old {
        Some(old) => Vec::from_iter(old.unless_changed()),
        None => arguments(Some(&WriteCondition::Absent)),
    }
}

/// Writes Patroni's `status` key with a `mark`, unless the key has changed since `old` was read. The Raft
/// leader rejects a mark if `leader_key` has been written after the entry `read_at`.
pub fn put_status(
    (key, value): (&str, &str),
    old: Option<Record<'_>>,
    mark: Option<&str>,
    (read_at, leader_key): (LogIndex, &str),
    now: Stamp,
) -> Arc<[u8]> {
    let mut stored = stored(Value::str(value), created(old, now), None, now);
    let mut arguments = unless_changed(old);
    if let Some(mark) = mark {
        stored = stored.text(Field::Mark, mark);
        arguments.push(unchanged_since(read_at, &[leader_key]));
    }
    command::set(&key.into(), &stored.build(), &arguments)
}

/// Creates a key if it is absent. The Raft leader rejects the command if that key or one of `others`
/// has been written after the entry `read_at`.
pub fn create(
    (key, value): (&str, &str),
    lease: KeyLease,
    (read_at, others): (LogIndex, &[&str]),
    now: Stamp,
) -> Arc<[u8]> {
    let stored = stored(Value::str(value), Value::Float(now.0), lease, now);
    let mut arguments = arguments(Some(&WriteCondition::Absent));
    arguments.push(unchanged_since(read_at, &[&[key], others].concat()));
    command::set(&key.into(), &stored.build(), &arguments)
}

/// Returns the command that rewrites a key unchanged, so that it expires one TTL from now. The
/// command has no effect if the key was written after `old` was read. Returns `None` if no client
/// can have written `old`.
pub fn renew(
    key: &Str,
    old: Record<'_>,
    lease: (LeaseId, Duration),
    now: Stamp,
) -> Option<Arc<[u8]>> {
    let field = |field| old.get(field).cloned();
    let written = field(Field::Written).or_else(|| field(Field::Index))?;
    let mut stored = stored(
        field(Field::Value)?,
        field(Field::Created)?,
        Some(lease),
        now,
    )
    .with(Field::Written, written);
    // The seal is only copied, because anyone may have written the value (S35).
    if let Some(seal) = field(Field::Seal) {
        stored = stored.with(Field::Seal, seal);
    }
    let unchanged = [old.unless_changed()?];
    Some(command::set(key, &stored.build(), &unchanged))
}

/// Adjusts a revision condition for the renewals of the key whose record is `old`. In etcd a
/// renewal does not change the revision, and Patroni up to 3.1 releases its leader key with a
/// revision that it read before a renewal. The revisions up to `shown_until` also stand for the present value.
pub fn past_renewals(
    condition: &WriteCondition,
    old: Option<Record<'_>>,
    shown_until: Option<LogIndex>,
) -> WriteCondition {
    let entry = |field| LogIndex::new(old?.integer(field)?.try_into().ok()?);
    let (WriteCondition::WrittenBy(seen), Some(index)) = (condition, entry(Field::Index)) else {
        return condition.clone();
    };
    let current = entry(Field::Written).unwrap_or(index)..=shown_until.unwrap_or(index);
    WriteCondition::WrittenBy(if current.contains(seen) { index } else { *seen })
}

/// Deletes a key, or all with a prefix.
pub fn delete(keys: &KeyRange, condition: Option<&WriteCondition>) -> Arc<[u8]> {
    match keys {
        KeyRange::Prefix(prefix) => {
            let recursive = [("recursive", Value::Bool(true))];
            command::delete(&prefix.as_str().into(), &recursive)
        }
        KeyRange::One(key) => {
            // H1: an unconditional delete of a missing key stops Python nodes.
            let arguments = match condition {
                None => vec![("prevExist", Value::Bool(true))],
                condition => arguments(condition),
            };
            command::delete(&key.as_str().into(), &arguments)
        }
    }
}

/// Returns a command that changes nothing. Once it is applied, so are all writes that were
/// acknowledged before it.
pub fn barrier() -> Arc<[u8]> {
    let never = [("prevIndex", Value::Int(-1))];
    command::delete(&"/pg-witness/barrier".into(), &never)
}

fn created(old: Option<Record<'_>>, now: Stamp) -> Value {
    let created = old.and_then(|old| old.get(Field::Created)).cloned();
    created.unwrap_or(Value::Float(now.0))
}

fn stored(value: Value, created: Value, lease: KeyLease, now: Stamp) -> NewRecord {
    let record = NewRecord::default()
        .with(Field::Value, value)
        .time(Field::Updated, now.0)
        .with(Field::Created, created);
    match lease {
        Some((id, ttl)) => record
            .time(Field::Expire, now.0 + ttl.as_secs_f64())
            .text(Field::Lease, &id.to_string()),
        None => record,
    }
}

fn arguments(condition: Option<&WriteCondition>) -> Vec<(&'static str, Value)> {
    let argument = condition.map(|condition| match condition {
        WriteCondition::Absent => ("prevExist", Value::Bool(false)),
        WriteCondition::WrittenBy(index) => ("prevIndex", integer(*index)),
        WriteCondition::Value(value) => ("prevValue", Value::str(value)),
    });
    argument.into_iter().collect()
}

fn integer(index: LogIndex) -> Value {
    Value::Int(i64::try_from(index.get()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Change, SpeculativeStore, Store, call_of};
    use crate::reactor::Instant;

    const NOW: Stamp = Stamp(1_000.5);
    const LEASE: (LeaseId, Duration) = (LeaseId(7), Duration::from_secs(30));

    /// Applies the commands in order, and returns the effect of each.
    fn applied(store: &mut Store, commands: &[Arc<[u8]>]) -> Vec<&'static str> {
        let from = store.len() + 10;
        let one = |(n, command): (usize, &Arc<[u8]>)| {
            let index = LogIndex::new(u64::try_from(from + n).unwrap()).unwrap();
            let call = call_of(command).unwrap().unwrap();
            let applied = store.apply(index, &call, Instant::now());
            assert!(applied.poison.is_none(), "{:?}", applied.poison);
            match applied.change {
                Change::Nothing => "nothing",
                Change::Set(_) => "set",
                Change::Deleted(_) => "deleted",
                Change::Expired(_) => "expired",
            }
        };
        commands.iter().enumerate().map(one).collect()
    }

    fn put_if(value: &str, condition: WriteCondition) -> Arc<[u8]> {
        put(("k", value), None, None, Some(&condition), NOW)
    }

    #[test]
    fn conditions_are_checked_where_the_entry_is_applied() {
        let mut store = Store::new(Instant::now());
        let at = |index| WriteCondition::WrittenBy(LogIndex::new(index).unwrap());
        let one = || KeyRange::One("k".into());
        let commands = [
            put_if("a", WriteCondition::Absent), // entry 10
            put_if("b", WriteCondition::Absent),
            put_if("b", WriteCondition::Value("b".into())),
            put_if("b", WriteCondition::Value("a".into())), // entry 13
            put_if("c", at(10)),
            put_if("c", at(13)), // entry 15
            barrier(),
            delete(&one(), Some(&at(13))),
            delete(&one(), Some(&WriteCondition::Value("c".into()))),
            delete(&one(), None),
            delete(&KeyRange::Prefix("/x/".into()), None),
        ];
        assert_eq!(
            applied(&mut store, &commands),
            [
                "set", "nothing", "nothing", "set", "nothing", "set", "nothing", "nothing",
                "deleted", "nothing", "deleted"
            ]
        );
    }

    #[test]
    fn leader_rejects_a_creation_whose_keys_were_written_after_the_read() {
        let index = |index| LogIndex::new(index).unwrap();
        let write = |key| put((key, "b"), None, None, None, NOW);
        let remove = |key: &str| delete(&KeyRange::One(key.into()), None);
        // The entries from 10 on, the last entry that the proposer had applied, and whether it is outdated.
        for (entries, read_at, expected) in [
            (vec![write("k"), remove("k")], 11, false),
            (vec![write("k"), remove("k")], 10, false),
            (vec![write("k"), remove("k")], 9, true),
            (vec![write("sync"), write("other")], 10, false),
            (vec![write("other"), write("sync")], 10, true),
            // The leader's copy of the store does not show what happened before entry 10.
            (vec![], 9, false),
            (vec![], 8, true),
        ] {
            let mut tail = SpeculativeStore::of(&Store::new(Instant::now()));
            let mut next = index(10);
            for entry in &entries {
                tail.append(next, &call_of(entry).unwrap().unwrap());
                next = next.next();
            }
            let creation = create(("k", "a"), Some(LEASE), (index(read_at), &["sync"]), NOW);
            let found = tail.is_outdated(next, &call_of(&creation).unwrap().unwrap());
            assert_eq!(found, expected, "{} entries, {read_at}", entries.len());
        }
    }

    #[test]
    fn committed_creation_is_applied_whenever_it_was_read() {
        let mut store = Store::new(Instant::now());
        let creation = || create(("k", "a"), None, (LogIndex::FIRST, &["sync"]), NOW);
        let sync = put(("sync", "b"), None, None, None, NOW);
        let effects = applied(&mut store, &[sync, creation(), creation()]);
        assert_eq!(effects, ["set", "set", "nothing"]);
    }

    #[test]
    fn renewal_keeps_the_value_and_fails_after_another_write() {
        let mut store = Store::new(Instant::now());
        let first = put(("k", "a"), None, Some(LEASE), None, NOW);
        applied(&mut store, &[first]);
        let old = store.get("k").unwrap().clone();
        let later = Stamp(NOW.0 + 10.0);
        let renewal = renew(&"k".into(), Record(&old), LEASE, later).unwrap();
        let renewals = [renewal];
        assert_eq!(applied(&mut store, &renewals), ["set"]);
        let new = store.get("k").unwrap();
        let text = |name| format!("{:?}", new.get(name).unwrap());
        assert_eq!(text("value"), "Str(\"a\")");
        assert_eq!(text("created"), "Float(1000.5)");
        assert_eq!(text("expire"), "Float(1040.5)");
        assert_eq!(text("lease"), "Str(\"7\")");
        // The key has been written since the renewal was prepared.
        assert_eq!(applied(&mut store, &renewals), ["nothing"]);
    }

    #[test]
    fn revision_stays_valid_across_renewals_until_the_next_write() {
        let mut store = Store::new(Instant::now());
        let at = |index| LogIndex::new(index).unwrap();
        let write = put(("k", "a"), None, Some(LEASE), None, NOW);
        // Whether the entry renews, and what the revisions from 9 to 15 mean after it.
        for (entry, renews, meant) in [
            (10, false, [9, 10, 11, 12, 13, 14, 15]),
            (11, true, [9, 11, 11, 12, 13, 14, 15]),
            (12, true, [9, 12, 12, 12, 13, 14, 15]),
            (13, false, [9, 10, 11, 12, 13, 14, 15]),
            (14, true, [9, 10, 11, 12, 14, 14, 15]),
        ] {
            let command = match renews {
                true => renew(&"k".into(), store.record("k").unwrap(), LEASE, NOW).unwrap(),
                false => write.clone(),
            };
            let call = call_of(&command).unwrap().unwrap();
            store.apply(at(entry), &call, Instant::now());
            for (seen, meant) in (9..).zip(meant) {
                let found = past_renewals(
                    &WriteCondition::WrittenBy(at(seen)),
                    store.record("k"),
                    None,
                );
                assert_eq!(found, WriteCondition::WrittenBy(at(meant)), "{entry}");
            }
        }
    }
}

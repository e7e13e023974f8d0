//! Remembers who last held each of Patroni's leader keys, after the key itself is gone. Pure.
//!
//! S27 (no return of an old primary) needs this. The records are derived from applied entries and
//! are not replicated, so a snapshot or a checkpoint can hide a holder.

use pysyncobj::Value;
use pysyncobj::ids::LogIndex;

use crate::kv::{Change, Field, Store};
use crate::patroni::Key;
use crate::util::limits::{LAST_HOLDER_BYTES_MAX, LAST_HOLDERS_MAX};

/// The most recent holder of a leader key, who may still hold it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastHolder<'a> {
    /// The key has never been written.
    Nobody,
    /// The key may have been written by an entry that this member has not applied itself.
    Unknown,
    /// The key was last written by a Patroni member.
    Member {
        /// The member's name.
        name: &'a str,
        /// The log index of that write, which may be a renewal.
        written: i64,
    },
}

/// The last write of each leader key.
#[derive(Debug)]
pub struct LastHolders {
    records: Vec<Record>,
    /// Whether every leader key that was ever written has a record.
    is_complete: bool,
}

#[derive(Debug)]
struct Record {
    key: Box<str>,
    name: Box<str>,
    written: i64,
}

impl LastHolders {
    /// Returns the holders in `store`, which is the state after the entry `applied`.
    pub fn of(store: &Store, applied: LogIndex) -> Self {
        let mut holders = Self {
            records: Vec::new(),
            is_complete: applied <= LogIndex::FIRST,
        };
        for (key, _) in store.iter() {
            holders.note_write(key, store);
        }
        holders
    }

    /// Records the `change` that an entry has just made to `store`.
    pub fn record(&mut self, change: &Change, store: &Store) {
        if let Change::Set(key) = change {
            self.note_write(key, store);
        }
    }

    /// Returns the last holder of the leader key `key`.
    pub fn get(&self, key: &str) -> LastHolder<'_> {
        match self.records.iter().find(|record| &*record.key == key) {
            Some(Record { name, written, .. }) => LastHolder::Member {
                name,
                written: *written,
            },
            None if self.is_complete => LastHolder::Nobody,
            None => LastHolder::Unknown,
        }
    }

    fn note_write(&mut self, key: &Value, store: &Store) {
        let Some(key) = key
            .as_str()
            .filter(|key| key.ends_with(Key::Leader.suffix()))
        else {
            return;
        };
        // `optime/leader` does not expire.
        let Some(stored) = store.record(key).filter(|it| it.expires()) else {
            return;
        };
        let name = stored.value();
        let name = name.filter(|name| key.len() + name.len() <= LAST_HOLDER_BYTES_MAX);
        let write = name.zip(stored.integer(Field::Index));
        let known = self.records.iter_mut().find(|record| &*record.key == key);
        match (known, write) {
            (Some(record), Some((name, written))) => {
                record.written = written;
                if &*record.name != name {
                    record.name = name.into();
                }
            }
            (None, Some((name, written))) => {
                if self.records.len() >= LAST_HOLDERS_MAX {
                    let oldest = self.records.iter().map(|record| record.written).min();
                    self.forget(|record| Some(record.written) == oldest);
                }
                let (key, name) = (key.into(), name.into());
                self.records.push(Record { key, name, written });
            }
            (_, None) => self.forget(|record| &*record.key == key),
        }
    }

    fn forget(&mut self, is_forgotten: impl Fn(&Record) -> bool) {
        self.records.retain(|record| !is_forgotten(record));
        self.is_complete = false;
    }
}

#[cfg(test)]
mod tests {
    use pysyncobj::command;

    use super::*;
    use crate::kv::call_of;
    use crate::reactor::Instant;

    const KEY: &str = "/service/orders/leader";

    struct State {
        store: Store,
        applied: LogIndex,
        holders: LastHolders,
    }

    impl State {
        fn new() -> Self {
            let (store, applied) = (Store::new(Instant::now()), LogIndex::FIRST);
            let holders = LastHolders::of(&store, applied);
            Self {
                store,
                applied,
                holders,
            }
        }

        fn apply(&mut self, command: &[u8]) {
            self.applied = self.applied.next();
            let call = call_of(command).unwrap().unwrap();
            let change = self.store.apply(self.applied, &call, Instant::now()).change;
            self.holders.record(&change, &self.store);
        }

        fn hold(&mut self, key: &str, name: &str) {
            let times = ["created", "updated", "expire"].map(|it| (it, Value::Float(1.5)));
            let stored = Value::dict([("value", Value::str(name))].into_iter().chain(times));
            self.apply(&command::set(&key.into(), &stored, &[]));
        }
    }

    const fn member(name: &str, written: i64) -> LastHolder<'_> {
        LastHolder::Member { name, written }
    }

    #[test]
    fn holder_outlasts_its_key_but_not_a_snapshot() {
        let mut state = State::new();
        assert_eq!(state.holders.get(KEY), LastHolder::Nobody);
        state.hold(KEY, "pg1");
        state.hold(KEY, "pg2");
        let loaded = LastHolders::of(&state.store, state.applied);
        assert_eq!(loaded.get(KEY), member("pg2", 3));
        state.apply(&command::delete(&KEY.into(), &[]));
        assert_eq!(state.holders.get(KEY), member("pg2", 3));
        let loaded = LastHolders::of(&state.store, state.applied);
        assert_eq!(loaded.get(KEY), LastHolder::Unknown);
    }

    #[test]
    fn holder_beyond_a_limit_becomes_unknown() {
        let mut state = State::new();
        state.hold(KEY, "pg1");
        state.hold(KEY, &"x".repeat(LAST_HOLDER_BYTES_MAX));
        assert_eq!(state.holders.get(KEY), LastHolder::Unknown);

        let mut state = State::new();
        state.hold(KEY, "pg1");
        (0..LAST_HOLDERS_MAX).for_each(|n| state.hold(&format!("/service/{n}/leader"), "pg1"));
        assert_eq!(state.holders.records.len(), LAST_HOLDERS_MAX);
        assert_eq!(state.holders.get(KEY), LastHolder::Unknown);
        assert_eq!(state.holders.get("/service/0/leader"), member("pg1", 3));
    }
}

//! The state as of the log's end, against which a leader validates proposals (S6): the
//! applied state plus the effects of all entries that are appended but not applied. A
//! delete that is harmless now can be poison after another one that is not applied yet.

use pysyncobj::ids::LogIndex;
use pysyncobj::value::Value;

use super::age::lifetime;
use super::call::Call;
use super::poison::Poison;
use super::rules::{Decision, Effect, decide};
use super::store::{Store, memory_bytes};
use super::table::{RowNumber, Table};
use crate::util::limits::{
    KV_BYTES_QUOTA, KV_BYTES_QUOTA_EXPIRING, KV_EXPIRING_BYTES_MAX, KV_EXPIRING_TIME_MAX,
};

/// The keyword argument of a write that depends on an earlier read: a tuple of the log index at
/// which the store was read, and the keys that must not have been written since.
///
/// Only the leader evaluates it, before the write enters the log. Every release of pg-witness and
/// Patroni ignores it when it applies the entry, so their stores remain identical.
const UNCHANGED_SINCE: &str = "pgWitnessUnchangedSince";

/// Returns the argument with which the leader rejects a write if one of the `keys` has been written after
/// the entry `read_at`.
pub fn unchanged_since(read_at: LogIndex, keys: &[&str]) -> (&'static str, Value) {
    let read_at = Value::Int(i64::try_from(read_at.get()).unwrap_or(i64::MAX));
    let keys = keys.iter().map(|it| Value::str(it));
    (
        UNCHANGED_SINCE,
        Value::Tuple([read_at].into_iter().chain(keys).collect()),
    )
}

/// Why a proposal must not enter the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalError {
    /// It would stop or harm Python nodes (H1, H6).
    Poison(Poison),
    /// The store would grow beyond its quota (S15).
    Quota,
}

/// A copy of a [`Store`], without ages, that also contains the effects of entries not
/// applied yet.
///
/// A copy costs a few reference counts per key. Values written by its entries take
/// memory twice, until it is recreated. Applying an entry to the store does not change
/// the state at the log's end, so the copy stays valid while the log only grows.
/// Recreate it
///
/// * on becoming leader: [`SpeculativeStore::of`] the store, then
///   [`SpeculativeStore::append`] each entry above the applied index, in order;
/// * after entries were truncated;
/// * when no entry is in flight and it holds much, to share memory with the store
///   again.
#[derive(Debug, Clone)]
pub struct SpeculativeStore {
    table: Table<()>,
    /// Memory of keys and values in bytes, as [`Store::bytes`] counts it.
    bytes: u64,
    /// No key that is absent now was written after this log index. It is `None` until the first
    /// entry shows the index from which this copy knows the history.
    absent_since: Option<i64>,
}

impl SpeculativeStore {
    /// The state of a log whose entries are all applied.
    pub fn of(store: &Store) -> Self {
        Self {
            table: store.without_ages(),
            bytes: store.bytes(),
            absent_since: None,
        }
    }

    /// Applies an entry that is already in the log. Poison changes nothing, as in the
    /// store.
    pub fn append(&mut self, index: LogIndex, call: &Call) {
        self.note_first(index);
        if let Ok(decision) = decide(&self.table, index, call) {
            self.apply(decision);
        }
    }

    /// Validates a call that would become entry `index`, the next one of the log, and
    /// applies it if it is accepted.
    ///
    /// Above the quota only calls that do not make the store larger are accepted:
    /// deletions, expiries, and the refresh of a leader key. Small keys that expire
    /// have some extra room, because one of them may be a new primary's leader key.
    ///
    /// # Errors
    ///
    /// Why the call must not enter the log. Nothing has changed.
    pub fn propose(&mut self, index: LogIndex, call: &Call) -> Result<(), ProposalError> {
        self.note_first(index);
        let decision = decide(&self.table, index, call).map_err(ProposalError::Poison)?;
        if let Some(harm) = decision.harm {
            return Err(ProposalError::Poison(harm));
        }
        let after = self.bytes_after(&decision.effect);
        if after > self.bytes.max(quota(&decision.effect)) {
            return Err(ProposalError::Quota);
        }
        self.apply(decision);
        Ok(())
    }

    fn note_first(&mut self, index: LogIndex) {
        let previous = || i64::try_from(index.get()).map_or(i64::MAX, |index| index - 1);
        self.absent_since.get_or_insert_with(previous);
    }

    /// Returns `true` if a call that would become entry `index` has the argument
    /// [`UNCHANGED_SINCE`], and one of its keys may have been written since. A key that was written
    /// and removed again counts.
    pub fn is_outdated(&mut self, index: LogIndex, call: &Call) -> bool {
        self.note_first(index);
        let mut arguments = call.kwargs.iter();
        let found = arguments.find(|(name, _)| name.as_str() == Some(UNCHANGED_SINCE));
        let Some((_, Value::Tuple(read))) = found else {
            return false;
        };
        let Some((read_at, keys)) = read.split_first() else {
            return false;
        };
        let written = |key: &Value| match key.as_str().and_then(|_| self.table.find(key)) {
            Some(place) => self.table.at(place)?.stored.get("index")?.as_int(),
            None => self.absent_since,
        };
        keys.iter().any(|key| written(key) > read_at.as_int())
    }

    /// Memory of the store after this change, in bytes.
    fn bytes_after(&self, effect: &Effect<'_>) -> u64 {
        let of_row = |place: RowNumber| {
            let row = self.table.at(place);
            row.map_or(0, |row| memory_bytes(&row.key) + memory_bytes(&row.stored))
        };
        let (gone, come) = match effect {
            Effect::Nothing => (0, 0),
            Effect::Put(key, stored) => (
                self.table.find(key).map_or(0, of_row),
                memory_bytes(key) + memory_bytes(stored),
            ),
            Effect::Delete(places) => (places.iter().map(|place| of_row(*place)).sum(), 0),
            Effect::Expire(place) => (of_row(*place), 0),
        };
        // Equal keys may have different encodings: 2^70 as an int or a float.
        self.bytes.saturating_sub(gone).saturating_add(come)
    }

    fn apply(&mut self, decision: Decision<'_>) {
        self.bytes = self.bytes_after(&decision.effect);
        match decision.effect {
            Effect::Nothing => {}
            Effect::Put(key, stored) => {
                self.table.put(key, stored, ());
            }
            Effect::Delete(places) => places.into_iter().for_each(|place| self.remove(place)),
            Effect::Expire(place) => self.remove(place),
        }
    }

    fn remove(&mut self, place: RowNumber) {
        let removed = self.table.remove(place);
        let written = removed.and_then(|row| row.stored.get("index")?.as_int());
        self.absent_since = self.absent_since.max(written);
    }
}

/// The quota that applies to this change, in bytes.
fn quota(effect: &Effect<'_>) -> u64 {
    match effect {
        Effect::Put(key, stored)
            if memory_bytes(key) + memory_bytes(stored) <= KV_EXPIRING_BYTES_MAX
                && lifetime(stored).is_some_and(|time| time <= KV_EXPIRING_TIME_MAX) =>
        {
            KV_BYTES_QUOTA_EXPIRING
        }
        _ => KV_BYTES_QUOTA,
    }
}

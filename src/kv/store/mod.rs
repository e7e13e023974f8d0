//! The applied state of one cluster, and the expiry of its keys (spec 6.4, 6.5;
//! S6, S8).

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::command;
use pysyncobj::ids::LogIndex;
use pysyncobj::value::Value;

use super::age::{Age, CountedClock, is_over_for_python};
use super::call::Call;
use super::poison::Poison;
use super::record::Record;
use super::rules::{Effect, decide, same_write};
use super::table::{RowNumber, Table};
use crate::patroni::Key;
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};

/// Patroni's key-value store, identical on all replicas after the same entries, plus
/// the age of each value on this one.
#[derive(Debug, Clone)]
pub struct Store {
    table: Table<RowMeta>,
    /// Writes that will expire, in order of expiry.
    expiring: BTreeSet<ExpiringWrite>,
    clock: Cell<CountedClock>,
    bytes: u64,
    replaying: bool,
    /// See [`Store::events`].
    events: u64,
    /// See [`Store::servers_mark`].
    servers_mark: Arc<()>,
}

/// One write of a key that expires. It ends when the key is overwritten, deleted or
/// expired; writing an identical value again continues it. Only meaningful for the
/// store that returned it. Ordered by time of expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiringWrite {
    /// Counted time at which it expires.
    due_at: Duration,
    place: RowNumber,
}

/// Metadata of a stored value.
#[derive(Debug, Clone)]
struct RowMeta {
    age: Age,
    bytes: u64,
}

/// The result of applying an entry.
#[derive(Debug, Clone)]
pub struct Applied {
    /// The return value of Python's method (Patroni >= 3.0.3): the stored dict, a bool
    /// or None; `False` where it raises (spec 11, H1). Only a caller of the local API
    /// sees it.
    pub result: Value,
    /// The change of the state.
    pub change: Change,
    /// Set if the entry harms Python nodes, in most cases permanently. The caller
    /// counts and reports it (H1, H6).
    pub poison: Option<Poison>,
}

/// A key with its value and lifetime.
#[derive(Debug, Clone, Copy)]
pub struct KeyLifetime<'a> {
    /// The key.
    pub key: &'a Value,
    /// The stored dict.
    pub stored: &'a Value,
    /// Time since this write was applied or loaded here.
    pub age: Duration,
    /// Time until it expires; none if it never does.
    pub remaining: Option<Duration>,
    /// How far the writer's wall clock is ahead of ours.
    pub clock_ahead_ms: Option<i64>,
    /// Whether the write before showed the same. One that was held up makes a clock seem behind.
    pub is_clock_confirmed: bool,
}

/// A change of the state.
#[derive(Debug, Clone)]
pub enum Change {
    /// No change.
    Nothing,
    /// This key was stored.
    Set(Value),
    /// These keys were deleted.
    Deleted(Vec<Value>),
    /// This key expired.
    Expired(Value),
}

impl Store {
    /// The state before the first entry.
    pub fn new(now: Instant) -> Self {
        Self::load([], now)
    }

    /// The state of a snapshot or checkpoint, in the same order. All ages start at zero
    /// (S8).
    ///
    /// `pairs` must come from one Python dict: hashable keys, each once. Values are not
    /// validated, as in Python.
    pub fn load(pairs: impl IntoIterator<Item = (Value, Value)>, now: Instant) -> Self {
        let mut store = Self {
            table: Table::new(),
            expiring: BTreeSet::new(),
            clock: Cell::new(CountedClock::new(now)),
            bytes: 0,
            replaying: true,
            events: 0,
            servers_mark: Arc::default(),
        };
        for (key, stored) in pairs {
            store.put(&key, stored, now);
        }
        store.replaying = false;
        store
    }

    /// Declares whether the following entries are replayed from our own log. Their age
    /// does not show when they were written.
    pub fn replaying(&mut self, yes: bool) {
        self.replaying = yes;
    }

    /// Returns the number of changes so far, except renewals and the servers' regular reports.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Applies committed entry `index`. Calls on which Python raises change nothing
    /// (S6).
    pub fn apply(&mut self, index: LogIndex, call: &Call, now: Instant) -> Applied {
        self.tick(now);
        let decision = match decide(&self.table, index, call) {
            Ok(decision) => decision,
            Err(poison) => {
                return Applied {
                    result: Value::Bool(false),
                    change: Change::Nothing,
                    poison: Some(poison),
                };
            }
        };
        let change = match decision.effect {
            Effect::Nothing => Change::Nothing,
            Effect::Put(key, stored) => {
                self.put(key, stored, now);
                Change::Set(key.clone())
            }
            Effect::Delete(places) => Change::Deleted(self.remove(&places)),
            Effect::Expire(place) => match self.remove(&[place]).pop() {
                Some(key) => Change::Expired(key),
                None => Change::Nothing,
            },
        };
        Applied {
            result: decision.result,
            change,
            poison: decision.harm,
        }
    }

    fn put(&mut self, key: &Value, stored: Value, now: Instant) {
        self.mark_servers(key);
        let bytes = memory_bytes(key) + memory_bytes(&stored);
        let found = self.table.find(key);
        let old = found.and_then(|place| Some((place, self.table.at(place)?)));
        // Client retries write an identical value again. That neither resets its age
        // nor counts as another write.
        let new = || Age::new(&stored, self.clock.get(), now, !self.replaying);
        let age = match old {
            Some((_, old)) if same_write(&old.stored, &stored) => old.meta.age.clone(),
            Some((_, old)) => new().after(&stored, (&old.stored, &old.meta.age)),
            None => new(),
        };
        let is_routine = old.is_some_and(|(_, old)| is_routine(key, &old.stored, &stored));
        self.events += u64::from(!is_routine);
        if let Some((place, old)) = old {
            self.bytes -= old.meta.bytes;
            if let Some(old) = expiring_write(place, &old.meta.age) {
                self.expiring.remove(&old);
            }
        }
        self.bytes += bytes;
        let place = self.table.put(key, stored, RowMeta { age, bytes });
        let row = self.table.at(place);
        let new = row.and_then(|row| expiring_write(place, &row.meta.age));
        self.expiring.extend(new);
    }

    fn remove(&mut self, places: &[RowNumber]) -> Vec<Value> {
        let mut keys = Vec::with_capacity(places.len());
        for place in places {
            let Some(row) = self.table.remove(*place) else {
                continue;
            };
            let RowMeta { age, bytes } = row.meta;
            self.bytes -= bytes;
            if let Some(old) = expiring_write(*place, &age) {
                self.expiring.remove(&old);
            }
            self.mark_servers(&row.key);
            self.events += 1;
            keys.push(row.key);
        }
        keys
    }

    fn mark_servers(&mut self, changed: &Value) {
        let key = changed.as_str().and_then(Key::parse);
        if matches!(key, Some((_, Key::Member(_) | Key::Initialize))) {
            self.servers_mark = Arc::default();
        }
    }

    /// A marker that is replaced (compare with [`Arc::ptr_eq`]) whenever a key of a
    /// PostgreSQL member (`/NAMESPACE/SCOPE/members/NAME`) or `initialize` is written or deleted, or a
    /// state is loaded. While it is the same, callers need not scan the keys again.
    pub fn servers_mark(&self) -> &Arc<()> {
        &self.servers_mark
    }

    /// The stored value of a key.
    pub fn get(&self, key: &str) -> Option<&Value> {
        let place = self.table.find(&Value::Str(key.into()))?;
        Some(&self.table.at(place)?.stored)
    }

    /// Keys and stored values in Python's order, as in a snapshot.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Value, &Value)> {
        self.table.rows().map(|(_, row)| (&row.key, &row.stored))
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// True if there are no keys.
    pub fn is_empty(&self) -> bool {
        self.table.len() == 0
    }

    /// Approximate memory of keys and values in bytes; their pickle is not larger. It
    /// is not bounded here, because a committed entry must be applied;
    /// [`KV_BYTES_QUOTA`](crate::util::limits::KV_BYTES_QUOTA) bounds it at the proposal.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Every key with its value, age and remaining lifetime, and, where it can be
    /// computed, how far the writer's clock is ahead of `wall` (our time since the
    /// epoch). For display only.
    pub fn lifetimes(&self, now: Instant, wall: Duration) -> impl Iterator<Item = KeyLifetime<'_>> {
        let counted = self.clock.get().at(now);
        self.table.rows().map(move |(_, row)| {
            let age = &row.meta.age;

            KeyLifetime {
                key: &row.key,
                stored: &row.stored,
                age: age.elapsed(counted),
                remaining: age.remaining(counted),
                clock_ahead_ms: age.clock_ahead_ms(&row.stored, now, wall),
                is_clock_confirmed: age.is_clock_confirmed(),
            }
        })
    }

    /// Advances the counted time. Call it at least every
    /// [`TICK_GAP_MAX`](crate::util::limits::TICK_GAP_MAX), leading or not: of a longer gap
    /// only that much counts towards the age of keys (S8).
    pub fn tick(&self, now: Instant) {
        let mut clock = self.clock.get();
        clock.observe(now);
        self.clock.set(clock);
    }

    /// The writes that have expired, in order of expiry. A leader calls this after it
    /// has read all pending messages (S8).
    pub fn due(&self, now: Instant) -> impl Iterator<Item = ExpiringWrite> {
        let counted = self.clock.get().at(now);
        let upto = if planted(Bug::WallClockExpiry) {
            Duration::MAX
        } else {
            counted
        };
        let expiring = self.expiring.iter().copied();
        expiring
            .take_while(move |write| write.due_at <= upto)
            .filter(|write| {
                let row = self.table.at(write.place);
                !planted(Bug::WallClockExpiry)
                    || row.is_some_and(|row| is_over_for_python(&row.stored))
            })
    }

    /// The writes that have expired at least so long ago, in order of expiry.
    pub fn overdue(&self, by: Duration, now: Instant) -> impl Iterator<Item = ExpiringWrite> {
        let counted = self.clock.get().at(now);
        let expiring = self.expiring.iter().copied();
        expiring.take_while(move |write| write.due_at.saturating_add(by) <= counted)
    }

    /// When the next write expires if no tick is late; at most `now` if one has
    /// expired. None if there is none. Skips writes for which `done` is true.
    pub fn next_due(&self, now: Instant, done: impl Fn(ExpiringWrite) -> bool) -> Option<Instant> {
        let counted = self.clock.get().at(now);
        let next = self.expiring.iter().find(|write| !done(**write))?;
        now.checked_add(next.due_at.saturating_sub(counted))
    }

    /// The command that expires this write (spec 6.5); none if it is no longer stored.
    pub fn expire_command(&self, write: ExpiringWrite) -> Option<Arc<[u8]>> {
        let row = self.expiring.get(&write).map(|_| write.place);
        let row = self.table.at(row?)?;
        Some(command::expire(&row.key, &row.stored))
    }

    /// A copy of keys and values without ages.
    pub(super) fn without_ages(&self) -> Table<()> {
        self.table.without_ages()
    }
}

/// Returns `true` if an existing key is renewed, or is one that Patroni rewrites with each WAL position.
fn is_routine(key: &Value, old: &Value, new: &Value) -> bool {
    let key = key.as_str().and_then(Key::parse);
    matches!(
        key,
        Some((_, Key::Member(_) | Key::Status | Key::LeaderOptime))
    ) || Record(old).value() == Record(new).value()
}

/// The write at `place`, if it expires.
fn expiring_write(place: RowNumber, age: &Age) -> Option<ExpiringWrite> {
    let due_at = age.due_at()?;
    Some(ExpiringWrite { due_at, place })
}

/// Overhead of one value in bytes, besides its text or items. The opcodes that we write
/// for one value are not longer.
const VALUE_BYTES: u64 = 32;

/// Approximate memory of a value in bytes; shared parts count each time.
pub(super) fn memory_bytes(value: &Value) -> u64 {
    let own = |bytes: usize| u64::try_from(bytes).unwrap_or(u64::MAX);
    VALUE_BYTES
        + match value {
            Value::None | Value::Bool(_) | Value::Int(_) | Value::Float(_) => 0,
            Value::BigInt(bytes) | Value::Bytes(bytes) => own(bytes.len()),
            Value::Str(text) | Value::Node(text) => own(text.as_bytes().len()),
            Value::Tuple(items) | Value::List(items) | Value::Set(items) => {
                items.iter().map(memory_bytes).sum()
            }
            Value::Dict(pairs) => pairs
                .iter()
                .map(|(k, v)| memory_bytes(k) + memory_bytes(v))
                .sum(),
        }
}

#[cfg(test)]
mod tests;

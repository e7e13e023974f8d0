//! The conditional writes that fast failover (S26) and stall failover (S29) share. Both first fence the
//! old primary by rewriting `sync`, and then change the leader key unless it was renewed. R2 to R6 are
//! in `tests/model/README.md`. Pure.

use std::sync::Arc;

use pysyncobj::{Value, command};

use crate::kv::{Field, NewRecord, Record, Store};
use crate::patroni::{Key, Name};
use crate::util::bugs::{Bug, planted};

/// Returns the command that writes `sync` again with the same value, unless it has changed. The key's
/// new index makes the primary's compare-and-swap in flight fail (R5). Its version stays, so the
/// settling period does not start again (R2).
pub(super) fn rewrite_sync(store: &Store, path: &Name, wall: f64) -> Option<Arc<[u8]>> {
    let key = Key::Sync.at(path.raw());
    let sync = store.record(&key)?;
    let same = NewRecord::default()
        .copy(Field::Value, sync)?
        .copy(Field::Created, sync)?
        .time(Field::Updated, wall)
        .with(Field::Settled, Value::Int(sync.version()?));
    let conditions = [sync.unless_changed()?];
    Some(command::set(
        &key.as_str().into(),
        &same.build(),
        &conditions,
    ))
}

/// Returns the condition that the `leader` key was not renewed (R6).
pub(super) fn unless_renewed(leader: Record<'_>) -> Option<(&'static str, Value)> {
    if planted(Bug::ReleaseIgnoresRenewal) {
        return Some(("prevValue", leader.get(Field::Value)?.clone()));
    }
    leader.unless_changed()
}

//! Builds the conditional writes by which fast failover (S26) and stall failover (S29) take the leader key
//! from the primary. R2 to R8 are in `tests/model/README.md`. Pure.
//!
//! Safety does not depend on the evidence of a failure: a primary in synchronous mode cannot acknowledge a
//! commit without its standby, and cannot drop the standby without writing `sync`. A transfer therefore first
//! rewrites `sync`, which makes such a write fail if it is already in flight. It then changes the leader key
//! by its index, which fails if the primary has renewed it.
//!
//! The key is either deleted, so that Patroni's leader race decides, or handed over: overwritten with the
//! standby's name, so that Patroni promotes at once. A key that has expired is created instead, as if the
//! standby had won the race. An interruption needs no cleanup, and every release applies these writes alike.

use std::sync::Arc;
use std::time::Duration;

use pysyncobj::ids::LogIndex;
use pysyncobj::{Value, command};

use crate::failover::FailoverCause;
use crate::failover::arming::KeyVersions;
use crate::kv::{Field, NewRecord, Record, Store, unchanged_since};
use crate::member::report::release_records;
use crate::patroni::{Key, Name};
use crate::util::bugs::{Bug, planted};

mod task;

/// The decision to take the leader key from the primary. It is valid only while the keys have these `versions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyTransfer {
    /// The path of the scope's keys.
    pub(super) path: Name,
    /// Patroni's name of the primary.
    pub(super) primary: Name,
    /// The versions for which R2 and R3 were observed.
    pub(super) versions: KeyVersions,
    /// The standby to which the key is handed. Without one, the key is deleted.
    pub(super) successor: Option<Successor>,
    /// The cause to record in the failover history.
    pub(super) cause: FailoverCause,
    /// The time for which the failure has lasted.
    pub(super) detection: Duration,
}

/// The server to which the leader key is handed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Successor {
    pub(super) name: Name,
    /// The key expires after this time, unless the server's Patroni puts it under its own lease (R7).
    pub(super) ttl: Duration,
}

/// The Raft commands of one attempt. Their conditions come from one state of the store (R4).
#[derive(Debug, Clone, PartialEq, Eq)]
struct TransferCommands {
    /// Rewrites `sync` unless it has changed, which defeats the primary's write of it in flight (R5).
    /// An expired key needs none.
    rewrite: Option<Arc<[u8]>>,
    /// Deletes the leader key or hands it over, unless the key was renewed (R6) or taken (R8).
    transfer: Arc<[u8]>,
    /// Records the transfer for the failover history, and for the limit on repetition.
    record: Arc<[u8]>,
}

impl KeyTransfer {
    /// Returns `None` if a key has changed since the decision. `applied` is the last entry in `store`,
    /// and `wall` the time in seconds since the Unix epoch.
    fn commands(&self, store: &Store, applied: LogIndex, wall: f64) -> Option<TransferCommands> {
        KeyVersions::read(store, &self.path).filter(|it| *it == self.versions)?;
        let [leader_key, sync_key] = [Key::Leader, Key::Sync].map(|it| it.at(self.path.raw()));
        let leader = store.record(&leader_key);
        let (rewrite, conditions) = if let Some(leader) = leader {
            let rewrite = rewrite_sync(store, &self.path, wall)?;
            (Some(rewrite), vec![unless_renewed(leader)?])
        } else {
            let unchanged = unchanged_since(applied, &[&leader_key, &sync_key]);
            (None, vec![("prevExist", Value::Bool(false)), unchanged])
        };
        let key = leader_key.as_str().into();
        let (transfer, stamp) = if let Some(successor) = &self.successor {
            let record = NewRecord::new(successor.name.raw()).expiring(wall, successor.ttl);
            (command::set(&key, &record.build(), &conditions), wall)
        } else {
            let renewed = leader?.time(Field::Updated)?;
            (command::delete(&key, &conditions), renewed)
        };
        Some(TransferCommands {
            rewrite,
            transfer,
            record: release_records::write(stamp, self.cause, self.detection, wall),
        })
    }
}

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
fn unless_renewed(leader: Record<'_>) -> Option<(&'static str, Value)> {
    if planted(Bug::ReleaseIgnoresRenewal) {
        return Some(("prevValue", leader.get(Field::Value)?.clone()));
    }
    leader.unless_changed()
}

#[cfg(test)]
pub(super) mod tests;

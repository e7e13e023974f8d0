//! Builds the commands that hand Patroni's leader key from a stalled primary to its standby: S29
//! (stall failover). `failover::arming` decides when.
//!
//! The steps are those of fast failover, except that the key is overwritten instead of deleted. A
//! live Patroni would take a deleted key back, and its standby would not race against a running
//! primary. The commands are ordinary conditional writes, which every release applies alike.
//!
//! The key names a server at every moment, so an interruption needs no cleanup. A key that has expired
//! is created instead, as if the standby had won the leader race. R4 to R8 are in
//! `tests/model/README.md`.

use std::sync::Arc;

use pysyncobj::ids::LogIndex;
use pysyncobj::{Value, command};

use super::fencing::{rewrite_sync, unless_renewed};
use crate::failover::FailoverCause;
use crate::failover::arming::{Handover, KeyVersions};
use crate::kv::{NewRecord, Store, unchanged_since};
use crate::member::report::release_records;
use crate::patroni::Key;
use crate::probe::write_check::StallCause;

mod task;

/// The Raft commands of one attempt. Their conditions come from one state of the store (R4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandoverCommands {
    /// Rewrites `sync` unless it has changed, which defeats the primary's write of it in flight (R5).
    /// An expired key needs none.
    pub rewrite: Option<Arc<[u8]>>,
    /// Writes the standby's name into the leader key, unless the key was renewed (R6) or taken (R8).
    pub transfer: Arc<[u8]>,
    /// Records the handover for the failover history, and for the limit on repetition.
    pub record: Arc<[u8]>,
}

/// Returns the cause to record in the failover history.
pub fn cause(handover: &Handover) -> FailoverCause {
    match handover.stall.cause {
        StallCause::Disk => FailoverCause::StalledDisk,
        StallCause::Postmaster => FailoverCause::StalledPostmaster,
        StallCause::Silence => FailoverCause::StalledSilent,
    }
}

impl HandoverCommands {
    /// Returns `None` if a key has changed since the decision. `applied` is the last entry in `store`,
    /// and `wall` the time in seconds since the Unix epoch.
    fn new(store: &Store, applied: LogIndex, handover: &Handover, wall: f64) -> Option<Self> {
        KeyVersions::read(store, &handover.path).filter(|it| *it == handover.versions)?;
        let [leader_key, sync_key] = [Key::Leader, Key::Sync].map(|it| it.at(handover.path.raw()));
        // R7: the key expires unless the standby's Patroni puts it under its own lease.
        let standby = NewRecord::new(handover.standby.raw()).expiring(wall, handover.ttl);
        let (rewrite, conditions) = if let Some(leader) = store.record(&leader_key) {
            let rewrite = rewrite_sync(store, &handover.path, wall)?;
            (Some(rewrite), vec![unless_renewed(leader)?])
        } else {
            let absent = ("prevExist", Value::Bool(false));
            (
                None,
                vec![absent, unchanged_since(applied, &[&leader_key, &sync_key])],
            )
        };
        Some(Self {
            rewrite,
            transfer: command::set(&leader_key.as_str().into(), &standby.build(), &conditions),
            record: release_records::write(wall, cause(handover), handover.stall.proven, wall),
        })
    }
}

#[cfg(test)]
mod tests;

//! Builds the commands that hand Patroni's leader key from a stalled primary to its standby: S29
//! (handover). `failover::arming` decides when.
//!
//! The steps are those of an early release, except that the key is overwritten instead of deleted. A
//! live Patroni would take a deleted key back, and its standby would not race against a running
//! primary. The commands are ordinary conditional writes, which every release applies alike.
//!
//! The key names a server at every moment, so an interruption needs no cleanup. R4 to R7 are in
//! `tests/model/README.md`.

use std::sync::Arc;

use pysyncobj::{Value, command};

use super::early_release::{SETTLED, key_versions, record_command};
use crate::failover::FailoverCause;
use crate::failover::arming::Handover;
use crate::kv::Store;
use crate::member::Member;
use crate::probe::write_check::StallCause;
use crate::util::bugs::{Bug, planted};

/// The Raft commands of one attempt. Their conditions come from one state of the store (R4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HandoverCommands {
    /// Rewrites `sync` unless it has changed, which defeats the primary's write of it in flight (R5).
    pub rewrite: Arc<[u8]>,
    /// Writes the standby's name into the leader key, unless the key was renewed (R6).
    pub transfer: Arc<[u8]>,
    /// Records the handover for the failover history, and for the limit on repetition.
    pub record: Arc<[u8]>,
}

/// Returns the cause to record in the failover history.
pub fn cause(handover: &Handover) -> FailoverCause {
    match handover.stall.cause {
        StallCause::Disk => FailoverCause::StalledDisk,
        StallCause::Postmaster => FailoverCause::StalledPostmaster,
    }
}

impl HandoverCommands {
    /// Returns `None` if a key has changed since the decision. `wall` is the time in seconds since
    /// the Unix epoch.
    fn new(store: &Store, handover: &Handover, wall: f64) -> Option<Self> {
        key_versions(store, &handover.path).filter(|it| *it == handover.versions)?;
        let key = |name| format!("{}/{name}", handover.path.raw());
        let (leader_key, sync_key) = (key("leader"), key("sync"));
        let (leader, sync) = (store.get(&leader_key)?, store.get(&sync_key)?);
        let unchanged = |stored: &Value| Some([("prevIndex", stored.get("index")?.clone())]);
        let same = Value::dict([
            ("value", sync.get("value")?.clone()),
            ("created", sync.get("created")?.clone()),
            ("updated", Value::Float(wall)),
            (SETTLED, Value::Int(handover.versions.sync)),
        ]);
        // R7: the key expires unless the standby's Patroni puts it under its own lease.
        let standby = Value::dict([
            ("value", Value::str(handover.standby.raw())),
            ("created", Value::Float(wall)),
            ("updated", Value::Float(wall)),
            ("expire", Value::Float(wall + handover.ttl.as_secs_f64())),
        ]);
        let transfer_if = if planted(Bug::ReleaseIgnoresRenewal) {
            [("prevValue", leader.get("value")?.clone())]
        } else {
            unchanged(leader)?
        };
        Some(Self {
            rewrite: command::set(&sync_key.as_str().into(), &same, &unchanged(sync)?),
            transfer: command::set(&leader_key.as_str().into(), &standby, &transfer_if),
            record: record_command(wall, cause(handover), handover.stall.proven, wall),
        })
    }
}

impl Member {
    /// Returns the commands for `handover`, or `None` if it is outdated.
    pub(crate) fn handover_commands(
        &self,
        handover: &Handover,
        wall: f64,
    ) -> Option<HandoverCommands> {
        HandoverCommands::new(&self.local.borrow().store, handover, wall)
    }
}

#[cfg(test)]
mod tests;

//! The sync check: whether commits on a primary really wait for a standby.
//!
//! A commit waits only while a flag in shared memory is set. Only the checkpointer changes that flag, and
//! it reads no new configuration during an immediate or late checkpoint, or while it syncs files. Meanwhile
//! `pg_stat_replication` already shows the new `synchronous_standby_names`, and Patroni believes it.
//!
//! The check observes the wait itself, which needs no privilege:
//!
//! 1. One session commits, and a second sees it in the wait event `SyncRep`. The flag is therefore set.
//! 2. A further commit returns. It began after every commit that has skipped the wait, so a synchronous
//!    standby has flushed all of those.
//!
//! A reload voids the proof. `task` has the I/O, `sql` the statements, `proof` draws the conclusions,
//! and `failure` decides which errors are worth waiting for.

use std::rc::Rc;

use crate::reactor::Instant;

mod failure;
mod proof;
mod sql;
mod task;

pub use task::SyncCheck;

/// The observed behaviour of commits under the primary's current configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum CommitBehaviour {
    /// Nothing is proven yet.
    #[default]
    Unknown,
    /// Commits wait for a standby that has all earlier ones. The configuration was unchanged at this time.
    Waits(Instant),
    /// `synchronous_standby_names` is empty, and commits complete.
    Completes,
    /// `synchronous_standby_names` is empty, and commits still wait.
    StillWaits,
    /// The check has no session now, for this reason, which will probably pass.
    Delayed(Rc<str>),
    /// The check cannot run, for this reason. It is bounded and printable.
    Unobservable(Rc<str>),
}

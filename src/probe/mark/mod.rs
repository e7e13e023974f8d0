//! The mark: one acknowledged commit by which a server can show that it has all earlier ones.
//!
//! The WAL positions that Patroni reports cannot serve that purpose. They include WAL that no standby has
//! flushed, and crash recovery skips to the next segment, so that a primary can lose commits and still be
//! ahead of its reports.
//!
//! `marker` commits marks on a primary, and `examination` asks a server whether it has one. `sql` has their
//! statements, and `evidence` draws the conclusion.

mod evidence;
mod examination;
mod marker;
mod sql;

pub use self::evidence::{Possession, Shortfall};
pub(super) use self::examination::examine;
pub use self::marker::Marker;

/// A transaction that a primary has acknowledged with `synchronous_commit = on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// The transaction's ID, with its epoch.
    pub xid: u64,
    /// The end of the transaction's only WAL record before its commit record.
    pub lsn: u64,
    /// The timeline of that record.
    pub timeline: u64,
}

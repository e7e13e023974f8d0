//! Protects Patroni's leader key from unconditional writes, for S19 (leases and their keys). Pure.
//!
//! Whenever its lease has changed, Patroni 3.0.2 writes the leader key without a condition, provided
//! that its cached copy of the store names it as the leader. After a network partition that copy is
//! stale, and the write would replace the new primary. The store therefore adds the conditions that
//! later releases send themselves: the key has the writer's name, or does not exist.

use crate::kv::Record;

/// The holder of a leader key, from the point of view of a writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// The key does not exist.
    Nobody,
    /// The key has the writer's name, under any lease.
    Writer,
    /// The key has another name.
    Other,
}

impl Holder {
    /// Returns the holder of a key whose record is `stored`. A key that Patroni's `raft:` wrote has
    /// no lease, so only the name is compared.
    pub fn of(stored: Option<Record<'_>>, writer: &str) -> Self {
        match stored.map(Record::value) {
            None => Self::Nobody,
            Some(Some(name)) if name == writer => Self::Writer,
            Some(_) => Self::Other,
        }
    }
}

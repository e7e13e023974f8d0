//! Recognizes from the stored keys through which interface Patroni uses the store.

use super::{Field, Record, Store};

/// The section of Patroni's configuration that names the DCS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setup {
    /// `raft:`, with Patroni as a Raft member.
    Raft,
    /// `etcd3:`, with pg-witness on every host.
    Etcd3,
}

impl Store {
    /// Returns the setup, unless no key expires. Only the `etcd3` API attaches leases to such keys.
    pub fn setup(&self) -> Option<Setup> {
        let has = |field| {
            self.iter()
                .any(|(_, stored)| Record(stored).get(field).is_some())
        };
        if has(Field::Lease) {
            Some(Setup::Etcd3)
        } else {
            has(Field::Expire).then_some(Setup::Raft)
        }
    }
}

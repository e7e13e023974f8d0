//! What clients on this machine see of the key-value store. They write through `driver::client`.

use super::Member;
use crate::ids::{LogIndex, Term};
use crate::kv::{RecentChanges, Store};
use crate::status::Etcd3Overview;

/// The store at one moment.
#[derive(Clone, Copy)]
pub struct StoreView<'a> {
    /// Keys and values.
    pub store: &'a Store,
    /// The latest changes of it.
    pub recent: &'a RecentChanges,
    /// The last entry that it includes.
    pub applied: LogIndex,
    /// The term of this member.
    pub term: Term,
    /// How often the state was read from disk since the start. After each time the store may
    /// be older than it was, until it has caught up.
    pub reopened: u64,
}

impl Member {
    /// Looks at the store. None if it follows its cluster no longer (S2).
    pub(crate) fn view_store<T>(&self, look: impl FnOnce(StoreView<'_>) -> T) -> Option<T> {
        let replica = self.replica.borrow();
        let recent = replica.recent.as_deref()?;
        replica.diverged.is_none().then(|| {
            look(StoreView {
                store: &replica.store,
                recent,
                applied: replica.applied,
                term: replica.vote.term.term,
                reopened: self.counts.rebuilds,
            })
        })
    }

    /// What the status says about clients.
    pub(crate) fn client_counts(&mut self) -> &mut Etcd3Overview {
        &mut self.counts.etcd3
    }
}

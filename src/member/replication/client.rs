//! Gives the `etcd3` service read access to the key-value store, and lists the other members that
//! serve etcd clients. Writes go through `driver::client`.

use std::collections::BTreeSet;

use pysyncobj::ids::{LogIndex, Term};
use pysyncobj::utility::ClientUrl;

use crate::failover::Etcd3Clients;
use crate::kv::{RecentChanges, Store};
use crate::member::Member;
use crate::raft::holders::LastHolders;
use crate::seal::Seal;

/// A consistent, read-only view of the key-value store.
#[derive(Clone, Copy)]
pub struct StoreView<'a> {
    /// Keys and values.
    pub store: &'a Store,
    /// Decides which of them a client is shown.
    pub seal: &'a Seal,
    /// The most recent changes to the store.
    pub recent: &'a RecentChanges,
    /// The last holder of each of Patroni's leader keys.
    pub holders: &'a LastHolders,
    /// The index of the last log entry applied to the store.
    pub applied: LogIndex,
    /// The term of that entry. The member's own term can be ahead of its group's, and can decrease (S23).
    pub term: Term,
    /// Increases when a rebuild starts, and again when it reloads the state from disk. A reload can
    /// move the store back to an older state until it catches up.
    pub reopened: u64,
}

/// The last state of a replaced member, for the clusters that have another primary in the new group.
#[derive(Clone, Copy)]
pub struct FencedView<'a> {
    /// Keys and values.
    pub store: &'a Store,
    /// Decides which of them a client is shown.
    pub seal: &'a Seal,
    /// The index of the last log entry applied to the store.
    pub applied: LogIndex,
    /// The key prefixes of those clusters.
    pub clusters: &'a BTreeSet<String>,
}

impl Member {
    /// Calls `read` if this member is replaced, and a Patroni must give up its primary (S28).
    pub(crate) fn view_fenced<T>(&self, read: impl FnOnce(FencedView<'_>) -> T) -> Option<T> {
        let (clusters, local) = (self.fenced_clusters()?, self.local.borrow());
        Some(read(FencedView {
            store: &local.store,
            seal: self.seal(),
            applied: local.applied,
            clusters,
        }))
    }

    /// Calls `read` with a view of the key-value store. Returns `None` before `follow_changes` is
    /// called, or if a leader's log has contradicted ours: S2 (committed entries are permanent).
    pub(crate) fn view_store<T>(&self, read: impl FnOnce(StoreView<'_>) -> T) -> Option<T> {
        let local = self.local.borrow();
        let recent = local.recent.as_deref()?;
        let applied = local.log.id_at(local.applied);
        local.diverged.is_none().then(|| {
            read(StoreView {
                store: &local.store,
                seal: self.seal(),
                recent,
                holders: &local.holders,
                applied: local.applied,
                term: applied.map_or(Term::ZERO, |it| it.term.term),
                reopened: self.reopened(),
            })
        })
    }

    /// Returns [`StoreView::reopened`].
    pub(in crate::member) const fn reopened(&self) -> u64 {
        self.counts.rebuilds + self.counts.reloads
    }

    /// Returns the etcd client URL that we advertise to peers. Returns `None` if `etcd3` is
    /// disabled, or listens on a loopback address while our Raft address is not one.
    pub(in crate::member) fn client_url(&self) -> Option<ClientUrl> {
        let etcd3 = self.config.etcd3.as_ref()?;
        etcd3.is_shared(&self.me).then(|| ClientUrl {
            url: etcd3.url.clone(),
            login: etcd3.login_digest(self.config.password.as_ref()),
            seal: self.seal().of_url(&etcd3.url),
        })
    }

    /// Returns the client URLs of the other members that accept the same credentials and protocol, and have the seal (S35),
    /// including members that are currently down. A replaced member names none, because Patroni must
    /// not follow the new group before a reset.
    ///
    /// Returns `None` if this member started while partitioned from its group and knows no other
    /// URL. An empty list would pin the clients to a member that cannot serve them.
    pub(crate) fn other_client_urls(&self) -> Option<Vec<String>> {
        let Some(own) = self.client_url().filter(|_| !self.is_replaced()) else {
            return Some(Vec::new());
        };
        let others = self.others();
        let told = others.iter().map(|peer| self.peers.last_status(peer));
        let stores = told.clone().filter_map(|last| last?.etcd3.as_deref());
        let urls: Vec<_> = stores
            .filter(|it| own.is_compatible(it))
            .filter(|it| !self.seal().is_enforced() || self.seal().verifies_url(it))
            .map(|it| it.url.clone())
            .collect();
        let is_apart = self.known_leader().is_none() && told.clone().any(|last| last.is_none());
        (!is_apart || !urls.is_empty()).then_some(urls)
    }

    /// Returns `true` if an etcd client has a watch open, as a running Patroni does.
    pub(crate) fn has_watch(&self) -> bool {
        self.counts.etcd3.watches > 0
    }

    /// Returns the counters of etcd client activity that the status reports.
    pub(crate) fn client_counts(&mut self) -> &mut Etcd3Clients {
        &mut self.counts.etcd3
    }
}

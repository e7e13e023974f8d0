//! Writes to the DCS of each cluster of this host. It writes through the Raft leader, so the local
//! pg-witness can restart meanwhile.

use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::Key;
use pysyncobj::address::Address;

use super::terminal;
use crate::cli::group::Group;
use crate::config::ClusterConfig;
use crate::kv::Store;
use crate::reactor;

/// The time after which the keys of a killed command expire.
pub(super) const KEY_TTL: Duration = Duration::from_secs(300);

/// The number of clusters that are written to at once. Each needs a file descriptor.
const CONCURRENT_MAX: usize = 128;

/// The DCS of one cluster.
pub(super) struct ClusterStore {
    pub(super) config: ClusterConfig,
    /// Derived at the first use.
    keys: OnceCell<Vec<Arc<Key>>>,
}

/// The state of a cluster immediately before a command.
pub(super) struct Committed {
    pub(super) store: Store,
    /// The members of the Raft group, without this host's.
    pub(super) others: Vec<Address>,
}

impl ClusterStore {
    /// Returns the clusters in the order of their locks. Hosts that share several clusters then compete for
    /// the same lock first.
    pub(super) fn all(mut clusters: Vec<ClusterConfig>) -> Vec<Rc<Self>> {
        clusters.sort_by_cached_key(|it| {
            it.partner_addrs
                .iter()
                .chain([&it.self_addr])
                .min()
                .cloned()
        });
        let store = |config| {
            Rc::new(Self {
                config,
                keys: OnceCell::new(),
            })
        };
        clusters.into_iter().map(store).collect()
    }

    /// Returns `server` if this is its cluster. A host can also be the witness of other clusters.
    pub(super) fn own<'a>(&self, server: Option<&'a str>) -> Option<&'a str> {
        server.filter(|_| self.config.etcd3.is_some())
    }

    pub(super) async fn commit(&self, command: Arc<[u8]>) -> Result<Committed, String> {
        let own = &self.config.self_addr;
        let known = Vec::from_iter([own].into_iter().chain(&self.config.partner_addrs).cloned());
        let group = Group { keys: self.keys() };
        let (leader, status) = group.leader(&known).await?;
        let store = group.commit(&leader, command).await?;
        let members = status.partners.into_iter().map(|it| it.address);
        let others = members
            .chain(status.this)
            .chain([leader])
            .filter(|it| it != own);
        Ok(Committed {
            store,
            others: others.collect(),
        })
    }

    /// The derivation blocks for up to seconds, so it must precede any request that can time out.
    fn keys(&self) -> &[Arc<Key>] {
        self.keys.get_or_init(|| {
            let passwords = self.config.password.iter();
            passwords
                .map(|it| Arc::new(Key::derive(it.expose())))
                .collect()
        })
    }
}

/// Performs the writes to several clusters concurrently, so that one without a quorum delays no other.
/// A failure is only reported, because nothing may stop the operator's command.
pub(super) fn write_all<F>(writes: impl IntoIterator<Item = (Rc<ClusterStore>, F)>)
where
    F: Future<Output = Result<(), String>> + 'static,
{
    let derived = writes.into_iter().inspect(|(store, _)| _ = store.keys());
    let mut writes = Vec::from_iter(derived).into_iter();
    reactor::block_on(async {
        while writes.len() > 0 {
            let batch = writes.by_ref().take(CONCURRENT_MAX);
            for task in Vec::from_iter(batch.map(|(_, it)| reactor::spawn(it))) {
                if let Err(why) = task.await {
                    terminal::complain(&format!("warning: {why}"));
                }
            }
        }
    });
}

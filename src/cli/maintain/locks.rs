//! Holds the update lock (see [`update_lock`]) in each cluster of this host. It writes through the Raft
//! leader, so the local pg-witness can restart meanwhile.

use std::sync::Arc;
use std::time::Duration;

use pysyncobj::Key;
use pysyncobj::address::Address;

use crate::cli::group::Group;
use crate::cli::output::complain;
use crate::cli::query::report::ClusterReport;
use crate::config::{ClusterConfig, shown};
use crate::driver::update_lock::{self, LockHolder};
use crate::reactor::{self, Instant};

/// The time after which the lock of a killed command expires.
const LOCK_TIME: Duration = Duration::from_secs(300);

/// The time after which the lock of a host that does not return from its reboot expires.
const REBOOT_TIME: Duration = Duration::from_secs(1800);

const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// The locks of all clusters. Errors are sentences for the operator.
pub(super) struct Locks {
    locks: Vec<Lock>,
    renewed: Instant,
}

struct Lock {
    cluster: ClusterConfig,
    /// Derived at the first use.
    keys: Option<Vec<Arc<Key>>>,
    /// The value that this command has written.
    held: Option<String>,
}

impl Locks {
    pub(super) fn new(mut clusters: Vec<ClusterConfig>) -> Self {
        // Hosts that share several clusters then compete for the same lock first.
        clusters.sort_by_cached_key(|it| {
            it.partner_addrs
                .iter()
                .chain([&it.self_addr])
                .min()
                .cloned()
        });
        let lock = |cluster| Lock {
            cluster,
            keys: None,
            held: None,
        };
        Self {
            locks: clusters.into_iter().map(lock).collect(),
            renewed: Instant::now(),
        }
    }

    pub(super) fn is_configured(&self, cluster: &ClusterReport) -> bool {
        self.locks.iter().any(|it| it.cluster.name == cluster.name)
    }

    /// Acquires the locks of the clusters that have a quorum.
    pub(super) fn acquire(&mut self, clusters: &[ClusterReport]) -> Result<(), String> {
        self.renewed = Instant::now();
        self.with_quorum(clusters).try_for_each(Lock::hold)
    }

    /// Returns `true` if the lock of a cluster that has a quorum is not held.
    pub(super) fn lacks_any(&mut self, clusters: &[ClusterReport]) -> bool {
        self.with_quorum(clusters).any(|it| it.held.is_none())
    }

    /// Extends the locks over a reboot, after which the local pg-witness releases them. `server` is the
    /// name of this host's Patroni.
    pub(super) fn hold_over_reboot(
        &mut self,
        clusters: &[ClusterReport],
        server: Option<&str>,
    ) -> Result<(), String> {
        self.with_quorum(clusters).try_for_each(|lock| {
            let server = server.filter(|_| lock.cluster.etcd3.is_some());
            let value = LockHolder::rebooting(&lock.cluster.self_addr, server);
            lock.write(value, REBOOT_TIME)
        })
    }

    /// Renews the locks if that is due. A failure is only reported, because nothing may stop the command.
    pub(super) fn renew(&mut self) {
        if self.renewed.elapsed() >= RENEWAL_INTERVAL {
            self.renewed = Instant::now();
            self.for_each_held(Lock::hold);
        }
    }

    pub(super) fn release(&mut self) {
        self.for_each_held(Lock::release);
    }

    fn for_each_held(&mut self, action: fn(&mut Lock) -> Result<(), String>) {
        let held = self.locks.iter_mut().filter(|it| it.held.is_some());
        for why in held.filter_map(|it| action(it).err()) {
            complain(&format_args!("warning: {why}"));
        }
    }

    fn with_quorum(&mut self, clusters: &[ClusterReport]) -> impl Iterator<Item = &mut Lock> {
        self.locks.iter_mut().filter(|lock| {
            let mut clusters = clusters.iter();
            clusters.any(|it| it.name == lock.cluster.name && it.vote.has_quorum)
        })
    }
}

impl Lock {
    fn hold(&mut self) -> Result<(), String> {
        self.write(self.cluster.self_addr.to_string(), LOCK_TIME)
    }

    fn write(&mut self, value: String, time: Duration) -> Result<(), String> {
        let mut expected = self.held.clone();
        loop {
            let found = self.commit(update_lock::set(&value, expected.as_deref(), time))?;
            if found == expected {
                self.held = Some(value);
                return Ok(());
            }
            // An earlier command on this host may have been killed.
            let holder = found.as_deref().map(LockHolder::parse);
            if let Some(other) = holder.filter(|it| it.address != self.cluster.self_addr.as_str()) {
                self.held = None;
                let (name, address) = (&self.cluster.name, shown(other.address));
                return Err(format!("{address} holds the lock of {name}."));
            }
            expected = found;
        }
    }

    fn release(&mut self) -> Result<(), String> {
        let value = self.held.take().unwrap_or_default();
        self.commit(update_lock::delete(&value)).map(drop)
    }

    /// Returns the lock's value as it was immediately before `command`.
    fn commit(&mut self, command: Arc<[u8]>) -> Result<Option<String>, String> {
        let cluster = &self.cluster;
        let keys = self.keys.get_or_insert_with(|| {
            let passwords = cluster.password.iter();
            passwords
                .map(|it| Arc::new(Key::derive(it.expose())))
                .collect()
        });
        let members = [&cluster.self_addr]
            .into_iter()
            .chain(&cluster.partner_addrs);
        let (group, members) = (Group { keys }, Vec::<Address>::from_iter(members.cloned()));
        let before = reactor::block_on(async {
            let (leader, _) = group.leader(&members).await?;
            group.commit(&leader, command).await
        });
        let name = &cluster.name;
        let before =
            before.map_err(|why| format!("The lock of {name} cannot be written: {why}."))?;
        Ok(before.value(update_lock::KEY).map(Into::into))
    }
}

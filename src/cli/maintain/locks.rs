//! Holds the maintenance [`lock`] in each cluster of this host.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::store::{ClusterStore, KEY_TTL, write_all};
use crate::cli::query::report::ClusterReport;
use crate::config::shown;
use crate::member::maintenance::lock::{self, LockHolder, LockWrite};
use crate::reactor::{self, Instant};

/// The time after which the lock of a host that does not return from its reboot expires.
const REBOOT_TIME: Duration = Duration::from_secs(1800);

/// The locks of all clusters. Errors are sentences for the operator.
pub(super) struct Locks {
    locks: Vec<Rc<Lock>>,
    turn: Turn,
}

/// The content of the locks.
#[derive(Clone)]
struct Turn {
    began: Instant,
    /// The name of the Patroni that will be stopped.
    server: Option<Rc<str>>,
    /// The standby to which this host switches over.
    successor: Option<Rc<str>>,
    is_rebooting: bool,
    /// Whether Patroni has been started again, without a reboot.
    is_returning: bool,
}

struct Lock {
    store: Rc<ClusterStore>,
    /// The value that this command has written.
    held: RefCell<Option<String>>,
}

impl Locks {
    pub(super) fn new(stores: &[Rc<ClusterStore>], server: Option<&str>) -> Self {
        let lock = |store| {
            Rc::new(Lock {
                store,
                held: RefCell::default(),
            })
        };
        Self {
            locks: stores.iter().cloned().map(lock).collect(),
            turn: Turn {
                began: Instant::now(),
                server: server.map(Into::into),
                successor: None,
                is_rebooting: false,
                is_returning: false,
            },
        }
    }

    pub(super) fn is_configured(&self, cluster: &ClusterReport) -> bool {
        self.locks.iter().any(|it| it.name() == cluster.name)
    }

    /// Acquires the locks of the clusters that have a quorum.
    pub(super) fn acquire(&mut self, clusters: &[ClusterReport]) -> Result<(), String> {
        (self.turn.began, self.turn.successor) = (Instant::now(), None);
        self.write_in_order(clusters, &self.turn)
    }

    /// Returns `true` if the lock of a cluster that has a quorum is not held.
    pub(super) fn lacks_any(&self, clusters: &[ClusterReport]) -> bool {
        self.with_quorum(clusters).any(|it| !it.is_held())
    }

    /// Tells the members that the coming switchover to `standby` is part of this maintenance.
    pub(super) fn announce_switchover(
        &mut self,
        clusters: &[ClusterReport],
        standby: &str,
    ) -> Result<(), String> {
        self.turn.successor = Some(standby.into());
        self.write_in_order(clusters, &self.turn)
    }

    /// Extends the locks over a reboot, after which the local pg-witness releases them.
    pub(super) fn hold_over_reboot(&self, clusters: &[ClusterReport]) -> Result<(), String> {
        let turn = Turn {
            is_rebooting: true,
            ..self.turn.clone()
        };
        self.write_in_order(clusters, &turn)
    }

    /// Tells the members that the command has ended, so that this host's Patroni must now run.
    pub(super) fn announce_return(&mut self) {
        self.turn.is_returning = true;
        self.renew();
    }

    pub(super) fn renew(&self) {
        write_all(self.held().map(|lock| {
            let turn = self.turn.clone();
            (lock.store.clone(), async move { lock.write(&turn).await })
        }));
    }

    pub(super) fn release(&self) {
        self.release_where(|_| true);
    }

    /// Releases the locks of the clusters whose name `is_done`.
    pub(super) fn release_where(&self, is_done: impl Fn(&str) -> bool) {
        let done = self.held().filter(|it| is_done(it.name()));
        write_all(done.map(|lock| (lock.store.clone(), async move { lock.release().await })));
    }

    fn write_in_order(&self, clusters: &[ClusterReport], turn: &Turn) -> Result<(), String> {
        self.with_quorum(clusters)
            .try_for_each(|it| reactor::block_on(it.write(turn)))
    }

    fn held(&self) -> impl Iterator<Item = Rc<Lock>> {
        self.locks.iter().filter(|it| it.is_held()).cloned()
    }

    fn with_quorum(&self, clusters: &[ClusterReport]) -> impl Iterator<Item = &Rc<Lock>> {
        self.locks.iter().filter(|lock| {
            let mut clusters = clusters.iter();
            clusters.any(|it| it.name == lock.name() && it.vote.has_quorum)
        })
    }
}

impl Lock {
    fn name(&self) -> &str {
        &self.store.config.name
    }

    fn is_held(&self) -> bool {
        self.held.borrow().is_some()
    }

    async fn write(&self, turn: &Turn) -> Result<(), String> {
        let own = &self.store.config.self_addr;
        let server = self.store.own(turn.server.as_deref());
        let (value, ttl) = match turn.is_rebooting {
            true => (LockHolder::rebooting(own, server), REBOOT_TIME),
            false => (own.to_string(), KEY_TTL),
        };
        let write = LockWrite {
            value: &value,
            ttl,
            held_for: turn.began.elapsed(),
            server,
            successor: self.store.own(turn.successor.as_deref()),
            is_returning: turn.is_returning,
        };
        let mut expected = self.held.borrow().clone();
        loop {
            let command = write.command(expected.as_deref(), reactor::wall_seconds());
            let before = self.store.commit(command).await;
            let before = before.map_err(|why| self.unwritable(&why))?;
            let found = before.store.value(lock::KEY);
            if found == expected.as_deref() {
                self.held.replace(Some(value));
                return Ok(());
            }
            // Any other lock is that of a killed command on this host, or of a former member.
            let holder = found.map(LockHolder::parse);
            if let Some(other) = holder.filter(|it| it.is_among(before.others.iter())) {
                self.held.replace(None);
                let (name, address) = (self.name(), shown(other.address));
                return Err(format!("{address} holds the lock of {name}."));
            }
            expected = found.map(Into::into);
        }
    }

    async fn release(&self) -> Result<(), String> {
        let value = self.held.take().unwrap_or_default();
        let released = self.store.commit(lock::delete(&value)).await;
        released.map(drop).map_err(|why| self.unwritable(&why))
    }

    fn unwritable(&self, why: &str) -> String {
        format!("The lock of {} cannot be written: {why}.", self.name())
    }
}

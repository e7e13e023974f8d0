//! A lock that lets only one host of a cluster install updates at a time: an appliance, or a host that
//! runs `pg-witness maintain`. The lock is an expiring key in the cluster's own key-value store.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::command;
use pysyncobj::value::Value;

use super::Driver;
use crate::failover::{Assessment, FailoverAnswer};
use crate::kv::{Field, NewRecord};
use crate::member::Member;
use crate::reactor;
use crate::util::limits::STATUS_TIME_MAX;

/// The lock's key, outside Patroni's `/service` namespace.
pub(crate) const KEY: &str = "/pg-witness/updating";

const REBOOTING: &str = "rebooting";

/// The lock's value: `ADDRESS`, or `ADDRESS rebooting`, or `ADDRESS rebooting SERVER`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LockHolder<'a> {
    /// The Raft address of the holder's member.
    pub(crate) address: &'a str,
    /// True if that member must release the lock after its next start.
    is_rebooting: bool,
    /// The name of the Patroni that must also have returned.
    server: Option<&'a str>,
}

impl<'a> LockHolder<'a> {
    pub(crate) fn parse(value: &'a str) -> Self {
        let mut words = value.splitn(3, ' ');
        Self {
            address: words.next().unwrap_or_default(),
            is_rebooting: words.next() == Some(REBOOTING),
            server: words.next(),
        }
    }

    /// Returns the value for a host that is about to reboot.
    pub(crate) fn rebooting(address: &Address, server: Option<&str>) -> String {
        let words = [address.as_str(), REBOOTING].into_iter().chain(server);
        Vec::from_iter(words).join(" ")
    }

    /// Returns `true` if the holder, which has made this assessment, serves its cluster again.
    fn is_back(&self, cluster: &Assessment) -> bool {
        let runs = |name| {
            let mut servers = cluster.servers();
            servers.any(|(_, it)| it.name == name && it.is_running() && !it.stale)
        };
        let is_redundant = cluster.failover.answer == FailoverAnswer::Yes;
        cluster.raft.votes && self.server.is_none_or(|it| is_redundant && runs(it))
    }
}

/// Returns the command that writes the lock if it has the value `previous`, or is free.
pub(crate) fn set(value: &str, previous: Option<&str>, time: Duration) -> Arc<[u8]> {
    let stored = NewRecord::new(value).expiring(reactor::wall_seconds(), time);
    let condition = match previous {
        Some(previous) => ("prevValue", Value::str(previous)),
        None => ("prevExist", Value::Bool(false)),
    };
    command::set(&KEY.into(), &stored.build(), &[condition])
}

/// Returns the command that releases the lock if it has this value.
pub(crate) fn delete(value: &str) -> Arc<[u8]> {
    // H1: PySyncObj's store must never be asked to delete a missing key.
    let conditions = [
        ("prevExist", Value::Bool(true)),
        ("prevValue", Value::str(value)),
    ];
    command::delete(&KEY.into(), &conditions)
}

impl Driver {
    /// Acquires the update lock in several clusters. To avoid deadlock, all witnesses lock the
    /// clusters in the same order: by each cluster's smallest member address.
    ///
    /// # Errors
    /// Returns the name of the first cluster whose lock could not be acquired.
    pub async fn acquire_update_locks(
        members: &[Rc<Self>],
        time: Duration,
        limit: Duration,
    ) -> Result<(), Rc<str>> {
        let mut members = members.to_vec();
        members.sort_by_cached_key(|it| it.local.borrow().log.members().first().cloned());
        for member in members {
            if !member.acquire_update_lock(time, limit).await {
                return Err(member.name.clone());
            }
        }
        Ok(())
    }

    /// Acquires or renews the update lock for `time`. Returns `false` if another witness holds it,
    /// or if the write is not confirmed within `limit`.
    pub async fn acquire_update_lock(&self, time: Duration, limit: Duration) -> bool {
        let me = self.me.as_str();
        let previous = self.holds_update_lock().then_some(me);
        let taken = self.execute(set(me, previous, time), limit);
        taken.await.is_ok() && self.holds_update_lock()
    }

    /// Returns the lock's value if this host has written it for a reboot, and this member started later.
    pub(super) fn lock_of_past_reboot(&self) -> Option<String> {
        let (value, written_s) = {
            let local = self.local.borrow();
            let record = local.store.record(KEY)?;
            (record.value()?.to_owned(), record.time(Field::Updated)?)
        };
        let holder = LockHolder::parse(&value);
        let is_own = holder.is_rebooting && holder.address == self.me.as_str();
        // Both times are from this host's clock.
        let started_s = reactor::wall_seconds() - self.ask(Member::uptime).as_secs_f64();
        (is_own && started_s > written_s).then_some(value)
    }

    /// Releases the lock of a past reboot once this host is back. The next assessment retries a failure.
    pub(super) async fn release_lock_after_reboot(&self, cluster: &Assessment) {
        if let Some(value) = self.lock_of_past_reboot()
            && LockHolder::parse(&value).is_back(cluster)
            && self.execute(delete(&value), STATUS_TIME_MAX).await.is_ok()
        {
            log::info!("{}: this host is back from its maintenance", self.name);
        }
    }

    fn holds_update_lock(&self) -> bool {
        self.local.borrow().store.value(KEY) == Some(self.me.as_str())
    }
}

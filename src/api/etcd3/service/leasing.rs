//! Grants and renews leases. The rules are in [`crate::api::etcd3::leases`].

use std::time::Duration;

use pysyncobj::Value;
use pysyncobj::value::Str;

use super::{Etcd3Service, RENEWALS_MAX, stamp};
use crate::api::etcd3::command;
use crate::api::etcd3::leases::LeaseId;
use crate::api::etcd3::response::{self, Etcd3Error};
use crate::driver::client::ExecuteError;
use crate::kv::{Field, Record};
use crate::member::replication::client::StoreView;
use crate::reactor::{self, Instant, within};
use crate::util::bugs::{Bug, planted};
use crate::util::limits::ETCD3_WRITE_TIME_MAX;

impl Etcd3Service {
    pub(super) async fn grant(&self, seconds: u32) -> Result<String, Etcd3Error> {
        // Like etcd, fail without a leader, so that the client tries another store.
        let led = within(ETCD3_WRITE_TIME_MAX, self.member.led()).await;
        led.ok_or(Etcd3Error::Unavailable)?;
        let ttl = Duration::from_secs(seconds.into());
        let id = LeaseId::new(self.grantor(), ttl, reactor::draw());
        let mut leases = self.leases.borrow_mut();
        match leases.grant(id, ttl, Instant::now()) {
            true => Ok(response::lease(self.header_now()?, id, seconds)),
            false => Err(Etcd3Error::TOO_MANY_LEASES),
        }
    }

    /// Returns the number that distinguishes our leases from those of other stores and of earlier starts.
    pub(super) fn grantor(&self) -> u64 {
        self.private_id >> 16
    }

    /// Renews a lease by rewriting all its keys. Returns its TTL, or `None` if the lease has ended
    /// (S19).
    pub(super) async fn keep_alive(&self, id: LeaseId) -> Result<Option<Duration>, Etcd3Error> {
        let began = Instant::now();
        let Some(ttl) = self.leases.borrow().ttl(id, began) else {
            return Ok(None);
        };
        if planted(Bug::LeaseWithoutKeys) {
            self.leases.borrow_mut().renew(id, began);
            return Ok(Some(ttl));
        }
        let mut renewed: Vec<Str> = Vec::new();
        for round in 0..RENEWALS_MAX {
            let due = self.view(|view| {
                let bearing = bearing(&view, id);
                let names: Vec<Str> = bearing.iter().map(|(key, _)| key.clone()).collect();
                let lives = self.leases.borrow_mut().still_holds(id, &names);
                let rest = bearing
                    .into_iter()
                    .filter(|(key, _)| !renewed.contains(key));
                let renewals = rest.map(|(key, stored)| {
                    let command = command::renew(&key, stored, (id, ttl), stamp());
                    (key, command)
                });
                lives.then(|| renewals.take(RENEWALS_MAX).collect::<Vec<_>>())
            })?;
            let Some(due) = due else {
                let name = &self.member.name;
                log::info!(
                    "{name}: etcd3: a Patroni lease ended, because one of its keys has expired or was deleted: {id}"
                );
                return Ok(None);
            };
            if due.is_empty() && round == 0 {
                // Another store may have written keys under this lease.
                self.barrier().await.map_err(|_| Etcd3Error::Unavailable)?;
            } else if due.is_empty() {
                self.leases.borrow_mut().renew(id, began);
                return Ok(Some(ttl));
            }
            // Commit concurrently, so that the entries share one disk write and the client waits
            // only once.
            let commits = due.into_iter().map(|(key, command)| {
                let member = self.member.clone();
                let commit =
                    async move { Some(member.commit(command?, ETCD3_WRITE_TIME_MAX).await) };
                (key, reactor::spawn(commit))
            });
            for (key, commit) in commits.collect::<Vec<_>>() {
                match commit.await {
                    Some(Ok(committed)) if committed.changes > 0 => renewed.push(key),
                    // Another client has written the key meanwhile, so the next round reads it again.
                    Some(Ok(_)) => {}
                    // The Raft leader has changed. A renewal is conditional, so it can be repeated.
                    Some(Err(ExecuteError::Unknown)) if began.elapsed() < ETCD3_WRITE_TIME_MAX => {}
                    _ => return Err(Etcd3Error::Unavailable),
                }
            }
        }
        Err(Etcd3Error::Unavailable)
    }
}

/// Returns the keys that are attached to a lease, with their records.
fn bearing<'a>(view: &StoreView<'a>, lease: LeaseId) -> Vec<(Str, Record<'a>)> {
    let lease = lease.to_string();
    let all = view.store.iter().filter_map(|(key, stored)| {
        let Value::Str(key) = key else { return None };
        let stored = Record(stored);
        let bears = stored.text(Field::Lease) == Some(&lease);
        bears.then(|| (key.clone(), stored))
    });
    all.collect()
}

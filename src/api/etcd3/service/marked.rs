//! Stores the mark with Patroni's `status` key, and keeps a server without it from leading: S33 (no primary
//! without the mark). The rules are in [`commit_mark`](crate::interventions::commit_mark).

use super::{Etcd3Service, RENEWALS_MAX, as_retried, stamp};
use crate::api::etcd3::request::{KeyRange, Put, WriteCondition};
use crate::api::etcd3::response::Etcd3Error;
use crate::api::etcd3::{command, leader_key};
use crate::driver::client::Committed;
use crate::interventions::commit_mark::LeadRequest;
use crate::kv::Field;
use crate::patroni::{Key, Sync, leader_path};

impl Etcd3Service {
    /// Serves an unconditional put. That of a `status` key also stores the mark, on condition that neither
    /// the mark nor the leader key has changed since they were read.
    pub(super) async fn put_with_mark(&self, put: &Put) -> Result<Committed, Etcd3Error> {
        let key = Key::parse(&put.key)
            .filter(|_| put.lease.is_none() && self.interventions.keeps_marks());
        let Some((path, Key::Status)) = key else {
            return self.put(put, None).await;
        };
        for _ in 0..RENEWALS_MAX {
            let command = self.view(|view| {
                let mark = self.interventions.collect_mark(&view, path).encode();
                let (old, read) = (
                    view.store.record(&put.key),
                    (view.applied, &*Key::Leader.at(path)),
                );
                command::put_status((&put.key, &put.value), old, mark.as_deref(), read, stamp())
            })?;
            match self.commit(command).await {
                Err(Etcd3Error::TooManyRequests) => self.barrier().await?,
                Ok(Committed { changes: 0, .. }) => {}
                result => return result,
            }
        }
        Err(Etcd3Error::Unavailable)
    }

    /// Returns `false` if `put` would move its writer's leader key to a new lease, or write a `sync` key
    /// without a standby, and must fail.
    pub(super) async fn admits_holder(&self, put: &Put) -> Result<bool, Etcd3Error> {
        if !self.interventions.keeps_marks() {
            return Ok(true);
        }
        if let Some((path, Key::Sync)) = Key::parse(&put.key) {
            let Some(sync) = Sync::parse(&put.value).filter(|it| it.standbys.is_empty()) else {
                return Ok(true);
            };
            return self
                .admits_or_deposes(path, sync.leader.raw(), LeadRequest::Alone)
                .await;
        }
        let Some(path) = leader_path(&put.key).filter(|_| leader_key::is_claim(put)) else {
            return Ok(true);
        };
        // The grant of the new lease has committed nothing, so the local store may be stale.
        self.barrier().await.map_err(as_retried)?;
        let lease = put.lease.map(|it| it.to_string());
        let rebinds = self.view(|view| {
            let held = view.store.record(&put.key);
            held.is_some_and(|it| {
                it.value() == Some(&put.value) && it.text(Field::Lease) != lease.as_deref()
            })
        })?;
        Ok(!rebinds
            || self
                .admits_or_deposes(path, &put.value, LeadRequest::Rebind)
                .await?)
    }

    /// Returns `false` if `put` must not create the leader key.
    pub(super) async fn admits_claimant(&self, put: &Put) -> Result<bool, Etcd3Error> {
        let path = put
            .key
            .strip_suffix(Key::Leader.suffix())
            .unwrap_or_default();
        self.admits(path, &put.value, LeadRequest::Take).await
    }

    /// Deletes the leader key of a refused server. The intact standby would otherwise follow that server,
    /// and overwrite the WAL of the missing commits.
    async fn admits_or_deposes(
        &self,
        path: &str,
        server: &str,
        request: LeadRequest,
    ) -> Result<bool, Etcd3Error> {
        if self.admits(path, server, request).await? {
            return Ok(true);
        }
        let (key, is_own) = (
            KeyRange::One(Key::Leader.at(path)),
            WriteCondition::Value(server.into()),
        );
        self.commit(command::delete(&key, Some(&is_own)))
            .await
            .map_err(as_retried)?;
        Ok(false)
    }

    async fn admits(
        &self,
        path: &str,
        server: &str,
        request: LeadRequest,
    ) -> Result<bool, Etcd3Error> {
        let decision = self
            .interventions
            .admits_leader(path, server, request)
            .await;
        decision.map_err(|_| Etcd3Error::Unavailable)
    }
}

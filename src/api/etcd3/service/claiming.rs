//! Writes Patroni's leader key. The rules are in [`old_primary`](crate::interventions::old_primary).

use std::sync::Arc;

use super::{Etcd3Service, RENEWALS_MAX, as_retried, stamp};
use crate::api::etcd3::command::{self, KeyLease};
use crate::api::etcd3::request::{Put, WriteCondition};
use crate::api::etcd3::response::Etcd3Error;
use crate::driver::client::Committed;
use crate::interventions::old_primary::held_key::Holder;
use crate::interventions::old_primary::{Claim, ClusterKeys, Refusal, Ruling};
use crate::member::replication::client::StoreView;
use crate::patroni::Key;
use crate::util::text;

impl Etcd3Service {
    /// Serves an unconditional put of a leader key, unless another member holds the key (S19). The
    /// local store may be stale, so the log entry carries the condition.
    pub(super) async fn put_leader_key(&self, put: &Put) -> Result<Committed, Etcd3Error> {
        let holder = || self.view(|view| Holder::of(view.store.record(&put.key), &put.value));
        if holder()? == Holder::Nobody {
            self.barrier().await.map_err(as_retried)?;
            if holder()? == Holder::Other {
                return Err(Etcd3Error::LeaderKeyHeld);
            }
        }
        if !self.admits_holder(put).await? {
            return Err(Etcd3Error::LeaderKeyHeld);
        }
        for _ in 0..RENEWALS_MAX {
            let written = if holder()? == Holder::Nobody {
                let created = self.create_leader_key(put, Claim::Unconditional).await;
                created.and_then(|created| created.ok_or(Etcd3Error::LeaderKeyHeld))
            } else {
                let is_own = WriteCondition::Value(put.value.clone());
                self.put(put, Some(&is_own)).await
            };
            match written {
                // The local store now includes the failed entry, so it is current.
                Ok(Committed { changes: 0, .. }) if holder()? == Holder::Other => {
                    return Err(Etcd3Error::LeaderKeyHeld);
                }
                Ok(Committed { changes: 0, .. }) => {}
                // Patroni 3.0.2 ignores this error, which is safe only while the key has its name.
                Err(Etcd3Error::LeaseNotFound) => {
                    self.barrier().await.map_err(as_retried)?;
                    return Err(match holder()? {
                        Holder::Writer => Etcd3Error::LeaseNotFound,
                        Holder::Other => Etcd3Error::LeaderKeyHeld,
                        Holder::Nobody => Etcd3Error::Unavailable,
                    });
                }
                result => return result,
            }
        }
        Err(Etcd3Error::Unavailable)
    }

    /// Creates a leader key if it is absent. Returns `None` if the claim is refused (S27, S33).
    ///
    /// The Raft leader rejects the write if the keys on which the ruling depends have changed since.
    /// A successful acquisition therefore takes one commit, which matters with a slow disk.
    pub(super) async fn create_leader_key(
        &self,
        put: &Put,
        claim: Claim,
    ) -> Result<Option<Committed>, Etcd3Error> {
        // The other claims follow an entry that was committed for the same request.
        let mut is_current = claim != Claim::Acquisition;
        for _ in 0..RENEWALS_MAX {
            let lease = self.lease_of(put)?;
            let (ruling, creation) = self.view(|view| prepare(&view, put, claim, lease))?;
            match ruling {
                Ruling::Allow if !self.admits_claimant(put).await? => return Ok(None),
                Ruling::Allow => match self.commit_put(put, creation).await {
                    Err(Etcd3Error::TooManyRequests) => {}
                    created => return created.map(Some).map_err(as_retried),
                },
                _ if !is_current => {}
                Ruling::Refuse(refusal) => {
                    self.report_refused_claim(put, &refusal);
                    return Ok(None);
                }
                Ruling::Undecidable => return Err(Etcd3Error::LastLeaderUnknown),
            }
            self.barrier().await.map_err(as_retried)?;
            is_current = true;
        }
        Err(Etcd3Error::Unavailable)
    }

    /// Logs a refusal, unless the key exists and the claim would have failed anyway.
    fn report_refused_claim(&self, put: &Put, refusal: &Refusal) {
        if self.view(|view| view.store.get(&put.key).is_none()) == Ok(true)
            && let Some(times) = self.throttles.count("claim")
        {
            let (name, claimant) = (&self.member.name, text::escaped(&put.value));
            log::warn!(
                "{name}: etcd3: refused the free leader key to a member that may lack commits: {claimant}, because {refusal}{times}"
            );
        }
    }
}

/// Returns the ruling on a claim, and the command that creates the key, from one state of the store.
fn prepare(view: &StoreView<'_>, put: &Put, claim: Claim, lease: KeyLease) -> (Ruling, Arc<[u8]>) {
    let keys = ClusterKeys::new(view.store, &put.key, &put.value);
    let [sync, status] = [Key::Sync, Key::Status].map(|it| keys.full_name(it));
    let read = (view.applied, &[&*sync, &*status][..]);
    let creation = command::create((&put.key, &put.value), lease, read, stamp());
    (keys.decide(claim, view.holders.get(&put.key)), creation)
}

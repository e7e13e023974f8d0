//! Gives the responses that `interventions::old_primary::replaced_group` prescribes.

use pysyncobj::ids::Term;

use super::Etcd3Service;
use super::sealing::pairs;
use crate::api::etcd3::leader_key;
use crate::api::etcd3::leases::LeaseId;
use crate::api::etcd3::request::{Etcd3Request, KeyRange};
use crate::api::etcd3::response::{self, Etcd3Error, Header};
use crate::interventions::old_primary::replaced_group::{covers, visible_keys};
use crate::member::replication::client::FencedView;
use crate::reactor;

impl Etcd3Service {
    /// Returns a header with a separate cluster ID, which makes Patroni forget the term that it has
    /// seen.
    fn header_of(&self, view: &FencedView<'_>) -> Header {
        Header {
            cluster: self.private_id.wrapping_sub(1),
            revision: view.applied,
            term: Term::ZERO,
        }
    }

    /// Returns the header of a response while a cluster is fenced. If `keys` is given, they must
    /// belong to that cluster.
    pub(in crate::api::etcd3) fn fenced_header(&self, keys: Option<&KeyRange>) -> Option<Header> {
        let header = |view: FencedView<'_>| {
            let is_covered = keys.is_none_or(|it| covers(&view, it.start()));
            is_covered.then(|| self.header_of(&view))
        };
        self.member.view_fenced(header).flatten()
    }

    /// Returns the response to a request that concerns a fenced cluster, or a lease.
    pub(super) fn answer_fenced(
        &self,
        request: &Etcd3Request,
    ) -> Option<Result<String, Etcd3Error>> {
        self.member.view_fenced(|view| {
            let header = self.header_of(&view);
            Some(match request {
                // Patroni does not start without a lease. No key can be written under this one.
                Etcd3Request::GrantLease { ttl } => {
                    let time = std::time::Duration::from_secs((*ttl).into());
                    let id = LeaseId::new(self.grantor(), time, reactor::draw());
                    Ok(response::lease(header, id, *ttl))
                }
                Etcd3Request::KeepAlive(id) => Ok(response::renewal(header, *id, None)),
                Etcd3Request::Range { keys, .. } if covers(&view, keys.start()) => {
                    let lasting = visible_keys(&view, keys.start());
                    let asked = Vec::from_iter(lasting.filter(|(key, _)| keys.contains(key)));
                    Ok(response::range(header, pairs(&asked)))
                }
                Etcd3Request::Transaction(it) if covers(&view, it.operation.key()) => {
                    Ok(response::transaction(header, None))
                }
                Etcd3Request::Put(put) if covers(&view, &put.key) => {
                    Err(if leader_key::is_claim(put) {
                        Etcd3Error::LeaderKeyHeld
                    } else {
                        Etcd3Error::Replaced
                    })
                }
                _ => return None,
            })
        })?
    }
}

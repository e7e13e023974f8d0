//! Wakes the primary's Patroni through its watch. [`Wakes`] decides when.

use std::iter;

use pysyncobj::Value;

use super::Etcd3Service;
use crate::api::etcd3::leases::LeaseId;
use crate::api::etcd3::request::KeyRange;
use crate::api::etcd3::response;
use crate::interventions::Wakes;
use crate::kv::{Field, NewRecord};
use crate::member::replication::client::StoreView;
use crate::patroni::Key;
use crate::reactor::Instant;

impl Etcd3Service {
    /// Returns the time of the next wake of a watch of `keys`. The result holds until the store changes.
    pub fn next_wake(&self, keys: &KeyRange, wakes: &mut Wakes) -> Option<Instant> {
        let next = self.view(|view| {
            let path = self.led_path(&view, keys)?;
            wakes.next(view.store, view.seal, path, Instant::now())
        });
        next.ok()?
    }

    /// Returns the message of a wake, if one is due. The watch must first have sent all changes in `view`.
    pub(in crate::api::etcd3) fn wake_message(
        &self,
        view: &StoreView<'_>,
        keys: &KeyRange,
        wakes: &mut Wakes,
    ) -> Option<String> {
        let (path, now) = (self.led_path(view, keys)?, Instant::now());
        (wakes.next(view.store, view.seal, path, now)? <= now).then_some(())?;
        let key = Key::Config.at(path);
        let revision = Value::Int(view.applied.get().try_into().ok()?);
        let shown = NewRecord::new(&wakes.wake(view.store.value(&key)?, now));
        let shown = shown.with(Field::Index, revision).build();
        let event = (view.applied, &key.as_str().into(), Some(&shown));
        Some(response::watch_events(self.header(view), iter::once(event)))
    }

    /// Returns the path of the cluster that `keys` covers, if the holder of its leader key is a client of this store.
    fn led_path<'a>(&self, view: &StoreView<'_>, keys: &'a KeyRange) -> Option<&'a str> {
        let KeyRange::Prefix(prefix) = keys else {
            return None;
        };
        let path = prefix.strip_suffix('/')?;
        let lease = view
            .store
            .record(&Key::Leader.at(path))?
            .text(Field::Lease)?;
        let granted = self
            .leases
            .borrow()
            .ttl(LeaseId(lease.parse().ok()?), Instant::now());
        granted.map(|_| path)
    }
}

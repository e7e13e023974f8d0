//! Shares the results of the sync check through the store, so that every member's status has them.
//!
//! Each member that runs the check has one expiring key for each scope, outside Patroni's namespace.
//! A result holds for one version of the `sync` key.

use std::sync::Arc;

use pysyncobj::address::Address;
use pysyncobj::{Value, command};

use super::write_results::{is_refresh_due, result_record};
use crate::failover::{SyncResult, SyncState};
use crate::kv::{Field, Record, Store};
use crate::member::Member;
use crate::patroni::{Key, SYNC_RESULTS, Sync};
use crate::probe::printable_if_any;

/// Returns the key for the result of `observer`. The suffix keeps it from forming a key of Patroni's.
fn key(path: &str, observer: &Address) -> String {
    format!("{SYNC_RESULTS}{path}/{observer}.result")
}

/// Returns a stored result, and the version for which it holds.
fn decode(stored: Record<'_>) -> Option<(SyncResult, i64)> {
    let result = SyncResult {
        state: SyncState::named(stored.value()?)?,
        detail: printable_if_any(stored.text(Field::Detail).unwrap_or_default()),
    };
    Some((result, stored.integer(Field::SyncVersion)?))
}

/// Returns the conclusion from the results of all members. It is `None` if none runs the check.
pub fn conclusion(store: &Store, path: &str) -> Option<SyncResult> {
    let is_result = |key: &str| {
        let rest = key
            .strip_prefix(SYNC_RESULTS)
            .and_then(|it| it.strip_prefix(path));
        rest.and_then(|it| it.strip_prefix('/'))
            .is_some_and(|it| !it.contains('/'))
    };
    let results = store.records().filter(|(key, _)| is_result(key));
    let results: Vec<_> = results.filter_map(|(_, stored)| decode(stored)).collect();
    results.first()?;
    let sync = store.record(&Key::Sync.at(path))?;
    let has_standby = !Sync::parse(sync.value()?)?.standbys.is_empty();
    let current = results
        .into_iter()
        .filter(|(_, of)| Some(*of) == sync.version());
    // One member's proof suffices. Only the member that Patroni uses knows of a refusal.
    let best = current
        .map(|(result, _)| result)
        .min_by_key(|it| match it.state {
            SyncState::Confirmed if has_standby => 0,
            SyncState::StillWaits => 1,
            SyncState::Pending => 2,
            SyncState::Confirmed => 3,
            SyncState::Unusable => 4,
        });
    best.or_else(|| has_standby.then(|| SyncState::Pending.into()))
}

impl Member {
    /// Returns the result that this member has stored for that `version` of the `sync` key.
    pub(crate) fn stored_sync_result(&self, path: &str, version: i64) -> Option<SyncResult> {
        let store = &self.local.borrow().store;
        let (result, of) = decode(store.record(&key(path, &self.me))?)?;
        (of == version).then_some(result)
    }

    /// Returns the command that stores this member's `result`, unless the store is up to date. `wall`
    /// is the time in seconds since the Unix epoch.
    pub(crate) fn unshared_sync_result(
        &self,
        path: &str,
        version: i64,
        result: &SyncResult,
        wall: f64,
    ) -> Option<Arc<[u8]>> {
        let key = key(path, &self.me);
        let is_stored = self.stored_sync_result(path, version).is_some_and(|it| {
            it.state == result.state && it.detail.is_some() == result.detail.is_some()
        });
        (!is_stored || is_refresh_due(self.local.borrow().store.record(&key), wall)).then(|| {
            let stored = result_record(result.state.as_str(), result.detail.as_deref(), wall)
                .with(Field::SyncVersion, Value::Int(version));
            command::set(&key.as_str().into(), &stored.build(), &[])
        })
    }
}

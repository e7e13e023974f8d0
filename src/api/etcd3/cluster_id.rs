//! The cluster ID in the headers of responses, for S19 (lease consistency). Pure.
//!
//! Patroni rejects a member whose term is lower than one that it has seen under the same ID. All members
//! must therefore report the same ID, and it must change whenever the group's terms may start again.

use crate::kv::Field;
use crate::member::replication::client::StoreView;
use crate::patroni::Key;
use crate::raft::generation::Generation;

/// Returns the ID that every member derives from this state. It depends on when Patroni initialized
/// its cluster in this store, and on the recoveries since. Returns `None` before the initialization.
pub fn shared(view: &StoreView<'_>) -> Option<u64> {
    let created = view.store.records().filter_map(|(key, record)| {
        let is_meant = key.ends_with(Key::Initialize.suffix());
        Some(record.time(Field::Created).filter(|_| is_meant)?.to_bits())
    });
    let recoveries = Generation::of(view.applied)?.number();
    Some(created.min()?.wrapping_add(recoveries))
}

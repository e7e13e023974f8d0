//! Demotes a primary if the Raft group that has replaced ours has another one: S28
//! (forced recovery). `member::eligibility::other_groups` finds such clusters. Pure.
//!
//! An error would not stop its primary, because `failsafe_mode` outlasts an outage of the DCS. The
//! store therefore shows a free leader key, and lets every attempt to take it fail. Patroni then
//! restarts its server as a standby. It sees no other member, so it rewinds nothing.

use pysyncobj::Value;

use crate::kv::Record;
use crate::member::replication::client::FencedView;

/// Returns `true` if `key` belongs to a fenced cluster.
pub fn covers(view: &FencedView<'_>, key: &str) -> bool {
    let is_below = |path: &String| key.strip_prefix(path).is_some_and(|it| it.starts_with('/'));
    view.clusters.iter().any(is_below)
}

/// Returns the keys below `prefix` that Patroni is shown: all but those that expire, which are the leader's and the members'.
pub fn visible_keys<'a>(
    view: &FencedView<'a>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, Value)> {
    let shown = view.seal.records(view.store, prefix);
    shown.filter_map(|(key, stored)| Some((key, stored.filter(|it| !Record(it).expires())?)))
}

//! Decides which servers keep their data after a forced failover, and for how long: S34 (the last copy). Pure.
//!
//! An operator who forces a failover accepts that the new primary lacks commits, but has not asked to delete
//! them. The wrappers of `pg_rewind` and `postgres` on a held server therefore wait until the hold's key is gone
//! (`cli::check_hold`). The server must not even start, because a standby overwrites its WAL with that of a
//! reverted primary, without any rewind.

use super::commit_mark::config;
use crate::failover::{Hold, MarkRecord, StoredMark};
use crate::kv::Store;
use crate::patroni::recovery::confirmed_primary;
use crate::patroni::timelines::switchpoint;
use crate::patroni::{Key, MemberKey, Name, ReportedRole, Sync, SyncMode};
use crate::probe::mark::Possession;
use crate::util::bugs::{Bug, planted};

mod task;

/// Returns the holds to store before `chosen` abandons the mark.
///
/// Asynchronous mode promises no commit, and after `recover` an old member keeps its data until a `reset`.
fn required(store: &Store, path: &str, chosen: &str, possession: Possession) -> Vec<(Name, Hold)> {
    let (record, value) = (MarkRecord::read(store, path), |key: Key<'_>| {
        store.value(&key.at(path))
    });
    let is_exempt = config(store, path, chosen).synchronous_mode == SyncMode::Off
        || value(Key::Failover).and_then(confirmed_primary).is_some()
        || planted(Bug::LastCopyRewound);
    let Some(mark) = record.required().filter(|_| !is_exempt) else {
        return Vec::new();
    };
    let next_xid = |server: &str| record.lasting_refusal(server)?.next_xid;
    let own = match possession {
        Possession::Lacks(it) => it.next_xid.or_else(|| next_xid(chosen)),
        _ => next_xid(chosen),
    };
    let has_no_more = |server: &Name| next_xid(server.raw()).is_some_and(|it| Some(it) <= own);
    let hold = Hold {
        promoted: chosen.into(),
        is_reverted_primary: mark.author == chosen,
        lsn: mark.lsn,
        timeline: mark.timeline,
    };
    let sync = value(Key::Sync).and_then(Sync::parse).into_iter();
    let mut servers =
        Vec::from_iter(sync.flat_map(|it| it.standbys.into_iter().chain([it.leader])));
    if !servers.iter().any(|it| *it == &*mark.author) {
        servers.push(mark.author.as_str().into());
    }
    servers.retain(|it| !it.raw().is_empty() && !it.is_like(&chosen.into()) && !has_no_more(it));
    servers.into_iter().map(|it| (it, hold.clone())).collect()
}

/// Returns `true` if the hold of `server` protects nothing any longer:
///
/// * The server leads, or follows the primary on its timeline, as it does after a `reinit` or a replacement.
/// * The promoted standby was still replaying when it was tested, and has reached the mark after all.
fn has_ended(store: &Store, path: &str, server: &str) -> bool {
    let Some(since) = store.record(&Hold::key(path, server)) else {
        return false;
    };
    let hold = Hold::parse(since.value().unwrap_or_default());
    let newer = |key: Key<'_>| {
        let record = store.record(&key.at(path))?;
        (record.written() > since.written()).then(|| record.value())?
    };
    let has_followed = || {
        let member = |name| Some(MemberKey::parse(newer(Key::Member(name))?));
        let (own, primary) = (
            member(server)?,
            member(store.value(&Key::Leader.at(path))?)?,
        );
        let is_following = own.role() == ReportedRole::Replica && own.replicates() != Some(false);
        let timeline = own
            .timeline()
            .filter(|it| Some(*it) == primary.timeline())?;
        // A server from an earlier timeline can be promoted to the number of the mark's.
        let sync = newer(Key::Sync).and_then(Sync::parse).unwrap_or_default();
        let is_in_sync = sync.standbys.iter().any(|it| it.is_like(&server.into()));
        Some(is_following && (timeline > hold.timeline || is_in_sync))
    };
    let promoted_at = newer(Key::History).and_then(|it| switchpoint(it, hold.timeline));
    let has_reached_mark = !hold.is_reverted_primary && promoted_at > Some(hold.lsn);
    // The forced server's claim fails if the held one still has the leader key.
    let is_later =
        |it: &StoredMark| it.author == server && (it.timeline, it.lsn) > (hold.timeline, hold.lsn);
    let leads = newer(Key::Leader) == Some(server)
        || MarkRecord::read(store, path)
            .required()
            .is_some_and(is_later);
    leads || has_followed() == Some(true) || has_reached_mark
}

#[cfg(test)]
mod tests;

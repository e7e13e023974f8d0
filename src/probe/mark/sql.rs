//! The statements that commit a mark and look for one, and the interpretation of their results. Pure.

use super::Mark;
use crate::probe::conversation::statement::Row;

/// Returns the statement that commits a mark, unless exactly `completed` transactions have ended. It has
/// no row then, or on a standby. See [`Commit`] for the result.
///
/// The count rises with each transaction that had an ID, also if that ID is older than the last mark's.
pub(super) fn commit(completed: u64) -> String {
    format!(
        "SELECT txid_current(), pg_logical_emit_message(true, 'pg-witness', ''::text) - '0/0', \
           left(pg_walfile_name(pg_current_wal_lsn()), 8), completed + 1, \
           set_config('synchronous_commit', 'on', true) \
         FROM (SELECT txid_snapshot_xmax(s) - (SELECT count(*) FROM txid_snapshot_xip(s)) AS completed \
           FROM txid_current_snapshot() s OFFSET 0) transactions \
         WHERE completed <> {completed} AND NOT pg_is_in_recovery()"
    )
}

/// The result of [`commit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Commit {
    pub(super) mark: Mark,
    /// The count of ended transactions until another one ends.
    pub(super) completed: u64,
}

impl Commit {
    pub(super) fn parse(row: &Row) -> Option<Self> {
        let [xid, lsn, timeline, completed, _] = row.as_slice() else {
            return None;
        };
        Some(Self {
            mark: Mark {
                xid: xid.as_deref()?.parse().ok()?,
                lsn: lsn.as_deref()?.parse().ok()?,
                timeline: u64::from_str_radix(timeline.as_deref()?, 16).ok()?,
            },
            completed: completed.as_deref()?.parse().ok()?,
        })
    }
}

/// Returns the query for a [`Reading`] about the transaction `xid`. `txid_status` raises an error for an ID
/// that has not been assigned, and returns null for one that is so old that its state is forgotten.
pub(super) fn read(xid: u64) -> String {
    format!(
        "SELECT CASE WHEN in_recovery THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) \
             ELSE pg_current_wal_flush_lsn() END - '0/0', \
           CASE WHEN in_recovery THEN pg_last_wal_replay_lsn() - '0/0' END, \
           CASE WHEN in_recovery THEN pg_is_wal_replay_paused() \
             OR current_setting('recovery_min_apply_delay', true) <> '0' END, \
           CASE WHEN {xid} < next_xid THEN coalesce(txid_status({xid}), 'committed') END, next_xid \
         FROM pg_is_in_recovery() in_recovery, txid_snapshot_xmax(txid_current_snapshot()) next_xid"
    )
}

/// The state of a server, as a session sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reading {
    /// The end of the WAL that the server is known to have.
    pub(super) position: u64,
    /// The position up to which a standby has replayed.
    pub(super) replayed: Option<u64>,
    /// Whether replay is paused, delayed on purpose, or waits for a reader.
    pub(super) is_replay_held: bool,
    /// Whether the transaction is committed on this server.
    pub(super) is_committed: bool,
    /// The ID after that of the latest transaction that has ended.
    pub(super) next_xid: u64,
}

impl Reading {
    pub(super) fn parse(row: &Row) -> Option<Self> {
        let [position, replayed, is_held, status, next_xid] = row.as_slice() else {
            return None;
        };
        Some(Self {
            position: position.as_deref()?.parse().ok()?,
            replayed: replayed.as_deref().and_then(|it| it.parse().ok()),
            is_replay_held: is_held.as_deref() == Some("t"),
            is_committed: status.as_deref() == Some("committed"),
            next_xid: next_xid.as_deref()?.parse().ok()?,
        })
    }
}

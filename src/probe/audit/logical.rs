//! The statements about logical replication, and the interpretation of their results. Pure.
//!
//! The columns of a slot depend on the server's version, so the statements read each row as JSON.

use std::rc::Rc;

use super::sql::is_true;
use crate::probe::conversation::statement::Row;

/// Returns no row unless the server has logical replication that does not wait for the standby. The row is
/// `true` if the commit guard is turned off. The guard defines its second setting only where it acts.
pub(super) const UNGUARDED: &str = "SELECT is_off FROM \
      (SELECT coalesce(current_setting('pg_witness.commit_guard', true) ~* '^(of|f|n|0)', false)) guard (is_off) \
    WHERE (is_off OR NOT EXISTS (SELECT FROM pg_show_all_settings() \
        WHERE name = 'pg_witness.guards_logical_replication')) \
    AND (EXISTS (SELECT FROM pg_subscription WHERE subenabled) \
      OR EXISTS (SELECT FROM pg_get_replication_slots() s WHERE slot_type = 'logical' \
        AND (to_jsonb(s) @> '{\"failover\": true}' \
          AND current_setting('synchronized_standby_slots', true) <> '') IS NOT TRUE))";

/// The state of a server whose logical replication does not wait for the standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnguardedReplication {
    /// An operator has turned the commit guard off.
    Accepted,
    /// The server has no commit guard, or one that cannot act on logical replication.
    Unaccepted,
}

pub(super) fn unguarded(row: &Row) -> UnguardedReplication {
    if row.iter().any(is_true) {
        UnguardedReplication::Accepted
    } else {
        UnguardedReplication::Unaccepted
    }
}

/// Returns each [`LogicalSlot`].
pub(super) const SLOTS: &str = "SELECT slot_name, slot->>'failover' = 'true', slot->>'synced' = 'true' \
    FROM pg_get_replication_slots() s, to_jsonb(s) slot WHERE slot_type = 'logical' AND NOT temporary \
    AND slot->>'invalidation_reason' IS NULL \
    AND NOT slot @> '{\"wal_status\": \"lost\"}' AND NOT slot @> '{\"conflicting\": true}' \
    ORDER BY 1 LIMIT 256";

/// A logical slot that is neither temporary nor invalidated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogicalSlot {
    /// The slot's name.
    pub name: Rc<str>,
    /// Whether the slot is a failover slot, which PostgreSQL copies to the standby.
    pub is_failover: bool,
    /// Whether PostgreSQL has created the slot as a copy of a failover slot.
    pub is_synced: bool,
}

pub(super) fn slot(row: &Row) -> Option<LogicalSlot> {
    let [name, failover, synced] = row.as_slice() else {
        return None;
    };
    Some(LogicalSlot {
        name: name.clone()?,
        is_failover: is_true(failover),
        is_synced: is_true(synced),
    })
}

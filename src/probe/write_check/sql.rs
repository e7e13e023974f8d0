//! The statements of the write check, and the interpretation of their results. Pure.

use std::rc::Rc;

use crate::probe::ask::session::SHOWS_WAITS;
use crate::probe::conversation::statement::Row;

/// Exceeds `work_mem`, and so writes a temporary file of about 40 kB in the data directory. Returns
/// whether new transactions of all roles are read-only, which only a new session can see. With the low
/// `work_mem`, `pg_settings` would write a second file.
pub(super) const WRITE_FILE: &str = "SET work_mem = '64kB'; SET temp_tablespaces = ''; \
    SELECT count(*) FROM generate_series(1, 3000); RESET work_mem; \
    SELECT NOT pg_is_in_recovery() AND EXISTS (SELECT FROM pg_settings \
    WHERE name = 'default_transaction_read_only' AND setting = 'on' \
    AND source IN ('global', 'configuration file', 'command line'))";

/// Commits as an application would, but durably even with `synchronous_commit = off`. A transaction
/// that has an id but writes no WAL record would not wait for the disk. See [`Commit`] for the result.
pub(super) const COMMIT: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN false ELSE \
    set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'local'), true) \
    IS NOT NULL AND pg_logical_emit_message(true, 'pg-witness', ''::text) IS NOT NULL END, \
    pg_last_wal_receive_lsn()";

/// Returns the same columns as [`COMMIT`], and writes no WAL.
pub(super) const ROLE: &str = "SELECT NOT pg_is_in_recovery(), pg_last_wal_receive_lsn()";

/// Returns the query for a [`Sample`] of the backend `writer`. It returns no row on a standby.
/// `pg_locks` briefly blocks the lock manager, so it is read only if `reads_locks`.
pub(super) fn observe(writer: u32, reads_locks: bool) -> String {
    format!(
        "SELECT a.wait_event_type, a.wait_event, {SHOWS_WAITS}, pg_current_wal_flush_lsn() - '0/0', \
         {reads_locks} AND EXISTS (SELECT FROM pg_locks WHERE NOT granted \
         AND (locktype = 'object' OR relation < 16384)) \
         FROM (SELECT) s LEFT JOIN pg_stat_get_activity({writer}) a ON true \
         WHERE NOT pg_is_in_recovery()"
    )
}

/// Returns `true` if the first column of `row` is true.
pub(super) fn is_true(row: &Row) -> bool {
    row.first().and_then(Option::as_deref) == Some("t")
}

/// The result of [`COMMIT`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Commit {
    Done,
    /// The server is a standby, and has received WAL up to this position.
    Standby(Option<Rc<str>>),
}

impl Commit {
    pub(super) fn parse(row: &Row) -> Self {
        if is_true(row) {
            Self::Done
        } else {
            Self::Standby(row.get(1).cloned().flatten())
        }
    }
}

/// The observer's view of a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sample {
    /// The writer's wait event.
    pub(super) wait: Wait,
    /// Whether the writer's wait events are visible.
    pub(super) shows_waits: bool,
    /// The end of the flushed WAL, in bytes.
    pub(super) flushed: u64,
    /// Whether a session waits for a lock on a catalog or a database, which can block logins.
    pub(super) is_catalog_locked: bool,
}

/// The class of a wait event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wait {
    /// I/O, or a lock that is held during WAL I/O. Has the event's name.
    Disk(Rc<str>),
    Standby,
    /// Any other event, or none.
    Other(Option<Rc<str>>),
}

impl Wait {
    /// Classifies an event. The spelling of the names differs between PostgreSQL releases.
    fn of(class: Option<&str>, event: Option<&str>) -> Self {
        let (Some(class), Some(event)) = (class, event) else {
            return Self::Other(None);
        };
        let name = format!("wait event {class}:{event}").into();
        match class {
            "IO" => Self::Disk(name),
            "LWLock" if event.to_ascii_lowercase().starts_with("wal") => Self::Disk(name),
            "IPC" if event == "SyncRep" => Self::Standby,
            _ => Self::Other(Some(name)),
        }
    }
}

impl Sample {
    /// Parses the result of [`observe`].
    pub(super) fn parse(row: &Row) -> Option<Self> {
        let [class, event, shows_waits, flushed, locked] = row.as_slice() else {
            return None;
        };
        Some(Self {
            wait: Wait::of(class.as_deref(), event.as_deref()),
            flushed: flushed.as_deref()?.parse().ok()?,
            shows_waits: shows_waits.as_deref() == Some("t"),
            is_catalog_locked: locked.as_deref() != Some("f"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_events_of_every_release_are_classified() {
        let class = |class, event| match Wait::of(Some(class), Some(event)) {
            Wait::Disk(_) => "disk",
            Wait::Standby => "standby",
            Wait::Other(_) => "other",
        };
        for event in ["WALWriteLock", "wal_insert", "WALWrite", "WALBufMapping"] {
            assert_eq!(class("LWLock", event), "disk");
        }
        assert_eq!(class("IO", "WalSync"), "disk");
        assert_eq!(class("IPC", "SyncRep"), "standby");
        assert_eq!(class("LWLock", "SyncRep"), "other");
        assert_eq!(class("Lock", "relation"), "other");
        assert_eq!(Wait::of(None, None), Wait::Other(None));
    }
}

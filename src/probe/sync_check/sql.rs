//! The statements of the sync check, and the interpretation of their results. Pure.

use std::rc::Rc;
use std::time::Duration;

use crate::probe::ask::session::{SHOWS_WAITS, WAITS_HIDDEN};
use crate::probe::conversation::statement::Row;

/// Commits a WAL record, and waits for its flush on a synchronous standby if commits wait at all.
pub(super) const COMMIT: &str = "SELECT set_config('synchronous_commit', 'on', true), \
    pg_logical_emit_message(true, 'pg-witness', ''::text)";

/// Returns the query for a [`Sample`] of the backend `writer`. It returns no row on a standby.
///
/// A wait for the standby can be shorter than a round trip, so the server reads the wait event in a loop
/// until it finds that wait, or `window` has passed. Two things keep that loop harmless:
///
/// * It is in the target list, which a standby never evaluates. Its snapshot would delay a promotion.
/// * It avoids `pg_stat_get_activity`, each call of which keeps its memory until the query ends.
pub(super) fn observe(writer: u32, window: Duration) -> String {
    let window_ms = window.as_millis();
    format!(
        "SELECT pg_conf_load_time(), current_setting('synchronous_standby_names') <> '', \
           (SELECT waits FROM ( \
              SELECT pg_stat_get_backend_wait_event(id) = 'SyncRep' \
                AND pg_stat_get_backend_wait_event_type(id) = 'IPC' AS waits \
              FROM (SELECT backend + 0 * generate_series(1, 100000000) AS id) ids OFFSET 0) samples \
            WHERE waits OR clock_timestamp() NOT BETWEEN now() AND now() + '{window_ms} ms' LIMIT 1), \
           {SHOWS_WAITS} \
         FROM (SELECT min(id) AS backend FROM pg_stat_get_backend_idset() id \
           WHERE pg_stat_get_backend_pid(id) = {writer}) writer \
         LEFT JOIN pg_stat_get_activity({writer}) a ON true WHERE NOT pg_is_in_recovery()"
    )
}

/// The configuration that the observer's backend has loaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LoadedConfig {
    /// The time of the last reload, as text.
    pub(super) time: Rc<str>,
    /// Whether `synchronous_standby_names` names a standby.
    pub(super) has_names: bool,
}

/// The observer's view of a primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) config: LoadedConfig,
    /// Whether the writer was seen to wait for a standby.
    pub(super) is_waiting: bool,
}

impl Sample {
    /// Parses the result of [`observe`]. Returns `None` on a standby.
    ///
    /// # Errors
    /// The writer's wait cannot be seen.
    pub(super) fn parse(row: &Row) -> Result<Option<Self>, &'static str> {
        let is_true = |value: &Option<Rc<str>>| value.as_deref() == Some("t");
        match row.as_slice() {
            [] => Ok(None),
            [Some(time), has_names, is_waiting, shows_waits] if is_true(shows_waits) => {
                Ok(Some(Self {
                    config: LoadedConfig {
                        time: time.clone(),
                        has_names: is_true(has_names),
                    },
                    is_waiting: is_true(is_waiting),
                }))
            }
            _ => Err(WAITS_HIDDEN),
        }
    }
}

//! The query of a probe that has logged in, and its result.

use fallible_iterator::FallibleIterator as _;
use postgres_protocol::message::backend::DataRowBody;

use super::{Conversation, ConversationStage};
use crate::probe::Login;

/// The first row proves that queries work, and shows whether this is a standby. The second has the
/// server's settings that affect a failover, except those that the probe's own role or database sets.
/// A third exists if the sessions reach into `reserved_connections`. Without a privilege, parallel and
/// background workers cannot be told from sessions. The last row exists if the database has a tablespace.
///
/// A backend does not notice that its client has left while it waits for a lock. Without the timeout, a
/// locked catalog would therefore cost one connection slot for each probe. A standby rejects the isolation
/// level `serializable`.
const QUERY: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '10s'; \
    SET LOCAL search_path = pg_catalog; SELECT 1, pg_is_in_recovery(); \
    SELECT json_object_agg(name, setting) FROM pg_settings \
    WHERE name IN ('default_transaction_read_only', 'recovery_min_apply_delay', 'synchronous_commit', \
    'synchronous_standby_names', 'wal_sender_timeout', 'max_slot_wal_keep_size', 'max_wal_size', \
    'wal_keep_size', 'reserved_connections', 'shared_buffers') \
    AND source IN ('default', 'configuration file', 'command line'); \
    SELECT WHERE current_setting('reserved_connections', true) <> '0' \
    AND (SELECT count(*) FROM pg_stat_get_backend_idset() id WHERE pg_stat_get_backend_dbid(id) <> 0 \
      AND pg_stat_get_backend_userid(id) <> 0 \
      AND pg_stat_get_backend_pid(id) NOT IN (SELECT pid FROM pg_stat_get_wal_senders())) \
    > current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int \
      - current_setting('reserved_connections', true)::int; \
    SELECT 1 FROM pg_tablespace WHERE oid >= 16384 LIMIT 1";

/// The beginning of [`QUERY`], with settings that last for the session. On a standby, the snapshot of a
/// statement that waits for a lock could block the replay that releases that lock.
const SESSION_QUERY: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; \
    SET default_transaction_isolation = 'read committed'; SET lock_timeout = '10s'; \
    SELECT 1, pg_catalog.pg_is_in_recovery()";

impl Conversation<'_> {
    pub(super) fn query(&self) -> &'static str {
        if self.keeps_session {
            SESSION_QUERY
        } else {
            QUERY
        }
    }

    pub(super) fn on_row(&mut self, row: &DataRowBody) {
        let values: Option<Vec<_>> = row
            .ranges()
            .map(|range| Ok(range.and_then(|range| row.buffer().get(range))))
            .collect()
            .ok();
        if let ConversationStage::Querying(Some(Login::Queried {
            settings,
            used_reserved_slot,
            has_tablespace,
            ..
        })) = &mut self.stage
        {
            match (values.as_deref(), &settings) {
                (Some([json]), None) => {
                    *settings = Some(String::from_utf8_lossy(json.unwrap_or_default()).into());
                    return;
                }
                (Some([]), Some(_)) => {
                    *used_reserved_slot = true;
                    return;
                }
                (Some([_]), Some(_)) => {
                    *has_tablespace = true;
                    return;
                }
                _ => {}
            }
        }
        let in_recovery = match values.as_deref() {
            Some([Some(b"1"), Some(b"t")]) => true,
            Some([Some(b"1"), Some(b"f")]) => false,
            _ => return self.give_up("the probe's query returned an unexpected row"),
        };
        if let ConversationStage::Querying(found @ None) = &mut self.stage {
            *found = Some(Login::Queried {
                in_recovery,
                settings: None,
                used_reserved_slot: false,
                has_tablespace: false,
            });
        } else {
            self.give_up("the server sent an unexpected message");
        }
    }
}

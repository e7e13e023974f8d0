//! The statements of the audit, and the interpretation of their results. Pure.
//!
//! They call the functions behind PostgreSQL's views, because hardening guides revoke the views.

use std::rc::Rc;

use super::archiver::ArchiverSample;
use super::{
    ARCHIVE_GAP_SETTING, AsynchronousSetting, AuditedRole, BACKUP_TIME_SETTING, Inventory,
};
use crate::probe::ServerError;
use crate::probe::conversation::statement::Row;

/// Precedes each statement. On a standby, a snapshot delays a promotion for as long as it is held.
/// Before PostgreSQL 13, a query string keeps the `statement_timeout` with which it began.
pub(super) const PREAMBLE: &str = "SET LOCAL search_path = pg_catalog; \
    SET LOCAL lock_timeout = '1s'; SET LOCAL statement_timeout = '2s'; ";

/// Returns `true` if the server reports the collation version of a database.
pub(super) const HAS_DATABASE_VERSIONS: &str =
    "SELECT current_setting('server_version_num')::int >= 150000";

/// Loads PL/pgSQL's library, and runs none of its code, because the function is strict. The subquery
/// keeps the planner from removing the call. Unlike `DO`, this needs no privilege on the language.
pub(super) const LOAD_LIBRARY: &str = "SELECT plpgsql_validator((SELECT NULL::oid))";

/// Returns the message of an error of PostgreSQL's library loader. The SQLSTATE of such an error depends
/// on a stale `errno`, and the text on the server's language.
pub(super) fn library_error(error: &ServerError) -> Option<Rc<str>> {
    let routine = error.routine.as_deref()?;
    matches!(
        routine,
        "internal_load_library" | "incompatible_module_error"
    )
    .then(|| error.message.clone())
}

/// Returns `true` if the commit guard is turned on, but not loaded. A setting that no module has defined has a
/// value, but no row. That row has an `extra_desc` if each session loads the guard itself, which a role's or a
/// database's own list prevents.
pub(super) const LACKS_COMMIT_GUARD: &str = "SELECT current_setting('pg_witness.commit_guard', true) ~* '^(on|t|y|1)' \
    AND NOT EXISTS (SELECT FROM pg_show_all_settings() WHERE name = 'pg_witness.commit_guard' \
      AND (extra_desc IS NULL OR NOT EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) s \
        WHERE s ~ '^session_preload_libraries=')))";

/// Returns an [`ArchiverSample`], or no row unless the server is a primary that archives.
pub(super) const ARCHIVER: &str = "SELECT concat_ws(' ', archived_count, last_archived_time, stats_reset), \
    pg_walfile_name(pg_current_wal_flush_lsn()), last_archived_wal, bytes, \
    div(pg_current_wal_flush_lsn() - '0/0', bytes), div(redo_lsn - '0/0', bytes), \
    last_failed_time > coalesce(last_archived_time, '-infinity'), \
    checkpoint_time > coalesce(last_archived_time, stats_reset) \
      OR last_archived_time IS NULL AND stats_reset < pg_postmaster_start_time() \
    FROM pg_stat_get_archiver(), pg_control_checkpoint(), \
      pg_size_bytes(current_setting('wal_segment_size')) bytes \
    WHERE NOT pg_is_in_recovery() AND current_setting('archive_mode') <> 'off'";

pub(super) fn archiver(row: &Row) -> Option<ArchiverSample> {
    let [
        progress,
        current_file,
        archived_file,
        bytes,
        current,
        redo,
        failed,
        idle,
    ] = row.as_slice()
    else {
        return None;
    };
    let number = |value: &Option<Rc<str>>| value.as_deref()?.parse::<u64>().ok();
    let (timeline, bytes) = (current_file.as_deref()?.get(..8)?, number(bytes)?);
    Some(ArchiverSample {
        progress: progress.clone()?,
        current: number(current)?,
        redo: number(redo)?,
        last_archived: archived_file
            .as_deref()
            .and_then(|it| segment_number(it, timeline, bytes)),
        has_failed: is_true(failed),
        is_idle_since_checkpoint: is_true(idle),
    })
}

/// Returns the number of the segment in `file`, unless that is of another kind or timeline.
fn segment_number(file: &str, timeline: &str, segment_bytes: u64) -> Option<u64> {
    let (high, low) = file.strip_prefix(timeline)?.split_at_checked(8)?;
    let hex = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
    (hex(high)? << 32)
        .checked_div(segment_bytes)?
        .checked_add(hex(low)?)
}

/// Returns `true` on a standby whose last attempt to archive has failed. The archiver repeats an attempt every
/// minute, so an older failure concerns a file that no longer waits.
pub(super) const STANDBY_ARCHIVER_FAILS: &str = "SELECT pg_is_in_recovery() \
    AND current_setting('archive_mode') = 'always' \
    AND last_failed_time > greatest(last_archived_time, now() - interval '3 min') FROM pg_stat_get_archiver()";

/// Returns the query for the file that `archive-wal` has recorded as missing.
pub(super) fn archive_gap() -> String {
    recorded(ARCHIVE_GAP_SETTING)
}

/// Returns the query for the seconds since the last backup, by the server's own clock.
pub(super) fn backup_age() -> String {
    format!(
        "SELECT greatest(0, extract(epoch FROM now())::bigint - ended::bigint) \
         FROM ({}) backup (ended) WHERE ended ~ '^[0-9]{{1,12}}$'",
        recorded(BACKUP_TIME_SETTING)
    )
}

/// Returns the query for a role setting. Only that of a superuser counts.
fn recorded(setting: &str) -> String {
    format!(
        "SELECT min(split_part(s, '=', 2)) FROM pg_db_role_setting JOIN pg_roles r ON r.oid = setrole, \
         unnest(setconfig) s WHERE rolsuper AND split_part(s, '=', 1) = '{setting}'"
    )
}

/// Returns `true` if the server counts checksum failures.
pub(super) const COUNTS_CHECKSUM_FAILURES: &str =
    "SELECT current_setting('server_version_num')::int >= 120000";

/// Names the first databases with checksum failures. Those of the shared catalogs are counted for OID 0.
pub(super) const CHECKSUM_FAILURES: &str = "SELECT string_agg(name, ', ') FROM (SELECT name \
    FROM (SELECT oid, 'database ' || datname FROM pg_database UNION ALL SELECT 0, 'the shared catalogs') \
      places (oid, name) WHERE pg_stat_get_db_checksum_failures(oid) > 0 ORDER BY 1 LIMIT 3) damaged";

/// Returns each [`AuditedRole`]. Every role can see the user and the application name of all sessions.
pub(super) const ROLES: &str = "WITH sessions AS (SELECT DISTINCT usesysid, application_name, \
      pid IN (SELECT pid FROM pg_stat_get_wal_senders()) AS sends FROM pg_stat_get_activity(NULL)) \
    SELECT rolname, rolvaliduntil < now(), rolcanlogin, rolreplication OR rolsuper, \
      runs_patroni, has_grant, application_name \
    FROM (SELECT *, rolsuper AND oid IN (SELECT usesysid FROM sessions \
        WHERE application_name IN ('Patroni', 'Patroni heartbeat')) AS runs_patroni, \
      NOT rolsuper AND oid IN (SELECT (aclexplode(proacl)).grantee FROM pg_proc \
        WHERE proname = 'pg_read_binary_file' AND pronargs = 4) AS has_grant FROM pg_roles) roles \
    LEFT JOIN sessions ON sends AND usesysid = oid \
    WHERE sends OR runs_patroni OR has_grant OR rolreplication \
      OR rolname IN ('replicator', 'patroni_replication', 'patroni_rewind') ORDER BY 1 LIMIT 256";

pub(super) fn role(row: &Row) -> Option<AuditedRole> {
    let [
        name,
        expired,
        login,
        replication,
        patroni,
        grant,
        streams_to,
    ] = row.as_slice()
    else {
        return None;
    };
    Some(AuditedRole {
        name: name.clone()?,
        is_expired: is_true(expired),
        can_log_in: is_true(login),
        can_replicate: is_true(replication),
        runs_patroni: is_true(patroni),
        has_rewind_grant: is_true(grant),
        streams_to: streams_to.clone(),
    })
}

/// Returns the first [`AsynchronousSetting`]s, each with the number of all. The catalog keeps a value as it
/// was spelled. A role's settings apply only if it logs in, and the checks' own commits have no data.
pub(super) const ASYNCHRONOUS: &str = "SELECT rolname, datname, count(*) OVER () FROM pg_db_role_setting \
    LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase \
    WHERE EXISTS (SELECT FROM unnest(setconfig) s WHERE s ~* '^synchronous_commit=(local|off|false|no|0)$') \
    AND (setrole = 0 OR rolcanlogin AND (rolsuper OR rolname <> session_user)) \
    ORDER BY 1 NULLS FIRST, 2 NULLS FIRST LIMIT 8";

pub(super) fn asynchronous(rows: &[Row]) -> (Vec<AsynchronousSetting>, usize) {
    let setting = |row: &Row| match row.as_slice() {
        [role, database, _] => Some(AsynchronousSetting {
            role: role.clone(),
            database: database.clone(),
        }),
        _ => None,
    };
    let count = || rows.first()?.last()?.as_deref()?.parse().ok();
    (
        rows.iter().filter_map(setting).collect(),
        count().unwrap_or(0),
    )
}

/// Matches the settings that depend on the host or on the server's role, and those of one transaction. A
/// missing commit guard has an alarm of its own.
const MUST_DIFFER: &str = "^(listen_addresses|port|cluster_name|synchronous_standby_names|\
    synchronized_standby_slots|hot_standby_feedback|restore_command|archive_cleanup_command|\
    primary_.*|recovery_(target.*|min_apply_delay|end_command)|.*_(file|dir|directory|directories)|\
    transaction_(isolation|read_only|deferrable)|(plpgsql|pg_witness)[.].*)$";

/// Returns the query for the inventory of the settings that need a restart, or of the others.
/// `reset_val` is not affected by [`PREAMBLE`]. `shared_preload_libraries` is hidden from this role, so
/// the prefixes of the libraries' own settings replace its value.
pub(super) fn settings(need_restart: bool) -> String {
    format!(
        "WITH settings AS (SELECT * FROM pg_show_all_settings() WHERE name !~ '{MUST_DIFFER}' \
           AND context <> 'internal' AND (context = 'postmaster' OR name ~ '[.]') = {need_restart}) \
         SELECT name, hashtext(reset_val) FROM settings WHERE reset_val <> coalesce(boot_val, '') \
           AND source NOT IN ('default', 'override', 'environment variable', 'client') \
         UNION SELECT split_part(name, '.', 1) || '.*', 0 FROM settings WHERE name ~ '[.]' \
         ORDER BY 1 LIMIT 600"
    )
}

/// Lists all available extensions, because a session cannot see which ones other databases use.
pub(super) const EXTENSIONS: &str = "SELECT name, hashtext(coalesce(default_version, '')) \
    FROM pg_available_extensions() ORDER BY 1 LIMIT 600";

/// Returns the query for the inventory of collation versions. One collation represents each provider. A
/// database can use a locale of libc that was installed after `pg_collation` had been filled.
pub(super) fn collations(has_database_versions: bool) -> String {
    let databases = if has_database_versions {
        "UNION SELECT 'c', pg_database_collation_actual_version(min(oid)) FROM pg_database \
         WHERE datlocprovider = 'c' AND datcollversion IS NOT NULL"
    } else {
        ""
    };
    format!(
        "SELECT CASE provider WHEN 'c' THEN 'libc' ELSE 'ICU' END, hashtext(max(version)) \
         FROM (SELECT collprovider, pg_collation_actual_version(min(oid)) FROM pg_collation \
           WHERE collprovider IN ('c', 'i') AND collversion IS NOT NULL GROUP BY 1 {databases}) \
           versions (provider, version) GROUP BY 1"
    )
}

pub(super) fn inventory(rows: &[Row]) -> Inventory {
    let entry = |row: &Row| match row.as_slice() {
        [Some(name), Some(hash)] => Some((name.clone(), hash.parse().ok()?)),
        _ => None,
    };
    rows.iter().filter_map(entry).collect()
}

/// Lists the locales of the databases.
pub(super) const LOCALES: &str =
    "SELECT datcollate FROM pg_database UNION SELECT datctype FROM pg_database ORDER BY 1 LIMIT 16";

/// Returns a statement that fails if the server lacks `locale`, unless that name would need quoting.
pub(super) fn use_locale(locale: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.@".contains(c);
    locale
        .chars()
        .all(is_plain)
        .then(|| format!("SET LOCAL lc_time = '{locale}'"))
}

/// Returns `true` if this error of [`use_locale`] means that the locale is missing.
pub(super) fn is_locale_missing(error: &ServerError) -> bool {
    &*error.sqlstate == "22023"
}

pub(super) fn is_true(value: &Option<Rc<str>>) -> bool {
    value.as_deref() == Some("t")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_segment_of_the_current_timeline_has_a_number() {
        for (file, bytes, expected) in [
            ("00000002000000010000000A", 16 << 20, Some(266)),
            ("00000002000000010000000A", 64 << 20, Some(74)),
            ("00000002000000010000000A", 0, None),
            ("00000001000000010000000A", 16 << 20, None),
            ("00000002000000010000000A.partial", 16 << 20, None),
            ("00000002000000010000000A.00000028.backup", 16 << 20, None),
            ("00000002.history", 16 << 20, None),
        ] {
            assert_eq!(segment_number(file, "00000002", bytes), expected, "{file}");
        }
    }

    #[test]
    fn locale_that_needs_quoting_is_not_tested() {
        assert!(use_locale("sr_RS.UTF-8@latin").is_some());
        assert_eq!(use_locale("it's"), None);
    }
}

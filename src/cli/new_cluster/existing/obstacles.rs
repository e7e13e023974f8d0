//! Decides whether a server can be converted. Each refusal names its remedy. Pure.

use super::facts::Facts;
use super::{REPLICATION_ROLE, REWIND_ROLE};
use crate::cli::new_cluster::os::POSTGRESQL_VERSIONS;
use crate::cli::new_cluster::secrets::WRITE_CHECK_ROLE;
use crate::util::text::shell_word;

/// Patroni cannot override these if `ALTER SYSTEM` has set them.
const MANAGED_SETTINGS: [&str; 4] = [
    "synchronous_standby_names",
    "wal_sender_timeout",
    "wal_keep_size",
    "primary_conninfo",
];

/// Returns the first reason against the conversion.
pub(super) fn first(facts: &Facts, version: u8, config_dir: &str) -> Option<String> {
    against_patroni(facts, version, config_dir)
        .or_else(|| against_restart(facts, config_dir))
        .or_else(|| against_standby(facts))
        .or_else(|| against_wal_disk(facts))
}

/// Returns the reason why Patroni cannot manage this server.
fn against_patroni(facts: &Facts, version: u8, config_dir: &str) -> Option<String> {
    let (oldest, newest) = POSTGRESQL_VERSIONS.into_inner();
    let is_taken = |role: &&str| [REPLICATION_ROLE, REWIND_ROLE, WRITE_CHECK_ROLE].contains(role);
    Some(if version > newest {
        format!("PostgreSQL {version} is newer than this release supports; upgrade pg-witness")
    } else if version < oldest {
        format!(
            "PostgreSQL {version} is not supported; upgrade it to a version from {oldest} to {newest}"
        )
    } else if facts.setting("in_recovery") != "false" {
        "this server is a standby; run the command on the primary".into()
    } else if facts
        .names("file")
        .any(|it| it.ends_with("/postgresql.base.conf"))
    {
        "Patroni already manages this server; see pg-witness help migrating. To replace a lost host, use pg-witness replace-host".into()
    } else if config_dir.is_empty()
        || facts.setting("hba_file") != format!("{config_dir}/pg_hba.conf")
    {
        "Patroni needs postgresql.conf and pg_hba.conf under these names in one directory; correct config_file or hba_file".into()
    } else if !facts.setting("synchronous_standby_names").is_empty() {
        "synchronous_standby_names is set, but Patroni must control it; remove that setting".into()
    } else if let Some(name) = facts.altered().find(|it| MANAGED_SETTINGS.contains(it)) {
        format!(
            "ALTER SYSTEM has set {name}, which Patroni must control; run ALTER SYSTEM RESET {name}"
        )
    } else if let Some(slot) = facts.names("failover_slot").next() {
        format!(
            "the slot {slot} has failover = true, which needs settings that this command does not apply; see pg-witness help converting-a-server-that-has-a-failover-slot"
        )
    } else {
        let role = facts.names("role").find(is_taken)?;
        format!("the role {role} exists, and the cluster needs that name; drop or rename the role")
    })
}

/// Returns the reason why the server would not work after its first restart under Patroni.
fn against_restart(facts: &Facts, config_dir: &str) -> Option<String> {
    let ident_file = format!("{config_dir}/pg_ident.conf");
    Some(if let Some(error) = &facts.configuration_error {
        format!("PostgreSQL would not start again with its present files; correct them: {error}")
    } else if let Some([line, error, _]) = facts.rows("hba_error").next() {
        format!(
            "PostgreSQL would not start again; correct line {line} of pg_hba.conf, or of a file that it includes: {error}"
        )
    } else if let Some(path) = &facts.foreign_file {
        let data_dir = format!("{}/", facts.setting("data_directory"));
        let remedy = if path.starts_with(&data_dir) {
            format!("run chown -R postgres: {}", shell_word(&data_dir))
        } else {
            format!(
                "if only PostgreSQL uses it, run chown postgres: {}",
                shell_word(path)
            )
        };
        format!(
            "Patroni or pg_rewind must be able to change {path}, which does not belong to postgres; {remedy}"
        )
    } else if facts.setting("ident_file") != ident_file {
        format!(
            "Patroni sets ident_file to {ident_file}; move the file there, remove that setting, and restart PostgreSQL"
        )
    } else {
        return None;
    })
}

/// Returns the reason why a server could not start or rejoin as the standby.
fn against_standby(facts: &Facts) -> Option<String> {
    if facts.setting("full_page_writes") == "off" {
        return Some("full_page_writes is off, so this server could not be rewound after a failover; accept the additional WAL, and run ALTER SYSTEM SET full_page_writes = on and SELECT pg_reload_conf()".into());
    }
    if let Some(path) = &facts.protected_file {
        return Some(format!(
            "pg_rewind must be able to read and overwrite {path}; run chmod -R u+rw {}",
            shell_word(&format!("{}/", facts.setting("data_directory")))
        ));
    }
    let path = facts.foreign_link.as_ref()?;
    Some(format!(
        "{path} is a symbolic link, which the standby's copy would lack; name its target in the setting that uses it, reload PostgreSQL, and then run rm {}",
        shell_word(path)
    ))
}

/// Returns the reason why the disk of `pg_wal` does not suit the cluster.
fn against_wal_disk(facts: &Facts) -> Option<String> {
    let is_writable = |path| facts.rows("access").any(|it| it == [path, "-w", ""]);
    if let Some(parent) = facts.wal_parent().filter(|it| !is_writable(*it)) {
        return Some(format!(
            "pg_wal links to a directory in {parent}, where postgres could not create it again for a new copy of the database; \
             stop PostgreSQL, move the WAL into a subdirectory of a directory that belongs to postgres, and correct the link"
        ));
    }
    let needed_mb = (facts.number("max_wal_size")).saturating_sub(facts.number("wal_keep_size"));
    let free_mb = facts.wal_free_mb.filter(|it| *it < needed_mb)?;
    Some(format!(
        "the cluster keeps max_wal_size of WAL for pg_rewind. That takes {needed_mb} MB more, but the disk of pg_wal \
         has {free_mb} MB free; enlarge the disk, or lower max_wal_size"
    ))
}

//! `new-cluster --existing`: what a running server contributes to the cluster's files. Pure, except
//! for `inspect`. The data and the configuration files stay in place. Patroni gets only what it would
//! otherwise override or drop.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use self::facts::Facts;
use self::hba::SecretFile;
use super::address::HostAddress;
use super::secrets::{ClusterSecrets, REWIND_ROLE, WRITE_CHECK_ROLE};
use super::text::only_if;
use crate::host::paths::{GUARD_MODULE, GUARD_SESSION_FILE};
use crate::host::settings::sizing;
use crate::host::value;

mod certificate;
pub(super) mod conversion;
pub(super) mod facts;
pub(super) mod hba;
pub(super) mod inspect;
mod obstacles;
pub(super) mod references;
pub(super) mod report;

/// The role does not have the usual name, which the server may already use.
pub(super) const REPLICATION_ROLE: &str = "patroni_replication";

/// The file in the second server's directory with [`ExistingServer::outside_configuration`].
pub(super) const CONFIGURATION_ARCHIVE: &str = "configuration.tar";

/// The numbers that Patroni sets on the command line: each one's name, the amount that the cluster
/// itself needs, and Patroni's minimum.
const NUMBERS: [(&str, i64, i64); 6] = [
    ("max_connections", 0, 25),
    ("max_locks_per_transaction", 0, 32),
    ("max_prepared_transactions", 0, 0),
    ("max_worker_processes", 0, 2),
    ("max_replication_slots", 3, 4),
    ("max_wal_senders", 3, 3),
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExistingServer {
    pub(super) version: u8,
    pub(super) port: u16,
    pub(super) system_id: i64,
    pub(super) data_dir: String,
    pub(super) config_dir: String,
    pub(super) bin_dir: String,
    /// The directory to which `pg_wal` links.
    pub(super) wal_dir: Option<String>,
    /// `true` if `data_dir` is a symbolic link.
    is_data_linked: bool,
    /// The systemd service that starts PostgreSQL.
    pub(super) unit: Option<String>,
    /// The records of `pg_hba.conf`, each on one line.
    pub(super) pg_hba: Vec<String>,
    /// The secrets to which those records refer.
    pub(super) hba_secrets: Vec<SecretFile>,
    /// The absolute path of `ssl_cert_file`.
    pub(super) certificate_file: String,
    /// The records of `pg_ident.conf`, each on one line.
    pub(super) pg_ident: Vec<String>,
    /// The configuration files and directories outside the data directory.
    pub(super) outside_configuration: BTreeSet<String>,
    /// The further files and directories that the second server needs, each with the operator of `test`
    /// that must hold for `postgres`.
    pub(super) required_paths: BTreeMap<String, String>,
    /// The further files that the configurations of Patroni and pg-witness name, such as callbacks.
    pub(super) cluster_files: BTreeSet<String>,
    /// True if `new-cluster` has sized the server for its host, so that a successor is sized for its own.
    pub(super) is_sized: bool,
    pub(super) tablespaces: BTreeSet<String>,
    pub(super) locales: BTreeSet<String>,
    /// The name, database and plugin of each slot. A physical slot has only a name.
    slots: Vec<[String; 3]>,
    /// The names of the connected replication clients.
    receivers: BTreeSet<String>,
    /// The sessions of applications on this host, each as a role and a database.
    local_sessions: BTreeSet<String>,
    /// The names of the settings that `ALTER SYSTEM` has set.
    altered: BTreeSet<String>,
    /// The name and value of each setting.
    settings: Vec<(String, String)>,
}

impl ExistingServer {
    /// Describes a server, whether or not Patroni already manages it.
    pub(super) fn describe(facts: &Facts) -> Self {
        let config_dir = facts
            .setting("config_file")
            .strip_suffix("/postgresql.conf");
        let config_dir = config_dir.unwrap_or_default();
        let data_dir = facts.setting("data_directory");
        let is_in = |path: &str, directory: &str| Path::new(path).starts_with(directory);
        let included = facts
            .names("file")
            .chain(facts.included.iter().map(String::as_str));
        let outside = included
            .filter(|it| !is_in(it, config_dir) && *it != GUARD_SESSION_FILE)
            .chain([config_dir]);
        let outside =
            BTreeSet::from_iter(outside.filter(|it| !is_in(it, data_dir)).map(String::from));
        let used = facts.rows("access");
        let used = used.filter(|[it, ..]| !is_in(it, data_dir) && !is_in(it, config_dir));
        // Each server's script installs the guard for its own processor.
        let used = used.filter(|[it, ..]| *it != GUARD_MODULE);
        let required_paths =
            BTreeMap::from_iter(used.map(|[path, test, _]| (path.into(), test.into())));
        let names = |kind| BTreeSet::from_iter(facts.names(kind).map(String::from));
        let mut tablespaces = names("tablespace");
        tablespaces.retain(|it| required_paths.contains_key(it));
        Self {
            version: facts.version(),
            wal_dir: facts.wal_dir.clone(),
            is_data_linked: facts.is_data_linked,
            port: facts.setting("port").parse().unwrap_or_default(),
            system_id: facts.number("system_identifier"),
            data_dir: data_dir.into(),
            config_dir: config_dir.into(),
            bin_dir: facts.setting("bindir").into(),
            unit: facts.unit().map(Into::into),
            pg_hba: references::records(&facts.pg_hba),
            hba_secrets: Vec::new(),
            certificate_file: facts.path("ssl_cert_file"),
            pg_ident: references::records(&facts.pg_ident),
            outside_configuration: outside,
            required_paths,
            cluster_files: BTreeSet::new(),
            is_sized: false,
            tablespaces,
            locales: names("locale"),
            slots: facts
                .rows("slot")
                .map(|row| row.map(String::from))
                .collect(),
            receivers: names("receiver"),
            local_sessions: facts.local_sessions.clone(),
            altered: facts.altered().map(String::from).collect(),
            settings: facts
                .rows("setting")
                .map(|[name, value, _]| (name.into(), value.into()))
                .collect(),
        }
    }

    fn setting(&self, name: &str) -> &str {
        let found = self.settings.iter().find(|(it, _)| it == name);
        found.map_or("", |(_, value)| value)
    }

    pub(super) fn number(&self, name: &str) -> i64 {
        self.setting(name).parse().unwrap_or_default()
    }

    /// Returns `true` if a base backup and a rewind copy PostgreSQL's certificate.
    pub(super) fn has_certificate_in_data(&self) -> bool {
        Path::new(&self.certificate_file).starts_with(&self.data_dir)
    }

    /// Returns `true` if commits wait for a synchronous standby, unless a session declines that.
    pub(super) fn commits_wait(&self) -> bool {
        !["off", "local"].contains(&self.setting("synchronous_commit"))
    }

    /// Returns the first directory of the Unix socket.
    pub(super) fn socket(&self) -> &str {
        let mut directories = self.setting("unix_socket_directories").split(',');
        directories.next().unwrap_or_default().trim()
    }

    /// Returns the addresses on which a server listens, which include `own`. The first server keeps
    /// those that it has.
    pub(super) fn listen_addresses(&self, own: &HostAddress, is_first: bool) -> String {
        let current = self.setting("listen_addresses").split(',').map(str::trim);
        let mut addresses = Vec::from_iter(current.filter(|it| !it.is_empty()));
        let own_text = own.to_string();
        if own.is_name()
            || addresses
                .iter()
                .any(|it| ["*", "0.0.0.0", "::"].contains(it))
        {
            return "*".into();
        }
        addresses.retain(|it| is_first || ["localhost", "127.0.0.1", "::1"].contains(it));
        if !addresses.contains(&own_text.as_str()) {
            addresses.push(&own_text);
        }
        addresses.join(",")
    }

    /// Returns the `wal_keep_size` with which `pg_rewind` finds the last common checkpoint.
    pub(super) fn wal_keep_mb(&self) -> i64 {
        sizing::wal_keep_size(self.number("wal_keep_size"), self.number("max_wal_size"))
    }

    /// Returns the server's `max_slot_wal_keep_size`, unless it has no limit.
    pub(super) fn slot_limit_mb(&self) -> Option<i64> {
        Some(self.number("max_slot_wal_keep_size")).filter(|it| *it >= 0)
    }

    /// Returns the values for the settings that Patroni would otherwise reset to its defaults.
    fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = Vec::from_iter(NUMBERS.map(|(name, needed, least)| {
            (
                name,
                self.number(name)
                    .saturating_add(needed)
                    .max(least)
                    .to_string(),
            )
        }));
        let wal_level = self.setting("wal_level").replace("minimal", "replica");
        let timestamps = self.setting("track_commit_timestamp").into();
        parameters.extend([
            ("wal_level", wal_level),
            ("track_commit_timestamp", timestamps),
        ]);
        parameters
    }

    pub(super) fn parameters_yaml(&self) -> String {
        let mut text = String::from("\n        # Patroni would override these in postgresql.conf.");
        for (name, value) in self.parameters() {
            let is_number = value.bytes().all(|it| it.is_ascii_digit());
            let value = if is_number { value } else { yaml_text(&value) };
            text += &format!("\n        {name}: {value}");
        }
        text
    }

    pub(super) fn sockets_yaml(&self) -> String {
        yaml_text(self.setting("unix_socket_directories"))
    }

    /// Returns the line for `stats_temp_directory`, if that is outside the data directory. Debian puts
    /// it under `/run` up to PostgreSQL 14, and Patroni creates it only if its own file names it.
    pub(super) fn statistics_yaml(&self) -> String {
        let directory = self.setting("stats_temp_directory");
        let line = format!("\n    stats_temp_directory: {}", yaml_text(directory));
        only_if(directory.starts_with('/'), &line).into()
    }

    pub(super) fn slots_yaml(&self) -> String {
        let mut text = String::from(only_if(!self.slots.is_empty(), "\n    slots:"));
        for slot in &self.slots {
            let [name, database, plugin] = slot.each_ref().map(|it| yaml_text(it));
            text += &match slot {
                [.., it] if it.is_empty() => format!("\n      {name}: {{type: physical}}"),
                _ => format!(
                    "\n      {name}: {{type: logical, database: {database}, plugin: {plugin}}}"
                ),
            };
        }
        text
    }

    /// Returns the statements that replace Patroni's bootstrap. They can be run again.
    pub(super) fn roles_sql(&self, secrets: &ClusterSecrets) -> String {
        let logins = [
            [
                REPLICATION_ROLE,
                "LOGIN REPLICATION",
                &secrets.replication.verifier,
            ],
            [REWIND_ROLE, "LOGIN", &secrets.rewind.verifier],
            [WRITE_CHECK_ROLE, "LOGIN", &secrets.write_check.verifier],
        ];
        format!(
            "-- Written by pg-witness new-cluster.\n{}\
             GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),\n    \
             pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO {REWIND_ROLE};\n",
            super::roles::sql(&logins, &self.number("wal_sender_timeout").to_string())
        )
    }
}

/// Returns `text` as a double-quoted YAML scalar.
pub(super) fn yaml_text(text: &str) -> String {
    value::flow(&text.into())
}

#[cfg(test)]
pub(super) mod tests;

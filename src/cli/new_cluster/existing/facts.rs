//! The facts that `inspect` has read from a running server. Pure.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use crate::net::tls::{ServerCertificate, TlsError};

/// The query for the whole server.
pub(super) const SERVER_QUERY: &str = include_str!("facts.sql");

/// The query for each database.
pub(super) const DATABASE_QUERY: &str = "SELECT 'extension', extname, '', '' FROM pg_extension \
    UNION SELECT 'library', probin, '', '' FROM pg_proc WHERE oid >= 16384 AND probin <> ''";

/// The rows of the queries, each with its kind and three values, and the findings on the host.
#[derive(Debug, Default)]
pub(in crate::cli::new_cluster) struct Facts {
    rows: Vec<[String; 4]>,
    /// The text of `pg_hba.conf`.
    pub(in crate::cli::new_cluster) pg_hba: String,
    /// The text of `pg_ident.conf`.
    pub(super) pg_ident: String,
    /// The text of the postmaster's `/proc/PID/cgroup`.
    pub(in crate::cli::new_cluster) cgroup: String,
    /// PostgreSQL's complaint about its configuration files, which may have changed since it read them.
    pub(super) configuration_error: Option<String>,
    /// A file or directory that must belong to `postgres`, and does not.
    pub(super) foreign_file: Option<String>,
    /// A file or directory in the data directory that its owner cannot both read and write.
    pub(super) protected_file: Option<String>,
    /// A symbolic link in the data directory, other than `pg_wal` and those of tablespaces.
    pub(super) foreign_link: Option<String>,
    /// The role and database of each session whose client is on this host.
    pub(super) local_sessions: BTreeSet<String>,
    /// The directory to which `pg_wal` links.
    pub(super) wal_dir: Option<String>,
    /// The free space on the disk of `pg_wal`.
    pub(super) wal_free_mb: Option<i64>,
    /// `true` if `data_directory` is a symbolic link.
    pub(super) is_data_linked: bool,
    /// The files and directories that the configuration files include.
    pub(super) included: BTreeSet<String>,
    /// The certificate of a server whose `ssl` is on.
    pub(in crate::cli::new_cluster) certificate: Option<Result<ServerCertificate, TlsError>>,
}

impl Facts {
    /// Adds the output of psql, in which a NUL ends each value.
    pub(in crate::cli::new_cluster) fn add(&mut self, output: &str) {
        let values = Vec::from_iter(output.split('\0'));
        let (rows, _) = values.as_chunks();
        self.rows
            .extend(rows.iter().map(|row| row.map(String::from)));
    }

    /// Returns the values of each row with this `kind`.
    pub(super) fn rows(&self, kind: &str) -> impl Iterator<Item = [&str; 3]> {
        let rows = self.rows.iter().filter(move |[it, ..]| it == kind);
        rows.map(|[_, values @ ..]| values.each_ref().map(String::as_str))
    }

    /// Returns the first value of each row with this `kind`, unless it is empty.
    pub(super) fn names(&self, kind: &str) -> impl Iterator<Item = &str> {
        let names = self.rows(kind).map(|[name, ..]| name);
        names.filter(|it| !it.is_empty())
    }

    /// Returns the names of the settings that `ALTER SYSTEM` has set.
    pub(super) fn altered(&self) -> impl Iterator<Item = &str> {
        let rows = self
            .rows("file")
            .filter(|[file, ..]| file.ends_with("/postgresql.auto.conf"));
        rows.map(|[_, name, _]| name)
    }

    /// Returns an empty text for a setting that this version lacks.
    pub(super) fn setting(&self, name: &str) -> &str {
        let found = self.rows("setting").find(|[it, ..]| *it == name);
        found.map_or("", |[_, value, _]| value)
    }

    pub(super) fn number(&self, name: &str) -> i64 {
        self.setting(name).parse().unwrap_or_default()
    }

    /// Returns the major version.
    pub(super) fn version(&self) -> u8 {
        u8::try_from(self.number("server_version_num") / 10_000).unwrap_or_default()
    }

    /// Returns the file in a setting, which can be relative to the data directory.
    pub(super) fn path(&self, name: &str) -> String {
        let neighbour = Path::new(self.setting("data_directory")).join("PG_VERSION");
        beside(&neighbour, self.setting(name)).display().to_string()
    }

    /// Returns the directory in which Patroni deletes and creates a separate `pg_wal`.
    pub(super) fn wal_parent(&self) -> Option<&str> {
        Path::new(self.wal_dir.as_ref()?).parent()?.to_str()
    }

    /// Returns the systemd service that runs the postmaster.
    pub(super) fn unit(&self) -> Option<&str> {
        let paths = self
            .cgroup
            .lines()
            .filter(|it| it.contains("/system.slice/"));
        let mut names = paths.filter_map(|it| it.rsplit('/').next());
        names.find(|it| it.starts_with("postgres") && it.ends_with(".service"))
    }
}

/// Resolves a path that is relative to the directory of `file`.
pub(super) fn beside(file: &Path, relative: &str) -> PathBuf {
    let mut path = file.with_file_name("");
    for component in Path::new(relative).components() {
        match component {
            Component::ParentDir => drop(path.pop()),
            Component::CurDir => {}
            other => path.push(other),
        }
    }
    path
}

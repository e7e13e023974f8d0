//! The settings of Patroni's file in each stage. Pure.
//!
//! No stage rewrites a key that is in use, because two files cannot be replaced atomically. It names other files
//! instead, which also makes the REST API read its `cafile` again.

use super::progress::Stage;
use crate::config::ConfigError;
use crate::host::Document;

/// The paths of a certificate and of its private key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pair {
    pub(super) certificate: &'static str,
    pub(super) key: &'static str,
}

pub(super) const CURRENT: Pair = Pair {
    certificate: "/etc/patroni/cluster.crt",
    key: "/etc/patroni/cluster.key",
};

pub(super) const NEXT: Pair = Pair {
    certificate: "/etc/patroni/next.crt",
    key: "/etc/patroni/next.key",
};

/// The certificates of both pairs.
pub(super) const BOTH: &str = "/etc/patroni/both.crt";

/// The keys that name a certificate and its private key.
const CTL: [&str; 2] = ["ctl.certfile", "ctl.keyfile"];
const REST_API: [&str; 2] = ["restapi.certfile", "restapi.keyfile"];
const POSTGRESQL: [&str; 2] = [
    "postgresql.parameters.ssl_cert_file",
    "postgresql.parameters.ssl_key_file",
];

pub(super) const REPLICATION: &str = "postgresql.authentication.replication";
const LOGINS: [&str; 3] = [
    REPLICATION,
    "postgresql.authentication.rewind",
    "postgresql.authentication.superuser",
];

/// Returns `true` if `key` names a certificate of the cluster's key pairs.
pub(super) fn is_ours(file: &Document, key: &str) -> bool {
    let path = file.text(key).unwrap_or_default();
    [CURRENT.certificate, NEXT.certificate, BOTH].contains(&path)
}

pub(super) fn postgresql_has_key(file: &Document) -> bool {
    is_ours(file, POSTGRESQL[0])
}

/// Returns `true` if a configuration needs a file that exists only during a change.
pub(super) fn names_interim_file(text: &str) -> bool {
    text.contains(BOTH) || text.contains(NEXT.key)
}

/// Returns `true` if PostgreSQL reads such a file with this `postgresql.conf`. A promoted server keeps its last
/// `primary_conninfo` through every reload, and Patroni replaces that setting before it is used again.
pub(super) fn postgresql_needs_interim_file(text: &str, is_standby: bool) -> bool {
    let is_used = |line: &&str| is_standby || !line.starts_with("primary_conninfo");
    text.lines().filter(is_used).any(names_interim_file)
}

/// Returns the reason why this file cannot get the key.
pub(super) fn obstacle(file: &Document) -> Option<&'static str> {
    let sockets = [
        "postgresql.use_unix_socket",
        "postgresql.use_unix_socket_repl",
    ];
    (!sockets.iter().all(|it| file.is_true(it))).then_some(
        "set use_unix_socket and use_unix_socket_repl in the section postgresql, as new-cluster does",
    )
}

/// Returns the file for a stage. It changes only the settings that name the cluster's key pair.
pub(super) fn at(stage: Stage, file: &Document) -> Result<Document, ConfigError> {
    match stage {
        Stage::Accepts => named(file, None, BOTH),
        Stage::Presents => named(file, Some(NEXT), BOTH),
        Stage::Requires => named(file, Some(CURRENT), CURRENT.certificate),
    }
}

/// Returns a file with which `patronictl` tries a stage, before [`CURRENT`] is replaced.
pub(super) fn trial(stage: Stage, file: &Document) -> Result<Document, ConfigError> {
    match stage {
        Stage::Requires => named(file, Some(NEXT), NEXT.certificate),
        _ => at(stage, file),
    }
}

/// Without `presented`, each port keeps its certificate.
fn named(old: &Document, presented: Option<Pair>, trusted: &str) -> Result<Document, ConfigError> {
    let mut file = old.clone();
    for keys in [CTL, REST_API, POSTGRESQL] {
        if let Some(pair) = presented.filter(|_| is_ours(&file, keys[0])) {
            present(&mut file, keys, pair)?;
        }
    }
    let roots = LOGINS.map(|it| format!("{it}.sslrootcert"));
    for key in roots
        .iter()
        .map(String::as_str)
        .chain(["ctl.cacert", "restapi.cafile"])
    {
        if is_ours(&file, key) {
            file.set(key, trusted)?;
        }
    }
    Ok(file)
}

fn present(
    file: &mut Document,
    [certificate, key]: [&str; 2],
    pair: Pair,
) -> Result<(), ConfigError> {
    file.set(key, pair.key)?;
    file.set(certificate, pair.certificate)
}

/// Returns the file with which PostgreSQL begins to present the next key.
pub(super) fn with_postgresql_key(file: &Document) -> Result<Document, ConfigError> {
    let mut file = file.clone();
    present(&mut file, POSTGRESQL, NEXT)?;
    Ok(file)
}

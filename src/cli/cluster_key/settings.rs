//! The settings of Patroni's file in each stage. Pure.
//!
//! No stage rewrites a key that is in use, because two files cannot be replaced atomically. It names other files
//! instead, which also makes the REST API read its `cafile` again.

use super::progress::Stage;
use crate::config::{ConfigError, Document};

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

/// How a client checks PostgreSQL's certificate, in libpq's terms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verification {
    pub(super) sslmode: &'static str,
    pub(super) sslrootcert: Option<String>,
}

impl Verification {
    pub(super) fn pinned(certificate: &str) -> Self {
        Self {
            sslmode: "verify-ca",
            sslrootcert: Some(certificate.into()),
        }
    }

    /// Sets both keys in `section`, unless the operator has chosen a verification there.
    pub(super) fn add_to(&self, file: &mut Document, section: &str) -> Result<(), ConfigError> {
        if !file.has(section) || verifies(file, section) {
            return Ok(());
        }
        if let Some(path) = &self.sslrootcert {
            file.set(&format!("{section}.sslrootcert"), &format!("{path:?}"))?;
        }
        file.set(&format!("{section}.sslmode"), self.sslmode)
    }
}

/// Returns `true` if the login in `section` checks the server's certificate.
pub(super) fn verifies(file: &Document, section: &str) -> bool {
    let sslmode = file.text(&format!("{section}.sslmode"));
    file.has(&format!("{section}.sslrootcert"))
        || sslmode.is_some_and(|it| it.starts_with("verify"))
}

/// Returns `true` if `key` names a certificate of the cluster's key pairs.
pub(super) fn is_ours(file: &Document, key: &str) -> bool {
    let path = file.text(key).unwrap_or_default();
    [CURRENT.certificate, NEXT.certificate, BOTH].contains(&path)
}

/// Returns `true` if the operator has set up client certificates for the REST API, which then stays as it is.
pub(super) fn has_own_rest_api(file: &Document) -> bool {
    let is_own = |key: &&str| file.has(key) && !is_ours(file, key);
    ["ctl.certfile", "restapi.cafile"].iter().any(is_own)
}

pub(super) fn changes_protocol(file: &Document) -> bool {
    !file.has("restapi.certfile") && !has_own_rest_api(file)
}

pub(super) fn postgresql_has_key(file: &Document) -> bool {
    is_ours(file, POSTGRESQL[0])
}

/// Returns `true` if a configuration needs a file that exists only during a change.
pub(super) fn names_interim_file(text: &str) -> bool {
    text.contains(BOTH) || text.contains(NEXT.key)
}

/// Returns the reason why this file cannot get the key.
pub(super) fn obstacle(file: &Document) -> Option<&'static str> {
    let sockets = [
        "postgresql.use_unix_socket",
        "postgresql.use_unix_socket_repl",
    ];
    let has_own_certificate = file.has("restapi.certfile") && !is_ours(file, "restapi.certfile");
    if !sockets.iter().all(|it| file.is_true(it)) {
        Some(
            "set use_unix_socket and use_unix_socket_repl in the section postgresql, as new-cluster does",
        )
    } else if has_own_certificate && !file.has("ctl.cacert") && !has_own_rest_api(file) {
        Some("set ctl.cacert to the issuer of restapi.certfile")
    } else {
        None
    }
}

/// Returns the file for a stage, without the changes of [`with_postgresql_key`] and [`with_verification`].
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
    if !has_own_rest_api(old) {
        if !old.has("ctl.cacert") || changes_protocol(old) {
            file.set("ctl.insecure", "true")?;
            file.set("ctl.cacert", trusted)?;
        }
        if !old.has(CTL[0]) {
            present(&mut file, CTL, NEXT)?;
        }
        if presented.is_some() && !old.has("restapi.cafile") {
            file.set("restapi.verify_client", "optional")?;
            file.set("restapi.cafile", trusted)?;
        }
        if presented.is_some() && changes_protocol(old) {
            present(&mut file, REST_API, NEXT)?;
        }
    }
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
    file.set("postgresql.parameters.ssl", "\"on\"")?;
    Ok(file)
}

pub(super) fn with_verification(
    file: &Document,
    verification: &Verification,
) -> Result<Document, ConfigError> {
    let mut file = file.clone();
    for login in LOGINS {
        verification.add_to(&mut file, login)?;
    }
    Ok(file)
}

//! Decides which certificate a converted server presents, and how the other server verifies it. Pure.
//!
//! An operator's own certificate stays, because clients may verify it. It is never pinned, because its
//! renewal would then stop replication. Any other server gets the generated certificate, unless that
//! would change which clients can log in.

use std::path::Path;

use super::facts::Facts;
use crate::cli::new_cluster::host::NewHost;
use crate::cli::new_cluster::tls::{OwnCertificate, can_match_names};
use crate::net::tls::{Issuer, ServerCertificate};

/// The certificates that Debian and a `new-cluster` before version 0.10.0 create for each host.
const PLACEHOLDERS: [&str; 2] = [
    "/etc/ssl/certs/ssl-cert-snakeoil.pem",
    "/etc/patroni/self-signed.crt",
];

/// PostgreSQL reads the files in these settings only while `ssl` is on.
const DORMANT_SETTINGS: [&str; 4] = [
    "ssl_ca_file",
    "ssl_crl_file",
    "ssl_crl_dir",
    "ssl_dh_params_file",
];

/// OpenSSL's names of the groups in which pg-witness can exchange a key.
const GROUPS: [&str; 6] = [
    "prime256v1",
    "secp256r1",
    "p-256",
    "secp384r1",
    "p-384",
    "x25519",
];

/// The settings that name the key pair.
pub(super) const PAIR_SETTINGS: [&str; 2] = ["ssl_cert_file", "ssl_key_file"];

/// Returns the operator's own certificate, or `None` for a server that gets the generated one. An error
/// has the obstacle and its remedy.
pub(super) fn choose(
    facts: &Facts,
    servers: &[NewHost; 2],
) -> Result<Option<OwnCertificate>, String> {
    against_handshake(facts).map_or(Ok(()), Err)?;
    let file = facts.path("ssl_cert_file");
    let obstacle = match &facts.certificate {
        None => against_turning_on(facts).or_else(|| against_replacing(facts)),
        Some(Err(why)) => Some(format!(
            "PostgreSQL would not start again with its ssl_cert_file: {why}"
        )),
        Some(Ok(it)) if PLACEHOLDERS.contains(&&*file) && it.is_self_signed => {
            against_replacing(facts)
        }
        Some(Ok(ServerCertificate {
            unsupported_key: Some(why),
            ..
        })) => Some(format!(
            "the checks could not connect to PostgreSQL, because in {file}, {why}"
        )),
        Some(Ok(it)) => {
            let issuer = issuer(it, facts, servers);
            return Ok(Some(issuer.map_or_else(
                OwnCertificate::Unverified,
                OwnCertificate::Verified,
            )));
        }
    };
    obstacle.map_or(Ok(None), Err)
}

/// Returns the CA with which the servers can verify each other, or the reason why they cannot.
fn issuer(
    certificate: &ServerCertificate,
    facts: &Facts,
    servers: &[NewHost; 2],
) -> Result<Issuer, String> {
    let [first, second] = servers.each_ref().map(|it| &it.address);
    let names = |host: String| certificate.named_hosts.contains(&host);
    if certificate.is_self_signed {
        Err("it is self-signed".into())
    } else if !names(first.to_string()) {
        Err(format!("it does not name {first}"))
    } else if Path::new(&facts.path("ssl_cert_file")).starts_with(facts.setting("data_directory"))
        && !names(second.to_string())
    {
        Err(format!(
            "it is in the data directory, which the standby copies, and does not name {second}"
        ))
    } else if !can_match_names(facts.version(), servers) {
        Err(format!(
            "the libpq of PostgreSQL {} cannot match an IP address",
            facts.version()
        ))
    } else {
        let unknown = || {
            Err("its root CA is neither among the system's, nor in ssl_ca_file, nor in a file beside it".into())
        };
        certificate.issuer.clone().unwrap_or_else(unknown)
    }
}

/// Returns the reason why the checks could not complete a TLS handshake with this server.
fn against_handshake(facts: &Facts) -> Option<String> {
    let is_excluding = |name: &&str| {
        let groups = facts.setting(name).to_lowercase();
        let mut each = groups.split(|c: char| !c.is_alphanumeric() && c != '-');
        !groups.is_empty() && !each.any(|it| GROUPS.contains(&it))
    };
    let is_old = matches!(
        facts.setting("ssl_max_protocol_version"),
        "TLSv1" | "TLSv1.1"
    );
    let (name, value) = match ["ssl_ecdh_curve", "ssl_groups"]
        .into_iter()
        .find(is_excluding)
    {
        Some(name) => (name, "secp384r1"),
        None => is_old.then_some(("ssl_max_protocol_version", "TLSv1.3"))?,
    };
    Some(format!(
        "the checks could not connect to PostgreSQL with its {name}; set that to {value}, and reload PostgreSQL"
    ))
}

/// Returns the reason why `ssl = on` would admit other clients than now, or would not work.
fn against_turning_on(facts: &Facts) -> Option<String> {
    const NEED: &str = "the cluster needs ssl = on";
    let is_set = |name: &&str| !facts.setting(name).is_empty();
    Some(if facts.setting("ssl_library").is_empty() {
        format!(
            "{NEED}, but this PostgreSQL was built without TLS; install your distribution's build"
        )
    } else if let Some([kind, place, record]) = facts.rows("tls_record").next() {
        let (effect, remedy) = if kind == "hostssl" {
            ("activate a dormant record", "remove the record")
        } else {
            (
                "let most clients bypass a record",
                "change hostnossl to host",
            )
        };
        format!(
            "{NEED}, which would {effect} in {place}: {record}. To keep the present access, {remedy}. Otherwise turn ssl on yourself first"
        )
    } else if facts.altered().any(|it| it == "ssl") {
        format!("{NEED}, but ALTER SYSTEM has set it; run ALTER SYSTEM RESET ssl")
    } else {
        let name = DORMANT_SETTINGS.into_iter().find(is_set)?;
        format!(
            "{NEED}, which would activate {name}; remove that setting and reload PostgreSQL, or turn ssl on yourself first"
        )
    })
}

/// Returns the reason why the generated certificate would not take effect, or would lock out clients.
fn against_replacing(facts: &Facts) -> Option<String> {
    if let Some(name) = facts.altered().find(|it| PAIR_SETTINGS.contains(it)) {
        return Some(format!(
            "ALTER SYSTEM has set {name}, which would override the cluster's certificate; move the setting into postgresql.conf, and run ALTER SYSTEM RESET {name}"
        ));
    }
    let ciphers = facts.setting("ssl_ciphers").split([':', ',', ' ']);
    let mut enabled = ciphers
        .filter(|it| it.starts_with(char::is_alphanumeric))
        .peekable();
    let needs_rsa = enabled.peek().is_some() && enabled.all(|it| it.contains("RSA"));
    needs_rsa.then(|| "ssl_ciphers permits only RSA, but the cluster's certificate needs ECDSA; add ECDHE-ECDSA-AES256-GCM-SHA384 to that setting, and reload PostgreSQL".into())
}

//! Finds the CA with which a client can verify a server's certificate, also after its renewal.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::cause::explain;
use super::chain::Chain;
use super::trust::{TrustStore, parse_all, system_bundle};
use super::usage::CertificateUse;
use super::x509::X509;
use super::{algorithms, names, pem, unsupported};
use crate::net::tls::{Issuer, ServerCertificate, TlsError};

/// The length of a line in PEM format.
const PEM_COLUMNS: usize = 64;

/// Examines the certificate `file` of a server. Its CA can be in that file, among the system's, or in
/// one of `ca_files`. It blocks.
///
/// # Errors
/// The file is unusable.
pub fn examine(
    file: &Path,
    ca_files: &[PathBuf],
    hosts: &[String],
) -> Result<ServerCertificate, TlsError> {
    let sent = pem::certificates(file)?;
    let damaged = || explain(&CertificateError::BadEncoding.into());
    let (leaf, intermediates) = sent.split_first().ok_or_else(damaged)?;
    let parsed = X509::parse(leaf).ok_or_else(damaged)?;
    let now = UnixTime::now();
    let verify = |mut trusted: Vec<CertificateDer<'static>>| {
        trusted.retain(|it| it != leaf);
        let usage = CertificateUse::Server(None);
        match TrustStore::of(file, trusted).check(leaf, intermediates, usage, now) {
            Ok((_, objection)) => objection.map_or(Ok(()), Err),
            Err(error) => Err(explain(&error.into()).to_string()),
        }
    };
    let read = |file: &Path| pem::certificates(file).unwrap_or_default();
    let issuer = if let Some(bundle) = system_bundle().filter(|it| verify(read(it)).is_ok()) {
        Some(Ok(Issuer::Bundle(bundle.display().to_string())))
    } else {
        let mut candidates = intermediates.to_vec();
        candidates.extend(ca_files.iter().flat_map(|it| read(it)));
        let chain = up_to_root(&parsed, &candidates, now);
        chain.map(|it| verify(it.clone()).map(|()| Issuer::Pem(it.iter().map(to_pem).collect())))
    };
    let named = hosts.iter().filter(|it| names::names_host(&parsed, it));
    Ok(ServerCertificate {
        is_self_signed: parsed.is_self_issued(),
        unsupported_key: unsupported::key(&parsed, algorithms()).map(|it| it.0),
        named_hosts: named.cloned().collect(),
        issuer,
    })
}

/// Returns the issuers of `leaf`, if they end with a root, as libpq requires.
fn up_to_root(
    leaf: &X509<'_>,
    candidates: &[CertificateDer<'static>],
    now: UnixTime,
) -> Option<Vec<CertificateDer<'static>>> {
    let parsed = parse_all(candidates);
    let chain = Chain::build(leaf, &[], &parsed, now.as_secs(), algorithms());
    let issuers = chain.certificates.get(1..)?;
    issuers.last().filter(|it| it.is_self_issued())?;
    let encoded = |issuer: &&X509<'_>| {
        let is_it = |it: &&CertificateDer<'_>| X509::parse(it).is_some_and(|it| it.is(issuer));
        candidates.iter().find(is_it).cloned()
    };
    issuers.iter().map(encoded).collect()
}

fn to_pem(certificate: &CertificateDer<'_>) -> String {
    let lines = certificate.chunks(PEM_COLUMNS / 4 * 3);
    let lines = String::from_iter(lines.map(|it| BASE64.encode(it) + "\n"));
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::tls::testing::TestPki;

    #[test]
    #[ignore = "needs the openssl command"]
    fn issuer_is_the_chain_up_to_its_root_and_never_the_certificate_itself() {
        let pki = TestPki::new();
        pki.self_signed("other", "other");
        pki.issue("middle", "root", "middle", "basicConstraints=CA:TRUE");
        pki.issue("leaf", "middle", "leaf", "subjectAltName=DNS:a");
        pki.run("cat leaf.crt middle.crt > full.crt; for it in middle root; do openssl x509 -in $it.crt; done > issuers.crt");
        let examined = |name: &str, ca_files: &[&str]| {
            let ca_files = Vec::from_iter(ca_files.iter().map(|it| pki.path(it)));
            examine(&pki.path(name), &ca_files, &["a".into(), "b".into()]).unwrap()
        };
        let issuers = std::fs::read_to_string(pki.path("issuers.crt")).unwrap();
        let found = examined(
            "full.crt",
            &["other.crt", "leaf.crt", "leaf.key", "root.crt"],
        );
        assert_eq!(found.issuer, Some(Ok(Issuer::Pem(issuers))));
        assert_eq!(found.named_hosts, ["a"]);
        assert_eq!(
            examined("full.crt", &["other.crt", "full.crt"]).issuer,
            None
        );
        let own = examined("other.crt", &["other.crt"]);
        assert!(own.is_self_signed && own.issuer.is_none());
    }
}

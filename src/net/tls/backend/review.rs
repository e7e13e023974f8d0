//! Finds problems in files that load without an error, before a peer meets them.

use std::path::Path;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier as _;

use super::cause::explain;
use super::chain::Chain;
use super::trust::{TrustStore, parse_all};
use super::verifier::ClientVerifier;
use super::wording::{date, named};
use super::x509::X509;
use super::{algorithms, pem, unsupported};
use crate::net::tls::{TlsError, TlsFinding, TlsServerFiles};

/// A file with more certificates is a public bundle, most of whose CAs are irrelevant.
const PRIVATE_CAS_MAX: usize = 16;

/// Reviews a CA file. `own` is the certificate file of a server that verifies clients with it.
pub fn review_ca_file(file: &Path, own: Option<&Path>) -> Vec<TlsFinding> {
    let encoded = pem::certificates(file).unwrap_or_default();
    if encoded.len() > PRIVATE_CAS_MAX {
        return Vec::new();
    }
    let (cas, now) = (parse_all(&encoded), UnixTime::now().as_secs());
    let is_fatal = cas
        .iter()
        .all(|it| unsupported::key(it, algorithms()).is_some());
    let mut problems: Vec<_> = cas.iter().filter_map(|it| problem(it, &cas, now)).collect();
    if problems.is_empty() {
        problems.extend(own.and_then(|own| problem_of_sibling(own, &cas, now)));
    }
    let finding = |why| TlsFinding {
        is_fatal,
        text: format!("{}: {why}", file.display()),
    };
    problems.into_iter().map(finding).collect()
}

fn problem(ca: &X509<'_>, all: &[X509<'_>], now: u64) -> Option<String> {
    let is_current = |it: &X509<'_>| it.has_identity_of(ca) && it.not_after >= now;
    if let Some(diagnosis) = unsupported::key(ca, algorithms()) {
        Some(diagnosis.0)
    } else if !all.iter().any(is_current) {
        let (name, end) = (named(ca), date(ca.not_after));
        Some(format!("{name} expired on {end}; renew or remove it"))
    } else if ca.is_ca && ca.is_self_issued() && unsupported::uses_ecdsa_sha512(ca) {
        Some(format!(
            "{} is signed using ECDSA with SHA-512; pg-witness accepts the certificates of this CA \
             only if they use SHA-256 or SHA-384",
            named(ca)
        ))
    } else {
        None
    }
}

/// If the clients' CA has issued the server's certificate, theirs probably have the same properties.
fn problem_of_sibling(own: &Path, cas: &[X509<'_>], now: u64) -> Option<String> {
    let encoded = pem::certificates(own).ok()?;
    let sent = parse_all(&encoded);
    let leaf = sent.iter().find(|it| !it.is_ca)?;
    let mut chain = Chain::build(leaf, &sent, cas, now, algorithms());
    let issuance = unsupported::issuance(&chain, algorithms());
    chain.certificates.truncate(chain.anchor?);
    let is_critical = |it: &&X509<'_>| !it.other_critical.is_empty();
    let has_critical = chain.certificates.iter().any(is_critical);
    let diagnosis = issuance.or_else(|| unsupported::extension(&chain).filter(|_| has_critical))?;
    Some(format!(
        "a client certificate like {} would be rejected: {diagnosis}",
        own.display()
    ))
}

/// Verifies the certificate file of a client as a server with `files` would.
pub fn check_client_certificate(files: &TlsServerFiles, client: &Path) -> Result<(), TlsError> {
    let (Some(ca_file), sent) = (&files.client_ca_file, pem::certificates(client)?) else {
        return Ok(());
    };
    let own = pem::key_pair(&files.identity)?.cert;
    let verifier = ClientVerifier::new(TrustStore::read(ca_file)?.into(), &own);
    let verify = || {
        let (leaf, intermediates) = sent.split_first().ok_or(CertificateError::BadEncoding)?;
        verifier.verify_client_cert(leaf, intermediates, UnixTime::now())
    };
    verify().map(drop).map_err(|error| explain(&error))
}

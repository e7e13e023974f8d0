//! TLS by rustls and ring.
//!
//! * `pem`: reads files; `x509`: reads the fields of a certificate;
//! * `trust`: verifies a certificate for a `usage`; `legacy`: verifies those that only OpenSSL accepts;
//! * `names`: matches host names; `verifier`: connects `trust` to rustls;
//! * `chain`: orders certificates for reports; `review`: finds problems in CA files;
//! * `issuer`: finds the CA of a server's certificate file;
//! * `peer`: describes a peer's certificate for the expiry warnings;
//! * `cause`, `unsupported` and `wording`: explain rejections;
//! * `openssl` and `warnings`: report accepted chains that OpenSSL would reject;
//! * `session`: handshakes and records; `fuzzing`: the entry point of the fuzz target.

mod cause;
mod chain;
#[cfg(feature = "test-hooks")]
mod fuzzing;
mod issuer;
mod legacy;
mod names;
mod openssl;
mod peer;
mod pem;
mod review;
mod session;
#[cfg(test)]
mod tests;
mod trust;
mod unsupported;
mod usage;
mod verifier;
mod warnings;
mod wording;
mod x509;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[cfg(feature = "test-hooks")]
pub use fuzzing::check_certificates;
pub use issuer::examine;
pub use pem::fingerprint;
pub use review::{check_client_certificate, review_ca_file};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};
pub use session::TlsSession;
pub use warnings::{clear_peer_warnings, peer_warnings};

use self::chain::Chain;
use self::trust::{TrustStore, parse_all};
use self::verifier::{ClientVerifier, PresentedCertificate, ServerVerifier};
use self::x509::X509;
use super::{
    CertificateCheck, CertificateExpiry, PeerCertificate, TlsClient, TlsError, TlsServerFiles,
};

/// Returns ring's algorithms.
#[allow(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but no other provider fits our targets"
)]
fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns the algorithms with which signatures are verified.
fn algorithms() -> &'static [&'static dyn SignatureVerificationAlgorithm] {
    provider().signature_verification_algorithms.all
}

/// Reads the files of a client.
pub fn check_client(client: &TlsClient) -> Result<(), TlsError> {
    client_config(client, Arc::default()).map(drop)
}

fn client_config(
    client: &TlsClient,
    presented: Arc<PresentedCertificate>,
) -> Result<ClientConfig, TlsError> {
    let trusted = match (client.check, &client.ca_file) {
        (CertificateCheck::None, _) => None,
        (_, Some(file)) => Some(TrustStore::read(file)?),
        (_, None) => Some(TrustStore::system()?),
    };
    let verifier = ServerVerifier {
        trusted,
        checks_name: client.check == CertificateCheck::Full,
        presented,
    };
    let builder = ClientConfig::builder_with_provider(provider().into())
        .with_safe_default_protocol_versions()
        .map_err(|error| cause::explain(&error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match &client.identity {
        Some(files) => {
            let pair = SingleCertAndKey::from(pem::key_pair(files)?);
            builder.with_client_cert_resolver(Arc::new(pair))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// The loaded files of a server.
#[derive(Clone)]
pub struct ServerIdentity {
    config: Arc<ServerConfig>,
    expiries: Arc<[CertificateExpiry]>,
    client_cas: Option<Arc<TrustStore>>,
    client_verifier: Option<Arc<ClientVerifier>>,
    certificate: Option<Arc<PeerCertificate>>,
}

impl ServerIdentity {
    /// Reads the files. It blocks.
    pub fn load(files: &TlsServerFiles) -> Result<Self, TlsError> {
        let pair = pem::key_pair(&files.identity)?;
        let own = pair.cert.get(..1).unwrap_or_default();
        let mut expiries = vec![chain_expiry(&files.identity.cert_file, &pair.cert)];
        let builder = ServerConfig::builder_with_provider(provider().into())
            .with_safe_default_protocol_versions()
            .map_err(|error| cause::explain(&error))?;
        let certificate = pair
            .cert
            .split_first()
            .and_then(|(own, issuers)| peer::describe(own, issuers, None, UnixTime::now()));
        let (mut client_cas, mut client_verifier) = (None, None);
        let builder = match &files.client_ca_file {
            Some(file) => {
                let trusted = Arc::new(TrustStore::read(file)?);
                client_cas = Some(trusted.clone());
                expiries.push(ca_expiry(file, trusted.certificates()));
                let verifier = Arc::new(ClientVerifier::new(trusted, own));
                client_verifier = Some(verifier.clone());
                builder.with_client_cert_verifier(verifier)
            }
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
        // No resumption: every connection is verified against the current files, and costs no
        // memory after it has closed.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Self {
            config: config.into(),
            expiries: expiries.into(),
            client_cas,
            client_verifier,
            certificate: certificate.map(Arc::new),
        })
    }

    /// Returns `true` if these files trust every client CA that `old` trusted.
    pub fn admits_clients_of(&self, old: &Self) -> bool {
        match (&self.client_cas, &old.client_cas) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(new), Some(old)) => new.includes(old),
        }
    }

    /// Returns the certificate as its clients see it.
    pub fn certificate(&self) -> Option<PeerCertificate> {
        self.certificate.as_deref().cloned()
    }

    /// Returns the expiry of the certificate and, if clients are verified, of their CAs.
    pub fn expiries(&self) -> &[CertificateExpiry] {
        &self.expiries
    }
}

fn time(seconds: Option<u64>) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds.unwrap_or(0))
}

/// Returns the expiry of the chain that begins with the first certificate of `all`.
fn chain_expiry(file: &Path, all: &[CertificateDer<'_>]) -> CertificateExpiry {
    let (all, now) = (parse_all(all), UnixTime::now().as_secs());
    let build = |(own, others)| Chain::build(own, others, &[], now, algorithms()).certificates;
    let chain = all.split_first().map(build).unwrap_or_default();
    let (own, issuers) = (chain.first(), chain.get(1..).unwrap_or_default());
    let first_to_expire = chain.iter().min_by_key(|it| it.not_after);
    let intermediates = issuers.iter().filter(|it| !it.is_self_issued());
    let is_issuer = |it: &&&X509<'_>| own.is_some_and(|own| !own.is(it));
    CertificateExpiry {
        key: "cert_file",
        file: file.into(),
        not_after: time(first_to_expire.map(|it| it.not_after)),
        issuer: first_to_expire
            .filter(is_issuer)
            .map(|it| wording::named(it)),
        own_not_after: time(own.map(|it| it.not_after)),
        usable_until: time(intermediates.chain(own).map(|it| it.not_after).min()),
    }
}

fn ca_expiry(file: &Path, all: &[CertificateDer<'_>]) -> CertificateExpiry {
    let latest = time(parse_all(all).iter().map(|it| it.not_after).max());
    CertificateExpiry {
        key: "client_ca_file",
        file: file.into(),
        not_after: latest,
        issuer: None,
        own_not_after: latest,
        usable_until: latest,
    }
}

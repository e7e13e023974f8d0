//! TLS by rustls and ring.
//!
//! * `pem`: reads files; `x509`: reads the fields of a certificate;
//! * `trust`: verifies a certificate; `legacy`: verifies those that only OpenSSL accepts;
//! * `verifier`: connects `trust` to rustls; `cause`: explains rustls's errors;
//! * `session`: handshakes and records.

mod cause;
mod legacy;
mod pem;
mod session;
mod trust;
mod verifier;
mod x509;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};
pub use session::TlsSession;

use self::trust::TrustStore;
use self::verifier::{ClientVerifier, ServerVerifier};
use self::x509::X509;
use super::{CertificateCheck, CertificateExpiry, TlsClient, TlsError, TlsServerFiles};

/// Returns ring's algorithms.
#[allow(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but no other provider fits our targets"
)]
fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Reads the files of a client.
pub fn check_client(client: &TlsClient) -> Result<(), TlsError> {
    client_config(client).map(drop)
}

fn client_config(client: &TlsClient) -> Result<ClientConfig, TlsError> {
    let trusted = match (client.check, &client.ca_file) {
        (CertificateCheck::None, _) => None,
        (_, Some(file)) => Some(TrustStore::read(file)?),
        (_, None) => Some(TrustStore::system()?),
    };
    let verifier = ServerVerifier {
        trusted,
        checks_name: client.check == CertificateCheck::Full,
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
}

impl ServerIdentity {
    /// Reads the files. It blocks.
    pub fn load(files: &TlsServerFiles) -> Result<Self, TlsError> {
        let pair = pem::key_pair(&files.identity)?;
        let own = pair.cert.get(..1).unwrap_or_default();
        let mut expiries = vec![expiry("cert_file", &files.identity.cert_file, own)];
        let builder = ServerConfig::builder_with_provider(provider().into())
            .with_safe_default_protocol_versions()
            .map_err(|error| cause::explain(&error))?;
        let mut client_cas = None;
        let builder = match &files.client_ca_file {
            Some(file) => {
                let trusted = Arc::new(TrustStore::read(file)?);
                client_cas = Some(trusted.clone());
                expiries.push(expiry("client_ca_file", file, trusted.certificates()));
                builder.with_client_cert_verifier(Arc::new(ClientVerifier::new(trusted, own)))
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

    /// Returns the expiry of the certificate and, if clients are verified, of their CAs.
    pub fn expiries(&self) -> &[CertificateExpiry] {
        &self.expiries
    }
}

fn expiry(key: &'static str, file: &Path, all: &[CertificateDer<'_>]) -> CertificateExpiry {
    let ends = all.iter().filter_map(|it| Some(X509::parse(it)?.not_after));
    CertificateExpiry {
        key,
        file: file.into(),
        not_after: UNIX_EPOCH + Duration::from_secs(ends.max().unwrap_or(0)),
    }
}

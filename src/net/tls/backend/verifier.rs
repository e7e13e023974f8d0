//! The verifiers that rustls calls during a handshake. Its own cannot read version 1 certificates.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::trust::TrustStore;
use super::usage::CertificateUse;
use super::x509::X509;
use super::{peer, unsupported};
use crate::net::tls::PeerCertificate;

/// The certificate that a server has presented, and whether it was rejected because it has expired. It
/// stays empty if the certificate has any other defect.
pub type PresentedCertificate = OnceLock<(PeerCertificate, bool)>;

/// Verifies a server's certificate.
pub struct ServerVerifier {
    /// The trusted CAs; `None` accepts any certificate.
    pub trusted: Option<TrustStore>,
    /// Whether the certificate must name the host.
    pub checks_name: bool,
    /// The result for the one connection that uses this verifier.
    pub presented: Arc<PresentedCertificate>,
}

/// Verifies a client's certificate.
pub struct ClientVerifier {
    trusted: Arc<TrustStore>,
    own_public_key: Option<Vec<u8>>,
}

impl ClientVerifier {
    /// Accepts the clients of `trusted`, and whoever holds the private key of the server's `own`
    /// certificate. pg-witness's commands on this host log in with that key, also after the
    /// certificate has expired.
    pub fn new(trusted: Arc<TrustStore>, own: &[CertificateDer<'_>]) -> Self {
        Self {
            trusted,
            own_public_key: own.first().and_then(public_key),
        }
    }

    /// Describes the chain of an accepted client, unless it has the server's own key.
    pub fn describe(&self, chain: &[CertificateDer<'_>]) -> Option<PeerCertificate> {
        let (leaf, intermediates) = chain.split_first().filter(|(leaf, _)| !self.is_own(leaf))?;
        peer::describe(leaf, intermediates, Some(&self.trusted), UnixTime::now())
    }

    fn is_own(&self, leaf: &CertificateDer<'_>) -> bool {
        self.own_public_key.is_some() && public_key(leaf) == self.own_public_key
    }
}

fn public_key(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    X509::parse(certificate).map(|it| it.public_key_info.to_vec())
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    super::provider().signature_verification_algorithms
}

fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = X509::parse(certificate).ok_or(CertificateError::BadEncoding)?;
    let schemes = algorithms().mapping.iter();
    let matching = schemes.filter(|(scheme, _)| *scheme == signed.scheme);
    let mut candidates = matching.flat_map(|(_, algorithms)| *algorithms);
    if candidates.any(|it| certificate.has_signed(*it, message, signed.signature())) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        let diagnosis = unsupported::key(&certificate, super::algorithms());
        Err(diagnosis
            .map_or(CertificateError::BadSignature, Into::into)
            .into())
    }
}

fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = public_key(certificate).ok_or(CertificateError::BadEncoding)?;
    verify_tls13_signature_with_raw_key(message, &key.into(), signed, &algorithms())
}

/// Implements the methods that both verifier traits have, which prove possession of the key.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12(message, certificate, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13(message, certificate, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
        }
    };
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let trusted = self.trusted.as_ref();
        let usage = CertificateUse::Server(self.checks_name.then_some(host));
        let verified = trusted
            .map(|it| it.verify(leaf, intermediates, usage, now))
            .transpose();
        if let Some(certificate) = peer::describe(leaf, intermediates, trusted, now) {
            // The expiry is checked before the issuer, so anybody can cause that error.
            let expiry = UnixTime::since_unix_epoch(Duration::from_secs(certificate.expires_at_s));
            let was_valid = |it: &TrustStore| it.check(leaf, intermediates, usage, expiry).is_ok();
            if verified.is_ok() || (expiry < now && trusted.is_some_and(was_valid)) {
                let _ = self.presented.set((certificate, verified.is_err()));
            }
        }
        verified?;
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

impl ClientCertVerifier for ClientVerifier {
    /// Names no CA, so that a client offers its certificate and a wrong one is reported as such.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.is_own(leaf) {
            self.trusted
                .verify(leaf, intermediates, CertificateUse::Client, now)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}

impl fmt::Debug for ServerVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerVerifier")
    }
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientVerifier")
    }
}

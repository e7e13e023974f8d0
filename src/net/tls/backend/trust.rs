//! The trusted CAs, and the verification of a peer's certificate against them.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, OtherError};
use webpki::{EndEntityCert, KeyUsage};

use super::x509::X509;
use super::{legacy, pem};
use crate::net::tls::TlsError;

/// The CA bundles of Debian and Alpine, of Red Hat, and of SUSE.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

// The extended key usages `serverAuth` and `clientAuth`.
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];

/// The role in which a peer presents its certificate.
#[derive(Clone, Copy)]
pub enum CertificateUse<'a> {
    /// A server, with the host that its certificate must name, if that is verified.
    Server(Option<&'a ServerName<'a>>),
    /// A client.
    Client,
}

/// Trusted certificates.
pub struct TrustStore {
    certificates: Vec<CertificateDer<'static>>,
    /// Whether the operator has named the file, so that the rules of `legacy` apply too.
    is_private: bool,
}

impl TrustStore {
    /// Reads a file that the operator has named.
    pub fn read(file: &Path) -> Result<Self, TlsError> {
        Ok(Self {
            certificates: pem::certificates(file)?,
            is_private: true,
        })
    }

    /// Reads `SSL_CERT_FILE`, or else the system's bundle.
    pub fn system() -> Result<Self, TlsError> {
        if let Some(file) = std::env::var_os("SSL_CERT_FILE").filter(|it| !it.is_empty()) {
            let read = Self::read(file.as_ref());
            return read.map_err(|error| TlsError::File(format!("SSL_CERT_FILE: {error}")));
        }
        let mut bundles = SYSTEM_BUNDLES.iter().map(Path::new);
        let bundle = bundles.find(|it| it.exists()).ok_or_else(|| {
            let why = "this host has no CA bundle; install the package ca-certificates, or name a \
                       CA file";
            TlsError::File(why.into())
        })?;
        Ok(Self {
            certificates: pem::certificates(bundle)?,
            is_private: false,
        })
    }

    /// Returns the trusted certificates.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Returns `true` if every certificate of `other`, or a renewal with the same key, is trusted.
    pub fn includes(&self, other: &Self) -> bool {
        let own = parse_all(&self.certificates);
        parse_all(&other.certificates).iter().all(|old| {
            let identity = (old.subject, old.public_key_info, old.is_ca);
            own.iter()
                .any(|it| (it.subject, it.public_key_info, it.is_ca) == identity)
        })
    }

    /// Verifies the certificate `leaf` of a peer.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: CertificateUse<'_>,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let parsed = X509::parse(leaf).ok_or(CertificateError::BadEncoding)?;
        let (host, purpose, key_usage) = match usage {
            CertificateUse::Server(host) => (host, SERVER_AUTH, KeyUsage::server_auth()),
            CertificateUse::Client => (None, CLIENT_AUTH, KeyUsage::client_auth()),
        };
        let algorithms = super::provider().signature_verification_algorithms.all;
        let is_pinned = self.certificates.iter().any(|it| **it == **leaf);
        let needs_common_name = host.is_some() && parsed.alt_names.is_none();
        let is_legacy = is_pinned || !parsed.has_version || parsed.is_ca || needs_common_name;
        let names_host = if self.is_private && is_legacy {
            if is_pinned {
                legacy::check(&parsed, purpose, now)?;
            } else {
                let (chain, roots) = (parse_all(intermediates), parse_all(&self.certificates));
                legacy::verify_chain(&parsed, &chain, &roots, purpose, now, algorithms)?;
            }
            host.is_none_or(|host| legacy::names_host(&parsed, host))
        } else {
            let anchors = self.certificates.iter();
            let anchors = anchors.filter_map(|it| webpki::anchor_from_trusted_cert(it).ok());
            let anchors: Vec<_> = anchors.collect();
            let leaf = EndEntityCert::try_from(leaf).map_err(convert)?;
            leaf.verify_for_usage(
                algorithms,
                &anchors,
                intermediates,
                now,
                key_usage,
                None,
                None,
            )
            .map_err(convert)?;
            host.is_none_or(|host| leaf.verify_is_valid_for_subject_name(host).is_ok())
        };
        match host {
            Some(host) if !names_host => Err(CertificateError::NotValidForNameContext {
                expected: host.to_owned(),
                presented: parsed.hosts(),
            }),
            _ => Ok(()),
        }
    }
}

fn parse_all<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509<'a>> {
    let parsed = certificates.iter().filter_map(|it| X509::parse(it));
    parsed.collect()
}

/// Converts an error to the one for which rustls sends the matching alert.
fn convert(error: webpki::Error) -> CertificateError {
    use webpki::Error;
    match error {
        Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        // A signature fails if another CA has the same name. The last two are private certificates,
        // which are accepted only with their CA file.
        Error::UnknownIssuer
        | Error::InvalidSignatureForPublicKey
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_)
        | Error::CaUsedAsEndEntity
        | Error::UnsupportedCertVersion => CertificateError::UnknownIssuer,
        Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        Error::UnsupportedSignatureAlgorithmContext(_) => CertificateError::BadSignature,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::net::tls::backend::cause::explain;
    use crate::net::tls::testing::TestPki;

    #[test]
    fn wrong_clock_and_expiry_are_named() {
        let pki = TestPki::new();
        pki.issue("modern", "root", "a", "subjectAltName=DNS:a");
        pki.issue("v1", "root", "a", "");
        let trusted = TrustStore::read(&pki.path("root.crt")).unwrap();
        let (now, day) = (UnixTime::now().as_secs(), 86_400);
        for name in ["modern.crt", "v1.crt"] {
            let leaf = pem::certificates(&pki.path(name)).unwrap().remove(0);
            for (seconds, expected) in [
                (60, "this host's clock shows the year 1970"),
                (now - day, "is not valid before 20"),
                (now + 31 * day, "expired on 20"),
            ] {
                let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
                let error = trusted.verify(&leaf, &[], CertificateUse::Server(None), time);
                let text = explain(&error.unwrap_err().into()).to_string();
                assert!(text.contains(expected), "{name}: {text}");
            }
        }
    }

    #[test]
    fn no_damaged_certificate_is_accepted() {
        let pki = TestPki::new();
        pki.issue("v1", "root", "a", "");
        pki.issue(
            "ca",
            "root",
            "a",
            "basicConstraints=CA:TRUE\nsubjectAltName=DNS:a,IP:::1",
        );
        let trusted = TrustStore::read(&pki.path("root.crt")).unwrap();
        let verify = |der: Vec<u8>| {
            trusted.verify(&der.into(), &[], CertificateUse::Client, UnixTime::now())
        };
        for name in ["v1.crt", "ca.crt"] {
            let der = pem::certificates(&pki.path(name)).unwrap()[0].to_vec();
            assert_eq!(verify(der.clone()), Ok(()));
            for index in 0..der.len() {
                let mut changed = der.clone();
                changed[index] ^= 0x81;
                assert!(verify(changed).is_err(), "{name}: byte {index}");
                assert!(verify(der[..index].to_vec()).is_err());
            }
        }
    }
}

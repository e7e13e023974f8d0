//! The trusted CAs, and the verification of a peer's certificate against them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, OtherError};
use webpki::{EndEntityCert, KeyUsage};

use super::chain::Chain;
use super::usage::CertificateUse;
use super::wording::named;
use super::x509::X509;
use super::{algorithms, legacy, names, openssl, pem, unsupported, warnings};
use crate::net::tls::TlsError;

/// The CA bundles of Debian and Alpine, of Red Hat, and of SUSE.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Returns the file with this system's CAs.
pub fn system_bundle() -> Option<&'static Path> {
    SYSTEM_BUNDLES.iter().map(Path::new).find(|it| it.exists())
}

/// Trusted certificates.
pub struct TrustStore {
    file: PathBuf,
    certificates: Vec<CertificateDer<'static>>,
    /// Whether the operator has named the file, so that the rules of `legacy` apply too.
    is_private: bool,
}

impl TrustStore {
    /// Reads a file that the operator has named.
    pub fn read(file: &Path) -> Result<Self, TlsError> {
        Ok(Self::of(file, pem::certificates(file)?))
    }

    /// Trusts `certificates` as if they were in `file`.
    pub fn of(file: &Path, certificates: Vec<CertificateDer<'static>>) -> Self {
        Self {
            file: file.into(),
            certificates,
            is_private: true,
        }
    }

    /// Reads `SSL_CERT_FILE`, or else the system's bundle.
    pub fn system() -> Result<Self, TlsError> {
        if let Some(file) = std::env::var_os("SSL_CERT_FILE").filter(|it| !it.is_empty()) {
            let read = Self::read(file.as_ref());
            return read.map_err(|error| TlsError::File(format!("SSL_CERT_FILE: {error}")));
        }
        let bundle = system_bundle().ok_or_else(|| {
            let why = "this host has no CA bundle; install the package ca-certificates, or name a \
                       CA file";
            TlsError::File(why.into())
        })?;
        Ok(Self {
            file: bundle.into(),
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
            let is_renewal = |it: &X509<'_>| {
                it.has_identity_of(old) && (it.is_ca, it.denies_ca) == (old.is_ca, old.denies_ca)
            };
            own.iter().any(is_renewal)
        })
    }

    /// Verifies the certificate `leaf` of a peer. If OpenSSL would reject an accepted chain, the
    /// reason is recorded as a warning, and returned.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: CertificateUse<'_>,
        now: UnixTime,
    ) -> Result<Option<String>, CertificateError> {
        let (peer, objection) = self.check(leaf, intermediates, usage, now)?;
        warnings::record(peer, objection.clone());
        Ok(objection)
    }

    /// Verifies a certificate without recording a warning. Returns the description of the peer, and
    /// the reason why OpenSSL would reject it.
    pub fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: CertificateUse<'_>,
        now: UnixTime,
    ) -> Result<(String, Option<String>), CertificateError> {
        let parsed = X509::parse(leaf).ok_or(CertificateError::BadEncoding)?;
        let (sent, trusted) = (parse_all(intermediates), parse_all(&self.certificates));
        let host = match usage {
            CertificateUse::Server(host) => host,
            CertificateUse::Client => None,
        };
        let is_pinned = self.certificates.iter().any(|it| **it == **leaf);
        let needs_common_name = host.is_some() && parsed.alt_names.is_none();
        let is_legacy = is_pinned || !parsed.has_version || parsed.is_ca || needs_common_name;
        let verified = if self.is_private && is_legacy {
            let checked = if is_pinned {
                legacy::check(&parsed, usage.purpose(), now)
            } else {
                legacy::verify_chain(&parsed, &sent, &trusted, usage.purpose(), now, algorithms())
            };
            checked.and_then(|()| host.map_or(Ok(()), |host| check_name(&parsed, host)))
        } else {
            self.verify_with_webpki((leaf, &parsed), intermediates, usage, now)
        };
        let chain = |algorithms| Chain::build(&parsed, &sent, &trusted, now.as_secs(), algorithms);
        // A rejected peer must not cause further signature checks.
        verified.map_err(|error| diagnose(error, &chain(&[])))?;
        if let Some(diagnosis) = unsupported::key(&parsed, algorithms()) {
            return Err(diagnosis.into());
        }
        let objection = openssl::objection(&chain(algorithms()), usage, now.as_secs());
        let role = match usage {
            CertificateUse::Server(_) => "server",
            CertificateUse::Client => "client",
        };
        let peer = format!("{}: {} of a {role}", self.file.display(), named(&parsed));
        Ok((peer, objection))
    }

    fn verify_with_webpki(
        &self,
        (leaf, parsed): (&CertificateDer<'_>, &X509<'_>),
        intermediates: &[CertificateDer<'_>],
        usage: CertificateUse<'_>,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let (host, key_usage) = match usage {
            CertificateUse::Server(host) => (host, KeyUsage::server_auth()),
            CertificateUse::Client => (None, KeyUsage::client_auth()),
        };
        // webpki lets every anchor issue certificates. One with CA:FALSE vouches only for itself.
        let may_vouch = |it: &&CertificateDer<'_>| {
            ***it == **leaf || X509::parse(it).is_none_or(|it| !it.denies_ca)
        };
        let anchors = self.certificates.iter().filter(may_vouch);
        let anchors = anchors.filter_map(|it| webpki::anchor_from_trusted_cert(it).ok());
        let anchors: Vec<_> = anchors.collect();
        let leaf = EndEntityCert::try_from(leaf).map_err(convert)?;
        let path = leaf
            .verify_for_usage(
                algorithms(),
                &anchors,
                intermediates,
                now,
                key_usage,
                None,
                None,
            )
            .map_err(convert)?;
        let Some(host) = host.filter(|it| leaf.verify_is_valid_for_subject_name(it).is_err())
        else {
            return Ok(());
        };
        check_name(parsed, host)?;
        // webpki has not applied name constraints to a name that only libpq's rule matches.
        let mut issuers = path.intermediate_certificates();
        if path.anchor().name_constraints.is_some()
            || issuers.any(|it| X509::parse(&it.der()).is_none_or(|it| it.has_name_constraints))
        {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
        Ok(())
    }
}

fn check_name(leaf: &X509<'_>, host: &ServerName<'_>) -> Result<(), CertificateError> {
    if names::names_host(leaf, &host.to_str()) {
        return Ok(());
    }
    Err(CertificateError::NotValidForNameContext {
        expected: host.to_owned(),
        presented: names::presented(leaf),
    })
}

/// Replaces an error that is only a symptom with its cause.
fn diagnose(error: CertificateError, chain: &Chain<'_>) -> CertificateError {
    let diagnosis = match error {
        CertificateError::UnhandledCriticalExtension => unsupported::extension(chain),
        CertificateError::UnknownIssuer
        | CertificateError::BadSignature
        | CertificateError::Other(_) => unsupported::issuance(chain, algorithms()),
        _ => None,
    };
    diagnosis.map_or(error, Into::into)
}

/// Returns the certificates that can be parsed.
pub fn parse_all<'a>(certificates: &'a [CertificateDer<'_>]) -> Vec<X509<'a>> {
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
        Error::UnsupportedCriticalExtension => CertificateError::UnhandledCriticalExtension,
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
    #[ignore = "needs the openssl command"]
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
    #[ignore = "needs the openssl command"]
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
            assert_eq!(verify(der.clone()), Ok(None));
            for index in 0..der.len() {
                let mut changed = der.clone();
                changed[index] ^= 0x81;
                assert!(verify(changed).is_err(), "{name}: byte {index}");
                assert!(verify(der[..index].to_vec()).is_err());
            }
        }
    }
}

//! Verifies certificates that OpenSSL accepts and webpki does not. Pure.
//!
//! The recipes in PostgreSQL's manual produce them: a self-signed server certificate that is marked
//! as a CA, a version 1 certificate, and a host name that is only in the common name. These rules
//! apply only to CAs that the operator has named. They are stricter than RFC 5280: a constraint
//! that they cannot evaluate rejects the chain.

use rustls::CertificateError;
use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};

use super::chain::INTERMEDIATES_MAX;
use super::x509::X509;

/// Verifies that a chain leads from `leaf` to one of `roots`, for the extended key usage `purpose`.
pub fn verify_chain<'a>(
    leaf: &'a X509<'a>,
    intermediates: &'a [X509<'a>],
    roots: &[X509<'_>],
    purpose: &[u8],
    now: UnixTime,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Result<(), CertificateError> {
    let mut unused: Vec<_> = intermediates.iter().take(INTERMEDIATES_MAX).collect();
    let mut current = leaf;
    check(leaf, purpose, now)?;
    for depth in 0..=INTERMEDIATES_MAX {
        let has_issued = |ca: &X509<'_>| {
            ca.subject == current.issuer
                && !ca.may_not_issue()
                && ca.allows_cas_below(depth)
                && ca.has_issued(current, algorithms)
        };
        // A root of version 1 cannot be marked as a CA.
        let issuers = roots.iter().filter(|it| it.is_ca || !it.has_version);
        let issuers = issuers.filter(|it| has_issued(it));
        // A file may contain a renewed root and its expired predecessor.
        if let Some(result) = issuers.map(|it| check(it, purpose, now)).reduce(Result::or) {
            return result;
        }
        let Some(next) = unused.iter().position(|it| it.is_ca && has_issued(it)) else {
            break;
        };
        current = unused.remove(next);
        check(current, purpose, now)?;
    }
    Err(CertificateError::UnknownIssuer)
}

/// Checks the validity period and the restrictions of one certificate.
pub fn check(
    certificate: &X509<'_>,
    purpose: &[u8],
    now: UnixTime,
) -> Result<(), CertificateError> {
    let time = |seconds| UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds));
    if now.as_secs() < certificate.not_before {
        Err(CertificateError::NotValidYetContext {
            time: now,
            not_before: time(certificate.not_before),
        })
    } else if now.as_secs() > certificate.not_after {
        Err(CertificateError::ExpiredContext {
            time: now,
            not_after: time(certificate.not_after),
        })
    } else if certificate.has_name_constraints || !certificate.other_critical.is_empty() {
        Err(CertificateError::UnhandledCriticalExtension)
    } else if !certificate.allows_purpose(purpose) {
        Err(CertificateError::InvalidPurpose)
    } else {
        Ok(())
    }
}

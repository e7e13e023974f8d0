//! Finds the reason for which OpenSSL would reject a chain that pg-witness has accepted. webpki
//! ignores most fields of a trusted certificate, and earlier releases accepted such chains, so they
//! cause only a warning. Pure.

use super::chain::Chain;
use super::usage::CertificateUse;
use super::wording::{date, named};
use super::x509::X509;

// Bits of the extension `keyUsage`.
const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_ENCIPHERMENT: u8 = 0x20;
const KEY_AGREEMENT: u8 = 0x08;

// Bits of the extension `nsCertType`.
const NETSCAPE_CLIENT: u8 = 0x80;
const NETSCAPE_SERVER: u8 = 0x40;

/// Returns OpenSSL's objection. There is none to a certificate that is itself in the CA file.
pub fn objection(chain: &Chain<'_>, usage: CertificateUse<'_>, now: u64) -> Option<String> {
    if chain.anchor? == 0 {
        return None;
    }
    let last = chain.certificates.len().saturating_sub(1);
    let mut certificates = chain.certificates.iter().enumerate();
    certificates.find_map(|(depth, certificate)| {
        let of_role = || match depth.checked_sub(1) {
            None => of_leaf(certificate, usage),
            Some(cas_below) => of_issuer(certificate, cas_below, depth == last),
        };
        let why = of_any(certificate, usage, now).or_else(|| of_role().map(Into::into))?;
        Some(format!("{} {why}", named(certificate)))
    })
}

fn of_any(certificate: &X509<'_>, usage: CertificateUse<'_>, now: u64) -> Option<String> {
    // OpenSSL evaluates the extensions for CRL distribution points and for policies.
    let is_unknown = |id: &&[u8]| !matches!(id, [0x55, 29, 31 | 32 | 33 | 36 | 54]);
    if now > certificate.not_after {
        Some(format!("expired on {}", date(certificate.not_after)))
    } else if now < certificate.not_before {
        Some(format!(
            "is not valid before {}",
            date(certificate.not_before)
        ))
    } else if !certificate.allows_purpose(usage.purpose()) {
        Some("has an extended key usage that excludes this use".into())
    } else if certificate.other_critical.iter().any(is_unknown) {
        Some("has an unknown critical extension".into())
    } else {
        None
    }
}

fn of_leaf(certificate: &X509<'_>, usage: CertificateUse<'_>) -> Option<&'static str> {
    let (key_usages, netscape_type) = match usage {
        CertificateUse::Server(_) => (
            DIGITAL_SIGNATURE | KEY_AGREEMENT | KEY_ENCIPHERMENT,
            NETSCAPE_SERVER,
        ),
        CertificateUse::Client => (DIGITAL_SIGNATURE | KEY_AGREEMENT, NETSCAPE_CLIENT),
    };
    let excludes = |bits: Option<u8>, wanted: u8| bits.is_some_and(|it| it & wanted == 0);
    if excludes(certificate.key_usage, key_usages) {
        Some("has a key usage without digitalSignature")
    } else if excludes(certificate.netscape_type, netscape_type) {
        Some("has an nsCertType that excludes this use")
    } else if certificate.is_self_issued() && !certificate.has_authority_key_id {
        Some("has the same subject as its CA")
    } else {
        None
    }
}

fn of_issuer(certificate: &X509<'_>, cas_below: usize, is_last: bool) -> Option<&'static str> {
    // OpenSSL accepts a root without basic constraints if it has version 1 or a key usage.
    let is_implicit_ca = !certificate.has_version || certificate.key_usage.is_some();
    let is_root = is_last && certificate.is_self_issued();
    if !(certificate.is_ca || (is_root && is_implicit_ca && !certificate.denies_ca)) {
        Some("is not marked as a CA")
    } else if certificate.may_not_issue() {
        Some("has a key usage without keyCertSign")
    } else if !certificate.allows_cas_below(cas_below) {
        Some("has a path length that the chain exceeds")
    } else if is_last && !is_root {
        Some("is not a root, and the CA file lacks its issuer")
    } else {
        None
    }
}

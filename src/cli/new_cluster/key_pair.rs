//! Creates the key pair with which the two servers of a cluster recognize each other.
//!
//! The certificate is self-signed, names no host, and is valid from 1970 to 9999. Its verification therefore
//! depends on no CA, address or clock, and it needs no renewal.

use zeroize::Zeroizing;

/// A certificate and its private key, both in PEM format.
#[derive(Default)]
pub(in crate::cli) struct KeyPair {
    pub(in crate::cli) certificate: String,
    pub(in crate::cli) key: Zeroizing<String>,
}

/// Returns a new key pair on the curve P-256.
pub(in crate::cli) fn generate() -> Result<KeyPair, String> {
    use rcgen::{CertificateParams, DistinguishedName, DnType, IsCa, date_time_ymd};

    use crate::net::tls::PeerCertificate;
    use crate::reactor::draw;

    let failed = |error: rcgen::Error| format!("cannot create the cluster's key pair: {error}");
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
    let key = Zeroizing::new(key.map_err(failed)?);
    let mut certificate = CertificateParams::default();
    certificate.not_before = date_time_ymd(1970, 1, 1);
    certificate.not_after = date_time_ymd(9999, 12, 31);
    certificate.is_ca = IsCa::ExplicitNoCa;
    // OpenSSL finds a trusted certificate by its subject, and two are trusted while the key changes.
    let subject = format!(
        "{} {:016x}",
        PeerCertificate::CLUSTER_SUBJECT,
        draw::<u64>()
    );
    certificate.distinguished_name = DistinguishedName::new();
    certificate
        .distinguished_name
        .push(DnType::CommonName, subject);
    Ok(KeyPair {
        certificate: certificate.self_signed(&*key).map_err(failed)?.pem(),
        key: key.serialize_pem().into(),
    })
}

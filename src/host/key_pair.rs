//! Creates the key pairs of a server.
//!
//! Each certificate is self-signed, and is valid from 1970 to 9999. Its verification therefore depends on no CA or
//! clock, and it needs no renewal.

use rcgen::{CertificateParams, DistinguishedName, DnType, IsCa, date_time_ymd};
use zeroize::Zeroizing;

use crate::net::tls::PeerCertificate;
use crate::reactor::draw;

/// A certificate and its private key on the curve P-256, both in PEM format.
#[derive(Default)]
pub struct KeyPair {
    pub certificate: String,
    pub key: Zeroizing<String>,
}

/// Returns a new key pair with which the two servers of a cluster recognize each other. It names no host, so it
/// survives a change of address.
pub fn generate() -> Result<KeyPair, String> {
    self_signed(PeerCertificate::CLUSTER_SUBJECT, &[])
        .map_err(|error| format!("cannot create the cluster's key pair: {error}"))
}

/// Returns a new key pair for an `etcd3` port on loopback. Patroni always checks the name.
pub(super) fn generate_for_loopback() -> Result<KeyPair, String> {
    self_signed("pg-witness loopback", &["127.0.0.1", "::1", "localhost"])
        .map_err(|error| format!("cannot create the key pair of the etcd3 port: {error}"))
}

fn self_signed(subject: &str, hosts: &[&str]) -> Result<KeyPair, rcgen::Error> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let key = Zeroizing::new(key);
    let hosts = Vec::from_iter(hosts.iter().copied().map(String::from));
    let mut certificate = CertificateParams::new(hosts)?;
    certificate.not_before = date_time_ymd(1970, 1, 1);
    certificate.not_after = date_time_ymd(9999, 12, 31);
    certificate.is_ca = IsCa::ExplicitNoCa;
    // OpenSSL finds a trusted certificate by its subject, and two are trusted while the key changes.
    let subject = format!("{subject} {:016x}", draw::<u64>());
    certificate.distinguished_name = DistinguishedName::new();
    certificate
        .distinguished_name
        .push(DnType::CommonName, subject);
    Ok(KeyPair {
        certificate: certificate.self_signed(&*key)?.pem(),
        key: key.serialize_pem().into(),
    })
}

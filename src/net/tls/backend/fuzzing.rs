//! The checks that the fuzz target `x509` and the seeded mutation test share.

use der::{Reader as _, SliceReader};

use super::chain::{Chain, INTERMEDIATES_MAX};
use super::usage::CertificateUse;
use super::x509::X509;
use super::{algorithms, names, openssl, unsupported};

/// Passes concatenated DER certificates to all code that reads a peer's certificate before it is
/// verified. Returns how many of them could be parsed.
///
/// # Panics
/// A chain is too long, or a message contains a control character.
pub fn check_certificates(bytes: &[u8]) -> usize {
    let mut reader = SliceReader::new(bytes).ok();
    let encoded = std::iter::from_fn(|| reader.as_mut()?.tlv_bytes().ok());
    let parsed: Vec<_> = encoded.filter_map(X509::parse).collect();
    for (index, leaf) in parsed.iter().enumerate() {
        let trusted = parsed.get(index + 1..).unwrap_or_default();
        let chain = Chain::build(leaf, &parsed, trusted, leaf.not_before, &[]);
        assert!(chain.certificates.len() <= INTERMEDIATES_MAX + 2);
        let messages = [
            unsupported::key(leaf, algorithms()).map(|it| it.0),
            unsupported::issuance(&chain, algorithms()).map(|it| it.0),
            unsupported::extension(&chain).map(|it| it.0),
            openssl::objection(&chain, CertificateUse::Client, leaf.not_before),
        ];
        for message in messages.iter().flatten() {
            assert!(!message.contains(char::is_control), "{message:?}");
        }
        for host in ["db.example.org", "192.0.2.1"] {
            std::hint::black_box(names::names_host(leaf, host));
        }
    }
    parsed.len()
}

//! Names the property of a certificate for which it is rejected, where the verifier reports only a
//! symptom such as an unknown issuer. Pure.

use std::fmt;
use std::sync::Arc;

use rustls::pki_types::SignatureVerificationAlgorithm;
use rustls::{CertificateError, OtherError};

use super::chain::Chain;
use super::wording::named;
use super::x509::X509;

/// The DER tag of an object identifier.
const OBJECT_IDENTIFIER: u8 = 0x06;

// Object identifiers, without tag and length.
const P521: &[u8] = &[0x2b, 0x81, 4, 0, 0x23];
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
const RSA_SHA1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5];
const ECDSA_SHA1: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1];
const ECDSA_SHA512: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 4];

/// The encoding of a 2048-bit RSA key is longer than this, in bytes.
const RSA_KEY_BYTES_MIN: usize = 260;

/// A complete explanation of a rejection.
#[derive(Debug)]
pub struct Diagnosis(pub String);

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Diagnosis {}

impl From<Diagnosis> for CertificateError {
    fn from(diagnosis: Diagnosis) -> Self {
        Self::Other(OtherError(Arc::new(diagnosis)))
    }
}

/// Explains why the key of a certificate can verify no signature, if that is so.
pub fn key(
    certificate: &X509<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Option<Diagnosis> {
    let algorithm = certificate.key_algorithm;
    let is_known = algorithms
        .iter()
        .any(|it| *it.public_key_alg_id() == *algorithm);
    let kind = if algorithm.ends_with(P521) {
        "a P-521 key"
    } else if !is_known {
        "a type of key"
    } else if is_algorithm(algorithm, RSA) && certificate.key.len() < RSA_KEY_BYTES_MIN {
        "an RSA key of less than 2048 bits"
    } else {
        return None;
    };
    Some(Diagnosis(format!(
        "{} has {kind} that pg-witness does not support; use RSA with 2048 to 4096 bits, P-256, \
         P-384 or Ed25519",
        named(certificate)
    )))
}

/// Explains why the signature on a certificate cannot be verified, if its algorithm is the cause.
fn signature(
    certificate: &X509<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Option<Diagnosis> {
    let algorithm = certificate.signature_algorithm;
    let kind = if algorithms
        .iter()
        .any(|it| *it.signature_alg_id() == *algorithm)
    {
        return None;
    } else if uses_ecdsa_sha512(certificate) {
        "ECDSA with SHA-512, which"
    } else if is_algorithm(algorithm, RSA_SHA1) || is_algorithm(algorithm, ECDSA_SHA1) {
        "SHA-1, which"
    } else {
        "an algorithm that"
    };
    Some(Diagnosis(format!(
        "{} is signed using {kind} pg-witness does not support; reissue it with SHA-256 or SHA-384",
        named(certificate)
    )))
}

/// Returns `true` if the certificate is signed using ECDSA with SHA-512.
pub fn uses_ecdsa_sha512(certificate: &X509<'_>) -> bool {
    is_algorithm(certificate.signature_algorithm, ECDSA_SHA512)
}

/// Returns `true` if an `AlgorithmIdentifier` begins with the object identifier `id`.
fn is_algorithm(algorithm: &[u8], id: &[u8]) -> bool {
    let [OBJECT_IDENTIFIER, length, rest @ ..] = algorithm else {
        return false;
    };
    rest.get(..usize::from(*length)) == Some(id)
}

/// Explains why no signature leads from the first certificate to the trusted one.
pub fn issuance(
    chain: &Chain<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Option<Diagnosis> {
    let path = chain.certificates.get(..=chain.anchor?)?;
    path.iter()
        .zip(path.iter().skip(1))
        .find_map(|(issued, issuer)| {
            let forbidden = issuer.denies_ca.then(|| {
                Diagnosis(format!(
                    "{} is marked CA:FALSE and cannot issue {}; use a CA, or add the peer's own \
                     certificate to the CA file",
                    named(issuer),
                    named(issued)
                ))
            });
            forbidden
                .or_else(|| key(issuer, algorithms))
                .or_else(|| signature(issued, algorithms))
        })
}

/// Names the extension in the chain that the verifier could not evaluate.
pub fn extension(chain: &Chain<'_>) -> Option<Diagnosis> {
    let mut certificates = chain.certificates.iter();
    let critical = certificates.find_map(|it| Some((it, it.other_critical.first()?)));
    if let Some((certificate, id)) = critical {
        let name = match id {
            [0x55, 29, 32] => "the critical extension certificatePolicies",
            [0x55, 29, 33] => "the critical extension policyMappings",
            [0x55, 29, 36] => "the critical extension policyConstraints",
            [0x55, 29, 54] => "the critical extension inhibitAnyPolicy",
            _ => "a critical extension",
        };
        return Some(Diagnosis(format!(
            "{} has {name} that pg-witness does not support; reissue it without \"critical\"",
            named(certificate)
        )));
    }
    let mut certificates = chain.certificates.iter();
    let constrained = certificates.find(|it| it.has_name_constraints)?;
    Some(Diagnosis(format!(
        "{} has an unsupported constraint: with name constraints, the peer's certificate needs a \
         matching subjectAltName and must not be a CA",
        named(constrained)
    )))
}

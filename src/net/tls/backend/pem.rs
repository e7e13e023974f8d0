//! Reads certificates and private keys from files, as people have them.

use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::path::Path;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use super::x509::X509;
use crate::net::tls::{KeyPairFiles, TlsError};
use crate::util::limits::PEM_FILE_BYTES_MAX;

const DAMAGED: &str = "the PEM text is damaged or incomplete; copy the file again";

fn unusable(file: &Path, why: impl std::fmt::Display) -> TlsError {
    TlsError::File(format!("{}: {why}", file.display()))
}

/// Returns all certificates of a file, and at least one.
pub fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read(file)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let found = found.map_err(|_| unusable(file, encryption(&text).unwrap_or(DAMAGED)))?;
    if found.iter().any(|it| X509::parse(it).is_some()) {
        return Ok(found);
    }
    Err(unusable(
        file,
        if found.is_empty() {
            "no line \"BEGIN CERTIFICATE\" found; name a certificate in PEM format (openssl x509 \
             and openssl pkcs12 convert other formats)"
        } else {
            DAMAGED
        },
    ))
}

/// Returns the SHA-256 of a file's first certificate, in hexadecimal.
///
/// # Errors
/// The file cannot be read, or does not begin with a valid certificate.
pub fn fingerprint(file: &Path) -> Result<String, TlsError> {
    let found = certificates(file)?;
    let first = found.first().filter(|it| X509::parse(it).is_some());
    let digest = Sha256::digest(first.ok_or_else(|| unusable(file, DAMAGED))?);
    Ok(String::from_iter(
        digest.iter().map(|it| format!("{it:02x}")),
    ))
}

/// Returns a private key with its chain. The key's own certificate comes first, wherever it is in
/// the file.
pub fn key_pair(files: &KeyPairFiles) -> Result<CertifiedKey, TlsError> {
    let mut chain = certificates(&files.cert_file)?;
    let key = Zeroizing::new(private_key(&files.key_file)?);
    let key = any_supported_type(&key).map_err(|_| {
        let why = "unsupported private key; use RSA with 2048 to 4096 bits, ECDSA with P-256 or \
                   P-384, or Ed25519";
        unusable(&files.key_file, why)
    })?;
    let public_key = key.public_key();
    let fits = |it: &CertificateDer<'_>| {
        X509::parse(it).is_some_and(|it| public_key.as_deref() == Some(it.public_key_info))
    };
    let Some(own) = chain.iter().position(fits) else {
        let why = format!(
            "this private key does not match the certificate in {}; name the key for which the \
             certificate was issued",
            files.cert_file.display()
        );
        return Err(unusable(&files.key_file, why));
    };
    let own = chain.remove(own);
    chain.insert(0, own);
    Ok(CertifiedKey::new(chain, key))
}

fn private_key(file: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = read(file)?;
    PrivateKeyDer::from_pem_slice(&text).map_err(|error| {
        let why = match error {
            pem::Error::NoItemsFound => "no private key found; name a key in PEM format",
            _ => DAMAGED,
        };
        unusable(file, encryption(&text).unwrap_or(why))
    })
}

/// Returns the message for an encrypted key. PKCS#8 has the word in its label, and the older formats in
/// a header.
fn encryption(text: &[u8]) -> Option<&'static str> {
    let is_encrypted = text.windows(9).any(|word| word == b"ENCRYPTED");
    is_encrypted.then_some("the private key is encrypted; remove its passphrase with openssl pkey")
}

fn read(file: &Path) -> Result<Zeroizing<Vec<u8>>, TlsError> {
    let failed = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound => unusable(file, "no such file; copy it there, or correct the path"),
        ErrorKind::PermissionDenied => unusable(
            file,
            "permission denied; it must be readable for the service's user, and commands must run \
             as that user or as root",
        ),
        _ => unusable(file, error),
    };
    // Checked before the file is opened, because opening a pipe blocks.
    let metadata = std::fs::metadata(file).map_err(failed)?;
    if !metadata.is_file() {
        return Err(unusable(file, "not a regular file; name a PEM file"));
    }
    if metadata.len() > PEM_FILE_BYTES_MAX {
        let why = format!("larger than the limit of {PEM_FILE_BYTES_MAX} bytes; name a PEM file");
        return Err(unusable(file, why));
    }
    let mut bytes = Zeroizing::new(Vec::with_capacity(metadata.len().try_into().unwrap_or(0)));
    let mut limited = File::open(file).map_err(failed)?.take(PEM_FILE_BYTES_MAX);
    limited.read_to_end(&mut bytes).map_err(failed)?;
    Ok(normalized(&crate::util::text::decode_lossy(&bytes)))
}

/// Removes what editors and `cat` do to PEM text: indentation, carriage returns, and a byte order mark or
/// a missing line break between two files.
fn normalized(saved: &str) -> Zeroizing<Vec<u8>> {
    let mut text = Zeroizing::new(Vec::with_capacity(saved.len() + 16));
    for byte in saved.bytes().filter(u8::is_ascii) {
        if matches!(byte, b'\r' | b'\n') {
            text.push(b'\n');
        } else if byte == b'-' && text.ends_with(b"-----") {
            text.extend(b"\n-");
        } else if !byte.is_ascii_whitespace() || text.last().is_some_and(|it| *it != b'\n') {
            text.push(byte);
        }
    }
    text
}

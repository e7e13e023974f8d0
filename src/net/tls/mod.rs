//! TLS 1.2 and 1.3, as a client and as a server.
//!
//! This file has the settings, which name files and hold no keys. A client reads its files at each
//! connection, as libpq does, so it needs no reload and keeps no CA bundle in memory. A server reads
//! its files at the start and at each reload ([`TlsServer`]).
//!
//! Files are read and handshakes are computed on the thread pool: one RSA signature takes longer
//! on a small Raspberry Pi than a vote may wait.
//!
//! `backend` is the only module that uses rustls. `VERIFICATION.md` lists the differences from OpenSSL.

mod backend;
mod server;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::{fmt, io};

pub(super) use backend::TlsSession;
#[cfg(feature = "test-hooks")]
pub use backend::check_certificates;
pub use backend::{clear_peer_warnings, examine, fingerprint, peer_warnings};
pub use server::{CertificateExpiry, HandshakeQueue, TlsServer};

use crate::util::limits::{CERTIFICATE_NAME_BYTES_MAX, TLS_HANDSHAKE_TIME_MAX};

/// The first byte of a TLS handshake record, and so of every TLS connection.
pub const HANDSHAKE_RECORD: u8 = 0x16;

/// The first byte of a TLS alert record, with which a server may reject plain text.
pub const ALERT_RECORD: u8 = 0x15;

/// How far a client verifies the server's certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CertificateCheck {
    /// Any certificate is accepted, as with libpq's `require`.
    None,
    /// A trusted CA must have issued it, as with `verify-ca`.
    Issuer,
    /// The certificate must also name the host, as with `verify-full`.
    #[default]
    Full,
}

/// A certificate chain and its private key, as PEM files. Both may be the same file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPairFiles {
    /// The certificate and any intermediate certificates.
    pub cert_file: PathBuf,
    /// The private key.
    pub key_file: PathBuf,
}

/// The settings of a TLS client. The default verifies the server fully, with the system's CAs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsClient {
    /// How far the server's certificate is verified.
    pub check: CertificateCheck,
    /// The trusted CAs, instead of those of `SSL_CERT_FILE` or the system.
    pub ca_file: Option<PathBuf>,
    /// The client certificate.
    pub identity: Option<KeyPairFiles>,
}

impl TlsClient {
    /// Returns settings that encrypt, but accept any server.
    pub fn unverified() -> Self {
        Self {
            check: CertificateCheck::None,
            ..Self::default()
        }
    }

    /// Reads the files as a connection would. It blocks.
    ///
    /// # Errors
    /// A file is unusable.
    pub fn check_files(&self) -> Result<(), TlsError> {
        backend::check_client(self)
    }

    /// Returns the problems of a CA file that [`Self::check_files`] accepts. It blocks.
    pub fn review(&self) -> Vec<TlsFinding> {
        match &self.ca_file {
            Some(file) if self.check != CertificateCheck::None => {
                backend::review_ca_file(file, None)
            }
            _ => Vec::new(),
        }
    }
}

/// The settings of a TLS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsServerFiles {
    /// The server's certificate.
    pub identity: KeyPairFiles,
    /// If set, a client must present a certificate that one of these CAs has issued.
    pub client_ca_file: Option<PathBuf>,
}

impl TlsServerFiles {
    /// Returns the problems of a `client_ca_file` that loads without an error. It blocks.
    pub fn review(&self) -> Vec<TlsFinding> {
        let review = |file| backend::review_ca_file(file, Some(&self.identity.cert_file));
        self.client_ca_file
            .as_deref()
            .map(review)
            .unwrap_or_default()
    }

    /// Verifies a client's certificate file as the server would. It blocks.
    ///
    /// # Errors
    /// The server would reject the certificate, or a file is unusable.
    pub fn check_client_certificate(&self, cert_file: &Path) -> Result<(), TlsError> {
        backend::check_client_certificate(self, cert_file)
    }
}

/// The certificate that a peer has presented.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct PeerCertificate {
    /// The common name, safe to display.
    pub subject: String,
    /// The common name of the intermediate CA that expires first, if that precedes its own expiry.
    pub issuer: Option<String>,
    /// The earliest expiry in its chain, in seconds since 1970.
    pub expires_at_s: u64,
    /// Whether a trusted CA has issued it.
    pub is_verified: bool,
}

impl PeerCertificate {
    /// The beginning of the common name in a certificate that `new-cluster` has created.
    pub const CLUSTER_SUBJECT: &str = "pg-witness cluster";

    /// Returns `true` if it claims to be a cluster's own certificate, which has no CA and names no host.
    pub fn is_of_a_cluster(&self) -> bool {
        self.subject.starts_with(Self::CLUSTER_SUBJECT)
    }

    /// Returns a name of bounded length, without control characters.
    pub fn displayable(name: &str) -> String {
        let mut name = crate::util::format::harmless(name.chars().take(CERTIFICATE_NAME_BYTES_MAX));
        name.truncate(name.floor_char_boundary(CERTIFICATE_NAME_BYTES_MAX));
        name
    }
}

/// The findings of [`examine`] in a server's certificate file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServerCertificate {
    /// Whether the certificate is its own issuer.
    pub is_self_signed: bool,
    /// The reason why pg-witness cannot connect to a server with this key.
    pub unsupported_key: Option<String>,
    /// The given hosts that the certificate names.
    pub named_hosts: Vec<String>,
    /// The certificate's CA, if that was found. The error says why pg-witness or OpenSSL would still reject the certificate.
    pub issuer: Option<Result<Issuer, String>>,
}

/// The CA of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Issuer {
    /// The path of a file that has the CA, and that other software keeps current.
    Bundle(String),
    /// The CA's certificates up to the root, in PEM format.
    Pem(String),
}

/// A problem in a CA file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFinding {
    /// Whether the file can verify no peer at all.
    pub is_fatal: bool,
    /// The file, the problem and the remedy.
    pub text: String,
}

/// Why TLS could not be used. The texts name the cause and, where there is one, the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TlsError {
    /// A local file is unusable.
    File(String),
    /// One side has rejected the other.
    Rejected(String),
    /// The peer sent something other than TLS.
    PlainText,
    /// The peer closed the connection during the handshake.
    Closed,
    /// The handshake stalled.
    Timeout,
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(why) | Self::Rejected(why) => f.write_str(why),
            Self::PlainText => f.write_str("TLS was expected, but the peer sent plain text"),
            Self::Closed => f.write_str("the peer closed the connection during the TLS handshake"),
            Self::Timeout => {
                let seconds = TLS_HANDSHAKE_TIME_MAX.as_secs();
                write!(f, "the TLS handshake did not complete within {seconds} s")
            }
        }
    }
}

impl std::error::Error for TlsError {}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        Self::other(error)
    }
}

impl TlsError {
    /// Returns the TLS error that caused an I/O error, if one did.
    pub fn cause_of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

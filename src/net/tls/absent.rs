//! The backend of a binary that was built without the feature `tls`. No session can exist.

use std::cell::OnceCell;
use std::io;
use std::path::{Path, PathBuf};

use super::{
    CertificateExpiry, HandshakeQueue, PeerCertificate, ServerCertificate, TlsClient, TlsError,
    TlsFinding, TlsServerFiles,
};
use crate::reactor::TcpStream;

pub use self::Impossible as TlsSession;
pub use self::Impossible as ServerIdentity;

/// A type without values.
#[derive(Clone)]
pub enum Impossible {}

fn unsupported<T>() -> Result<T, TlsError> {
    let why = "this binary was built without TLS; use a release, or build it with the feature tls";
    Err(TlsError::File(why.into()))
}

pub fn check_client(_: &TlsClient) -> Result<(), TlsError> {
    unsupported()
}

pub fn check_client_certificate(_: &TlsServerFiles, _: &Path) -> Result<(), TlsError> {
    unsupported()
}

/// Examines nothing.
///
/// # Errors
/// Always.
pub fn examine(_: &Path, _: &[PathBuf], _: &[String]) -> Result<ServerCertificate, TlsError> {
    unsupported()
}

pub fn review_ca_file(_: &Path, _: Option<&Path>) -> Vec<TlsFinding> {
    Vec::new()
}

/// Returns no warnings, because no peer is ever verified.
pub fn peer_warnings() -> Vec<String> {
    Vec::new()
}

/// Does nothing, because there are no warnings.
pub fn clear_peer_warnings() {}

impl Impossible {
    pub fn load(_: &TlsServerFiles) -> Result<Self, TlsError> {
        unsupported()
    }

    pub fn expiries(&self) -> &[CertificateExpiry] {
        match *self {}
    }

    pub fn certificate(&self) -> Option<PeerCertificate> {
        match *self {}
    }

    pub fn admits_clients_of(&self, _: &Self) -> bool {
        match *self {}
    }

    pub async fn connect(
        _: &TcpStream,
        _: &TlsClient,
        _: &str,
        _: &OnceCell<Box<PeerCertificate>>,
    ) -> Result<Self, TlsError> {
        unsupported()
    }

    pub async fn accept(
        _: &TcpStream,
        _: Self,
        _: HandshakeQueue,
        _: &OnceCell<Box<PeerCertificate>>,
    ) -> Result<Self, TlsError> {
        unsupported()
    }

    pub async fn read(&self, _: &TcpStream, _: &mut [u8]) -> io::Result<usize> {
        match *self {}
    }

    pub async fn write_all(&self, _: &TcpStream, _: &[u8]) -> io::Result<()> {
        match *self {}
    }

    pub async fn notify_close(&self, _: &TcpStream) {
        match *self {}
    }
}

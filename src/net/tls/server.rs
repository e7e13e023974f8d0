//! The certificate that a listener currently serves.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::time::SystemTime;

use event_listener::{Event, EventListener};

use super::backend::ServerIdentity;
use super::{PeerCertificate, TlsError, TlsServerFiles};
use crate::net::Stream;
use crate::reactor;

/// Selects the queue in which a handshake waits for a thread. Each queue occupies at most one
/// thread, so a flood on one port delays neither the other port nor the probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandshakeQueue {
    /// Connections that pg-witness opens.
    Outgoing,
    /// Connections to the status port.
    Status,
    /// Connections to an `etcd3` port.
    Store,
}

/// When the certificate in a file expires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// The configuration key: `cert_file` or `client_ca_file`.
    pub key: &'static str,
    /// The file.
    pub file: PathBuf,
    /// The earliest expiry in the server's chain, or the latest among the clients' CAs.
    pub not_after: SystemTime,
    /// The certificate that expires at `not_after`, if it is an issuer of the server's own.
    pub issuer: Option<String>,
    /// The expiry without any issuer.
    pub own_not_after: SystemTime,
    /// The expiry without a root, of which clients use their own copy.
    pub usable_until: SystemTime,
}

impl CertificateExpiry {
    /// Returns the message for a file that has expired.
    pub fn expired(&self) -> String {
        format!(
            "{}: {} expired on {}; renew it",
            self.file.display(),
            self.issuer.as_deref().unwrap_or("the certificate"),
            crate::util::logging::utc_seconds(self.not_after)
        )
    }
}

/// The files of a server that have been read, but are not in use yet.
pub struct TlsRenewal(Result<ServerIdentity, TlsError>);

impl TlsRenewal {
    /// Returns the reason why the files are unusable, if they are.
    pub fn error(&self) -> Option<&TlsError> {
        self.0.as_ref().err()
    }
}

/// The TLS state of a listener.
pub struct TlsServer {
    queue: HandshakeQueue,
    identity: RefCell<Option<ServerIdentity>>,
    /// The error of the last load.
    error: RefCell<Option<TlsError>>,
    connections: RefCell<Vec<Weak<Stream>>>,
    renewed: Event,
}

impl TlsServer {
    /// Creates a server that rejects every client until usable files are installed.
    pub fn new(queue: HandshakeQueue) -> Self {
        Self {
            queue,
            identity: RefCell::default(),
            error: RefCell::default(),
            connections: RefCell::default(),
            renewed: Event::new(),
        }
    }

    /// Creates a server with these files, for a listener that is never reloaded. If they are
    /// unusable, each handshake fails with that error.
    pub async fn with_files(files: &TlsServerFiles, queue: HandshakeQueue) -> Rc<Self> {
        let server = Self::new(queue);
        server.install(server.read(files).await);
        server.into()
    }

    /// Reads the files as a server would, and returns their expiries. It blocks.
    ///
    /// # Errors
    /// A file is unusable.
    pub fn check_files(files: &TlsServerFiles) -> Result<Vec<CertificateExpiry>, TlsError> {
        ServerIdentity::load(files).map(|identity| identity.expiries().to_vec())
    }

    /// Reads the files, and changes nothing. They count as unusable if they would replace a valid
    /// certificate of this server with an expired one.
    pub async fn read(&self, files: &TlsServerFiles) -> TlsRenewal {
        let files = files.clone();
        let loaded = smol::unblock(move || ServerIdentity::load(&files)).await;
        TlsRenewal(loaded.and_then(|new| {
            check_renewal(&self.expiries(), new.expiries(), reactor::wall_clock())?;
            Ok(new)
        }))
    }

    /// Uses the files from now on; if they are unusable, the previous ones stay in use. Connections
    /// stay open, unless the new files no longer trust a CA, or begin to require a certificate.
    pub fn install(&self, renewal: TlsRenewal) {
        self.error.replace(renewal.error().cloned());
        let Ok(new) = renewal.0 else { return };
        let old = self.identity.replace(Some(new.clone()));
        self.renewed.notify(usize::MAX);
        if old.is_some_and(|old| !new.admits_clients_of(&old)) {
            for stream in self.connections.take().iter().filter_map(Weak::upgrade) {
                stream.abort();
            }
        }
    }

    /// Registers a connection before its handshake, so that [`Self::install`] can close it.
    pub fn register(&self, stream: &Rc<Stream>) {
        let mut connections = self.connections.borrow_mut();
        connections.retain(|it| it.strong_count() > 0);
        connections.push(Rc::downgrade(stream));
    }

    /// Returns the expiries of the certificates in use; none if no load has succeeded.
    pub fn expiries(&self) -> Vec<CertificateExpiry> {
        let identity = self.identity.borrow();
        let expiries = identity.as_ref().map(ServerIdentity::expiries);
        expiries.unwrap_or_default().to_vec()
    }

    /// Returns the certificate in use, and a listener for its replacement.
    pub fn certificate(&self) -> (Option<PeerCertificate>, EventListener) {
        let identity = self.identity.borrow();
        (
            identity.as_ref().and_then(ServerIdentity::certificate),
            self.renewed.listen(),
        )
    }

    pub(in crate::net) fn identity(&self) -> Result<(ServerIdentity, HandshakeQueue), TlsError> {
        match self.identity.borrow().clone() {
            Some(identity) => Ok((identity, self.queue)),
            None => Err(self.error.borrow().clone().unwrap_or(TlsError::Closed)),
        }
    }
}

/// Rejects an expired file if the one in use is still valid. Without a valid one, an expired
/// certificate is better than none: the clock may be wrong, and clients can report the cause.
fn check_renewal(
    old: &[CertificateExpiry],
    new: &[CertificateExpiry],
    now: SystemTime,
) -> Result<(), TlsError> {
    let is_worse = |new: &&CertificateExpiry| {
        old.iter().filter(|old| old.key == new.key).any(|old| {
            (new.usable_until < now && now <= old.usable_until)
                || (new.own_not_after < now && now <= old.own_not_after)
        })
    };
    match new.iter().find(is_worse) {
        Some(worse) => Err(TlsError::File(worse.expired())),
        None => Ok(()),
    }
}

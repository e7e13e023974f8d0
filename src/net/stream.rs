//! A TCP connection that may switch to TLS.

use std::cell::{Cell, OnceCell};
use std::io;
use std::net::Shutdown;

use event_listener::Event;
use smol::future;

use super::tls::{PeerCertificate, TlsClient, TlsError, TlsServer, TlsSession};
use crate::reactor::{TcpStream, within};
use crate::util::limits::{CLOSE_TIME_MAX, TLS_HANDSHAKE_TIME_MAX};

/// The fatal TLS alert `internal_error`, with which a server without a certificate rejects a client.
const INTERNAL_ERROR: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 80];

/// A connection. One task may read while another writes.
pub struct Stream {
    tcp: TcpStream,
    session: OnceCell<Box<TlsSession>>,
    peer: OnceCell<Box<PeerCertificate>>,
    is_aborted: Cell<bool>,
    aborted: Event,
}

impl Stream {
    /// Wraps a connected socket. The stream is plain until a handshake completes.
    pub fn new(tcp: TcpStream) -> Self {
        Self {
            tcp,
            session: OnceCell::new(),
            peer: OnceCell::new(),
            is_aborted: Cell::new(false),
            aborted: Event::new(),
        }
    }

    /// Returns the socket, for its options.
    pub fn socket(&self) -> &TcpStream {
        &self.tcp
    }

    /// Returns `true` if a TLS handshake has completed.
    pub fn is_tls(&self) -> bool {
        self.session.get().is_some()
    }

    /// Returns the peer's certificate after a handshake. A server's is also known if its expiry was the
    /// only reason for a failure. A client that holds the server's own key has none.
    pub fn peer_certificate(&self) -> Option<&PeerCertificate> {
        self.peer.get().map(Box::as_ref)
    }

    /// Performs a TLS handshake as the client of `host`. After STARTTLS or its like, the caller
    /// must discard any plain text that it has read beyond the server's consent.
    ///
    /// # Errors
    /// The handshake fails or times out.
    pub async fn start_tls(&self, client: &TlsClient, host: &str) -> Result<(), TlsError> {
        self.handshake(TlsSession::connect(&self.tcp, client, host, &self.peer))
            .await
    }

    /// Performs a TLS handshake as the server. `received` has the bytes that the caller has already read.
    ///
    /// # Errors
    /// The handshake fails or times out. After [`TlsError::PlainText`] the caller may still send a
    /// refusal in plain text.
    pub async fn accept_tls(&self, server: &TlsServer, received: Vec<u8>) -> Result<(), TlsError> {
        let (identity, queue) = match server.identity() {
            Ok(loaded) => loaded,
            Err(error) => {
                let _ = self.tcp.write_all(&INTERNAL_ERROR).await;
                return Err(error);
            }
        };
        let handshake = TlsSession::accept(&self.tcp, received, identity, queue, &self.peer);
        self.handshake(handshake).await
    }

    async fn handshake(
        &self,
        handshake: impl Future<Output = Result<TlsSession, TlsError>>,
    ) -> Result<(), TlsError> {
        // A handshake that waits for a thread does not notice that its socket was shut down.
        let aborted = async {
            if !self.is_aborted.get() {
                self.aborted.listen().await;
            }
            Err(TlsError::Closed)
        };
        // Boxed, so that plain connections do not reserve its memory.
        let handshake = Box::pin(future::or(aborted, handshake));
        let session = within(TLS_HANDSHAKE_TIME_MAX, handshake).await;
        let session = session.ok_or(TlsError::Timeout)??;
        let _ = self.session.set(Box::new(session));
        Ok(())
    }

    /// Reads at least one byte, or returns 0 at the end of the stream.
    ///
    /// # Errors
    /// The connection is broken, or the peer has sent a TLS alert.
    pub async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.session.get() {
            Some(session) => session.read(&self.tcp, buffer).await,
            None => self.tcp.read(buffer).await,
        }
    }

    /// Writes all bytes.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        match self.session.get() {
            Some(session) => session.write_all(&self.tcp, bytes).await,
            None => self.tcp.write_all(bytes).await,
        }
    }

    /// Discards input until the peer closes the connection. Other tasks run in between.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn drain(&self) -> io::Result<()> {
        // Small, because each of Patroni's watches waits here.
        let mut part = [0; 512];
        while self.read(&mut part).await? > 0 {
            future::yield_now().await;
        }
        Ok(())
    }

    /// Signals the end of our output. The peer may continue to send.
    pub async fn finish(&self) {
        if let Some(session) = self.session.get() {
            session.notify_close(&self.tcp).await;
        }
        self.tcp.shutdown(Shutdown::Write);
    }

    /// Ends our output, and waits briefly for the peer to end its own. Closing a socket with unread
    /// input resets the connection, which can discard what we sent last.
    ///
    /// # Errors
    /// The peer has reset the connection or sent a TLS alert.
    pub async fn close(&self) -> io::Result<()> {
        let close = async {
            self.finish().await;
            self.drain().await
        };
        within(CLOSE_TIME_MAX, close).await.unwrap_or(Ok(()))
    }

    /// Ends the connection at once, and wakes the task that uses it.
    pub fn abort(&self) {
        self.is_aborted.set(true);
        self.aborted.notify(usize::MAX);
        self.tcp.shutdown(Shutdown::Both);
    }
}

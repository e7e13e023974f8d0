//! One TLS session: the handshake, computed on the thread pool, and then the records, which are
//! cheap enough for the reactor's thread.

use std::cell::{OnceCell, RefCell};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConnection, Connection, Error, ServerConnection};
use smol::future::yield_now;
use smol::lock::Mutex;

use super::cause::{NO_COMMON_KEY, explain};
use super::verifier::PresentedCertificate;
use super::{ServerIdentity, client_config};
use crate::net::tls::{HANDSHAKE_RECORD, HandshakeQueue, PeerCertificate, TlsClient, TlsError};
use crate::reactor::TcpStream;

/// Bytes per read from the socket. rustls consumes no more at once.
const READ_BYTES: usize = 4096;

/// The plain text of one record, in bytes.
const RECORD_BYTES: usize = 16 << 10;

/// Runs `work` on the thread pool, after the earlier work of its queue. If the caller is cancelled,
/// work that has started still occupies the queue until it completes.
async fn off_thread<T: Send + 'static>(
    queue: HandshakeQueue,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    // A `Semaphore` lets each new caller overtake a woken one, so a flood would delay a handshake
    // until its timeout. A `Mutex` stops that once a caller has had to wait.
    static OUTGOING: Mutex<()> = Mutex::new(());
    static STATUS: Mutex<()> = Mutex::new(());
    static STORE: Mutex<()> = Mutex::new(());
    let lock = match queue {
        HandshakeQueue::Outgoing => &OUTGOING,
        HandshakeQueue::Status => &STATUS,
        HandshakeQueue::Store => &STORE,
    };
    let permit = lock.lock().await;
    smol::unblock(move || {
        let _permit = permit;
        work()
    })
    .await
}

/// The protocol state, and the received bytes that it has not consumed yet.
struct RecordLayer {
    connection: Connection,
    received: Vec<u8>,
}

impl RecordLayer {
    /// Processes some of the received bytes.
    fn process(&mut self) -> Result<(), TlsError> {
        let count = self.connection.read_tls(&mut self.received.as_slice());
        let count = count.map_err(|it| TlsError::Rejected(format!("TLS protocol error: {it}")))?;
        // Nothing is consumed after the peer's close_notify.
        self.received = self.received.split_off(count);
        if count == 0 {
            self.received.clear();
        }
        let processed = self.connection.process_new_packets();
        processed
            .map(drop)
            .map_err(|error| match (&error, &self.connection) {
                (
                    Error::AlertReceived(AlertDescription::HandshakeFailure),
                    Connection::Client(client),
                ) if client.peer_certificates().is_none() => {
                    TlsError::Rejected(NO_COMMON_KEY.into())
                }
                _ => explain(&error),
            })
    }

    /// Takes the records that are ready to be sent.
    fn output(&mut self) -> Vec<u8> {
        let mut output = Vec::new();
        while self.connection.wants_write() && self.connection.write_tls(&mut output).is_ok() {}
        output
    }
}

/// An established session.
pub struct TlsSession(RefCell<RecordLayer>);

impl TlsSession {
    /// Performs the handshake of a client. Sets `peer` if the handshake succeeds, or fails only
    /// because the certificate has expired.
    pub async fn connect(
        tcp: &TcpStream,
        client: &TlsClient,
        host: &str,
        peer: &OnceCell<Box<PeerCertificate>>,
    ) -> Result<Self, TlsError> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| TlsError::Rejected("this host name is not valid for TLS".into()))?;
        let presented = Arc::new(PresentedCertificate::new());
        let (client, slot) = (client.clone(), presented.clone());
        let start = move || {
            let config = client_config(&client, slot)?.into();
            ClientConnection::new(config, name).map_err(|error| explain(&error))
        };
        let queue = HandshakeQueue::Outgoing;
        let connection = off_thread(queue, start).await?;
        let session = Self::handshake(tcp, connection.into(), Vec::new(), queue).await;
        if let Some((certificate, has_expired)) = presented.get()
            && (session.is_ok() || *has_expired)
        {
            let _ = peer.set(Box::new(certificate.clone()));
        }
        session
    }

    /// Performs the handshake of a server. Sets `peer` if it succeeds with a client certificate.
    /// `received` has the bytes that the caller has already read.
    pub async fn accept(
        tcp: &TcpStream,
        mut received: Vec<u8>,
        identity: ServerIdentity,
        queue: HandshakeQueue,
        peer: &OnceCell<Box<PeerCertificate>>,
    ) -> Result<Self, TlsError> {
        if received.is_empty() {
            received = receive(tcp).await?;
        }
        if received.first() != Some(&HANDSHAKE_RECORD) {
            return Err(TlsError::PlainText);
        }
        let connection = ServerConnection::new(identity.config).map_err(|it| explain(&it))?;
        let session = Self::handshake(tcp, connection.into(), received, queue).await?;
        let describe = |it: Arc<super::ClientVerifier>| {
            it.describe(session.0.borrow().connection.peer_certificates()?)
        };
        if let Some(certificate) = identity.client_verifier.and_then(describe) {
            let _ = peer.set(Box::new(certificate));
        }
        Ok(session)
    }

    async fn handshake(
        tcp: &TcpStream,
        connection: Connection,
        received: Vec<u8>,
        queue: HandshakeQueue,
    ) -> Result<Self, TlsError> {
        // The last flight and the first request are separate small writes.
        tcp.set_nodelay();
        let mut layer = Box::new(RecordLayer {
            connection,
            received,
        });
        let mut result = Ok(());
        loop {
            // After an error this is the alert. If the write fails, the next read explains why.
            let _ = tcp.write_all(&layer.output()).await;
            result?;
            if !layer.connection.is_handshaking() {
                return Ok(Self(RefCell::new(*layer)));
            }
            if layer.received.is_empty() {
                layer.received = receive(tcp).await?;
            }
            (result, layer) = off_thread(queue, move || (layer.process(), layer)).await;
        }
    }

    /// Reads plain text. The end of the socket counts as the end of the stream even without a
    /// close_notify, which many servers omit; the protocols above detect truncation themselves.
    pub async fn read(&self, tcp: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.0.borrow_mut().connection.reader().read(buffer);
            if !read
                .as_ref()
                .is_err_and(|it| it.kind() == ErrorKind::WouldBlock)
            {
                return read;
            }
            if self.0.borrow().received.is_empty() {
                // A peer may send records without plain text as fast as we read.
                yield_now().await;
                // The caller's buffer receives the records, so that an idle session needs none.
                let count = tcp.read(buffer).await?;
                if count == 0 {
                    return Ok(0);
                }
                self.0.borrow_mut().received = buffer.get(..count).unwrap_or_default().to_vec();
            }
            self.0.borrow_mut().process()?;
        }
    }

    /// Encrypts and writes all bytes.
    pub async fn write_all(&self, tcp: &TcpStream, bytes: &[u8]) -> io::Result<()> {
        for (index, part) in bytes.chunks(RECORD_BYTES).enumerate() {
            if index > 0 {
                yield_now().await;
            }
            self.0.borrow_mut().connection.writer().write_all(part)?;
            self.flush(tcp).await?;
        }
        Ok(())
    }

    /// Sends close_notify.
    pub async fn notify_close(&self, tcp: &TcpStream) {
        self.0.borrow_mut().connection.send_close_notify();
        let _ = self.flush(tcp).await;
    }

    async fn flush(&self, tcp: &TcpStream) -> io::Result<()> {
        let output = self.0.borrow_mut().output();
        tcp.write_all(&output).await
    }
}

/// Reads part of the peer's handshake.
async fn receive(tcp: &TcpStream) -> Result<Vec<u8>, TlsError> {
    let mut bytes = vec![0; READ_BYTES];
    let Ok(count @ 1..) = tcp.read(&mut bytes).await else {
        return Err(TlsError::Closed);
    };
    bytes.truncate(count);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;
    use std::time::Duration;

    use smol::future::poll_once;

    use super::*;
    use crate::reactor::{Timer, block_on, within};

    /// On a busy host, the task of a new connection always runs before that of a woken one.
    #[test]
    fn flood_does_not_starve_a_waiting_handshake() {
        // S16
        block_on(async {
            let mut waiting = pin!(off_thread(HandshakeQueue::Store, || ()));
            for _ in 0..100 {
                let (release, released) = mpsc::channel::<()>();
                let mut new = pin!(off_thread(HandshakeQueue::Store, move || released.recv()));
                assert!(poll_once(&mut new).await.is_none());
                if poll_once(&mut waiting).await.is_some() {
                    return;
                }
                Timer::after(Duration::from_millis(1)).await;
                drop(release);
                within(Duration::from_millis(200), new).await;
            }
            panic!("100 later handshakes have overtaken the first");
        });
    }
}

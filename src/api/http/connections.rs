//! Open connections with their slots.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use super::slots::{Id, RequestKind, Slots};
use crate::net::Stream;
use crate::net::tls::{TlsError, TlsServer};
use crate::reactor::TcpStream;

/// The response to plain text on a TLS port.
const USE_HTTPS: &str = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nPG-Witness: yes\r\n\
    Content-Length: 34\r\nConnection: close\r\n\r\nThis port uses TLS. Use https://.\n";

/// All connections of a server.
#[derive(Default)]
pub struct HttpConnections {
    slots: RefCell<Slots>,
    streams: RefCell<BTreeMap<Id, Rc<Stream>>>,
    is_retired: Cell<bool>,
}

impl HttpConnections {
    /// Records that the server has stopped, so that its settings admit no further request.
    pub fn retire(&self) {
        self.is_retired.set(true);
    }

    /// Closes all connections.
    pub fn close(&self) {
        for stream in self.streams.borrow().values() {
            stream.abort();
        }
    }
}

/// An open connection.
pub struct HttpConnection {
    all: Rc<HttpConnections>,
    id: Id,
    stream: Rc<Stream>,
}

impl HttpConnection {
    /// Takes a connection, and closes another one if there are too many.
    pub fn accept(all: &Rc<HttpConnections>, stream: TcpStream, client: IpAddr) -> Self {
        stream.set_nodelay();
        let stream = Rc::new(Stream::new(stream));
        let (id, evicted) = all.slots.borrow_mut().open(client);
        let mut streams = all.streams.borrow_mut();
        streams.insert(id, stream.clone());
        if let Some(evicted) = evicted.and_then(|id| streams.remove(&id)) {
            evicted.abort();
        }
        Self {
            all: all.clone(),
            id,
            stream,
        }
    }

    /// Performs the handshake if the port uses TLS. `received` has the bytes that the caller has already read.
    ///
    /// # Errors
    /// The handshake has failed. The caller reports that, and then calls [`Self::reject`].
    pub async fn secure(&self, tls: Option<&TlsServer>, received: Vec<u8>) -> Result<(), TlsError> {
        let Some(tls) = tls else { return Ok(()) };
        tls.register(&self.stream);
        self.stream.accept_tls(tls, received).await
    }

    /// Returns `true` if the server that accepted this connection has stopped.
    pub fn is_retired(&self) -> bool {
        self.all.is_retired.get()
    }

    /// Closes the connection after a failed handshake, so that the client learns the cause.
    pub async fn reject(&self, error: &TlsError) {
        if *error == TlsError::PlainText {
            // An empty send buffer takes this at once.
            let _ = self.stream.write_all(USE_HTTPS.as_bytes()).await;
        }
        let _ = self.stream.close().await;
    }

    /// Returns the stream.
    pub fn stream(&self) -> &Stream {
        &self.stream
    }

    /// Takes a response slot. Returns `false` if the request cannot be served now.
    pub fn begin(&self, kind: RequestKind) -> bool {
        self.all.slots.borrow_mut().begin(self.id, kind)
    }

    /// Releases the response slot.
    pub fn answered(&self) {
        self.all.slots.borrow_mut().finish(self.id);
    }
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        self.all.slots.borrow_mut().close(self.id);
        self.all.streams.borrow_mut().remove(&self.id);
    }
}

//! Open connections with their slots.

use std::cell::RefCell;
use std::net::Shutdown;
use std::rc::Rc;

use litemap::LiteMap;

use super::slots::{Id, RequestKind, Slots};
use crate::reactor::TcpStream;

/// All connections of a server.
#[derive(Default)]
pub struct HttpConnections {
    slots: RefCell<Slots>,
    streams: RefCell<LiteMap<Id, Rc<TcpStream>>>,
}

impl HttpConnections {
    /// Closes all connections.
    pub fn close(&self) {
        for stream in self.streams.borrow().values() {
            stream.shutdown(Shutdown::Both);
        }
    }
}

/// An open connection.
pub struct HttpConnection {
    all: Rc<HttpConnections>,
    id: Id,
    stream: Rc<TcpStream>,
}

impl HttpConnection {
    /// Takes a connection, and closes another one if there are too many.
    pub fn accept(all: &Rc<HttpConnections>, stream: TcpStream) -> Self {
        let stream = Rc::new(stream);
        let (id, evicted) = all.slots.borrow_mut().open();
        let mut streams = all.streams.borrow_mut();
        streams.insert(id, stream.clone());
        if let Some(evicted) = evicted.and_then(|id| streams.remove(&id)) {
            evicted.shutdown(Shutdown::Both);
        }
        Self {
            all: all.clone(),
            id,
            stream,
        }
    }

    /// Its socket.
    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Whether it may be answered now.
    pub fn begin(&self, kind: RequestKind) -> bool {
        self.all.slots.borrow_mut().begin(self.id, kind)
    }

    /// It has its answer.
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

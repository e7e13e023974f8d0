//! The sockets of a member, with one interface for the host's sockets and for those of the
//! simulated [network].

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::task::Poll;
use std::time::Duration;

use super::super::{Timer, epoll};
use super::network::{self, Dialled};
use super::pipe::{PipeContent, PipeId, PipeSide};

/// The kernel's initial timeout before it retransmits a SYN.
const OPENING_AGAIN: Duration = Duration::from_secs(1);

/// A connected socket.
pub enum TcpStream {
    /// A socket of the host.
    Machine(epoll::TcpStream),
    /// A simulated socket.
    Simulated(Socket),
}

impl TcpStream {
    /// Connects to an address.
    ///
    /// # Errors
    /// The peer refuses or cannot be reached.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        match super::host() {
            Some(host) => Socket::connect(host, address).await.map(Self::Simulated),
            None => epoll::TcpStream::connect(address).await.map(Self::Machine),
        }
    }

    /// Reads at least one byte. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Machine(stream) => stream.read(buffer).await,
            Self::Simulated(socket) => socket.read(buffer).await,
        }
    }

    /// Writes all of `bytes`.
    ///
    /// # Errors
    /// The connection is broken.
    pub async fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Machine(stream) => stream.write_all(bytes).await,
            Self::Simulated(socket) => socket.write_all(bytes).await,
        }
    }

    /// Shuts down one direction or both, and wakes the waiting tasks.
    pub fn shutdown(&self, how: Shutdown) {
        match self {
            Self::Machine(stream) => stream.shutdown(how),
            Self::Simulated(socket) => socket.shutdown(how),
        }
    }

    /// Returns the address of our end.
    ///
    /// # Errors
    /// The socket is broken or simulated.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Machine(stream) => stream.local_addr(),
            Self::Simulated(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Sends small messages at once.
    pub fn set_nodelay(&self) {
        if let Self::Machine(stream) = self {
            stream.set_nodelay();
        }
    }

    /// Sets the time after which unacknowledged data closes the connection (`TCP_USER_TIMEOUT`).
    pub fn set_user_timeout(&self, limit: Duration) {
        match self {
            Self::Machine(stream) => stream.set_user_timeout(limit),
            Self::Simulated(socket) => socket.set_user_timeout(limit),
        }
    }

    /// Defers reads until `bytes` have arrived or the connection has closed (`SO_RCVLOWAT`).
    pub fn set_low_water(&self, bytes: usize) {
        match self {
            Self::Machine(stream) => stream.set_low_water(bytes),
            Self::Simulated(socket) => socket.set_low_water(bytes),
        }
    }

    /// Lets the next read return the buffered data, even below the low-water mark.
    pub fn look_below_mark(&self) {
        match self {
            Self::Machine(stream) => stream.look_below_mark(),
            Self::Simulated(socket) => socket.look_below_mark(),
        }
    }

    /// Returns the time since the last data arrived, read or not, if the kernel reports it.
    pub fn silence(&self) -> Option<Duration> {
        match self {
            Self::Machine(stream) => stream.silence(),
            Self::Simulated(socket) => socket.silence(),
        }
    }

    /// Makes closing the socket discard unsent data and send a reset to the peer.
    pub fn reset_on_close(&self) {
        match self {
            Self::Machine(stream) => stream.reset_on_close(),
            Self::Simulated(socket) => socket.abort.set(true),
        }
    }

    /// Enables TCP keepalive. Does nothing in a simulation: only connections to PostgreSQL use
    /// keepalive, and PostgreSQL is not simulated.
    pub fn keep_alive(&self, idle: Duration, interval: Duration, count: u32) {
        if let Self::Machine(stream) = self {
            stream.keep_alive(idle, interval, count);
        }
    }

    /// Returns `true` if a process still has the other end open; buffered data may come from one
    /// that has exited. Always `true` outside a simulation.
    #[must_use]
    pub fn is_held_by_peer(&self) -> bool {
        match self {
            Self::Machine(_) => true,
            Self::Simulated(socket) => network::with(|network| {
                let connection = network.connection(socket.key);
                connection.is_some_and(|(connection, _)| connection.is_open(socket.side.other()))
            }),
        }
    }
}

/// A listening socket.
pub enum TcpListener {
    /// A socket of the host.
    Machine(epoll::TcpListener),
    /// A simulated socket.
    Simulated(Port),
}

impl TcpListener {
    /// Listens on an address.
    ///
    /// # Errors
    /// The address is in use or not ours.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        match super::host() {
            Some(host) => Port::bind(host, address).map(Self::Simulated),
            None => epoll::TcpListener::bind(address).map(Self::Machine),
        }
    }

    /// Returns the address on which the socket listens.
    ///
    /// # Errors
    /// The socket is broken.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Machine(listener) => listener.local_addr(),
            Self::Simulated(port) => Ok(port.0),
        }
    }

    /// Accepts the next connection.
    ///
    /// # Errors
    /// There are too many open files, most likely.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match self {
            Self::Machine(listener) => {
                let (stream, from) = listener.accept().await?;
                Ok((TcpStream::Machine(stream), from))
            }
            Self::Simulated(port) => {
                let (socket, from) = port.accept().await;
                Ok((TcpStream::Simulated(socket), from))
            }
        }
    }
}

/// An end of a simulated connection.
pub struct Socket {
    key: PipeId,
    side: PipeSide,
    abort: std::cell::Cell<bool>,
}

impl Socket {
    const fn new(key: PipeId, side: PipeSide) -> Self {
        Self {
            key,
            side,
            abort: std::cell::Cell::new(false),
        }
    }

    /// Retries with backoff until there is a response, as a kernel does.
    async fn connect(host: IpAddr, address: SocketAddr) -> io::Result<Self> {
        let mut pause = OPENING_AGAIN;
        loop {
            let travel = network::with(|network| network.round_trip(host, address.ip()));
            Timer::after(travel).await;
            match network::with(|network| network.open(host, address)) {
                Dialled::Connected(key) => return Ok(Self::new(key, PipeSide::Dialler)),
                Dialled::Refused => return Err(io::ErrorKind::ConnectionRefused.into()),
                Dialled::NoRoute => return Err(io::ErrorKind::NetworkUnreachable.into()),
                Dialled::Lost => Timer::after(pause).await,
            };
            pause = pause.saturating_mul(2);
        }
    }

    async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        poll_fn(|cx| {
            network::with(|network| {
                let Some((connection, _)) = network.connection(self.key) else {
                    return Poll::Ready(Ok(0));
                };
                let Some((read, made_room)) = connection.read(self.side, buffer, cx.waker()) else {
                    return Poll::Pending;
                };
                if made_room {
                    network.arrive(self.key, self.side.other());
                }
                Poll::Ready(read)
            })
        })
        .await
    }

    async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let count = poll_fn(|cx| {
                network::with(|network| {
                    let Some((connection, _)) = network.connection(self.key) else {
                        return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
                    };
                    match connection.room(self.side, bytes.len(), cx.waker()) {
                        Some(room) => Poll::Ready(room),
                        None => Poll::Pending,
                    }
                })
            })
            .await?;
            let (now, later) = bytes.split_at_checked(count).unwrap_or((bytes, &[]));
            network::with(|network| {
                network.send(self.key, self.side, PipeContent::Data(now.to_vec()));
            });
            bytes = later;
        }
        Ok(())
    }

    fn shutdown(&self, how: Shutdown) {
        network::with(|network| match how {
            // Later data is simply never read.
            Shutdown::Read => {}
            Shutdown::Write => {
                let connection = network.connection(self.key);
                if connection.is_some_and(|(connection, _)| connection.end_writing(self.side)) {
                    network.send(self.key, self.side, PipeContent::End);
                }
            }
            Shutdown::Both => {
                network.close(self.key, self.side, self.abort.get());
                if let Some((connection, wakers)) = network.connection(self.key) {
                    connection.wake(self.side, wakers);
                }
            }
        });
    }

    fn set_user_timeout(&self, limit: Duration) {
        network::with(|network| {
            if let Some((connection, _)) = network.connection(self.key) {
                connection.set_user_timeout(self.side, limit);
            }
        });
    }

    fn set_low_water(&self, bytes: usize) {
        network::with(|network| {
            if let Some((connection, wakers)) = network.connection(self.key) {
                connection.set_low_water(self.side, bytes);
                connection.look_below_mark(self.side, wakers);
            }
        });
    }

    fn look_below_mark(&self) {
        network::with(|network| {
            if let Some((connection, wakers)) = network.connection(self.key) {
                connection.look_below_mark(self.side, wakers);
            }
        });
    }

    fn silence(&self) -> Option<Duration> {
        let arrived_at = network::with(|network| {
            let (connection, _) = network.connection(self.key)?;
            connection.arrived_at(self.side)
        });
        arrived_at.map(|at| at.elapsed())
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        network::with(|network| network.close(self.key, self.side, self.abort.get()));
    }
}

/// A port on which a simulated process listens.
pub struct Port(SocketAddr);

impl Port {
    fn bind(host: IpAddr, address: SocketAddr) -> io::Result<Self> {
        let ip = match address.ip() {
            ip if ip.is_loopback() => ip,
            ip if ip.is_unspecified() || ip == host => host,
            _ => return Err(io::ErrorKind::AddrNotAvailable.into()),
        };
        let address = SocketAddr::new(ip, address.port());
        network::with(|network| {
            if network.listeners.contains_key(&address) {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            network
                .listeners
                .insert(address, network::Listener::default());
            Ok(Self(address))
        })
    }

    async fn accept(&self) -> (Socket, SocketAddr) {
        poll_fn(|cx| {
            network::with(|network| {
                let Some(listener) = network.listeners.get_mut(&self.0) else {
                    return Poll::Pending;
                };
                match listener.waiting.pop_front() {
                    Some((key, from)) => Poll::Ready((Socket::new(key, PipeSide::Listener), from)),
                    None => {
                        listener.waker = Some(cx.waker().clone());
                        Poll::Pending
                    }
                }
            })
        })
        .await
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        network::with(|network| {
            let waiting = network.listeners.remove(&self.0).map(|port| port.waiting);
            for (key, _) in waiting.into_iter().flatten() {
                network.close(key, PipeSide::Listener, true);
            }
        });
    }
}

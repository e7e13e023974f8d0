//! The tasks, sockets, timers, clock and random numbers of the single thread. Apart from its disk,
//! a member has no other access to the outside world.
//!
//! * `executor`: [`spawn`] and [`block_on`];
//! * `epoll`: the host's sockets;
//! * `clock`: [`Instant`] and [`wall_clock`];
//! * `random`: [`rng`] and [`draw`];
//! * `resolver`: host names, for [`resolve`];
//! * `timer`: [`Timer`], [`within`] and [`before`];
//! * `simulated`, only with the feature `test-hooks`: virtual time, seeded random numbers, an
//!   in-memory network, and one executor for each simulated process.
//!
//! Code that runs in a member must use this module, or a simulation would not be reproducible;
//! `.clippy.toml` lists the functions that it must not call. Only the waker is `Send`.

mod clock;
mod epoll;
mod executor;
mod random;
mod resolver;
#[cfg(feature = "test-hooks")]
pub mod simulated;
mod timer;

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};

pub use self::random::{Rng, draw, rng};
pub use clock::{Instant, wall_clock, wall_seconds};
pub use epoll::Readable;
#[cfg(not(feature = "test-hooks"))]
pub use epoll::{TcpListener, TcpStream};
pub use executor::{block_on, spawn, spawn_detached};
pub use resolver::resolve_blocking;
#[cfg(feature = "test-hooks")]
pub use simulated::socket::{TcpListener, TcpStream};
pub use timer::{Timer, before, within};

/// The addresses of a host, given by name or as an address, with this port.
///
/// # Errors
/// The name has no address, or the resolver fails.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    #[cfg(feature = "test-hooks")]
    if let Some(found) = simulated::resolve(host, port) {
        return found;
    }
    // An address needs no thread.
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let host = host.to_owned();
    smol::unblock(move || resolve_blocking(&host, port)).await
}

/// Runs a blocking job on another thread. A simulation runs it at once, because its time would not wait for that thread.
pub async fn unblock<T: Send + 'static>(job: impl FnOnce() -> T + Send + 'static) -> T {
    #[cfg(feature = "test-hooks")]
    if simulated::host().is_some() {
        return job();
    }
    smol::unblock(job).await
}

/// Discards received data until the peer closes the connection. Yields after each read, so that a
/// fast sender cannot starve other tasks.
///
/// # Errors
/// The connection is broken.
pub async fn drain(stream: &TcpStream) -> io::Result<()> {
    // The buffer is small, because each client that watches the store keeps one.
    let mut part = [0; 512];
    while stream.read(&mut part).await? > 0 {
        smol::future::yield_now().await;
    }
    Ok(())
}

/// Returns whether an address belongs to this host, or `None` if that cannot be determined.
pub fn is_ours(ip: IpAddr) -> Option<bool> {
    #[cfg(feature = "test-hooks")]
    if let Some(host) = simulated::host() {
        return Some(host == ip || ip.is_loopback());
    }
    // An address that can be bound is local. This test needs neither privileges nor a list of
    // interfaces. No datagram is ever sent.
    match UdpSocket::bind((ip, 0)) {
        Ok(_) => Some(true),
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => Some(false),
        Err(_) => None,
    }
}

/// Returns `true` if packets from this host to `ip` have `ip` as their source, which proves that it
/// is local. Unlike [`is_ours`], this is reliable if the kernel permits non-local binds. Returns
/// `false` for a secondary address of an interface.
pub fn is_surely_ours(ip: IpAddr) -> bool {
    #[cfg(feature = "test-hooks")]
    if let Some(host) = simulated::host() {
        return host == ip;
    }
    resolver::source_address(ip).is_ok_and(|source| source == ip)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::time::Duration;

    use super::*;

    #[test]
    fn source_address_identifies_a_local_address() {
        assert!(is_surely_ours([127, 0, 0, 1].into()));
        // RFC 5737 reserves this address for documentation.
        assert!(!is_surely_ours([192, 0, 2, 1].into()));
    }

    #[test]
    fn busy_socket_does_not_starve_timers() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let sender = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            while stream.write_all(&[0; 1 << 16]).is_ok() {}
        });
        let drained = block_on(async {
            let stream = TcpStream::connect(address).await.unwrap();
            within(Duration::from_millis(100), drain(&stream)).await
        });
        assert!(drained.is_none());
        sender.join().unwrap();
    }
}

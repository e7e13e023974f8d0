//! The one thread's tasks, sockets and timers, its clock and its source of chance:
//! all that a member may know of the outside world besides its disk.
//!
//! * `executor`: [`spawn`] and [`block_on`];
//! * `epoll`: the machine's sockets;
//! * `clock`: what time it is, [`Instant`] and [`wall_clock`];
//! * `random`: [`rng`] and [`draw`];
//! * `resolver`: host names, for [`resolve`];
//! * `timer`: [`Timer`], [`within`] and [`before`];
//! * `simulated`, only with the feature `test-hooks`: time that passes when nothing
//!   can run, chance from a seed, a network in memory and an executor a process.
//!
//! Whatever runs in a member asks here and nowhere else, or a simulation of it
//! could not be repeated; `.clippy.toml` names what must not be called instead.
//! Single-threaded: nothing here is `Send` but the waker.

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

/// Drops what a peer sends until it closes the connection. Others run in between, however
/// fast it sends.
///
/// # Errors
/// The connection is broken.
pub async fn drain(stream: &TcpStream) -> io::Result<()> {
    // Small: a client that follows the store is waited for in here.
    let mut part = [0; 512];
    while stream.read(&mut part).await? > 0 {
        smol::future::yield_now().await;
    }
    Ok(())
}

/// Whether an address is one of this machine's; None if that could not be found
/// out.
pub fn is_ours(ip: IpAddr) -> Option<bool> {
    #[cfg(feature = "test-hooks")]
    if let Some(host) = simulated::host() {
        return Some(host == ip || ip.is_loopback());
    }
    // What can be bound is ours; asked for so, it needs no privilege and no
    // knowledge of interfaces. No datagram is ever sent.
    match UdpSocket::bind((ip, 0)) {
        Ok(_) => Some(true),
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => Some(false),
        Err(_) => None,
    }
}

/// Whether what this machine sends to an address has that address for its source: then no other
/// machine has it. Where the kernel lets addresses of others be bound, [`is_ours`] does not know. No
/// for the second address of an interface.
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
    fn what_is_sent_to_an_address_of_ours_comes_from_it() {
        assert!(is_surely_ours([127, 0, 0, 1].into()));
        // RFC 5737: nobody's.
        assert!(!is_surely_ours([192, 0, 2, 1].into()));
    }

    #[test]
    fn who_sends_without_end_stops_no_timer() {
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

//! Tests with empty TCP connections whether a host responds. The kernel answers those, so a busy or
//! stopped process does not look like a failed host, and PostgreSQL 12 and later logs nothing. Only a
//! running process closes them, which tests that process.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::{Shutdown, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use crate::reactor::{self, Instant, TcpStream, before, within};
use crate::util::limits::PROBE_ADDRESSES_MAX;

/// The interval between two connection attempts to one address. The kernel would repeat a lost SYN
/// only after a second.
pub const ATTEMPT_INTERVAL: Duration = Duration::from_millis(125);

/// The number of unanswered attempts that stay open for one address, which covers five seconds.
const ATTEMPTS_MAX: usize = 40;

/// A timer that is this late shows that our own process has stalled.
const STALL_TIME: Duration = Duration::from_millis(400);

/// Time limit for resolving the names.
const RESOLUTION_TIME_MAX: Duration = Duration::from_millis(500);

/// The state of a port that is evidence of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortState {
    /// Nothing responds, or a router reports that the host is unreachable. A refusal is a response,
    /// whether from the host or from a firewall.
    Silent,
    /// Every connection is refused.
    Refusing,
    /// No connection is refused or closed. The kernel may accept them for a frozen process.
    Mute,
}

/// Returns `true` if all `ports` are in the state `expected` throughout `time`, and `false` as soon as
/// one is not. Returns `None` if a name was not resolved, or if this process has stalled.
pub async fn stays(expected: PortState, ports: &[(&str, u16)], time: Duration) -> Option<bool> {
    let addresses = within(RESOLUTION_TIME_MAX, resolve(ports)).await??;
    let pending = Rc::new(Cell::new(0_usize));
    let (contradict, contradiction) = smol::channel::bounded(1);
    // Dropping them ends the attempts that are still pending.
    let mut attempts = VecDeque::new();
    let end = Instant::now() + time;
    loop {
        for &address in &addresses {
            let (contradict, pending) = (contradict.clone(), pending.clone());
            pending.update(|count| count + 1);
            attempts.push_front(reactor::spawn(async move {
                if attempt(address, expected).await != Some(expected) {
                    let _ = contradict.try_send(());
                }
                pending.update(|count| count - 1);
            }));
        }
        attempts.truncate(addresses.len() * ATTEMPTS_MAX);
        let next = Instant::now() + ATTEMPT_INTERVAL;
        let is_contradicted = before(next, contradiction.recv()).await.is_some();
        if is_contradicted || (expected == PortState::Refusing && pending.get() > 0) {
            return Some(false);
        }
        if next.elapsed() > STALL_TIME {
            return None;
        }
        if next >= end {
            return Some(true);
        }
    }
}

async fn resolve(ports: &[(&str, u16)]) -> Option<Vec<SocketAddr>> {
    let mut addresses = Vec::new();
    for &(host, port) in ports {
        let found = match host.parse() {
            Ok(ip) => vec![SocketAddr::new(ip, port)],
            Err(_) => reactor::resolve(host, port).await.ok()?,
        };
        found.first()?;
        addresses.extend(found.into_iter().take(PROBE_ADDRESSES_MAX));
    }
    Some(addresses)
}

/// Connects once. Returns `None` if the port accepts, or if the error is a local one. If the port is
/// `expected` to be mute, an accepted connection is awaited until the peer closes it.
async fn attempt(address: SocketAddr, expected: PortState) -> Option<PortState> {
    let connected = TcpStream::connect(address).await;
    if let (Ok(stream), PortState::Mute) = (&connected, expected) {
        stream.shutdown(Shutdown::Write);
        stream.read(&mut [0]).await.ok();
    }
    match connected.err()?.kind() {
        ErrorKind::ConnectionRefused => Some(PortState::Refusing),
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut => {
            Some(PortState::Silent)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_is_not_silence_and_one_open_port_contradicts_both() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let open = ("127.0.0.1", listener.local_addr().unwrap().port());
        // A socket that is bound and does not listen refuses, and keeps its port from other tests.
        let bound = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None);
        let bound = bound.unwrap();
        bound
            .bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())
            .unwrap();
        let closed = (
            "127.0.0.1",
            bound.local_addr().unwrap().as_socket().unwrap().port(),
        );
        for (expected, ports) in [
            (PortState::Silent, &[closed][..]),
            (PortState::Silent, &[open]),
            (PortState::Refusing, &[closed, open]),
            (PortState::Mute, &[closed]),
        ] {
            let found = reactor::block_on(stays(expected, ports, Duration::from_secs(5)));
            assert_ne!(found, Some(true), "{expected:?} {ports:?}");
        }
    }
}

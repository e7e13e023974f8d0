//! Connects to members. Names are resolved at each dial, so that a data node that moved is found
//! without a restart.

use std::io::{
    self, ErrorKind::ConnectionRefused, ErrorKind::NetworkUnreachable, ErrorKind::TimedOut,
};
use std::net::SocketAddr;

use pysyncobj::address::Address;

use crate::reactor::{self, Instant, TcpStream, Timer, before, within};
use crate::util::limits;

/// The kind of error with which [`connect`] reports a failed name lookup.
pub const UNRESOLVED: io::ErrorKind = io::ErrorKind::NotFound;

/// The addresses behind a member's name, IPv4 first as PySyncObj prefers
/// (spec 1.2).
async fn resolve(address: &Address, deadline: Instant) -> io::Result<Vec<SocketAddr>> {
    let found = before(deadline, reactor::resolve(address.host(), address.port())).await;
    let found = found.unwrap_or_else(|| Err(io::Error::other("the DNS lookup timed out")));
    let found = found.map_err(|error| io::Error::new(UNRESOLVED, error))?;
    let (mut first, second): (Vec<_>, Vec<_>) = found.into_iter().partition(SocketAddr::is_ipv4);
    first.extend(second);
    Ok(first)
}

/// Connects to a member within [`limits::CONNECT_TIME_MAX`]: a black-holed SYN must not delay
/// the next attempt for two minutes (H22). A host that has no route yet, such as an appliance
/// during boot, connects as soon as it has one.
pub async fn connect(address: &Address) -> io::Result<TcpStream> {
    let begun = Instant::now();
    let deadline = begun + limits::CONNECT_TIME_MAX;
    let connect = async {
        loop {
            let mut failures = Vec::new();
            let mut targets = resolve(address, deadline).await?.into_iter();
            while let Some(target) = targets.next() {
                // An address that drops packets leaves time for those after it.
                let left = deadline.saturating_duration_since(Instant::now());
                let others = u32::try_from(targets.len()).unwrap_or(u32::MAX - 1);
                match within(left / (others + 1), TcpStream::connect(target)).await {
                    Some(Ok(stream)) => return Ok(stream),
                    Some(Err(error)) => failures.push(error),
                    None => failures.push(TimedOut.into()),
                }
            }
            let unreachable = |error: &io::Error| error.kind() == NetworkUnreachable;
            let has_no_route = !failures.is_empty() && failures.iter().all(unreachable);
            if !has_no_route || begun.elapsed() >= limits::ROUTE_TIME_MAX {
                return Err(least_certain(failures));
            }
            Timer::after(limits::ROUTE_PERIOD).await;
        }
    };
    let connected = before(deadline, connect).await;
    connected.unwrap_or_else(|| Err(TimedOut.into()))
}

/// Combines the errors of several addresses. The result is a refusal only if all refused (S7 b).
fn least_certain(mut failures: Vec<io::Error>) -> io::Error {
    let other = failures.iter().position(|e| e.kind() != ConnectionRefused);
    match failures.is_empty() {
        true => io::Error::new(UNRESOLVED, "the host name does not resolve to an address"),
        false => failures.swap_remove(other.unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::net::{IpAddr, Ipv4Addr};
    use std::rc::Rc;
    use std::time::Duration;

    use super::*;
    use crate::reactor::simulated::nodes::Processes;
    use crate::reactor::simulated::{network, passed};

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const THERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    /// Connects from a host that gets a route after `routed_after`. Returns the duration and the
    /// error.
    fn connects(routed_after: Duration) -> (Duration, Option<io::ErrorKind>) {
        let mut nodes = Processes::begin(1);
        network::set_line(HERE, THERE, |line| line.has_no_route = true);
        let outcome = Rc::new(Cell::new(None));
        let noted = outcome.clone();
        let dial = async move {
            let outcome = connect(&"10.0.0.2:2222".parse().unwrap()).await;
            noted.set(Some((passed(), outcome.err().map(|e| e.kind()))));
        };
        nodes.spawn(HERE, dial).detach();
        nodes.run_for(routed_after);
        network::heal();
        nodes.run_for(Duration::from_secs(5));
        outcome.get().unwrap()
    }

    #[test]
    fn connect_proceeds_soon_after_a_route_appears() {
        let half = Duration::from_millis(500);
        let (at, error) = connects(half);
        // Nobody listens there.
        assert_eq!(error, Some(ConnectionRefused));
        assert!(at < half + 2 * limits::ROUTE_PERIOD, "{at:?}");
    }

    #[test]
    fn connect_without_a_route_fails_in_time() {
        let (at, error) = connects(Duration::from_secs(5));
        assert_eq!(error, Some(NetworkUnreachable));
        assert!(
            at <= limits::ROUTE_TIME_MAX + limits::ROUTE_PERIOD,
            "{at:?}"
        );
    }

    #[test]
    fn refusal_requires_all_addresses_to_refuse() {
        for (kinds, wanted) in [
            (vec![], io::ErrorKind::NotFound),
            (vec![ConnectionRefused; 2], ConnectionRefused),
            (
                vec![ConnectionRefused, NetworkUnreachable],
                NetworkUnreachable,
            ),
            (
                vec![io::ErrorKind::TimedOut, ConnectionRefused],
                io::ErrorKind::TimedOut,
            ),
        ] {
            let failures = kinds.into_iter().map(io::Error::from).collect();
            assert_eq!(least_certain(failures).kind(), wanted);
        }
    }
}

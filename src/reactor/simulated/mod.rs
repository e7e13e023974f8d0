//! A simulated environment for this thread: time that advances only when no task can run, random
//! numbers from one seed, an in-memory network, and processes on that network.
//!
//! * [`random`]: a separate random stream for each host;
//! * `clock`: the simulated time;
//! * [`network`]: hosts, network links and their faults;
//! * [`socket`]: the sockets that a member uses;
//! * [`nodes`]: one executor for each host, which can be killed or frozen.
//!
//! A thread is simulated from [`begin`] until it exits, so each simulation needs its own thread.
//! This module is built only with the feature `test-hooks`; without it, the host's sockets and
//! clocks are used directly.

pub(super) mod clock;
pub mod network;
pub mod nodes;
mod pipe;
pub mod random;
pub mod socket;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};

pub use self::clock::passed;
use super::{Instant, timer};

thread_local! {
    /// The wall-clock skew of each host that has one, in seconds.
    static SKEWS: RefCell<BTreeMap<IpAddr, i32>> = const { RefCell::new(BTreeMap::new()) };
    /// The host whose process is running.
    static HOST: Cell<Option<IpAddr>> = const { Cell::new(None) };
}

/// Makes this thread a simulation of this seed, until it ends.
pub fn begin(seed: u64) {
    random::seed(seed);
    SKEWS.take();
    clock::begin();
}

/// The host whose process is running, if it is simulated.
#[must_use]
pub fn host() -> Option<IpAddr> {
    HOST.get()
}

/// Runs something as the process of a host.
pub fn on<T>(host: IpAddr, run: impl FnOnce() -> T) -> T {
    let before = HOST.replace(Some(host));
    let ahead_s = clock::set_ahead(skew(host));
    let done = run();
    clock::set_ahead(ahead_s);
    HOST.set(before);
    done
}

/// Sets the wall-clock skew of a host, in seconds. Its monotonic clock is not affected.
pub fn set_skew(host: IpAddr, ahead_s: i32) {
    SKEWS.with_borrow_mut(|skews| skews.insert(host, ahead_s));
}

/// By how many seconds the time of day of a host is ahead of the others'.
#[must_use]
pub fn skew(host: IpAddr) -> i32 {
    SKEWS.with_borrow(|skews| skews.get(&host).copied().unwrap_or(0))
}

/// Advances the time to the next timer or network event, but not beyond `end`. Called when no
/// task can run. Returns `false` if nothing is due by `end`.
pub fn advance(end: Instant) -> bool {
    let next = timer::next().into_iter().chain(network::next()).min();
    let until = next.map_or(end, |next| next.min(end));
    if !clock::advance(until.machine()) {
        return false;
    }
    network::deliver();
    timer::fire();
    next.is_some_and(|next| next <= end)
}

/// Resolves a name in a simulation, where only IP addresses resolve. Returns `None` outside one.
pub(super) fn resolve(name: &str, port: u16) -> Option<io::Result<Vec<SocketAddr>>> {
    HOST.get()?;
    let found = name.parse::<IpAddr>();
    let found = found.map(|ip| vec![SocketAddr::new(ip, port)]);
    Some(found.map_err(|_| io::Error::new(io::ErrorKind::NotFound, "a name without an address")))
}

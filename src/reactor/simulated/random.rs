//! The random numbers of a simulated thread, from one seed. Other threads use their own generator.
//!
//! Each host has its own stream, and the numbers of the network and the scheduler depend only on
//! the instant. An additional draw in one version of the code therefore affects only its own host,
//! and one seed can be compared between two versions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;

use rand::rngs::SmallRng;
use rand::{SeedableRng as _, TryRng};

struct Streams {
    seed: u64,
    /// The stream of each host. `None` is the key for code outside all processes.
    of_hosts: BTreeMap<Option<IpAddr>, SmallRng>,
}

thread_local! {
    static STREAMS: RefCell<Option<Streams>> = const { RefCell::new(None) };
}

/// Seeds the random numbers of this thread.
pub(super) fn seed(seed: u64) {
    let of_hosts = BTreeMap::new();
    STREAMS.set(Some(Streams { seed, of_hosts }));
}

/// Returns the generator of a network link at this instant.
pub(super) fn of_line(from: IpAddr, to: IpAddr) -> SmallRng {
    of_instant([number(from), number(to)])
}

/// Returns the generator for the order of the processes in one round of this instant.
pub(super) fn of_round(round: u64) -> SmallRng {
    of_instant([0, round])
}

fn of_instant([first, second]: [u64; 2]) -> SmallRng {
    let seed = STREAMS.with_borrow(|streams| streams.as_ref().map_or(0, |it| it.seed));
    let instant = u64::try_from(super::passed().as_nanos()).unwrap_or(0);
    SmallRng::seed_from_u64([first, second, instant].into_iter().fold(seed, mix))
}

fn number(host: IpAddr) -> u64 {
    match host {
        IpAddr::V4(host) => host.to_bits().into(),
        IpAddr::V6(host) => host.segments().map(u64::from).into_iter().fold(0, mix),
    }
}

/// One round of `SplitMix64`.
fn mix(state: u64, number: u64) -> u64 {
    let sum = state ^ number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let product = sum.wrapping_mul(0xBF58_476D_1CE4_E5B9);
    product ^ (product >> 31)
}

/// The generator of the process that is running.
#[derive(Debug, Clone, Copy)]
pub struct Rng;

#[allow(clippy::disallowed_methods, reason = "where nothing is simulated")]
fn with<T>(draw: impl FnOnce(&mut dyn TryRng<Error = Infallible>) -> T) -> T {
    STREAMS.with_borrow_mut(|streams| {
        let Some(Streams { seed, of_hosts }) = streams else {
            return draw(&mut rand::rng());
        };
        let host = super::host();
        let begin = || SmallRng::seed_from_u64(mix(*seed, host.map_or(0, number)));
        draw(of_hosts.entry(host).or_insert_with(begin))
    })
}

impl TryRng for Rng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        with(|rng| rng.try_next_u32())
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        with(|rng| rng.try_next_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        with(|rng| rng.try_fill_bytes(bytes))
    }
}

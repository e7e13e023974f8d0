//! What runs beside PID 1's main loop, each on a thread of its own: the network, the clock and
//! mDNS. Started once: a configuration that becomes valid later takes effect by a restart.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use pg_witness::config::{ApplianceConfig, shown};

use super::background::spawn;
use super::network::{self, KnownNetwork, WantedAddress};
use super::notes::Notes;
use super::{clock, mdns};

/// How long the witness's start waits for the check of the address.
const ADDRESS_WAIT: Duration = Duration::from_millis(1500);

/// The threads, once they run.
pub struct Services {
    notes: Arc<Notes>,
    known: Arc<KnownNetwork>,
    started_at: Instant,
    /// Whether they were started.
    pub are_started: bool,
}

impl Services {
    /// Nothing runs yet. Problems go to `notes`.
    pub fn new(notes: Arc<Notes>) -> Self {
        Self {
            notes,
            known: Arc::default(),
            started_at: Instant::now(),
            are_started: false,
        }
    }

    /// Whether the address may be there in a moment. At its start the witness looks for a leader,
    /// and whether `self_addr` is of this machine.
    pub fn expects_address(&self) -> bool {
        !self.known.is_settled.load(Ordering::Acquire) && self.started_at.elapsed() < ADDRESS_WAIT
    }

    /// Has the network report an address that does not fit these `self_addr`s.
    pub fn expect(&self, self_addrs: Vec<Ipv4Addr>) {
        // The configuration is taken once.
        let _ = self.known.self_addrs.set(self_addrs);
    }

    /// Returns the IPv4 address that was set last.
    pub fn ipv4(&self) -> Option<WantedAddress> {
        *self.known.ipv4.lock().ok()?
    }

    /// Sets the host name and starts the threads, unless they run.
    pub fn start(&mut self, settings: ApplianceConfig) {
        if std::mem::replace(&mut self.are_started, true) {
            return;
        }
        if let Err(error) = rustix::system::sethostname(settings.hostname.as_bytes()) {
            log::warn!(
                "host name not set to {}: {error}",
                shown(&settings.hostname)
            );
        }
        if settings.mdns {
            let hostname = settings.hostname.clone();
            spawn("mdns", move || mdns::run(&hostname));
        }
        self.started_at = Instant::now();
        let known = self.known.clone();
        let (ntp, notes, learned) = (settings.ntp.clone(), self.notes.clone(), known.clone());
        spawn("clock", move || clock::run(&ntp, &notes, &learned));
        let notes = self.notes.clone();
        spawn("network", move || network::run(&settings, &notes, &known));
    }
}

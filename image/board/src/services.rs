//! The services that run alongside PID 1's main loop, each on its own thread: the network, the
//! clock and mDNS. They are started once, so a configuration that becomes valid later needs a
//! reboot.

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
    /// Creates the services without starting them. They report problems to `notes`.
    pub fn new(notes: Arc<Notes>) -> Self {
        Self {
            notes,
            known: Arc::default(),
            started_at: Instant::now(),
            are_started: false,
        }
    }

    /// Returns `true` while the address is expected shortly. The witness needs it at its start,
    /// to find a leader and to check that `self_addr` belongs to this host.
    pub fn expects_address(&self) -> bool {
        !self.known.is_settled.load(Ordering::Acquire) && self.started_at.elapsed() < ADDRESS_WAIT
    }

    /// Sets the `self_addr`s with which the network thread compares the address, to report a
    /// mismatch.
    pub fn expect(&self, self_addrs: Vec<Ipv4Addr>) {
        // Only the first call has an effect.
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

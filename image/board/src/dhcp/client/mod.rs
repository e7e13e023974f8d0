//! The DHCP client's state machine (RFC 2131, section 4.4). Input: time and received
//! datagrams. Output: what to send and which address to use. It reads no clock and
//! touches no socket.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use super::packet::{ClientMessage, Datagram, DhcpReply, DhcpRequest, Hosts, Mac, ServerMessage};

/// First and longest pause between two broadcasts. The longest is shorter than the
/// standard's 64 s: after a power cut all machines in the building start, and the vote
/// must not wait longer than necessary for a slow switch.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// Attempts to request an offer or to confirm a previous address.
const REQUESTS_MAX: u32 = 4;

/// Pause after a declined lease (section 3.1, step 5). From the tenth in a row it is longer (RFC
/// 5227, section 2.1.1), because the server marks each declined address as unavailable.
const DECLINE_PAUSE: Duration = Duration::from_secs(10);
const DECLINE_PAUSE_LONG: Duration = Duration::from_secs(60);
const DECLINES_QUICK: u32 = 10;

/// Minimum pause between two renewal requests.
const RENEWAL_PAUSE_MIN: Duration = Duration::from_secs(60);

/// Minimum lease time, and the default if the server does not specify one. Shorter
/// leases would cause continuous requests.
const LEASE_MIN_S: u32 = 60;
const LEASE_DEFAULT_S: u32 = 3600;

/// This value means an infinite lease.
const FOR_EVER: u32 = u32::MAX;

/// Stands for an infinite lease.
const LONG: Duration = Duration::from_secs(100 * 365 * 86_400);

/// A leased address with its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// The address.
    pub address: Ipv4Addr,
    /// Length of the network prefix in bits.
    pub prefix: u8,
    /// The default gateway.
    pub gateway: Option<Ipv4Addr>,
    /// Name servers.
    pub dns: Hosts,
    /// Time servers.
    pub ntp: Hosts,
    /// The server that granted the lease.
    pub server: Ipv4Addr,
}

/// An action for the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DhcpAction {
    /// Send this to 255.255.255.255.
    Broadcast(Datagram),
    /// Send this to the server, from the leased address.
    Unicast(Ipv4Addr, Datagram),
    /// Use this lease instead of the previous one.
    UseLease(Lease),
    /// Remove the leased address.
    DropLease,
}

#[derive(Debug, Clone)]
struct HeldLease {
    lease: Lease,
    renew: Instant,
    rebind: Instant,
    end: Instant,
}

#[derive(Debug, Clone)]
enum LeaseState {
    /// Looking for an offer.
    Selecting,
    /// Requesting the offered address.
    Requesting(Box<ServerMessage>),
    /// Confirming the previous address after the link was down.
    Confirming(HeldLease),
    /// Idle until the renewal.
    Bound(HeldLease),
    /// Renewing the lease at its server.
    Renewing(HeldLease),
    /// Renewing the lease at any server.
    Rebinding(HeldLease),
}

/// The client of one interface.
pub struct Client {
    mac: Mac,
    hostname: String,
    state: LeaseState,
    xid: u32,
    /// Start of the search for a lease, for the field `secs`.
    began: Instant,
    /// Requests sent in this state.
    asked: u32,
    /// Leases declined since one was kept until its renewal.
    declined: u32,
    next: Instant,
    random: Box<dyn FnMut() -> u32>,
}

impl Client {
    /// Creates a client without a lease. `random` distinguishes it from other clients
    /// started by the same power cut.
    pub fn new(
        mac: Mac,
        hostname: &str,
        now: Instant,
        mut random: impl FnMut() -> u32 + 'static,
    ) -> Self {
        Self {
            mac,
            hostname: hostname.chars().take(63).collect(),
            state: LeaseState::Selecting,
            xid: random(),
            began: now,
            asked: 0,
            declined: 0,
            next: now,
            random: Box::new(random),
        }
    }

    /// When to call [`Client::on_time`] next.
    pub fn deadline(&self) -> Instant {
        self.next
    }

    /// Handles the return of the link, possibly in another network.
    pub fn on_link(&mut self, now: Instant) -> Vec<DhcpAction> {
        let mut done = Vec::new();
        let state = match self.held() {
            Some(held) if now < held.end => LeaseState::Confirming(held.clone()),
            // The lease expired in the meantime.
            Some(_) => {
                done.push(DhcpAction::DropLease);
                LeaseState::Selecting
            }
            None => LeaseState::Selecting,
        };
        self.enter(now, state);
        done.extend(self.on_time(now));
        done
    }

    /// Handles a passed deadline.
    pub fn on_time(&mut self, now: Instant) -> Vec<DhcpAction> {
        let mut done = Vec::new();
        while self.next <= now {
            let patient = self.asked < REQUESTS_MAX;
            match self.state.clone() {
                LeaseState::Selecting => done.push(self.discover(now)),
                LeaseState::Requesting(offer) if patient => done.push(self.request(now, &offer)),
                LeaseState::Requesting(_) => self.enter(now, LeaseState::Selecting),
                LeaseState::Confirming(held) if patient => done.push(self.confirm(now, &held)),
                // No server replies: the lease stays valid (section 3.2).
                LeaseState::Confirming(held) => {
                    self.next = held.renew;
                    self.state = LeaseState::Bound(held);
                }
                LeaseState::Bound(held) => {
                    self.declined = 0;
                    self.enter(now, LeaseState::Renewing(held));
                }
                LeaseState::Renewing(held) if now >= held.rebind => {
                    self.enter(now, LeaseState::Rebinding(held));
                }
                LeaseState::Renewing(held) => {
                    self.next = next_renewal(now, held.rebind);
                    let bytes = self.extend(now, &held);
                    done.push(DhcpAction::Unicast(held.lease.server, bytes));
                }
                LeaseState::Rebinding(held) if now >= held.end => {
                    done.push(DhcpAction::DropLease);
                    self.restart(now);
                }
                LeaseState::Rebinding(held) => {
                    self.next = next_renewal(now, held.end);
                    let bytes = self.extend(now, &held);
                    done.push(DhcpAction::Broadcast(bytes));
                }
            }
        }
        done
    }

    /// Handles a received datagram.
    pub fn on_datagram(&mut self, now: Instant, bytes: &[u8]) -> Vec<DhcpAction> {
        let Some(answer) = ServerMessage::decode(bytes, self.mac) else {
            return Vec::new();
        };
        if answer.xid != self.xid {
            return Vec::new();
        }
        let asks = match (&self.state, answer.say) {
            (LeaseState::Selecting, DhcpReply::Offer) if answer.server.is_some() => {
                self.enter(now, LeaseState::Requesting(Box::new(answer)));
                return self.on_time(now);
            }
            (LeaseState::Requesting(offer), _) => {
                answer.server.is_none_or(|s| Some(s) == offer.server)
            }
            (LeaseState::Selecting | LeaseState::Bound(_), _) => false,
            (LeaseState::Confirming(_) | LeaseState::Renewing(_) | LeaseState::Rebinding(_), _) => {
                true
            }
        };
        match answer.say {
            DhcpReply::Ack if asks => self.bind(now, answer),
            DhcpReply::Nak if asks => {
                let had = self.held().is_some();
                self.restart(now);
                // Pause, so that a server that offers and refuses in turn does not
                // cause a tight loop.
                self.next = now + PAUSE_MIN;
                if had {
                    vec![DhcpAction::DropLease]
                } else {
                    Vec::new()
                }
            }
            _ => Vec::new(),
        }
    }

    /// Gives the lease back, because another machine has its address, and starts over after a pause.
    pub fn decline(&mut self, now: Instant) -> Vec<DhcpAction> {
        let Some(held) = self.held() else {
            return Vec::new();
        };
        let mut message = self.message(now, DhcpRequest::Decline);
        message.secs = 0;
        message.address = Some(held.lease.address);
        message.server = Some(held.lease.server);
        let bytes = message.encode();
        self.declined = self.declined.saturating_add(1);
        let pause = match self.declined < DECLINES_QUICK {
            true => DECLINE_PAUSE,
            false => DECLINE_PAUSE_LONG,
        };
        self.restart(now + pause);
        vec![DhcpAction::DropLease, DhcpAction::Broadcast(bytes)]
    }

    fn held(&self) -> Option<&HeldLease> {
        match &self.state {
            LeaseState::Confirming(held)
            | LeaseState::Bound(held)
            | LeaseState::Renewing(held)
            | LeaseState::Rebinding(held) => Some(held),
            LeaseState::Selecting | LeaseState::Requesting(_) => None,
        }
    }

    fn bind(&mut self, now: Instant, answer: ServerMessage) -> Vec<DhcpAction> {
        let offered = match &self.state {
            LeaseState::Requesting(offer) => offer.server,
            _ => self.held().map(|held| held.lease.server),
        };
        let Some(server) = answer.server.or(offered) else {
            return Vec::new();
        };
        let had = self.held().map(|held| held.lease.clone());
        let lease_s = answer.lease_s.unwrap_or(LEASE_DEFAULT_S).max(LEASE_MIN_S);
        let after = |seconds: u32| {
            let time = Duration::from_secs(seconds.into());
            let time = if seconds == FOR_EVER { LONG } else { time };
            now.checked_add(time).unwrap_or(now + LEASE_CAP)
        };
        // T1 < T2 < end of the lease; else the standard's defaults (section 4.4.5).
        let rebind_s = answer.rebinding_s.filter(|s| *s < lease_s);
        let rebind_s = rebind_s.unwrap_or(lease_s - lease_s / 8);
        let renew_s = answer
            .renewal_s
            .filter(|s| *s < rebind_s && *s >= LEASE_MIN_S / 2);
        let renew_s = renew_s.unwrap_or(rebind_s.min(lease_s / 2));
        let lease = Lease {
            address: answer.address,
            // Without a mask, assume a /24 network.
            prefix: answer.prefix.unwrap_or(24),
            gateway: answer.gateway,
            dns: answer.dns,
            ntp: answer.ntp,
            server,
        };
        let held = HeldLease {
            lease: lease.clone(),
            renew: after(if lease_s == FOR_EVER {
                FOR_EVER
            } else {
                renew_s
            }),
            rebind: after(if lease_s == FOR_EVER {
                FOR_EVER
            } else {
                rebind_s
            }),
            end: after(lease_s),
        };
        self.next = held.renew;
        self.asked = 0;
        self.state = LeaseState::Bound(held);
        match had {
            Some(had) if had == lease => Vec::new(),
            _ => vec![DhcpAction::UseLease(lease)],
        }
    }

    fn restart(&mut self, now: Instant) {
        self.began = now;
        self.enter(now, LeaseState::Selecting);
    }

    fn enter(&mut self, now: Instant, state: LeaseState) {
        self.state = state;
        if !matches!(self.state, LeaseState::Requesting(_)) {
            self.xid = (self.random)();
        }
        self.asked = 0;
        self.next = now;
    }

    /// Doubles the pause and adds up to a second of jitter.
    fn pause(&mut self, now: Instant) {
        let doubled = PAUSE_MIN
            .saturating_mul(1 << self.asked.min(8))
            .min(PAUSE_MAX);
        let spread = Duration::from_millis(u64::from((self.random)() % 1000));
        self.asked = self.asked.saturating_add(1);
        self.next = now + doubled + spread;
    }

    fn message(&self, now: Instant, ask: DhcpRequest) -> ClientMessage<'_> {
        let secs = now.saturating_duration_since(self.began).as_secs();
        ClientMessage {
            ask,
            xid: self.xid,
            secs: u16::try_from(secs).unwrap_or(u16::MAX),
            mac: self.mac,
            ciaddr: Ipv4Addr::UNSPECIFIED,
            address: None,
            server: None,
            hostname: &self.hostname,
        }
    }

    fn discover(&mut self, now: Instant) -> DhcpAction {
        self.pause(now);
        DhcpAction::Broadcast(self.message(now, DhcpRequest::Discover).encode())
    }

    fn request(&mut self, now: Instant, offer: &ServerMessage) -> DhcpAction {
        self.pause(now);
        let mut message = self.message(now, DhcpRequest::Request);
        message.address = Some(offer.address);
        message.server = offer.server;
        DhcpAction::Broadcast(message.encode())
    }

    fn confirm(&mut self, now: Instant, held: &HeldLease) -> DhcpAction {
        self.pause(now);
        let mut message = self.message(now, DhcpRequest::Request);
        message.address = Some(held.lease.address);
        DhcpAction::Broadcast(message.encode())
    }

    fn extend(&self, now: Instant, held: &HeldLease) -> Datagram {
        let mut message = self.message(now, DhcpRequest::Request);
        message.ciaddr = held.lease.address;
        message.encode()
    }
}

/// A duration that can always be added to an [`Instant`].
const LEASE_CAP: Duration = Duration::from_secs(365 * 86_400);

/// Half of the remaining time, but at least [`RENEWAL_PAUSE_MIN`] and not beyond `end`.
fn next_renewal(now: Instant, end: Instant) -> Instant {
    let left = end.saturating_duration_since(now);
    (now + (left / 2).max(RENEWAL_PAUSE_MIN)).min(end)
}

#[cfg(test)]
mod tests;

//! The claim to one IPv4 address (RFC 5227, section 2). Input: time, the link state and received
//! packets. Output: packets to broadcast, and the owner of the address. It reads no clock and
//! touches no socket.
//!
//! The standard probes for 4 to 7 s, which a witness would spend without its vote. Here a round of
//! probes takes 0.6 s. Neither suffices if a switch forwards nothing for half a minute (spanning
//! tree), so a second round follows the first packet from another host. The address is in use
//! meanwhile. After that round, the appliance never releases the address while it has a link (2.4
//! c).

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use super::packet::ArpPacket;
use crate::dhcp::packet::Mac;

/// Probes of a round (`PROBE_NUM`), and how long each waits for its answer.
const PROBES: u8 = 3;
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// If two hosts probe at once, the one with the greater hardware address waits for longer than a
/// round. The deferrals are limited, because some switches probe for other hosts' addresses.
const DEFERRAL: Duration = Duration::from_secs(1);
const DEFERRALS_MAX: u8 = 3;

/// Between the two announcements (`ANNOUNCE_INTERVAL`).
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(2);

/// Shortest time between two defences (`DEFEND_INTERVAL`).
const DEFEND_PAUSE: Duration = Duration::from_secs(10);

/// The interval between attempts to claim a taken address. While it is taken, each sends one probe.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// How long a machine is reported after it has last used our address.
const RIVAL_TIME: Duration = Duration::from_secs(600);

/// The owner of the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// Not known yet; it must not be used.
    Unknown,
    /// The machine with this hardware address was there first.
    Taken(Mac),
    /// The address may be used. `rival` is a host that has used it too since then.
    Ours { rival: Option<Mac> },
}

#[derive(Debug, Clone, Copy)]
struct ProbeRound {
    /// Whether the address is in use already.
    is_second: bool,
    sent: u8,
    deferrals: u8,
    /// The host that replied, while the gateway is probed to check whether the reply was its own.
    suspect: Option<Mac>,
    next: Instant,
}

#[derive(Debug, Clone, Copy)]
enum ClaimPhase {
    NoLink,
    Probing(ProbeRound),
    /// The owner's hardware address, and the time of the next probe.
    Taken(Mac, Instant),
    /// In use, but no packet has arrived yet, so the probes may have been dropped.
    Unheard,
    /// In use, and defended.
    Held,
}

/// The claim of one interface to one address.
#[derive(Debug)]
pub(super) struct AddressClaim {
    mac: Mac,
    address: Ipv4Addr,
    gateway: Option<Ipv4Addr>,
    /// The gateway's hardware address. A router or a cloud may reply for every address (proxy ARP),
    /// which must not make the witness lose its vote.
    router: Option<Mac>,
    phase: ClaimPhase,
    announce_at: Option<Instant>,
    defended_at: Option<Instant>,
    /// The conflicting host, and the time until which it is reported.
    rival: Option<(Mac, Instant)>,
}

impl AddressClaim {
    /// Creates a claim, which begins once it is told of a link.
    pub(super) fn new(mac: Mac, address: Ipv4Addr, gateway: Option<Ipv4Addr>) -> Self {
        Self {
            mac,
            address,
            gateway: gateway.filter(|gateway| *gateway != address),
            router: None,
            phase: ClaimPhase::NoLink,
            announce_at: None,
            defended_at: None,
            rival: None,
        }
    }

    pub(super) fn ownership(&self) -> Ownership {
        match self.phase {
            ClaimPhase::NoLink => Ownership::Unknown,
            ClaimPhase::Probing(round) if !round.is_second => Ownership::Unknown,
            ClaimPhase::Taken(other, _) => Ownership::Taken(other),
            ClaimPhase::Probing(_) | ClaimPhase::Unheard | ClaimPhase::Held => Ownership::Ours {
                rival: self.rival.map(|(other, _)| other),
            },
        }
    }

    /// When to call [`Self::on_time`] next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let next = match self.phase {
            ClaimPhase::Probing(ProbeRound { next, .. }) | ClaimPhase::Taken(_, next) => Some(next),
            ClaimPhase::NoLink | ClaimPhase::Unheard | ClaimPhase::Held => None,
        };
        let forget = self.rival.map(|(_, until)| until);
        [next, self.announce_at, forget].into_iter().flatten().min()
    }

    /// Handles the state of the link. Losing the link resets the claim: when the link returns,
    /// another host may have the address, or this may be another network.
    pub(super) fn on_link(&mut self, now: Instant, has_link: bool) {
        if !has_link {
            *self = Self::new(self.mac, self.address, self.gateway);
        } else if matches!(self.phase, ClaimPhase::NoLink) {
            self.begin_round(now, false);
        }
    }

    /// Handles a passed deadline. Returns what to broadcast.
    pub(super) fn on_time(&mut self, now: Instant) -> Option<ArpPacket> {
        self.rival.take_if(|(_, until)| *until <= now);
        if matches!(self.phase, ClaimPhase::Taken(_, retry) if retry <= now) {
            self.begin_round(now, false);
        }
        match self.phase {
            ClaimPhase::Probing(round) if round.next <= now => self.continue_round(now, round),
            _ => {
                let due = self.announce_at.take_if(|at| *at <= now);
                due.map(|_| self.announcement())
            }
        }
    }

    /// Handles a received packet. `own`: the hardware addresses of this machine's ports, each of
    /// which answers for the address. Returns what to broadcast.
    pub(super) fn on_packet(
        &mut self,
        now: Instant,
        packet: ArpPacket,
        own: &[Mac],
    ) -> Option<ArpPacket> {
        if packet.mac == self.mac || own.contains(&packet.mac) {
            return None;
        }
        if Some(packet.sender) == self.gateway {
            self.router = Some(packet.mac);
        }
        let is_conflict = packet.sender == self.address && Some(packet.mac) != self.router;
        match self.phase {
            ClaimPhase::Probing(round) => return self.hear(now, round, packet, is_conflict),
            ClaimPhase::Unheard => self.begin_round(now, true),
            ClaimPhase::Held if is_conflict => return self.defend(now, packet.mac),
            ClaimPhase::Held | ClaimPhase::Taken(..) | ClaimPhase::NoLink => {}
        }
        None
    }

    fn begin_round(&mut self, now: Instant, is_second: bool) {
        self.phase = ClaimPhase::Probing(ProbeRound {
            is_second,
            sent: 0,
            deferrals: 0,
            suspect: None,
            next: now,
        });
    }

    fn continue_round(&mut self, now: Instant, mut round: ProbeRound) -> Option<ArpPacket> {
        if let Some(other) = round.suspect {
            self.give_way(now, other);
            return None;
        }
        if round.sent < PROBES {
            round.sent += 1;
            round.next = now + PROBE_PAUSE;
            self.phase = ClaimPhase::Probing(round);
            return Some(ArpPacket::probe(self.mac, self.address));
        }
        self.phase = match round.is_second {
            true => ClaimPhase::Held,
            false => ClaimPhase::Unheard,
        };
        self.announce_at = Some(now + ANNOUNCE_PAUSE);
        Some(self.announcement())
    }

    /// Handles another machine's packet during a round.
    fn hear(
        &mut self,
        now: Instant,
        mut round: ProbeRound,
        packet: ArpPacket,
        is_conflict: bool,
    ) -> Option<ArpPacket> {
        let is_probe = packet == ArpPacket::probe(packet.mac, self.address);
        let mut question = None;
        if round.suspect.is_some() {
            // Restart the round, because a reply from a third host would have been ignored. This
            // happens only once, since the router is now known.
            if round.suspect == self.router {
                (round.suspect, round.sent, round.next) = (None, 0, now);
            }
        } else if is_conflict && (packet.is_reply || !round.is_second) {
            let Some(gateway) = self.gateway.filter(|_| self.router.is_none()) else {
                self.give_way(now, packet.mac);
                return None;
            };
            (round.suspect, round.next) = (Some(packet.mac), now + PROBE_PAUSE);
            question = Some(ArpPacket::probe(self.mac, gateway));
        } else if is_probe && !round.is_second && packet.mac < self.mac {
            // Further probes of the other host's round are ignored.
            if round.sent > 0 && round.deferrals < DEFERRALS_MAX {
                round.deferrals += 1;
                (round.sent, round.next) = (0, now + DEFERRAL);
            }
        }
        self.phase = ClaimPhase::Probing(round);
        question
    }

    fn give_way(&mut self, now: Instant, other: Mac) {
        self.phase = ClaimPhase::Taken(other, now + RETRY_PAUSE);
        self.announce_at = None;
    }

    fn defend(&mut self, now: Instant, other: Mac) -> Option<ArpPacket> {
        // Keep the first rival: a flood from many hardware addresses must not flood the log.
        let first = self.rival.map_or(other, |(first, _)| first);
        self.rival = Some((first, now + RIVAL_TIME));
        if self.defended_at.is_some_and(|at| now < at + DEFEND_PAUSE) {
            return None;
        }
        self.defended_at = Some(now);
        Some(self.announcement())
    }

    fn announcement(&self) -> ArpPacket {
        ArpPacket::announcement(self.mac, self.address)
    }
}

#[cfg(test)]
mod tests;

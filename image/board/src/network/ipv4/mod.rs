//! The IPv4 address of the port in use. It comes from the configuration or from
//! [`dhcp`](super::super::dhcp), and is set in the kernel only while [`arp`](super::super::arp)
//! finds that it is ours.

use std::io;
use std::mem;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use pg_witness::config::Addressing;

use super::{AGAIN, NetworkTask, cannot};
use crate::arp::{AddressCheck, Ownership};
use crate::dhcp::packet::Mac;
use crate::dhcp::{Client, DhcpAction, Lease};
use crate::notes::{self, Notes, Topic};
use crate::ports::Interface;
use crate::setup_lints::is_of_neighbour;

/// DHCP's ports (RFC 2131, section 4.1).
const SERVER_PORT: u16 = 67;
const CLIENT_PORT: u16 = 68;

/// How long a port with a link may be without a lease until another one is tried. After a power
/// cut a router may take minutes, and the address would stay at the other port.
const SILENT_TIME: Duration = Duration::from_secs(300);

/// The state of IPv4 on one port.
#[derive(Default)]
pub(super) struct PortIpv4 {
    pub(super) dhcp: Option<Dhcp>,
    wanted: Option<WantedAddress>,
    /// The conflict check of the wanted address, if it can be checked.
    check: Option<AddressCheck>,
    /// Whether the kernel has the wanted address as it is now.
    is_set: bool,
    /// When to retry a request that the kernel has refused, possibly for lack of memory.
    retry_at: Option<Instant>,
}

/// A static or leased address.
#[derive(Debug, Clone, Copy)]
pub struct WantedAddress {
    /// The address.
    pub address: Ipv4Addr,
    /// The length of its network's prefix.
    pub prefix: u8,
    /// The router to other networks.
    pub gateway: Option<Ipv4Addr>,
}

impl PortIpv4 {
    /// Returns the time of the next scheduled action.
    pub(super) fn deadline(&self, has_link: bool) -> Option<Instant> {
        let dhcp = self.dhcp.as_ref().filter(|_| has_link);
        let dhcp = dhcp.map(|dhcp| dhcp.client.deadline());
        let check = self.check.as_ref().and_then(AddressCheck::deadline);
        [dhcp, check, self.retry_at].into_iter().flatten().min()
    }

    /// The sockets to wait for.
    pub(super) fn watched(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let dhcp = self.dhcp.iter().map(|dhcp| dhcp.socket.as_fd());
        dhcp.chain(self.check.as_ref().and_then(AddressCheck::watched))
    }
}

impl NetworkTask {
    /// Begins with the static address of an interface, or creates its DHCP client.
    pub(super) fn configure(&mut self, port: &Interface, notes: &Notes) -> io::Result<PortIpv4> {
        // Another port may still have the address.
        self.addresses.remove_ipv4(&self.netlink)?;
        let mut ipv4 = PortIpv4::default();
        match self.config.ipv4 {
            Addressing::Static {
                address,
                prefix,
                gateway,
            } => {
                self.name_servers(&[])?;
                let wanted = WantedAddress {
                    address,
                    prefix,
                    gateway,
                };
                self.want(port, &mut ipv4, wanted);
            }
            Addressing::Automatic => {
                let (hostname, now) = (&self.config.hostname, Instant::now());
                ipv4.dhcp = Some(Dhcp {
                    client: Client::new(port.mac, hostname, now, rand::random::<u32>),
                    socket: socket(&port.name)?,
                    lease: None,
                    silent_since: now,
                });
            }
            Addressing::Off => {
                self.name_servers(&[])?;
                notes.clear(Topic::Network, "no IPv4 address is configured");
                self.known.is_settled.store(true, Ordering::Release);
            }
        }
        Ok(ipv4)
    }

    /// Begins to check an address, unless it is the one before.
    fn want(&mut self, port: &Interface, ipv4: &mut PortIpv4, wanted: WantedAddress) {
        let before = ipv4.wanted.replace(wanted);
        ipv4.is_set = false;
        if before.is_some_and(|before| before.address == wanted.address) {
            return;
        }
        let check = AddressCheck::open(port, wanted.address, wanted.gateway);
        if let Err(error) = &check
            && !mem::replace(&mut self.is_unchecked_logged, true)
        {
            log::warn!(
                "network: using the IP address without checking for address conflicts, because no packet socket is available: {error}"
            );
        }
        ipv4.check = check.ok();
    }

    /// Passes an event to the DHCP client, if there is one, and performs the resulting actions.
    pub(super) fn tell_dhcp(
        &mut self,
        port: &Interface,
        ipv4: &mut PortIpv4,
        notes: &Notes,
        event: impl FnOnce(&mut Client) -> Vec<DhcpAction>,
    ) {
        let done = ipv4.dhcp.as_mut().map(|dhcp| event(&mut dhcp.client));
        for what in done.into_iter().flatten() {
            let Some(dhcp) = &mut ipv4.dhcp else { return };
            match what {
                DhcpAction::Broadcast(bytes) => dhcp.send(port, &bytes, Ipv4Addr::BROADCAST),
                DhcpAction::Unicast(server, bytes) => dhcp.send(port, &bytes, server),
                DhcpAction::UseLease(lease) => {
                    let wanted = WantedAddress {
                        address: lease.address,
                        prefix: lease.prefix,
                        gateway: lease.gateway,
                    };
                    dhcp.lease = Some(lease);
                    self.want(port, ipv4, wanted);
                }
                DhcpAction::DropLease => {
                    if dhcp.lease.take().is_some() {
                        dhcp.silent_since = Instant::now();
                    }
                    (ipv4.wanted, ipv4.check) = (None, None);
                    // Before the next message, which must not come from that address.
                    self.withdraw(port, ipv4, Instant::now());
                    if !notes.has(Topic::Taken) {
                        notes.say(Topic::Network, notes::no_lease(port.mac));
                    }
                }
            }
        }
    }

    /// Processes received datagrams; the limit keeps a flood from blocking the loop.
    pub(super) fn receive(&mut self, port: &Interface, ipv4: &mut PortIpv4, notes: &Notes) {
        let mut bytes = [0; 1500];
        for _ in 0..64 {
            let Some(Ok(count)) = ipv4.dhcp.as_ref().map(|dhcp| dhcp.socket.recv(&mut bytes))
            else {
                return;
            };
            let datagram = bytes.get(..count).unwrap_or_default();
            self.tell_dhcp(port, ipv4, notes, |client| {
                client.on_datagram(Instant::now(), datagram)
            });
        }
    }

    /// Advances the conflict check, and sets or removes the address accordingly. `linked` lists
    /// this host's ports that have a link.
    pub(super) fn settle(
        &mut self,
        port: &Interface,
        linked: &[Interface],
        ipv4: &mut PortIpv4,
        notes: &Notes,
        now: Instant,
    ) {
        let Some(wanted) = ipv4.wanted else {
            return self.withdraw(port, ipv4, now);
        };
        let own: Vec<Mac> = linked.iter().map(|port| port.mac).collect();
        let ownership = match &mut ipv4.check {
            Some(check) => check.advance(now, linked.contains(port), &own),
            None => Ownership::Ours { rival: None },
        };
        match ownership {
            Ownership::Ours { rival: Some(other) } => {
                notes.say(Topic::Rival, notes::rival(wanted.address, other));
            }
            _ => notes.clear(
                Topic::Rival,
                "the other host no longer uses this appliance's IP address",
            ),
        }
        match ownership {
            Ownership::Unknown => self.withdraw(port, ipv4, now),
            Ownership::Taken(other) => {
                self.withdraw(port, ipv4, now);
                let is_leased = ipv4.dhcp.is_some();
                notes.say(Topic::Taken, notes::taken(wanted.address, other, is_leased));
                notes.clear(Topic::Network, "the network is reachable");
                self.tell_dhcp(port, ipv4, notes, |client| client.decline(now));
            }
            Ownership::Ours { .. } if ipv4.is_set => {}
            Ownership::Ours { .. } if ipv4.retry_at.is_some_and(|at| now < at) => {}
            Ownership::Ours { .. } => {
                notes.clear(
                    Topic::Taken,
                    "no other host uses this appliance's IP address",
                );
                self.compare_self_addrs(wanted, notes);
                *self
                    .known
                    .ipv4
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner) = Some(wanted);
                let lease = ipv4.dhcp.as_ref().and_then(|dhcp| dhcp.lease.as_ref());
                let used = self.use_address(port, wanted, lease);
                ipv4.is_set = used.is_ok();
                ipv4.retry_at = used.is_err().then(|| now + AGAIN);
                match used {
                    Ok(()) => notes.clear(Topic::Network, "the appliance has an IPv4 address now"),
                    Err(error) => notes.say(Topic::Network, cannot(port, &error)),
                }
            }
        }
        if ownership != Ownership::Unknown {
            self.known.is_settled.store(true, Ordering::Release);
        }
    }

    /// Reports a `self_addr` that cannot lead to a board with this address.
    fn compare_self_addrs(&self, own: WantedAddress, notes: &Notes) {
        let self_addrs = self.known.self_addrs.get().into_iter().flatten();
        let is_foreign = |it: &Ipv4Addr| is_of_neighbour(*it, own.address, own.prefix, own.gateway);
        match self_addrs.copied().find(is_foreign) {
            Some(other) => notes.say(Topic::SelfAddr, notes::foreign(other, own.address)),
            None => notes.clear(
                Topic::SelfAddr,
                "self_addr matches this appliance's IP address now",
            ),
        }
    }

    fn use_address(
        &mut self,
        port: &Interface,
        wanted: WantedAddress,
        lease: Option<&Lease>,
    ) -> io::Result<()> {
        let gateway = wanted.gateway.map(Into::into);
        self.set_address(port, wanted.address.into(), wanted.prefix, gateway)?;
        if let Some(lease) = lease {
            self.name_servers(&lease.dns)?;
            let ntp = self.known.ntp.lock();
            *ntp.unwrap_or_else(PoisonError::into_inner) = lease.ntp.clone();
        }
        Ok(())
    }

    /// Leaves the machine without an IPv4 address.
    fn withdraw(&mut self, port: &Interface, ipv4: &mut PortIpv4, now: Instant) {
        let removed = self.addresses.remove_ipv4(&self.netlink);
        if let (Err(error), None) = (&removed, ipv4.retry_at) {
            log::warn!(
                "network: cannot remove the address of {}: {error}",
                port.name
            );
        }
        ipv4.is_set = false;
        ipv4.retry_at = removed.is_err().then(|| now + AGAIN);
    }
}

/// The DHCP client of a port, with its socket.
pub(super) struct Dhcp {
    client: Client,
    socket: UdpSocket,
    pub(super) lease: Option<Lease>,
    /// Since when there is a link and no lease.
    pub(super) silent_since: Instant,
}

impl Dhcp {
    /// Returns `true` if no server has responded for a long time. Meaningful only without a lease.
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.silent_since) >= SILENT_TIME
    }

    fn send(&self, port: &Interface, bytes: &[u8], to: Ipv4Addr) {
        if let Err(error) = self.socket.send_to(bytes, (to, SERVER_PORT)) {
            log::warn!(
                "network: cannot send a DHCP message on {}: {error}",
                port.name
            );
        }
    }
}

/// A UDP socket bound to the interface, which works before there is an address. Raw
/// packets are not needed, because servers can reply by broadcast.
fn socket(interface: &str) -> io::Result<UdpSocket> {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None)?;
    socket.set_broadcast(true)?;
    socket.set_reuse_address(true)?;
    socket.bind_device(Some(interface.as_bytes()))?;
    socket.set_nonblocking(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, CLIENT_PORT)).into())?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests;

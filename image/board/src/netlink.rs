//! Configures interfaces, addresses and routes over netlink (rtnetlink(7)), with one
//! request at a time.
//!
//! The four messages are written by hand: `netlink-packet-route`, which supports all of
//! them, made the program a megabyte larger.

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::thread;
use std::time::{Duration, Instant};

use libc::NETLINK_ROUTE;
use netlink_sys::{Socket, SocketAddr};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// `RTNLGRP_LINK`: interfaces that appear, disappear or change their carrier.
const LINKS: u32 = 1;

/// Message types (`RTM_*`).
const SET_LINK: u16 = 16;
const NEW_ADDRESS: u16 = 20;
const DEL_ADDRESS: u16 = 21;
const NEW_ROUTE: u16 = 24;

/// Flags (`NLM_F_*`): a request with acknowledgement; create or replace; list all.
const ASK: u16 = 0x1 | 0x4;
const CREATE: u16 = 0x100 | 0x400;
const DUMP: u16 = 0x100 | 0x200;

/// Types of the last reply: `NLMSG_ERROR`, which also reports success, and `NLMSG_DONE`.
const ANSWER: u16 = 2;
const DONE: u16 = 3;

/// Size of a message's header in bytes.
const HEAD_BYTES: usize = 16;

/// A message under construction.
pub(super) struct NetlinkMessage(Vec<u8>);

impl NetlinkMessage {
    /// Writes the header, with space for the length, and the fixed part.
    fn new(kind: u16, flags: u16, fixed: &[u8]) -> Self {
        let mut bytes = vec![0; 4];
        bytes.extend(kind.to_ne_bytes());
        bytes.extend((ASK | flags).to_ne_bytes());
        // Sequence number and port are not needed with one request at a time.
        bytes.extend([0; 8]);
        bytes.extend(fixed);
        Self(bytes)
    }

    /// A request of generic netlink.
    pub(super) fn of_generic(family: u16, command: u8) -> Self {
        Self::new(family, 0, &[command, 1, 0, 0])
    }

    /// Creates a dump request of generic netlink.
    pub(super) fn of_dump(family: u16, command: u8) -> Self {
        Self::new(family, DUMP, &[command, 1, 0, 0])
    }

    /// Attributes that become the value of another one.
    pub(super) fn nested() -> Self {
        Self(Vec::new())
    }

    /// Returns the attributes of a message that was created with [`Self::nested`].
    pub(super) fn attributes(self) -> Vec<u8> {
        self.0
    }

    /// Adds an attribute: length, type, value, and padding to four bytes.
    pub(super) fn with(mut self, kind: u16, value: &[u8]) -> Self {
        let length = u16::try_from(value.len()).map_or(u16::MAX, |length| length.saturating_add(4));
        self.0.extend(length.to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub(super) fn bytes(mut self) -> Vec<u8> {
        let length = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
        if let Some(head) = self.0.first_chunk_mut::<4>() {
            *head = length.to_ne_bytes();
        }
        self.0
    }
}

/// The attributes in these bytes: their type, without its flags, and their value.
pub(super) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    /// The mask that removes the two flags from a type.
    const TYPE: u16 = 0x3fff;
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(*bytes.first_chunk()?));
        let kind = u16::from_ne_bytes(*bytes.get(2..)?.first_chunk()?);
        let value = bytes.get(4..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind & TYPE, value))
    })
}

/// The messages in a datagram.
pub(super) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = usize::try_from(u32::from_ne_bytes(*bytes.first_chunk()?)).ok()?;
        let message = bytes.get(..length.max(HEAD_BYTES))?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// The error number in the kernel's last reply; 0 for success. None: more follows.
pub(super) fn error_of(answer: &[u8]) -> Option<i32> {
    let kind = u16::from_ne_bytes(answer.get(4..6)?.try_into().ok()?);
    if kind == DONE {
        return Some(0);
    }
    let code = answer.get(HEAD_BYTES..HEAD_BYTES.checked_add(4)?)?;
    let code = i32::from_ne_bytes(code.try_into().ok()?);
    (kind == ANSWER).then_some(code.checked_neg()?)
}

/// `AF_INET` or `AF_INET6`, and the address's bytes.
fn family(address: IpAddr) -> (u8, Vec<u8>) {
    match address {
        IpAddr::V4(v4) => (2, v4.octets().into()),
        IpAddr::V6(v6) => (10, v6.octets().into()),
    }
}

/// Enables or disables an interface (`struct ifinfomsg`; `IFF_UP`).
fn link(interface: u32, on: bool) -> NetlinkMessage {
    const UP: u32 = 1;
    let mut fixed = vec![0; 4];
    fixed.extend(interface.to_ne_bytes());
    fixed.extend(if on { UP } else { 0 }.to_ne_bytes());
    fixed.extend(UP.to_ne_bytes());
    NetlinkMessage::new(SET_LINK, 0, &fixed)
}

/// An address of an interface (`struct ifaddrmsg`; `IFA_LOCAL`, `IFA_ADDRESS`).
fn address(kind: u16, flags: u16, interface: u32, address: IpAddr, prefix: u8) -> NetlinkMessage {
    let (family, octets) = family(address);
    let mut fixed = vec![family, prefix, 0, 0];
    fixed.extend(interface.to_ne_bytes());
    NetlinkMessage::new(kind, flags, &fixed)
        .with(2, &octets)
        .with(1, &octets)
}

/// The default route (`struct rtmsg`: main table, protocol boot, universe scope,
/// unicast; `RTA_GATEWAY`, `RTA_OIF`). An IPv4 gateway may be outside the address's network,
/// as clouds have it, whose leases are a /32.
fn route(interface: u32, gateway: IpAddr) -> NetlinkMessage {
    /// `RTNH_F_ONLINK`
    const ON_LINK: u32 = 4;
    let (family, octets) = family(gateway);
    let flags = if gateway.is_ipv4() { ON_LINK } else { 0 };
    let mut fixed = vec![family, 0, 0, 0, 254, 3, 0, 1];
    fixed.extend(flags.to_ne_bytes());
    NetlinkMessage::new(NEW_ROUTE, CREATE, &fixed)
        .with(5, &octets)
        .with(4, &interface.to_ne_bytes())
}

/// Creates an interface (`IFLA_IFNAME`, `IFLA_LINKINFO` with `IFLA_INFO_KIND`).
fn new_link(name: &str, kind: &str) -> NetlinkMessage {
    let text = |text: &str| [text.as_bytes(), b"\0"].concat();
    let info = NetlinkMessage::nested().with(1, &text(kind)).attributes();
    NetlinkMessage::new(SET_LINK, CREATE, &[0; 16])
        .with(3, &text(name))
        .with(18, &info)
}

/// The route to a network on an interface (scope link; `RTA_DST`, `RTA_OIF`).
fn route_to(interface: u32, network: IpAddr, bits: u8) -> NetlinkMessage {
    let (family, octets) = family(network);
    let fixed = [family, bits, 0, 0, 254, 3, 253, 1, 0, 0, 0, 0];
    NetlinkMessage::new(NEW_ROUTE, CREATE, &fixed)
        .with(1, &octets)
        .with(4, &interface.to_ne_bytes())
}

/// An unreachable route to a network (type `RTN_UNREACHABLE`; `RTA_DST`, `RTA_PRIORITY`). Any other
/// route to that network takes precedence.
fn no_route(network: IpAddr, bits: u8) -> NetlinkMessage {
    const LAST: u32 = i32::MAX.unsigned_abs();
    let (family, octets) = family(network);
    let fixed = [family, bits, 0, 0, 254, 3, 0, 7, 0, 0, 0, 0];
    NetlinkMessage::new(NEW_ROUTE, CREATE, &fixed)
        .with(1, &octets)
        .with(6, &LAST.to_ne_bytes())
}

/// A netlink socket for requests.
pub struct Netlink(Socket);

impl Netlink {
    /// Opens the socket.
    ///
    /// # Errors
    /// The kernel provides no socket.
    pub fn open() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_ROUTE)?;
        socket.bind_auto()?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Self(socket))
    }

    fn ask(&self, message: NetlinkMessage) -> io::Result<()> {
        self.0.send(&message.bytes(), 0)?;
        let (answer, _) = self.0.recv_from_full()?;
        match error_of(&answer) {
            Some(0) => Ok(()),
            Some(code) => Err(io::Error::from_raw_os_error(code)),
            None => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Enables an interface.
    ///
    /// # Errors
    /// The interface does not exist.
    pub fn switch_on(&self, interface: u32) -> io::Result<()> {
        self.ask(link(interface, true))
    }

    /// Disables an interface, which removes its IPv6 addresses and all its routes.
    ///
    /// # Errors
    /// The interface does not exist.
    pub fn switch_off(&self, interface: u32) -> io::Result<()> {
        self.ask(link(interface, false))
    }

    /// Adds an address to an interface.
    ///
    /// # Errors
    /// The interface does not exist or cannot have this address.
    pub fn add_address(&self, interface: u32, ip: IpAddr, prefix: u8) -> io::Result<()> {
        self.ask(address(NEW_ADDRESS, CREATE, interface, ip, prefix))
    }

    /// Removes an address with the routes that use it.
    ///
    /// # Errors
    /// The address does not exist.
    pub fn remove_address(&self, interface: u32, ip: IpAddr, prefix: u8) -> io::Result<()> {
        self.ask(address(DEL_ADDRESS, 0, interface, ip, prefix))
    }

    /// Creates a WireGuard interface, unless it is there. Returns its number.
    ///
    /// # Errors
    /// The kernel has no WireGuard.
    pub fn create_wireguard(&self, name: &str) -> io::Result<u32> {
        self.ask(new_link(name, "wireguard"))?;
        let index = std::fs::read_to_string(format!("/sys/class/net/{name}/ifindex"))?;
        let index = index.trim().parse();
        index.map_err(|_| io::ErrorKind::InvalidData.into())
    }

    /// Sets the route to a network.
    ///
    /// # Errors
    /// The interface is not enabled.
    pub fn set_route(&self, interface: u32, network: IpAddr, bits: u8) -> io::Result<()> {
        self.ask(route_to(interface, network, bits))
    }

    /// Blocks traffic to a network while it has no route of its own.
    ///
    /// # Errors
    /// There is such a rule already, or the kernel refuses.
    pub fn forbid_detours(&self, network: IpAddr, bits: u8) -> io::Result<()> {
        self.ask(no_route(network, bits))
    }

    /// Sets the default gateway.
    ///
    /// # Errors
    /// The gateway is not reachable on this interface.
    pub fn set_gateway(&self, interface: u32, gateway: IpAddr) -> io::Result<()> {
        self.ask(route(interface, gateway))
    }
}

/// Signals changes of interfaces. The current state is read from sysfs.
pub struct LinkEvents(Socket);

impl LinkEvents {
    /// Starts to receive events.
    ///
    /// # Errors
    /// The kernel provides no socket.
    pub fn listen() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_ROUTE)?;
        socket.bind_auto()?;
        socket.add_membership(LINKS)?;
        socket.set_nonblocking(true)?;
        Ok(Self(socket))
    }

    /// Waits for an event, a datagram at one of these sockets, or the deadline.
    pub fn wait<'a>(&self, sockets: impl IntoIterator<Item = BorrowedFd<'a>>, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        let timeout = Timespec {
            tv_sec: i64::try_from(left.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: left.subsec_nanos().into(),
        };
        let mut watched = vec![PollFd::from_borrowed_fd(self.0.as_fd(), PollFlags::IN)];
        for socket in sockets {
            watched.push(PollFd::from_borrowed_fd(socket, PollFlags::IN));
        }
        if let Err(error) = poll(&mut watched, Some(&timeout))
            && error != Errno::INTR
        {
            // The kernel is short of memory. That must not make the caller lose its lease.
            log::debug!("network: cannot wait for events: {error}");
            thread::sleep(Duration::from_secs(1));
        }
        self.drain();
    }

    /// Discards the pending events. Their content does not matter, and a queue overflow
    /// counts as an event too.
    fn drain(&self) {
        let mut bytes = [0; 4096];
        for _ in 0..64 {
            if self.0.recv(&mut bytes, 0).is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn an_address_is_written_as_the_kernel_reads_it() {
        let ip = "10.0.3.9".parse().unwrap();
        let bytes = address(NEW_ADDRESS, CREATE, 2, ip, 24).bytes();
        let mut expected = Vec::new();
        expected.extend(40_u32.to_ne_bytes());
        expected.extend(20_u16.to_ne_bytes());
        expected.extend(0x505_u16.to_ne_bytes());
        expected.extend([0; 8]);
        expected.extend([2, 24, 0, 0]);
        expected.extend(2_u32.to_ne_bytes());
        for kind in [2_u16, 1] {
            expected.extend(8_u16.to_ne_bytes());
            expected.extend(kind.to_ne_bytes());
            expected.extend([10, 0, 3, 9]);
        }
        assert_eq!(bytes, expected);
    }

    #[test]
    fn an_ipv4_gateway_need_not_be_in_the_network() {
        for (gateway, flags) in [("10.0.3.1", 4_u32), ("fd00::1", 0)] {
            let bytes = route(2, gateway.parse().unwrap()).bytes();
            assert_eq!(bytes[HEAD_BYTES + 8..HEAD_BYTES + 12], flags.to_ne_bytes());
        }
    }

    #[test]
    fn real_kernel_rejects_requests_for_a_missing_interface() {
        // Requests that fail without privileges: the kernel understands and refuses
        // them.
        let netlink = Netlink::open().unwrap();
        let nobody = u32::MAX >> 1;
        let refused = netlink.switch_on(nobody).unwrap_err();
        assert_matches!(refused.raw_os_error(), Some(1 | 19), "{refused}");
        let ip = "fd00::9".parse().unwrap();
        assert!(netlink.remove_address(nobody, ip, 64).is_err());
        assert!(
            netlink
                .set_gateway(nobody, "192.0.2.1".parse().unwrap())
                .is_err()
        );
        assert_eq!(error_of(&[0; 20]), None);
        assert_eq!(error_of(&[]), None);
    }
}

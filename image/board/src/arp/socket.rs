//! Connects a [`claim`](super::claim) to a packet socket. It decides nothing, and bounds the cost
//! of an ARP flood: the kernel filters packets and drops those that exceed its queue, and reads are
//! rate-limited.

use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::time::{Duration, Instant};

use socket2::{Domain, SockAddr, SockFilter, Socket, Type};

use super::claim::{AddressClaim, Ownership};
use super::packet::{ArpPacket, PACKET_BYTES, SENDER_AT, TARGET_AT};
use crate::dhcp::packet::Mac;
use crate::limits::ARP_BATCH_MAX;
use crate::ports::Interface;

/// `ETH_P_ARP`
const ARP: u16 = 0x0806;

/// The time after a packet during which further packets do not wake the thread.
const REST: Duration = Duration::from_millis(100);

/// The check of one address on one interface.
pub(crate) struct AddressCheck {
    claim: AddressClaim,
    socket: Socket,
    broadcast: SockAddr,
    rests_until: Option<Instant>,
}

impl AddressCheck {
    /// Opens the socket; nothing is sent yet.
    ///
    /// # Errors
    /// The kernel has no packet sockets, or the interface does not exist.
    pub(crate) fn open(
        interface: &Interface,
        address: Ipv4Addr,
        gateway: Option<Ipv4Addr>,
    ) -> io::Result<Self> {
        let index = i32::try_from(interface.index).map_err(io::Error::other)?;
        let broadcast = link_address::broadcast(index, ARP);
        // Without a protocol it receives nothing until it is bound, and by then it has its filter.
        let socket = Socket::new(Domain::PACKET, Type::DGRAM, None)?;
        socket.set_nonblocking(true)?;
        socket.attach_filter(&filter(address))?;
        socket.bind(&broadcast)?;
        Ok(Self {
            claim: AddressClaim::new(interface.mac, address, gateway),
            socket,
            broadcast,
            rests_until: None,
        })
    }

    /// Reads the received packets and sends those that are due. `own` lists this host's hardware
    /// addresses.
    pub(crate) fn advance(&mut self, now: Instant, has_link: bool, own: &[Mac]) -> Ownership {
        self.rests_until.take_if(|until| *until <= now);
        // Read first: a queued reply arrived before the deadline.
        for _ in 0..ARP_BATCH_MAX {
            let mut bytes = [0; PACKET_BYTES];
            let Ok(count) = (&self.socket).read(&mut bytes) else {
                break;
            };
            self.rests_until = Some(now + REST);
            let packet = bytes.get(..count).and_then(ArpPacket::decode);
            let answer = packet.and_then(|packet| self.claim.on_packet(now, packet, own));
            self.send(answer);
        }
        self.claim.on_link(now, has_link);
        let due = self.claim.on_time(now);
        self.send(due);
        self.claim.ownership()
    }

    /// When to call [`Self::advance`] at the latest.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let times = [self.claim.deadline(), self.rests_until];
        times.into_iter().flatten().min()
    }

    /// Returns the socket to poll until the deadline, unless reads are being rate-limited.
    pub(crate) fn watched(&self) -> Option<BorrowedFd<'_>> {
        self.rests_until.is_none().then(|| self.socket.as_fd())
    }

    fn send(&self, packet: Option<ArpPacket>) {
        if let Some(packet) = packet
            && let Err(error) = self.socket.send_to(&packet.encode(), &self.broadcast)
        {
            log::debug!("network: cannot send ARP: {error}");
        }
    }
}

/// Builds a classic BPF filter that passes packets from or for this address, and replies to probes.
/// It drops frames for other hosts, which includes those of another VLAN.
fn filter(address: Ipv4Addr) -> [SockFilter; 9] {
    /// `SKF_AD_OFF + SKF_AD_PKTTYPE`, and `PACKET_OTHERHOST`.
    const FRAME_TYPE: u32 = 0xffff_f004;
    const OTHER_HOST: u32 = 3;
    let load = |at| SockFilter::new(0x20, 0, 0, at);
    let skip_if = |value, equal, unequal| SockFilter::new(0x15, equal, unequal, value);
    let pass_bytes = |count| SockFilter::new(0x06, 0, 0, count);
    [
        load(FRAME_TYPE),
        skip_if(OTHER_HOST, 6, 0),
        load(SENDER_AT),
        skip_if(address.to_bits(), 3, 0),
        load(TARGET_AT),
        skip_if(address.to_bits(), 1, 0),
        skip_if(0, 0, 1),
        pass_bytes(u32::MAX),
        pass_bytes(0),
    ]
}

//! Connects a [`claim`](super::claim) to a packet socket. It decides nothing, and bounds what a
//! flood of ARP costs: the kernel filters, drops what its queue cannot hold, and is asked only
//! so often.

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

/// After a packet, further ones wake nobody for so long.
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

    /// Reads what has come and sends what is due. `own`: the hardware addresses of this machine.
    pub(crate) fn advance(&mut self, now: Instant, has_link: bool, own: &[Mac]) -> Ownership {
        self.rests_until.take_if(|until| *until <= now);
        // First: an answer that waits here came before the deadline.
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

    /// What to wait for until then.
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

/// A program for the kernel (classic BPF) that passes what is from or for this address, and answers
/// to probes. It drops frames for other hosts, as which those of another VLAN count.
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

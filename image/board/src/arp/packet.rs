//! Encoding of ARP for IPv4 on Ethernet (RFC 826), without the Ethernet header. Anyone on the
//! network can send it, so decoding allocates nothing and refuses all other kinds.

use std::net::Ipv4Addr;

use crate::dhcp::packet::Mac;

/// Size of a packet; what follows is padding.
pub(super) const PACKET_BYTES: usize = 28;

/// Where the sender's and the target's IPv4 address begin.
pub(super) const SENDER_AT: u32 = 14;
pub(super) const TARGET_AT: u32 = 24;

/// Ethernet, IPv4, the lengths of their addresses, and the upper byte of the operation.
const HEAD: [u8; 7] = [0, 1, 8, 0, 6, 4, 0];

/// A request or a reply. The target's hardware address says nothing about a conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ArpPacket {
    pub(super) is_reply: bool,
    /// The sender's hardware address.
    pub(super) mac: Mac,
    pub(super) sender: Ipv4Addr,
    pub(super) target: Ipv4Addr,
}

impl ArpPacket {
    /// Asks who has an address. It has no sender's address, so it changes nobody's ARP cache.
    pub(super) fn probe(mac: Mac, target: Ipv4Addr) -> Self {
        Self {
            is_reply: false,
            mac,
            sender: Ipv4Addr::UNSPECIFIED,
            target,
        }
    }

    /// Tells all machines that an address is at this hardware address.
    pub(super) fn announcement(mac: Mac, address: Ipv4Addr) -> Self {
        Self {
            sender: address,
            ..Self::probe(mac, address)
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let operation = [if self.is_reply { 2 } else { 1 }];
        let (sender, target) = (self.sender.octets(), self.target.octets());
        [&HEAD[..], &operation, &self.mac, &sender, &[0; 6], &target].concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (operation, rest) = bytes.strip_prefix(&HEAD)?.split_first()?;
        let (mac, rest) = rest.split_first_chunk::<6>()?;
        let (sender, rest) = rest.split_first_chunk::<4>()?;
        let target = rest.get(6..)?.first_chunk::<4>()?;
        matches!(operation, 1 | 2).then_some(Self {
            is_reply: *operation == 2,
            mac: *mac,
            sender: (*sender).into(),
            target: (*target).into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROBE: [u8; PACKET_BYTES] = [
        0, 1, 8, 0, 6, 4, 0, 1, 2, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 10, 0, 3, 9,
    ];

    #[test]
    fn probe_encoding_matches_the_standard() {
        let probe = ArpPacket::probe([2, 0, 0, 0, 0, 9], [10, 0, 3, 9].into());
        assert_eq!(probe.encode(), PROBE);
        let padded = [&PROBE[..], &[0; 18]].concat();
        assert_eq!(ArpPacket::decode(&padded), Some(probe));
    }

    // S9
    #[test]
    fn truncated_or_foreign_packet_is_rejected() {
        for at in 0..PACKET_BYTES {
            assert_eq!(ArpPacket::decode(&PROBE[..at]), None);
            let mut changed = PROBE;
            changed[at] ^= 0x80;
            assert_eq!(ArpPacket::decode(&changed).is_some(), at > HEAD.len());
        }
    }
}

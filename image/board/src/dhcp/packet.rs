//! Encoding of DHCP messages (RFC 2131, 2132). Anyone on the network can send them, so
//! decoding always terminates, allocates a bounded amount and refuses invalid messages.

use std::net::Ipv4Addr;

use pg_witness::util::limits::SERVERS_MAX;

/// The hardware address of an Ethernet interface.
pub type Mac = [u8; 6];

/// Size of a message's fixed part, including the cookie.
const HEAD_BYTES: usize = 240;

/// The magic cookie before the options.
const COOKIE: [u8; 4] = [99, 130, 83, 99];

/// Minimum length of a message; old relays drop shorter ones.
const BYTES_MIN: usize = 300;

/// Every server must accept 576 bytes including headers. Our longest message has 531.
pub type Datagram = heapless::Vec<u8, 548>;

/// Option numbers (RFC 2132).
mod option {
    pub const PAD: u8 = 0;
    pub const MASK: u8 = 1;
    pub const ROUTER: u8 = 3;
    pub const DNS: u8 = 6;
    pub const HOSTNAME: u8 = 12;
    pub const NTP: u8 = 42;
    pub const ADDRESS: u8 = 50;
    pub const LEASE_TIME: u8 = 51;
    pub const KIND: u8 = 53;
    pub const SERVER: u8 = 54;
    pub const WANTED: u8 = 55;
    pub const RENEWAL_TIME: u8 = 58;
    pub const REBINDING_TIME: u8 = 59;
    pub const CLIENT: u8 = 61;
    pub const END: u8 = 255;
}

/// The type of a client's message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum DhcpRequest {
    /// DHCPDISCOVER: looks for a server.
    Discover = 1,
    /// DHCPREQUEST: requests or renews an address.
    Request = 3,
    /// DHCPDECLINE: another machine has the address.
    Decline = 4,
}

/// A client's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientMessage<'a> {
    /// The message type.
    pub ask: DhcpRequest,
    /// Transaction id; repeated in the reply.
    pub xid: u32,
    /// Seconds since the client started.
    pub secs: u16,
    /// Hardware address of the client.
    pub mac: Mac,
    /// The client's current address if it can reply to ARP for it; else 0.0.0.0.
    pub ciaddr: Ipv4Addr,
    /// The requested address.
    pub address: Option<Ipv4Addr>,
    /// The server that offered it.
    pub server: Option<Ipv4Addr>,
    /// The client's host name, at most 63 bytes.
    pub hostname: &'a str,
}

impl ClientMessage<'_> {
    /// Encodes the message.
    pub fn encode(&self) -> Datagram {
        // Table 5: a message without a reply has no flag and asks for nothing.
        let wants_reply = self.ask != DhcpRequest::Decline;
        // Ethernet, six address bytes, no relays.
        let mut out = Datagram::new();
        out.extend([1, 1, 6, 0]);
        out.extend(self.xid.to_be_bytes());
        out.extend(self.secs.to_be_bytes());
        // Without an address we can only receive broadcasts (section 4.1).
        let broadcast: u16 = if self.ciaddr.is_unspecified() && wants_reply {
            0x8000
        } else {
            0
        };
        out.extend(broadcast.to_be_bytes());
        out.extend(self.ciaddr.octets());
        out.extend([0; 12]);
        out.extend(self.mac);
        out.extend([0; 10 + 64 + 128]);
        out.extend(COOKIE);
        let mut add = |code: u8, value: &[u8]| {
            if let Ok(length) = u8::try_from(value.len()) {
                out.extend([code, length]);
                out.extend(value.iter().copied());
            }
        };
        add(option::KIND, &[self.ask as u8]);
        let [a, b, c, d, e, f] = self.mac;
        add(option::CLIENT, &[1, a, b, c, d, e, f]);
        if let Some(address) = self.address {
            add(option::ADDRESS, &address.octets());
        }
        if let Some(server) = self.server {
            add(option::SERVER, &server.octets());
        }
        let wanted = [
            option::MASK,
            option::ROUTER,
            option::DNS,
            option::NTP,
            option::LEASE_TIME,
            option::RENEWAL_TIME,
            option::REBINDING_TIME,
        ];
        if wants_reply {
            add(option::HOSTNAME, self.hostname.as_bytes());
            add(option::WANTED, &wanted);
        }
        out.extend([option::END]);
        while out.len() < BYTES_MIN && out.push(option::PAD).is_ok() {}
        out
    }
}

/// The type of a server's message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DhcpReply {
    /// DHCPOFFER.
    Offer,
    /// DHCPACK.
    Ack,
    /// DHCPNAK.
    Nak,
}

/// Server addresses; further ones are ignored.
pub type Hosts = heapless::Vec<Ipv4Addr, SERVERS_MAX>;

/// A server's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerMessage {
    /// The message type.
    pub say: DhcpReply,
    /// Transaction id of the request.
    pub xid: u32,
    /// The address for this client.
    pub address: Ipv4Addr,
    /// The server's address.
    pub server: Option<Ipv4Addr>,
    /// Length of the network prefix in bits; None if not specified.
    pub prefix: Option<u8>,
    /// The first router.
    pub gateway: Option<Ipv4Addr>,
    /// Name servers.
    pub dns: Hosts,
    /// Time servers.
    pub ntp: Hosts,
    /// Lease time in seconds.
    pub lease_s: Option<u32>,
    /// Renewal time in seconds (T1).
    pub renewal_s: Option<u32>,
    /// Rebinding time in seconds (T2).
    pub rebinding_s: Option<u32>,
}

impl ServerMessage {
    /// Decodes a datagram. None unless it is a server's reply to this client.
    pub fn decode(bytes: &[u8], mac: Mac) -> Option<Self> {
        let (head, mut options) = bytes.split_at_checked(HEAD_BYTES)?;
        let addressed = head.starts_with(&[2, 1, 6]) && head.get(28..34) == Some(&mac);
        if !addressed || head.get(236..) != Some(&COOKIE) {
            return None;
        }
        let mut answer = Self {
            say: DhcpReply::Nak,
            xid: number(head.get(4..8)?)?,
            address: four(head.get(16..20)?)?,
            server: None,
            prefix: None,
            gateway: None,
            dns: Hosts::new(),
            ntp: Hosts::new(),
            lease_s: None,
            renewal_s: None,
            rebinding_s: None,
        };
        let mut say = None;
        while let Some((&code, rest)) = options.split_first() {
            match code {
                option::PAD => {
                    options = rest;
                    continue;
                }
                option::END => break,
                _ => {}
            }
            let (&length, rest) = rest.split_first()?;
            let (value, rest) = rest.split_at_checked(length.into())?;
            options = rest;
            match code {
                option::KIND => {
                    say = match value {
                        [2] => Some(DhcpReply::Offer),
                        [5] => Some(DhcpReply::Ack),
                        [6] => Some(DhcpReply::Nak),
                        _ => return None,
                    }
                }
                option::MASK => answer.prefix = four(value).and_then(prefix),
                option::SERVER => answer.server = four(value),
                option::ROUTER => answer.gateway = hosts(value).first().copied(),
                option::DNS => answer.dns = hosts(value),
                option::NTP => answer.ntp = hosts(value),
                option::LEASE_TIME => answer.lease_s = number(value),
                option::RENEWAL_TIME => answer.renewal_s = number(value),
                option::REBINDING_TIME => answer.rebinding_s = number(value),
                _ => {}
            }
        }
        answer.say = say?;
        (answer.say == DhcpReply::Nak || is_host(answer.address)).then_some(answer)
    }
}

fn number(bytes: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(bytes.try_into().ok()?))
}

fn four(bytes: &[u8]) -> Option<Ipv4Addr> {
    Some(<[u8; 4]>::try_from(bytes).ok()?.into())
}

/// A list of addresses without invalid ones.
fn hosts(bytes: &[u8]) -> Hosts {
    let all = bytes
        .as_chunks()
        .0
        .iter()
        .copied()
        .map(Ipv4Addr::from_octets);
    all.filter(|address| is_host(*address))
        .take(SERVERS_MAX)
        .collect()
}

fn is_host(address: Ipv4Addr) -> bool {
    let nobody = address.is_unspecified()
        || address.is_loopback()
        || address.is_multicast()
        || address.is_broadcast();
    !nobody
}

/// The prefix length of a mask, if it is contiguous.
fn prefix(mask: Ipv4Addr) -> Option<u8> {
    let bits = mask.to_bits();
    let length = bits.leading_ones();
    let whole = bits.count_ones() == length && length > 0;
    u8::try_from(length).ok().filter(|_| whole)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proptest::prelude::*;

    pub const MAC: Mac = [2, 0, 0, 0, 0, 9];

    /// Encodes a server's reply with these options.
    pub fn answer(say: u8, xid: u32, address: [u8; 4], options: &[(u8, &[u8])]) -> Vec<u8> {
        let mut out = vec![0; HEAD_BYTES];
        out[..3].copy_from_slice(&[2, 1, 6]);
        out[4..8].copy_from_slice(&xid.to_be_bytes());
        out[16..20].copy_from_slice(&address);
        out[28..34].copy_from_slice(&MAC);
        out[236..].copy_from_slice(&COOKIE);
        out.extend([0, option::KIND, 1, say]);
        for (code, value) in options {
            out.extend([*code, u8::try_from(value.len()).unwrap()]);
            out.extend(*value);
        }
        out.push(option::END);
        out
    }

    #[test]
    fn an_answer_is_read_with_padding_and_odd_lengths() {
        let bytes = answer(
            5,
            7,
            [10, 0, 3, 9],
            &[
                (1, &[255, 255, 254, 0]),
                // Not a multiple of four: edge-dhcp panics here.
                (3, &[10, 0, 2, 1, 9]),
                (6, &[10, 0, 2, 53, 0, 0, 0, 0, 1, 1, 1, 1]),
                (51, &[0, 0, 14, 16]),
                (54, &[10, 0, 2, 2]),
                (58, &[1]),
            ],
        );
        let answer = ServerMessage::decode(&bytes, MAC).unwrap();
        assert_eq!((answer.say, answer.xid), (DhcpReply::Ack, 7));
        assert_eq!(answer.address, Ipv4Addr::new(10, 0, 3, 9));
        assert_eq!(answer.prefix, Some(23));
        assert_eq!(answer.gateway, Some(Ipv4Addr::new(10, 0, 2, 1)));
        assert_eq!(
            answer.dns,
            [Ipv4Addr::new(10, 0, 2, 53), Ipv4Addr::new(1, 1, 1, 1)]
        );
        assert_eq!((answer.lease_s, answer.renewal_s), (Some(3600), None));
    }

    #[test]
    fn messages_for_others_are_ignored() {
        let ours = answer(2, 7, [10, 0, 3, 9], &[]);
        assert!(ServerMessage::decode(&ours, MAC).is_some());
        assert_eq!(ServerMessage::decode(&ours, [2, 0, 0, 0, 0, 8]), None);
        for nobody in [[0, 0, 0, 0], [127, 0, 0, 1], [224, 0, 0, 1], [255; 4]] {
            assert_eq!(ServerMessage::decode(&answer(2, 7, nobody, &[]), MAC), None);
        }
        // A request of another client, sent to all, is no answer.
        let mut request = ours;
        request[0] = 1;
        assert_eq!(ServerMessage::decode(&request, MAC), None);
    }

    #[test]
    fn a_mask_with_holes_is_refused() {
        assert_eq!(prefix(Ipv4Addr::new(255, 255, 0, 0)), Some(16));
        assert_eq!(prefix(Ipv4Addr::new(255, 0, 255, 0)), None);
        assert_eq!(prefix(Ipv4Addr::UNSPECIFIED), None);
    }

    #[test]
    fn a_broadcast_reply_is_requested_without_an_address() {
        let mut message = ClientMessage {
            ask: DhcpRequest::Discover,
            xid: 0x0102_0304,
            secs: 3,
            mac: MAC,
            ciaddr: Ipv4Addr::UNSPECIFIED,
            address: None,
            server: None,
            hostname: "witness-c",
        };
        let bytes = message.encode();
        assert_eq!(bytes[..12], [1, 1, 6, 0, 1, 2, 3, 4, 0, 3, 0x80, 0]);
        assert!(bytes.len() >= BYTES_MIN);
        message.ciaddr = Ipv4Addr::new(10, 0, 3, 9);
        assert_eq!(message.encode()[10..16], [0, 0, 10, 0, 3, 9]);
    }

    proptest! {
        // S9
        #[test]
        fn arbitrary_options_cause_no_panic(
            options in proptest::collection::vec(any::<u8>(), 0..600),
            cut in 0usize..900,
        ) {
            let mut bytes = answer(5, 7, [10, 0, 3, 9], &[]);
            bytes.truncate(HEAD_BYTES);
            bytes.extend(options);
            bytes.truncate(cut);
            if let Some(answer) = ServerMessage::decode(&bytes, MAC) {
                prop_assert!(answer.dns.len() <= SERVERS_MAX);
            }
        }
    }
}

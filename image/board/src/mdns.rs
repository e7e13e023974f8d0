//! Responds to multicast DNS queries for `HOSTNAME.local` (RFC 6762), so that the status page can
//! be found by name. It neither announces the name nor checks for conflicts.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use simple_dns::rdata::{A, NSEC, NsecTypeBitMap, RData};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, ParsingOptions, QTYPE, ResourceRecord, TYPE, WritingOptions,
};
use socket2::{InterfaceIndexOrAddress, SockRef};

use super::ports::interfaces;

/// The multicast group for queries and responses.
const GROUP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(224, 0, 0, 251), 5353);

/// Largest datagram that is read, in bytes.
const DATAGRAM_BYTES_MAX: usize = 1500;

/// Pause after each datagram. In a flood, the kernel drops the excess.
const PAUSE: Duration = Duration::from_millis(10);

/// How often to look for new interfaces.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

/// The TTL of a response in seconds, for mDNS resolvers and for ordinary resolvers.
const TTL: u32 = 120;
const TTL_PLAIN: u32 = 10;

/// Answers for the first part of `hostname`; never returns.
pub fn run(hostname: &str) {
    let label = hostname.split('.').next().unwrap_or_default();
    let name = format!("{label}.local");
    log::info!("mdns: answering for {name}");
    loop {
        if let Err(error) = serve(&name) {
            log::debug!("mdns: interrupted: {error}");
        }
        thread::sleep(CHECK_PERIOD);
    }
}

fn serve(name: &str) -> io::Result<()> {
    // Bound to the group, so that only its own network reaches it.
    let socket = UdpSocket::bind(GROUP)?;
    socket.set_read_timeout(Some(CHECK_PERIOD))?;
    // As specified in section 11 of the RFC.
    socket.set_multicast_ttl_v4(255)?;
    let mut next_check = Instant::now();
    let mut datagram = [0; DATAGRAM_BYTES_MAX];
    loop {
        if Instant::now() >= next_check {
            next_check = Instant::now() + CHECK_PERIOD;
            for interface in interfaces() {
                let place = InterfaceIndexOrAddress::Index(interface.index);
                // This fails if the socket has already joined the group on this interface.
                let _ = SockRef::from(&socket).join_multicast_v4_n(GROUP.ip(), &place);
            }
        }
        match socket.recv_from(&mut datagram) {
            Ok((count, asker)) => {
                let question = datagram.get(..count).unwrap_or_default();
                // The asker may be gone.
                if let Err(error) = reply(&socket, question, asker, name) {
                    log::debug!("mdns: no answer sent to {asker}: {error}");
                }
                thread::sleep(PAUSE);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

fn reply(socket: &UdpSocket, question: &[u8], asker: SocketAddr, name: &str) -> io::Result<()> {
    let is_plain = asker.port() != GROUP.port();
    let Some(address) = address_towards(asker)? else {
        return Ok(());
    };
    let Some(answer) = answer(question, name, address, is_plain) else {
        return Ok(());
    };
    let receiver = if is_plain { asker } else { GROUP.into() };
    SockRef::from(socket).set_multicast_if_v4(&address)?;
    socket.send_to(&answer, receiver).map(|_| ())
}

/// Returns our source address for packets to `other`.
fn address_towards(other: SocketAddr) -> io::Result<Option<Ipv4Addr>> {
    let route = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    route.connect(other)?;
    Ok(match route.local_addr()? {
        SocketAddr::V4(ours) => Some(*ours.ip()),
        SocketAddr::V6(_) => None,
    })
}

/// Returns the response, if `question` is a query for `name`. `is_plain` is `true` if the sender is
/// an ordinary resolver (section 6.7).
fn answer(question: &[u8], name: &str, address: Ipv4Addr, is_plain: bool) -> Option<Vec<u8>> {
    let asked = Packet::parse_with(question, ParsingOptions::new().mdns(true)).ok()?;
    let name = Name::new(name).ok()?;
    let is_asked_for = asked.questions.iter().any(|question| {
        let of_address = matches!(
            question.qtype,
            QTYPE::ANY | QTYPE::TYPE(TYPE::A | TYPE::AAAA)
        );
        of_address && question.qname == name
    });
    if asked.has_flags(PacketFlag::RESPONSE) || !is_asked_for {
        return None;
    }
    let ttl = if is_plain { TTL_PLAIN } else { TTL };
    let record =
        |data| ResourceRecord::new(name.clone(), CLASS::IN, ttl, data).with_cache_flush(!is_plain);
    let mut reply = Packet::new_reply(if is_plain { asked.id() } else { 0 });
    reply.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
    reply.answers.push(record(RData::A(A {
        address: address.to_bits(),
    })));
    // The NSEC record shows that there is no IPv6 address, so that resolvers do not wait for one.
    reply.answers.push(record(RData::NSEC(NSEC {
        next_name: name.clone(),
        type_bit_maps: vec![NsecTypeBitMap {
            window_block: 0,
            bitmap: vec![0x80 >> u16::from(TYPE::A)].into(),
        }],
    })));
    if is_plain {
        reply.questions = asked.questions;
    }
    reply
        .build_bytes_vec_with(WritingOptions::new().mdns(true))
        .ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use simple_dns::Question;

    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 3, 9);

    fn asked(name: &str, kind: TYPE) -> Vec<u8> {
        let mut query = Packet::new_query(7);
        let name = Name::new(name).unwrap();
        let question = Question::new(name, kind.into(), CLASS::IN.into(), false);
        query.questions.push(question);
        query
            .build_bytes_vec_with(WritingOptions::new().mdns(true))
            .unwrap()
    }

    fn answered(question: &[u8], is_plain: bool) -> Option<(u16, u32, usize, Vec<RData<'static>>)> {
        let bytes = answer(question, "witness-c.local", ADDRESS, is_plain)?;
        let reply = Packet::parse_with(&bytes, ParsingOptions::new().mdns(true)).unwrap();
        let data = reply
            .answers
            .iter()
            .map(|record| record.rdata.clone().into_owned());
        let ttl = reply.answers[0].ttl;
        Some((reply.id(), ttl, reply.questions.len(), data.collect()))
    }

    #[test]
    fn responds_only_for_its_own_name() {
        for kind in [TYPE::A, TYPE::AAAA] {
            let (id, ttl, questions, data) =
                answered(&asked("Witness-C.local", kind), false).unwrap();
            assert_eq!((id, ttl, questions), (0, TTL, 0));
            let expected = RData::A(A {
                address: ADDRESS.to_bits(),
            });
            assert_eq!(data[0], expected);
            let RData::NSEC(others) = &data[1] else {
                panic!("{data:?}")
            };
            assert_eq!(*others.type_bit_maps[0].bitmap, [0x40]);
        }
        for (name, kind) in [
            ("witness-c.local", TYPE::TXT),
            ("witness.local", TYPE::A),
            ("witness-c", TYPE::A),
        ] {
            assert_eq!(answered(&asked(name, kind), false), None, "{name}");
        }
    }

    proptest! {
        /// PID 1 reads what anybody on the network sends.
        #[test]
        fn arbitrary_datagrams_cause_no_panic(
            noise in proptest::collection::vec(any::<u8>(), 0..200),
            changes in proptest::collection::vec((0_usize..33, any::<u8>()), 0..6),
        ) {
            answered(&noise, true);
            let mut question = asked("witness-c.local", TYPE::A);
            for (at, byte) in changes {
                question[at] = byte;
            }
            question.extend(noise);
            answer(&question, "witness-c.local", ADDRESS, true);
        }
    }

    #[test]
    fn an_ordinary_resolver_gets_its_question_back() {
        let (id, ttl, questions, _) = answered(&asked("witness-c.local", TYPE::A), true).unwrap();
        assert_eq!((id, ttl, questions), (7, TTL_PLAIN, 1));
    }

    #[test]
    fn answers_and_broken_questions_are_ignored() {
        let question = asked("witness-c.local", TYPE::A);
        let mut response = question.clone();
        response[2] |= 0x80;
        assert_eq!(answered(&response, false), None);
        for length in 0..question.len() {
            assert_eq!(answered(&question[..length], false), None);
        }
        // A name that points at itself.
        let circular = [&question[..12], &[0xc0, 12, 0, 1, 0, 1]].concat();
        assert_eq!(answered(&circular, false), None);
    }
}

//! A claim against scripted packets, and two claims against each other.

use super::*;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 3, 9);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 0, 3, 1);

/// Hardware addresses, by each of their bytes.
const LOWER: u8 = 2;
const ROUTER: u8 = 3;
const US: u8 = 4;
const OUR_OTHER_PORT: u8 = 5;
const GREATER: u8 = 6;

#[derive(Clone, Copy)]
enum Event {
    Link(bool),
    Packet(ArpPacket),
}

/// A name, the events with their milliseconds, and the expected trace.
type Row<'a, T> = (&'a str, &'a [(u64, Event)], T);

fn probes(from: u8) -> Event {
    Event::Packet(ArpPacket::probe([from; 6], ADDRESS))
}

fn announces(from: u8) -> Event {
    Event::Packet(ArpPacket::announcement([from; 6], ADDRESS))
}

fn reply(mac: Mac, sender: Ipv4Addr) -> ArpPacket {
    ArpPacket {
        is_reply: true,
        mac,
        sender,
        target: Ipv4Addr::UNSPECIFIED,
    }
}

fn answers(from: u8) -> Event {
    Event::Packet(reply([from; 6], ADDRESS))
}

fn gateway_answers() -> Event {
    Event::Packet(reply([ROUTER; 6], GATEWAY))
}

/// A data node looks for the witness.
fn is_asked_for() -> Event {
    Event::Packet(ArpPacket {
        sender: Ipv4Addr::new(10, 0, 3, 2),
        ..ArpPacket::probe([9; 6], ADDRESS)
    })
}

/// Returns a claim's packets and changes of ownership until `end_ms`, in milliseconds since
/// link-up.
fn trace(gateway: Option<Ipv4Addr>, events: &[(u64, Event)], end_ms: u64) -> String {
    let start = Instant::now();
    let at = |ms| start + Duration::from_millis(ms);
    let mut claim = AddressClaim::new([US; 6], ADDRESS, gateway);
    claim.on_link(start, true);
    let mut events = events.iter().peekable();
    let (mut told, mut before) = (Vec::new(), claim.ownership());
    loop {
        let deadline = claim.deadline().unwrap_or(at(end_ms)).min(at(end_ms));
        let (now, sent) = match events.next_if(|(ms, _)| at(*ms) < deadline) {
            Some(&(ms, Event::Link(has_link))) => {
                claim.on_link(at(ms), has_link);
                (at(ms), None)
            }
            Some(&(ms, Event::Packet(packet))) => {
                let own = [[OUR_OTHER_PORT; 6]];
                (at(ms), claim.on_packet(at(ms), packet, &own))
            }
            None if deadline == at(end_ms) => return told.join(", "),
            None => (deadline, claim.on_time(deadline)),
        };
        let ms = (now - start).as_millis();
        told.extend(sent.map(|packet| match packet {
            _ if packet == ArpPacket::probe([US; 6], ADDRESS) => format!("{ms} probe"),
            _ if packet == ArpPacket::probe([US; 6], GATEWAY) => format!("{ms} gateway?"),
            _ if packet == claim.announcement() => format!("{ms} announce"),
            _ => panic!("{packet:?}"),
        }));
        if std::mem::replace(&mut before, claim.ownership()) != before {
            told.push(match before {
                Ownership::Unknown => format!("{ms} unknown"),
                Ownership::Taken([other, ..]) => format!("{ms} taken by {other}"),
                Ownership::Ours { rival: None } => format!("{ms} ours"),
                Ownership::Ours { rival: Some(it) } => format!("{ms} rival {}", it[0]),
            });
        }
    }
}

const FREE: &str = "0 probe, 200 probe, 400 probe, 600 announce, 600 ours, 2600 announce";

/// The trace after [`FREE`] if another host's packet arrives after 3 s.
const SECOND_ROUND: &str = "3000 probe, 3200 probe, 3400 probe, 3600 announce, 5600 announce";

#[test]
fn first_probe_round_decides_ownership() {
    let table: [Row<&str>; 9] = [
        ("silence", &[], FREE),
        ("an echo", &[(1, probes(US)), (601, announces(US))], FREE),
        ("our other port", &[(1, answers(OUR_OTHER_PORT))], FREE),
        ("a question is no claim", &[(1, is_asked_for())], FREE),
        ("the other gives way", &[(1, probes(GREATER))], FREE),
        (
            "an answer",
            &[(1, answers(GREATER))],
            "0 probe, 1 taken by 6",
        ),
        (
            "a late announcement",
            &[(599, announces(GREATER))],
            "0 probe, 200 probe, 400 probe, 599 taken by 6",
        ),
        (
            "the other goes first",
            &[(1, probes(LOWER)), (601, announces(LOWER))],
            "0 probe, 601 taken by 2",
        ),
        (
            "the other only probes",
            &[(1, probes(LOWER)), (201, probes(LOWER))],
            "0 probe, 1001 probe, 1201 probe, 1401 probe, 1601 announce, 1601 ours, 3601 announce",
        ),
    ];
    for (name, events, expected) in table {
        assert_eq!(trace(None, events, 9_000), expected, "{name}");
    }
}

#[test]
fn an_address_that_is_taken_is_used_once_the_other_is_gone() {
    let events = [1, 5_000, 10_002].map(|ms| (ms, answers(GREATER)));
    assert_eq!(
        trace(None, &events, 21_000),
        "0 probe, 1 taken by 6, 10001 probe, 10001 unknown, 10002 taken by 6, \
         20002 probe, 20002 unknown, 20202 probe, 20402 probe, 20602 announce, 20602 ours"
    );
}

#[test]
fn proxy_arp_of_the_gateway_is_not_a_conflict() {
    let table: [Row<&str>; 4] = [
        (
            "it does",
            &[
                (1, answers(ROUTER)),
                (2, gateway_answers()),
                (3, answers(ROUTER)),
            ],
            "2 probe, 202 probe, 402 probe, 602 announce, 602 ours",
        ),
        (
            "so does a machine that has the address",
            &[
                (1, answers(ROUTER)),
                (2, gateway_answers()),
                (3, answers(GREATER)),
            ],
            "2 probe, 3 taken by 6",
        ),
        (
            "it was another machine",
            &[(1, answers(GREATER)), (2, gateway_answers())],
            "201 taken by 6",
        ),
        ("it is off", &[(1, answers(GREATER))], "201 taken by 6"),
    ];
    for (name, events, expected) in table {
        let expected = format!("0 probe, 1 gateway?, {expected}");
        assert_eq!(trace(Some(GATEWAY), events, 1_000), expected, "{name}");
    }
}

#[test]
fn address_in_use_is_probed_again_and_defended() {
    let heard = (3_000, is_asked_for());
    let table: [Row<String>; 6] = [
        (
            "a second round, once",
            &[heard, (9_000, is_asked_for())],
            SECOND_ROUND.into(),
        ),
        (
            "the switch had dropped the first",
            &[heard, (3_001, answers(GREATER))],
            "3000 probe, 3001 taken by 6".into(),
        ),
        (
            "the kernel answers one that comes second",
            &[heard, (3_001, probes(LOWER)), (9_000, probes(LOWER))],
            SECOND_ROUND.into(),
        ),
        (
            "our own are not defended against",
            &[
                heard,
                (8_000, announces(US)),
                (9_000, answers(OUR_OTHER_PORT)),
            ],
            SECOND_ROUND.into(),
        ),
        (
            "it is defended",
            &[heard, (8_000, announces(LOWER)), (9_000, answers(GREATER))],
            format!("{SECOND_ROUND}, 8000 announce, 8000 rival 2"),
        ),
        (
            "another took it while the cable was out",
            &[
                heard,
                (6_000, Event::Link(true)),
                (7_000, Event::Link(false)),
                (8_000, Event::Link(true)),
                (8_001, answers(GREATER)),
            ],
            format!("{SECOND_ROUND}, 7000 unknown, 8000 probe, 8001 taken by 6"),
        ),
    ];
    for (name, events, expected) in table {
        let expected = format!("{FREE}, {expected}");
        assert_eq!(trace(None, events, 12_000), expected, "{name}");
    }
}

#[test]
fn a_flood_gets_one_answer_in_ten_seconds_and_one_note() {
    let flood = (8_000..30_000).map(|ms| (ms, announces(10 + u8::try_from(ms % 200).unwrap())));
    let events: Vec<_> = [(3_000, is_asked_for())].into_iter().chain(flood).collect();
    let defence = "8000 announce, 8000 rival 10, 18000 announce, 28000 announce, 629999 ours";
    assert_eq!(
        trace(None, &events, 700_000),
        format!("{FREE}, {SECOND_ROUND}, {defence}")
    );
}

#[test]
fn endless_probes_delay_the_claim_by_three_seconds() {
    let events: Vec<_> = (1..5_000).map(|ms| (ms, probes(LOWER))).collect();
    let told = trace(None, &events, 5_000);
    assert!(
        told.contains("3601 ours") && !told.contains("taken"),
        "{told}"
    );
}

/// Two boards at a switch, with kernels that answer for an address in use.
#[test]
fn of_two_boards_the_first_keeps_the_address_and_never_both_use_it() {
    let start = Instant::now();
    for (first, second) in [(LOWER, GREATER), (GREATER, LOWER)] {
        for lag_ms in (0..3_000).step_by(50) {
            let mut claims = [first, second].map(|it| AddressClaim::new([it; 6], ADDRESS, None));
            let is_used =
                |claim: &AddressClaim| matches!(claim.ownership(), Ownership::Ours { .. });
            let mut wire: Vec<ArpPacket> = Vec::new();
            for ms in (0..25_000).step_by(10) {
                let now = start + Duration::from_millis(ms);
                let arrived = std::mem::take(&mut wire);
                for (claim, begin_ms) in claims.iter_mut().zip([0, lag_ms]) {
                    for packet in &arrived {
                        if is_used(claim) && !packet.is_reply && packet.sender.is_unspecified() {
                            wire.extend(
                                (packet.mac != claim.mac).then(|| reply(claim.mac, ADDRESS)),
                            );
                        }
                        wire.extend(claim.on_packet(now, *packet, &[]));
                    }
                    claim.on_link(now, ms >= begin_ms);
                    wire.extend(claim.on_time(now));
                }
                assert!(!claims.iter().all(is_used), "{first} {lag_ms} {ms}");
            }
            let winner = if lag_ms < 600 { LOWER } else { first };
            let used: Vec<_> = claims
                .iter()
                .filter(|it| is_used(it))
                .map(|it| it.mac)
                .collect();
            assert_eq!(used, [[winner; 6]], "{first} {lag_ms}");
        }
    }
}

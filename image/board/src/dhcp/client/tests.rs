//! The state machine against scripted server replies.

use std::assert_matches;

use super::super::packet::tests::{MAC, answer};
use super::*;

const SERVER: [u8; 4] = [10, 0, 2, 2];
const OFFER: u8 = 2;
const ACK: u8 = 5;
const NAK: u8 = 6;

struct Rig {
    client: Client,
    now: Instant,
}

impl Rig {
    fn new() -> Self {
        let now = Instant::now();
        let mut n = 0;
        let random = move || {
            n += 1;
            n
        };
        Self {
            client: Client::new(MAC, "witness-c", now, random),
            now,
        }
    }

    fn hear(&mut self, say: u8, address: [u8; 4], lease_s: u32) -> Vec<DhcpAction> {
        let options: [(u8, &[u8]); 3] = [
            (1, &[255, 255, 255, 0]),
            (51, &lease_s.to_be_bytes()),
            (54, &SERVER),
        ];
        let bytes = answer(say, self.client.xid, address, &options);
        self.client.on_datagram(self.now, &bytes)
    }

    fn bound(lease_s: u32) -> Self {
        let mut rig = Self::new();
        assert_matches!(rig.client.on_time(rig.now)[..], [DhcpAction::Broadcast(_)]);
        assert_matches!(
            rig.hear(OFFER, [10, 0, 2, 15], lease_s)[..],
            [DhcpAction::Broadcast(_)]
        );
        let done = rig.hear(ACK, [10, 0, 2, 15], lease_s);
        let [DhcpAction::UseLease(lease)] = &done[..] else {
            panic!("{done:?}");
        };
        assert_eq!((lease.address.octets(), lease.prefix), ([10, 0, 2, 15], 24));
        rig
    }

    /// Advances to the next deadline.
    fn step(&mut self) -> Vec<DhcpAction> {
        self.now = self.client.deadline();
        self.client.on_time(self.now)
    }

    fn since(&self, start: Instant) -> u64 {
        self.now.duration_since(start).as_secs()
    }
}

#[test]
fn discovery_is_retried_until_a_server_replies() {
    let mut rig = Rig::new();
    let start = rig.now;
    for _ in 0..20 {
        assert_matches!(rig.step()[..], [DhcpAction::Broadcast(_)]);
    }
    // 2 + 4 + 8 + 16 * 16 s and a second each at most.
    assert!(
        (250..300).contains(&rig.since(start)),
        "{}",
        rig.since(start)
    );
    rig.hear(OFFER, [10, 0, 2, 15], 3600);
    // The server stops replying: four requests, then a new search.
    for _ in 0..3 {
        assert_matches!(rig.step()[..], [DhcpAction::Broadcast(_)]);
    }
    rig.step();
    assert_matches!(rig.client.state, LeaseState::Selecting);
}

#[test]
fn lease_is_renewed_rebound_and_dropped_at_expiry() {
    let mut rig = Rig::bound(3600);
    let start = rig.now;
    assert_matches!(rig.step()[..], [DhcpAction::Unicast(server, _)] if server.octets() == SERVER);
    assert_eq!(rig.since(start), 1800);
    // The server renews the lease unchanged, and the next renewal is due half an hour later.
    assert_eq!(rig.hear(ACK, [10, 0, 2, 15], 3600), []);
    rig.step();
    assert_eq!(rig.since(start), 3600);
    // No reply: broadcast to any server; at the end the lease is dropped.
    let start = start + Duration::from_secs(1800);
    let mut rebound = None;
    loop {
        match &rig.step()[..] {
            [DhcpAction::Unicast(..)] => assert_eq!(rebound, None),
            [DhcpAction::Broadcast(_)] => {
                rebound.get_or_insert(rig.since(start));
            }
            [DhcpAction::DropLease, DhcpAction::Broadcast(_)] => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(rebound, Some(3150));
    assert_eq!(rig.since(start), 3600);
}

#[test]
fn nak_drops_the_lease_at_once() {
    let mut rig = Rig::bound(3600);
    rig.step();
    assert_eq!(rig.hear(NAK, [0; 4], 0), [DhcpAction::DropLease]);
    assert!(
        rig.client.deadline() > rig.now,
        "refused and asked in a loop"
    );
    assert_matches!(rig.step()[..], [DhcpAction::Broadcast(_)]);
}

#[test]
fn an_address_that_is_taken_is_declined_and_the_search_waits() {
    let mut rig = Rig::bound(3600);
    for count in 1..=11 {
        let start = rig.now;
        let done = rig.client.decline(start);
        let [DhcpAction::DropLease, DhcpAction::Broadcast(bytes)] = &done[..] else {
            panic!("{done:?}");
        };
        // RFC 2131, table 5: no seconds, flags or address of its own, and these options alone.
        assert_eq!(bytes[8..16], [0; 8]);
        let named = [&[50, 4, 10, 0, 2, 15, 54, 4][..], &SERVER, &[255]].concat();
        let options = [&[53, 1, 4, 61, 7, 1][..], &MAC, &named].concat();
        assert!(bytes[240..].starts_with(&options), "{bytes:?}");
        assert_eq!(rig.client.decline(start), []);
        assert_matches!(rig.step()[..], [DhcpAction::Broadcast(_)]);
        assert_eq!(rig.since(start), if count < 10 { 10 } else { 60 });
        rig.hear(OFFER, [10, 0, 2, 15], 3600);
        let done = rig.hear(ACK, [10, 0, 2, 15], 3600);
        assert_matches!(done[..], [DhcpAction::UseLease(_)]);
    }
    // A lease that lasts until its renewal resets the count of declines.
    rig.step();
    rig.client.decline(rig.now);
    assert_eq!(rig.client.deadline(), rig.now + DECLINE_PAUSE);
}

#[test]
fn lease_is_confirmed_when_the_link_returns() {
    let mut rig = Rig::bound(3600);
    rig.now += Duration::from_secs(5);
    let now = rig.now;
    assert_matches!(rig.client.on_link(now)[..], [DhcpAction::Broadcast(_)]);
    assert_eq!(rig.hear(ACK, [10, 0, 2, 15], 3600), []);
    // Another network refuses, and the client gets another address.
    rig.client.on_link(now);
    assert_eq!(rig.hear(NAK, [0; 4], 0), [DhcpAction::DropLease]);
    rig.step();
    rig.hear(OFFER, [192, 168, 1, 5], 3600);
    assert_matches!(
        rig.hear(ACK, [192, 168, 1, 5], 3600)[..],
        [DhcpAction::UseLease(_)]
    );
    // No server replies: the lease is used until it ends.
    rig.client.on_link(rig.now);
    for _ in 0..4 {
        rig.step();
    }
    assert_matches!(rig.client.state, LeaseState::Bound(_));
    // It is not used after its end, even if the link returns later.
    rig.now += Duration::from_secs(7200);
    assert_matches!(
        rig.client.on_link(rig.now)[..],
        [DhcpAction::DropLease, DhcpAction::Broadcast(_)]
    );
}

#[test]
fn unsolicited_replies_are_ignored() {
    let mut rig = Rig::new();
    rig.step();
    let forged = answer(OFFER, rig.client.xid ^ 1, [10, 0, 2, 66], &[(54, &SERVER)]);
    assert_eq!(rig.client.on_datagram(rig.now, &forged), []);
    // An acknowledgement without a request.
    assert_eq!(rig.hear(ACK, [10, 0, 2, 66], 3600), []);
}

#[test]
fn zero_and_infinite_lease_times_are_handled() {
    let mut rig = Rig::bound(0);
    let start = rig.now;
    rig.step();
    assert!(rig.since(start) >= 30);
    let mut rig = Rig::bound(u32::MAX);
    let start = rig.now;
    assert_eq!(
        rig.client
            .on_time(start + Duration::from_secs(86_400 * 365)),
        []
    );
    rig.step();
    assert!(rig.since(start) > 86_400 * 365);
}

//! Tests of the peer records and of the scheduling of `status` requests.

use super::*;
use crate::member::testing::{address, status};

const SECOND: Duration = Duration::from_secs(1);

fn last_status(at: Instant) -> LastStatus {
    LastStatus {
        version: "0.3.17".into(),
        misses: Box::default(),
        lists_us: true,
        disk: None,
        has_quorum: true,
        host: crate::member::testing::host_state(),
        commit: 9,
        term: Term::ZERO,
        leader: None,
        has_vote: true,
        etcd3: None,
        at,
    }
}

#[test]
fn peer_version_determines_whether_it_accepts_leadership_transfer_and_persists_its_term() {
    use TakesLeadership::{Etcd3Node, Never, RaftNode, Witness};
    for (version, takes_leadership, forgets_terms) in [
        ("0.3.11", Never, true),
        ("0.3.15", Never, true),
        ("0.3.16", RaftNode, false),
        ("0.4.0", RaftNode, false),
        ("1.0.0", RaftNode, false),
        ("pg-witness 0.1.0", Witness, false),
        ("pg-witness 0.1.0 (etcd3)", Etcd3Node, false),
        ("", Never, false),
        ("0.3", Never, false),
    ] {
        let (peer, now) = (address("B"), Instant::now());
        let mut peers = PeerTable::default();
        let mut shown = status("B", "A W", 9, 9, 9);
        shown.version = version.into();
        peers.answered(&peer, &shown, last_status(now), &address("W"));
        assert_eq!(peers.takes_leadership(&peer), takes_leadership, "{version}");
        assert_eq!(peers.forgets_terms(&peer), forgets_terms, "{version}");
    }
}

#[test]
fn peer_status_is_polled_one_request_at_a_time_until_a_reply_is_accepted() {
    let (peer, start) = (address("B"), Instant::now());
    let mut peers = PeerTable::default();
    assert!(peers.begin_verification(&peer, false, start));
    assert!(
        !peers.begin_verification(&peer, false, start + SECOND),
        "on its way"
    );
    peers.end_verification(&peer, start + SECOND);
    assert!(
        !peers.begin_verification(&peer, false, start + SECOND),
        "a pause"
    );
    assert!(peers.begin_verification(&peer, false, start + 2 * SECOND));
    peers.verified(&peer);
    peers.end_verification(&peer, start + 2 * SECOND);
    assert!(!peers.begin_verification(&peer, false, start + 9 * SECOND));
    assert!(peers.begin_verification(&peer, true, start + 9 * SECOND));
    // After a reconnect, a request starts without waiting for the interval or the pending reply.
    peers.on_reconnect(&peer);
    assert!(!peers.is_verified(&peer));
    assert!(peers.begin_verification(&peer, false, start + 9 * SECOND));
}

#[test]
fn peer_indicates_our_removal_only_if_it_has_a_leader_and_does_not_list_us() {
    let (peer, now) = (address("B"), Instant::now());
    for (leader, partners, verified, omits_us) in [
        (Some("A"), "A W", true, false),
        (Some("A"), "A", true, true),
        (None, "A", true, false),
        (Some("A"), "A", false, false),
    ] {
        let mut peers = PeerTable::default();
        let mut shown = status("B", partners, 9, 9, 9);
        shown.leader = leader.map(address);
        peers.answered(&peer, &shown, last_status(now), &address("W"));
        if verified {
            peers.verified(&peer);
        }
        assert_eq!(peers.omits_us(&peer), omits_us, "{partners}");
        let just_omitted = leader.is_some() && partners == "A";
        assert_eq!(peers.just_omitted_us(&peer, now), just_omitted);
        assert!(
            !peers.just_omitted_us(&peer, now + 2 * OMISSION_TIME),
            "no news"
        );
    }
}

#[test]
fn cached_status_is_refreshed_when_outdated_or_after_a_failed_request() {
    let (peer, start) = (address("B"), Instant::now());
    let mut peers = PeerTable::default();
    assert!(peers.begin_refresh(&peer, SECOND, start));
    assert!(!peers.begin_refresh(&peer, SECOND, start), "on its way");
    peers.end_refresh(&peer, None);
    assert!(!peers.is_silent(&peer), "it never answered");
    peers.end_refresh(&peer, Some(last_status(start)));
    assert!(!peers.begin_refresh(&peer, SECOND, start));
    assert!(peers.begin_refresh(&peer, SECOND, start + SECOND));
    peers.end_refresh(&peer, None);
    assert!(peers.is_silent(&peer) && peers.last_status(&peer).is_some());
    assert!(peers.begin_refresh(&peer, SECOND, start), "it is silent");
}

#[test]
fn repeated_vote_refusal_leader_claim_or_reply_from_a_wrong_node_is_logged_once() {
    let (peer, other) = (address("B"), Some(Some(address("C"))));
    let mut peers = PeerTable::default();
    assert!(
        peers.refuse(&peer, VoteRefusal::NoMember) && !peers.refuse(&peer, VoteRefusal::NoMember)
    );
    assert!(peers.refuse(&peer, VoteRefusal::Led));
    assert!(peers.claims(&peer, Term::ZERO) && !peers.claims(&peer, Term::ZERO));
    assert_eq!(peers.answered_by(&peer, other.clone()), Some(1));
    assert_eq!(peers.answered_by(&peer, other.clone()), None);
    assert_eq!(peers.answered_by(&peer, None), None);
    assert_eq!(peers.answered_by(&peer, other), Some(2));
}

#[test]
fn peer_is_polled_while_a_different_node_replies_at_its_address() {
    let (peer, other) = (address("A"), Some(address("B")));
    let now = Instant::now();
    let mut peers = PeerTable::default();
    peers.verified(&peer);
    assert!(!peers.begin_verification(&peer, false, now));
    // A reply from the wrong node resumes polling, regardless of which request received it.
    peers.answered_by(&peer, Some(other));
    assert!(peers.begin_verification(&peer, false, now));
    peers.answered_by(&peer, None);
    peers.end_verification(&peer, now);
    assert!(!peers.begin_verification(&peer, false, now + POLL_INTERVAL));
}

#[test]
fn unknown_peers_are_evicted_when_the_table_exceeds_its_cap() {
    let (member, mut peers) = (address("A"), PeerTable::default());
    peers.verified(&member);
    for number in 1..PEER_RECORDS_MAX {
        peers.verified(&address(&format!("10.0.0.{number}")));
        peers.forget_unknown(|peer| *peer == member);
    }
    assert_eq!(peers.records().count(), PEER_RECORDS_MAX, "all are known");
    peers.verified(&address("10.0.1.1"));
    peers.forget_unknown(|peer| *peer == member);
    let left: Vec<_> = peers.records().map(|(peer, _)| peer).collect();
    assert_eq!(left, [&member]);
    assert!(peers.is_verified(&member));
}

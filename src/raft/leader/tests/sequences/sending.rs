//! Tests of when the leader sends appends, commit indexes and heartbeats, and of reply timeouts.

use super::*;
use crate::raft::leader::LeadershipTiming;

#[test]
fn advanced_commit_index_is_sent_to_a_follower_as_soon_as_no_append_is_in_flight() {
    // Like PySyncObj with `appendEntriesUseBatch = False`, the leader announces a commit without
    // waiting for the next heartbeat (spec 5.2).
    let mut rig = Rig::replicating(&[0, 1]);
    rig.log.commit = 2;
    assert_eq!(rig.after(5), ["after 2/1: nothing, commit 2"]);
    rig.log.push(1, 10);
    assert_eq!(rig.sent(), ["after 2/1: 3-3, commit 2"]);
    rig.log.commit = 3;
    assert_eq!(rig.sent(), [""; 0]);
    rig.taken(3);
    assert_eq!(rig.sent(), [""; 0]);
    rig.taken(4);
    assert_eq!(rig.sent(), ["after 3/1: nothing, commit 3"]);
    rig.taken(4);
    assert_eq!(rig.sent(), [""; 0]);
}

#[test]
fn leader_reports_it_cannot_send_more_while_all_connected_members_have_entries_in_flight() {
    let mut rig = Rig::alone(&[0, 1]);
    assert!(!rig.leader.is_busy(), "nobody is there");
    rig.connect(CONN, Fence::Clean);
    assert_eq!(rig.sent(), ["after 1/0: 2-2, commit 1"]);
    assert!(rig.leader.is_busy());
    let (other, reader) = (member(2), Peer::ReadOnly(7));
    for (peer, conn) in [(&other, ConnId(2)), (&reader, ConnId(3))] {
        let now = rig.now;
        rig.leader.connected(peer.clone(), conn, Fence::Clean, now);
    }
    assert!(!rig.leader.is_busy(), "the second is sent nothing yet");
    rig.sent();
    assert!(rig.leader.is_busy(), "a reader does not count");
    rig.taken(3);
    assert!(!rig.leader.is_busy());
}

#[test]
fn idle_leader_uses_one_heartbeat_timer_for_all_peers() {
    let mut rig = Rig::replicating(&[0, 1]);
    rig.leader
        .connected(member(2), ConnId(2), Fence::Clean, rig.now);
    rig.now += Duration::from_millis(30);
    rig.sent();
    let wake = rig.leader.next_wakeup().unwrap();
    assert_eq!(wake, rig.now + Duration::from_millis(70));
    rig.now = wake;
    assert_eq!(rig.sent().len(), 2);
    assert_eq!(rig.leader.next_wakeup(), Some(rig.now + TIMING.heartbeat));
    // A peer that was sent an append shortly before the heartbeat timer fires gets no heartbeat.
    rig.taken(3);
    rig.log.commit = 2;
    assert_eq!(rig.after(60).len(), 1);
    assert_eq!(rig.after(40).len(), 1);
    rig.leader.removed(&rig.peer);
    rig.leader.removed(&member(2));
    assert_eq!(rig.leader.next_wakeup(), None);
}

#[test]
fn unresponsive_peer_is_disconnected_after_reply_timeout() {
    // S10 (bounded resources), H9: the in-flight queue must stay bounded until the timeout.
    let mut rig = Rig::replicating(&[0, 1]);
    let silent_since = rig.now + Duration::from_millis(100);
    let mut closed = None;
    for _ in 0..100 {
        let wake = rig.leader.next_wakeup().unwrap();
        rig.now = wake;
        assert!(rig.leader.unanswered(&rig.peer) <= UNANSWERED_APPENDS_MAX);
        if rig.sent() == ["close 1: Silent"] {
            closed = Some(rig.now);
            break;
        }
    }
    assert_eq!(closed, Some(silent_since + TIMING.reply_timeout));
    assert_eq!(rig.after(100), [""; 0]);
    assert_eq!(rig.leader.next_wakeup(), None);
}

/// Returns the seconds until a follower that does not reply is disconnected.
fn seconds_until_closed(rig: &mut Rig) -> Option<u64> {
    (1..60).find(|_| rig.awake(1_000).iter().any(|it| it.starts_with("close")))
}

#[test]
fn only_a_large_batch_that_the_follower_missed_gets_the_long_reply_timeout() {
    for (bytes, was_absent, is_backlog) in [
        (5_000, true, true),
        (500, true, false),
        (5_000, false, false),
    ] {
        let mut rig = Rig::replicating(&[0, 1]);
        rig.after(100);
        rig.taken(3);
        rig.log.push(1, bytes);
        if was_absent {
            rig.leader.disconnected(&rig.peer, CONN);
            rig.connect(CONN, Fence::Clean);
            rig.sent();
            rig.refused(3);
        }
        assert_eq!(rig.sent(), ["after 2/1: 3-3, commit 1"]);
        assert_eq!(rig.leader.sends_backlog(&rig.peer), is_backlog);
        let expected = TIMING.reply_timeout * if is_backlog { 10 } else { 1 };
        assert_eq!(seconds_until_closed(&mut rig), Some(expected.as_secs()));
    }
}

#[test]
fn reply_timeout_is_postponed_after_the_leaders_own_process_was_suspended() {
    // Replies that arrived while the leader's process was suspended must be read before any peer
    // times out (as in S8, monotonic expiry).
    let mut rig = Rig::replicating(&[0, 1]);
    assert_eq!(rig.after(100).len(), 1);
    assert_eq!(rig.after(60_000).len(), 1);
    assert!(rig.leader.next_wakeup().unwrap() > rig.now);
    rig.taken(3);
    assert_eq!(rig.after(100).len(), 1);
    rig.taken(3);
    assert_eq!(rig.after(150).len(), 1);
    // A peer that is still silent two heartbeat intervals after the leader resumed is disconnected.
    assert_eq!(rig.after(60_000).len(), 1);
    assert_eq!(rig.after(199).len(), 1);
    assert_eq!(rig.after(1), ["close 1: Silent"]);
}

#[test]
fn full_inflight_queue_blocks_appends_and_heartbeats() {
    // S10: the in-flight queue is bounded even with a very long reply timeout.
    let timing = LeadershipTiming {
        reply_timeout: Duration::from_secs(3600),
        ..TIMING
    };
    let mut rig = Rig::replicating(&[0, 1]);
    rig.leader = Leader::new(Term::new(1).unwrap(), timing, rig.now);
    rig.connect(CONN, Fence::Clean);
    let sent: usize = (0..200).map(|_| rig.after(100).len()).sum();
    assert_eq!(sent, UNANSWERED_APPENDS_MAX);
    rig.log.push(1, 10);
    assert_eq!(rig.after(100), [""; 0]);
    rig.taken(3);
    assert_eq!(rig.sent(), ["after 2/1: 3-3, commit 1"]);
}

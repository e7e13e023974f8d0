//! Scripted message sequences, one or two for each PySyncObj hazard.
//!
//! This file covers probing, reply matching and the quorum. `sending` covers message timing, and
//! `snapshots` covers snapshot transfers.

mod sending;
mod snapshots;

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term};
use pysyncobj::message::NextNodeIdx;

use super::super::{Action, ConnId, Fence, Leader, Peer, Progressed};
use super::{Log, TIMING, id, idx};
use crate::reactor::Instant;
use crate::util::limits::{APPEND_BATCH_ENTRIES, UNANSWERED_APPENDS_MAX};

const CONN: ConnId = ConnId(1);

fn address(n: u8) -> Address {
    format!("10.0.0.{n}:5010").parse().unwrap()
}

fn member(n: u8) -> Peer {
    Peer::Member(address(n))
}

/// Test fixture: a leader with one follower whose replies the test supplies.
struct Rig {
    leader: Leader,
    log: Log,
    now: Instant,
    peer: Peer,
    conn: ConnId,
}

impl Rig {
    /// Creates a leader in the last entry's term, with no connections.
    fn alone(terms: &[u64]) -> Self {
        let term = Term::new(*terms.last().unwrap()).unwrap();
        let now = Instant::now() + Duration::from_secs(60);
        let log = Log::of_terms(terms);
        Self {
            leader: Leader::new(term, TIMING, now),
            log,
            now,
            peer: member(1),
            conn: CONN,
        }
    }

    /// Creates a leader with one connected follower.
    fn new(terms: &[u64]) -> Self {
        let mut rig = Self::alone(terms);
        rig.connect(CONN, Fence::Clean);
        rig
    }

    /// Creates a leader with one follower that has acknowledged the whole log.
    fn replicating(terms: &[u64]) -> Self {
        let mut rig = Self::new(terms);
        assert_eq!(rig.sent().len(), 1);
        assert!(rig.taken(rig.log.end() + 1).matched.is_some());
        assert_eq!(rig.sent(), [""; 0]);
        rig
    }

    /// Returns `true` if a majority replied within `limit_ms`, in a group of `members` nodes that
    /// includes the leader.
    fn has_quorum(&self, members: u8, limit_ms: u64) -> bool {
        let members: Vec<_> = (0..members).map(address).collect();
        let limit = Duration::from_millis(limit_ms);
        self.leader
            .majority_silence(&members, &address(0), self.now)
            < limit
    }

    fn connect(&mut self, conn: ConnId, fence: Fence) {
        self.conn = conn;
        self.leader
            .connected(self.peer.clone(), conn, fence, self.now);
    }

    fn sent(&mut self) -> Vec<String> {
        let mut sent = Vec::new();
        self.leader
            .poll(&self.log, self.now, &mut |action| sent.push(text(&action)));
        sent
    }

    fn after(&mut self, ms: u64) -> Vec<String> {
        self.now += Duration::from_millis(ms);
        self.sent()
    }

    /// Advances time in small steps, so that the leader does not conclude that its process was
    /// suspended. Returns the actions that it emits.
    fn awake(&mut self, ms: u64) -> Vec<String> {
        let steps = (0..ms / 500).flat_map(|_| self.after(500));
        steps.collect()
    }

    fn reply(&mut self, next: i64, reset: bool, success: bool) -> Option<Progressed> {
        let reply = NextNodeIdx {
            next,
            reset,
            success,
        };
        self.leader
            .on_reply(&self.peer, self.conn, &reply, self.now)
    }

    fn taken(&mut self, next: u64) -> Progressed {
        self.reply(i64::try_from(next).unwrap(), false, true)
            .expect("counted")
    }

    fn refused(&mut self, next: i64) -> Progressed {
        self.reply(next, true, false).expect("counted")
    }

    fn matched(&self) -> Option<u64> {
        self.leader.matched(&self.peer).map(LogIndex::get)
    }
}

fn text(action: &Action) -> String {
    match action {
        Action::Append {
            prev,
            entries,
            commit,
            ..
        } => {
            let what = match entries.end.get() - entries.start.get() {
                0 => "nothing".to_owned(),
                _ => format!("{}-{}", entries.start, entries.end.get() - 1),
            };
            format!(
                "after {}/{}: {what}, commit {commit}",
                prev.index, prev.term
            )
        }
        Action::SnapshotNeeded { .. } => "snapshot needed".to_owned(),
        Action::SnapshotChunk {
            data, first, last, ..
        } => {
            let marks = [(*first, " first"), (*last, " last")];
            let marks: String = marks.iter().filter(|m| m.0).map(|m| m.1).collect();
            format!("chunk {}..{}{marks}", data.start, data.end)
        }
        Action::SnapshotIdle { .. } => "idle".to_owned(),
        Action::Pause { .. } => "pause".to_owned(),
        Action::Close { conn, reason, .. } => format!("close {}: {reason:?}", conn.0),
    }
}

// --- Finding the match index (S3, no follower truncation; H8) ---

#[test]
fn first_append_of_a_new_leader_carries_its_no_op_entry() {
    // After an election, most followers lack only the new leader's NO_OP (spec 5.4).
    let mut rig = Rig::new(&[0, 1, 1, 2]);
    assert_eq!(rig.sent(), ["after 3/1: 4-4, commit 1"]);
    assert_eq!(rig.taken(5).matched, Some(idx(4)));
}

#[test]
fn first_append_to_a_follower_that_connects_mid_term_starts_after_the_leaders_last_entry() {
    // H8: a probe at an earlier index could truncate the follower's entries.
    let mut rig = Rig::new(&[0, 1, 2, 2, 2]);
    assert_eq!(rig.sent(), ["after 5/2: nothing, commit 1"]);
    assert_eq!(rig.taken(6).matched, Some(idx(5)));
}

#[test]
fn first_append_to_a_reconnected_follower_does_not_resend_the_leaders_no_op() {
    // S3, H8: the follower may have the NO_OP even though it has not acknowledged it.
    let mut rig = Rig::new(&[0, 1, 1, 2]);
    assert_eq!(rig.sent(), ["after 3/1: 4-4, commit 1"]);
    rig.leader.disconnected(&rig.peer, CONN);
    rig.connect(ConnId(2), Fence::Clean);
    assert_eq!(rig.sent(), ["after 4/2: nothing, commit 1"]);
    rig.taken(5);
    // A follower that was removed and added again may also have the NO_OP.
    rig.leader.disconnected(&rig.peer, ConnId(2));
    rig.leader.removed(&rig.peer);
    rig.connect(ConnId(3), Fence::Clean);
    assert_eq!(rig.sent(), ["after 4/2: nothing, commit 1"]);
}

#[test]
fn first_append_to_a_read_only_client_omits_the_no_op_that_it_may_already_have() {
    // S3, H8: the leader cannot know whether a read-only client was connected before.
    let mut rig = Rig::alone(&[0, 1, 1, 2]);
    rig.peer = Peer::ReadOnly(7);
    rig.connect(CONN, Fence::Clean);
    assert_eq!(rig.sent(), ["after 4/2: nothing, commit 1"]);
}

#[test]
fn replication_resumes_at_the_end_of_a_shorter_follower_log() {
    let mut rig = Rig::new(&[0, 1, 2, 2, 2]);
    rig.sent();
    assert_eq!(rig.refused(3).matched, None);
    assert_eq!(rig.sent(), ["after 2/1: 3-5, commit 1"]);
}

#[test]
fn probe_moves_back_one_index_per_conflicting_entry() {
    // H8: each probe is at the match index's upper bound, so it cannot truncate matching entries.
    let mut rig = Rig::new(&[0, 1, 1, 1, 3, 3]);
    assert_eq!(rig.sent(), ["after 6/3: nothing, commit 1"]);
    rig.refused(6);
    assert_eq!(rig.sent(), ["after 5/3: 6-6, commit 1"]);
    rig.refused(5);
    // After two rejections for conflicting entries, the leader probes with empty appends.
    assert_eq!(rig.sent(), ["after 4/1: nothing, commit 1"]);
    rig.refused(4);
    assert_eq!(rig.sent(), ["after 3/1: nothing, commit 1"]);
    assert_eq!(rig.taken(4).matched, Some(idx(3)));
    assert_eq!(rig.sent(), ["after 3/1: 4-6, commit 1"]);
}

#[test]
fn batch_is_limited_by_size_and_entry_count() {
    let mut rig = Rig::replicating(&[0, 1]);
    for len in [40_000, 30_000, 10, 200_000] {
        rig.log.push(1, len);
    }
    assert_eq!(rig.sent(), ["after 2/1: 3-4, commit 1"]);
    rig.taken(5);
    // H4: an oversized entry is sent whole, never fragmented.
    assert_eq!(rig.sent(), ["after 4/1: 5-6, commit 1"]);
    rig.taken(7);
    (0..2 * APPEND_BATCH_ENTRIES).for_each(|_| rig.log.push(1, 0));
    assert_eq!(rig.sent(), ["after 6/1: 7-1030, commit 1"]);
}

#[test]
fn while_entries_are_in_flight_only_heartbeats_are_sent_with_prev_at_the_last_sent_entry() {
    // S3, H8: a heartbeat with an earlier `prev` would truncate the in-flight entries.
    let mut rig = Rig::replicating(&[0, 1]);
    rig.log.push(1, 10);
    assert_eq!(rig.sent(), ["after 2/1: 3-3, commit 1"]);
    rig.log.push(1, 10);
    assert_eq!(rig.sent(), [""; 0]);
    assert_eq!(rig.after(100), ["after 3/1: nothing, commit 1"]);
    rig.taken(4);
    assert_eq!(rig.sent(), ["after 3/1: 4-4, commit 1"]);
    rig.taken(4);
    assert_eq!(rig.matched(), Some(3));
    rig.taken(5);
    assert_eq!(rig.matched(), Some(4));
}

#[test]
fn rejection_with_an_index_beyond_the_leaders_log_repeats_the_probe_at_the_next_heartbeat() {
    // H21: if `prev` precedes the follower's first entry, it replies with the end of its own log.
    // The leader's next probe must still stay within the leader's log.
    let mut rig = Rig::new(&[0, 1, 2, 2]);
    rig.sent();
    rig.refused(90);
    assert_eq!(rig.sent(), [""; 0]);
    assert_eq!(rig.after(100), ["after 4/2: nothing, commit 1"]);
}

#[test]
fn follower_with_conflicting_compacted_prefix_gets_snapshot() {
    // The follower was restored from a backup, and has since committed and compacted other entries.
    let mut rig = Rig::new(&[0, 1, 2, 2, 2]);
    rig.sent();
    rig.refused(5);
    assert_eq!(rig.sent(), ["after 4/2: 5-5, commit 1"]);
    rig.refused(4);
    assert_eq!(rig.sent(), ["after 3/2: nothing, commit 1"]);
    // The follower reports that `prev` precedes its first entry. The leader waits for a second such
    // reply, to rule out a spurious one.
    rig.refused(9);
    assert_eq!(rig.sent(), [""; 0]);
    assert_eq!(rig.after(100), ["after 3/2: nothing, commit 1"]);
    rig.refused(9);
    assert_eq!(rig.sent(), ["snapshot needed"]);
}

// --- Matching replies with requests (H9) ---

#[test]
fn reply_without_inflight_request_is_ignored() {
    // H9 a: an unsolicited reply must neither advance nor rewind replication.
    let mut rig = Rig::replicating(&[0, 1, 1]);
    assert_eq!(rig.reply(2, true, false), None);
    assert_eq!(rig.reply(4, false, true), None);
    assert_eq!(rig.matched(), Some(3));
    assert_eq!(rig.sent(), [""; 0]);
}

#[test]
fn leader_resends_after_a_rejection_only_once_all_inflight_appends_have_replies() {
    // H9 a: if rejections took effect immediately, each stale one would rewind replication again.
    let mut rig = Rig::new(&[0, 1, 2]);
    assert_eq!(rig.sent(), ["after 2/1: 3-3, commit 1"]);
    assert_eq!(rig.after(100), ["after 3/2: nothing, commit 1"]);
    assert!(!rig.refused(2).reverted);
    // After a rejection the leader sends no heartbeats, or the in-flight queue of a slow connection
    // would never drain.
    assert_eq!(rig.after(100), [""; 0]);
    rig.refused(3);
    assert_eq!(rig.sent(), ["after 1/0: 2-3, commit 1"]);
}

#[test]
fn reply_inconsistent_with_its_request_closes_the_connection() {
    // H9: these replies cannot belong to the append: an index that is too high, too low or invalid,
    // both `reset` and `success` set, and finally a success that follows a rejection.
    for (next, reset, success) in [
        (6, false, true),
        (2, false, true),
        (4, true, true),
        (i64::MIN, false, true),
        (0, true, false),
    ] {
        let mut rig = Rig::new(&[0, 1, 2, 2]);
        rig.log.commit = 2;
        rig.sent();
        rig.refused(3);
        assert_eq!(rig.sent(), ["after 2/1: 3-4, commit 2"]);
        assert_eq!(rig.reply(next, reset, success), None, "{next}");
        assert_eq!(rig.sent(), ["close 1: OutOfStep"]);
        assert_eq!(rig.matched(), None);
        assert_eq!(rig.reply(5, false, true), None, "the connection is dead");
    }
    let mut rig = Rig::new(&[0, 1, 2]);
    rig.sent();
    rig.after(100);
    rig.refused(2);
    assert_eq!(rig.reply(4, false, true), None);
    assert_eq!(rig.sent(), ["close 1: OutOfStep"]);
}

#[test]
fn new_leader_closes_a_connection_that_may_still_deliver_replies_from_an_earlier_term() {
    // H9 c: a reply from an earlier term can contain any index, so it cannot be recognized.
    let mut rig = Rig::alone(&[0, 1, 3]);
    rig.connect(CONN, Fence::Dirty);
    assert_eq!(rig.sent(), ["close 1: Unfenced"]);
    assert_eq!(rig.reply(3, false, true), None);
    rig.leader.disconnected(&rig.peer, CONN);
    rig.connect(ConnId(2), Fence::Clean);
    assert_eq!(rig.sent(), ["after 2/1: 3-3, commit 1"]);
}

#[test]
fn reply_on_replaced_or_unknown_connection_is_ignored() {
    // S4 (reply matching): each peer has only one live connection.
    let mut rig = Rig::replicating(&[0, 1, 1]);
    rig.connect(ConnId(2), Fence::Clean);
    assert_eq!(
        rig.sent(),
        ["after 3/1: nothing, commit 1", "close 1: Replaced"]
    );
    rig.conn = CONN;
    assert_eq!(rig.reply(4, false, true), None);
    assert_eq!(rig.reply(2, true, false), None);
    rig.leader.disconnected(&rig.peer, CONN);
    rig.conn = ConnId(2);
    assert_eq!(rig.taken(4).matched, Some(idx(3)));
    // Registering the same connection again preserves its in-flight appends.
    assert_eq!(rig.after(100).len(), 1);
    rig.connect(ConnId(2), Fence::Clean);
    assert_eq!(rig.leader.unanswered(&rig.peer), 1);
    let reply = NextNodeIdx {
        next: 4,
        reset: false,
        success: true,
    };
    assert_eq!(
        rig.leader.on_reply(&member(9), ConnId(9), &reply, rig.now),
        None
    );
}

// --- Interpreting acknowledgements (H10; H14; S7, voter eligibility) ---

#[test]
fn acknowledgement_one_entry_short_triggers_an_empty_append_to_confirm_the_last_entry() {
    // H10, spec 3.6: PySyncObj up to 0.3.11 acknowledges one entry less. The leader must not rewind
    // its next index, or it would resend the last entry forever.
    let mut rig = Rig::replicating(&[0, 1]);
    rig.log.push(1, 10);
    rig.log.push(1, 10);
    assert_eq!(rig.sent(), ["after 2/1: 3-4, commit 1"]);
    assert_eq!(rig.taken(4).matched, Some(idx(3)));
    assert_eq!(rig.sent(), ["after 4/1: nothing, commit 1"]);
    assert_eq!(rig.taken(5).matched, Some(idx(4)));
    assert_eq!(rig.sent(), [""; 0]);
    // If a heartbeat is in flight, its reply confirms the last entry, so no empty append is sent.
    rig.log.push(1, 10);
    assert_eq!(rig.after(10), ["after 4/1: 5-5, commit 1"]);
    assert_eq!(rig.after(150), ["after 5/1: nothing, commit 1"]);
    rig.taken(5);
    assert_eq!(rig.sent(), [""; 0]);
    assert_eq!(rig.taken(6).matched, Some(idx(5)));
}

#[test]
fn match_index_survives_disconnect_until_rejection_shows_lost_entries() {
    // H14: only the first reply that shows the loss of acknowledged entries sets `reverted`.
    let mut rig = Rig::replicating(&[0, 1, 1, 1]);
    rig.leader.disconnected(&rig.peer, CONN);
    assert_eq!(rig.matched(), Some(4));
    rig.connect(ConnId(2), Fence::Clean);
    assert_eq!(rig.sent(), ["after 4/1: nothing, commit 1"]);
    let Progressed {
        matched, reverted, ..
    } = rig.refused(3);
    assert_eq!((matched, reverted), (Some(idx(2)), true));
    assert!(rig.leader.has_reverted(&rig.peer));
    assert_eq!(rig.sent(), ["after 2/1: 3-4, commit 1"]);
    let Progressed {
        matched, reverted, ..
    } = rig.taken(5);
    assert_eq!((matched, reverted), (Some(idx(4)), false));
    assert!(!rig.leader.has_reverted(&rig.peer));
}

#[test]
fn follower_that_replies_without_acknowledging_gets_entries_but_no_higher_match_index() {
    // S7, H18: the reply `{reset: False, success: False}` proves contact but acknowledges nothing.
    let mut rig = Rig::new(&[0, 1, 2]);
    rig.sent();
    rig.now += Duration::from_millis(5);
    let progressed = rig.reply(4, false, false).unwrap();
    assert_eq!((progressed.matched, progressed.reverted), (None, false));
    assert_eq!(rig.leader.last_response(&rig.peer), Some(rig.now));
    assert_eq!(rig.sent(), [""; 0]);
    rig.log.push(2, 10);
    assert_eq!(rig.sent(), ["after 3/2: 4-4, commit 1"]);
}

// --- Read-only clients and the quorum (spec 3.9; S12, check-quorum) ---

#[test]
fn read_only_client_receives_entries_and_is_forgotten_on_disconnect() {
    let mut rig = Rig::alone(&[0, 1, 1, 1]);
    rig.peer = Peer::ReadOnly(7);
    rig.connect(CONN, Fence::Clean);
    // The client uses the commit index to decide how much it must apply before it is ready.
    rig.log.commit = 4;
    assert_eq!(rig.sent(), ["after 4/1: nothing, commit 4"]);
    rig.refused(2);
    assert_eq!(rig.sent(), ["after 1/0: 2-4, commit 4"]);
    assert_eq!(rig.taken(5).matched, Some(idx(4)));
    // A read-only client's reply does not count towards the quorum.
    rig.now += Duration::from_secs(1);
    assert!(!rig.has_quorum(3, 1000));
    rig.leader.disconnected(&rig.peer, CONN);
    assert_eq!(rig.matched(), None);
    assert_eq!(rig.after(100), [""; 0]);
}

#[test]
fn quorum_requires_recent_replies_from_a_majority() {
    // S12: every member is treated as having replied when we became leader.
    let mut rig = Rig::new(&[0, 1, 2]);
    assert!(rig.has_quorum(1, 1) && rig.has_quorum(5, 1));
    rig.sent();
    rig.now += Duration::from_secs(1);
    assert!(rig.has_quorum(1, 1), "alone we are one");
    assert!(!rig.has_quorum(2, 1000) && !rig.has_quorum(3, 1000));
    assert!(rig.has_quorum(5, 1001), "all were there so lately");
    rig.taken(4);
    assert!(rig.has_quorum(2, 1000) && rig.has_quorum(3, 1000));
    assert!(!rig.has_quorum(4, 1000) && !rig.has_quorum(5, 1000));
    rig.leader.disconnected(&rig.peer, CONN);
    assert!(rig.has_quorum(3, 1000), "contact is not a link");
    rig.leader.removed(&rig.peer);
    assert!(!rig.has_quorum(3, 1000));
}

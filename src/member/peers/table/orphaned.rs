//! Detects peers that have lost our committed entries, part of S13 (stale logs).
//!
//! If the data nodes are recreated without the witness, its longer log would win every election and
//! bring the old cluster's keys into the new one. A witness with the only copy of its log is
//! therefore *orphaned*: it stops participating and keeps its state until an operator decides
//! whether that is needed. The new nodes have a quorum without it.
//!
//! A single peer that has lost its state receives the log as usual. While it is the only reachable
//! peer, however, the witness waits for a grace period, because the other peer may have lost its
//! state too. A peer that merely lags has lost nothing.

use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::majority_of;
use pysyncobj::utility::StatusReply;

use super::PeerTable;
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};
use crate::util::limits;

/// Records how far a peer's reported log falls short of our commit index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MissingEntries {
    /// Time at which the peer was first seen to lack entries.
    since: Instant,
    /// Lower bound of the peer's last index, from its latest `status`.
    end: u64,
    /// Our commit index when the peer's latest `status` was checked.
    committed: u64,
    /// True unless the peer reports that it cannot vote.
    votes: bool,
}

impl MissingEntries {
    /// Returns `true` if the peer lacks most of our committed entries, which is treated as a lost
    /// log. A peer that was down for a while, or lost its last writes in a power loss (H14), only
    /// lags.
    const fn is_most(&self) -> bool {
        self.end < self.committed / 2
    }

    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.since)
    }
}

/// Returns a lower bound of the peer's last index: the maximum of several `status` fields.
///
/// Any single field can be too low. Compaction reduces `log_len`. A node that lost its `.meta` file
/// in a power loss starts with commit index 1, although it has applied its snapshot. A leader's log
/// also reaches at least the match index of each follower.
fn reported_last_index(status: &StatusReply) -> u64 {
    let followers = status.partners.iter().filter_map(|partner| partner.matched);
    let own = [status.log_len, status.last_applied, status.commit_idx];
    own.into_iter().chain(followers).max().unwrap_or(0)
}

impl PeerTable {
    /// Compares the peer's reported log with our commit index and records the result. Returns
    /// `true` if the peer lacks committed entries.
    pub fn compare(
        &mut self,
        peer: &Address,
        status: &StatusReply,
        commit: u64,
        now: Instant,
    ) -> bool {
        let end = reported_last_index(status);
        let lacks = end < commit;
        let record = self.record(peer);
        let since = record.lack.map_or(now, |lack| lack.since);
        record.lack = lacks.then_some(MissingEntries {
            since,
            end,
            committed: commit,
            votes: status.has_vote || planted(Bug::WipedPeerIsVoter),
        });
        lacks
    }

    /// Records that the peer has proved to have all our committed entries.
    pub fn clear_missing_entries(&mut self, peer: &Address) {
        self.record(peer).lack = None;
    }

    /// Records that the peer has acknowledged our appends up to `matched`. It no longer lacks
    /// entries once that reaches the commit index that we had when its `status` was last checked.
    pub fn acknowledged(&mut self, peer: &Address, matched: u64) {
        let record = self.record(peer);
        record.lack = record.lack.filter(|lack| matched < lack.committed);
    }

    /// Returns `true` if the peer's log ended before our commit index when last checked.
    pub fn lacks_entries(&self, peer: &Address) -> bool {
        self.lack(peer).is_some()
    }

    fn lack(&self, peer: &Address) -> Option<MissingEntries> {
        self.get(peer)?.lack
    }

    /// Returns `true` if the peer has passed the `status` check since it connected and is not known
    /// to have lost its log.
    fn has_our_log(&self, peer: &Address) -> bool {
        self.is_verified(peer) && self.lack(peer).is_none_or(|lack| !lack.is_most())
    }

    /// Returns `true` if the other members can form a quorum without us. A pg-witness that has lost
    /// its state reports that it cannot vote, whereas a PySyncObj node always votes.
    fn can_do_without_us(&self, others: &[Address]) -> bool {
        let votes = |peer: &&Address| self.lack(peer).is_none_or(|lack| lack.votes);
        others.iter().filter(votes).count() >= majority_of(others.len().saturating_add(1))
    }

    /// Returns `true` if enough other members to form a quorum have lost our committed entries, and
    /// no member is known to have them. In a two-member group, the peer may simply have lost its
    /// disk. A majority is unlikely to do so at once unless an operator recreated the cluster.
    ///
    /// The peers reply at different times, while our commit index may advance. All their logs must
    /// therefore end before the commit index that we had at the earliest of those replies.
    ///
    /// A member that has not replied may still have the entries. We wait for it for half the grace
    /// period, so that the decision precedes any replication to the peers that lost their logs.
    pub fn has_majority_lost_log(&self, others: &[Address], now: Instant) -> bool {
        let lacks = others.iter().filter_map(|peer| self.lack(peer));
        let forgot: Vec<MissingEntries> =
            lacks.filter(|lack| lack.votes && lack.is_most()).collect();
        let reached = forgot.iter().map(|lack| lack.end).max();
        let committed = forgot.iter().map(|lack| lack.committed).min();
        let has_answered = |peer: &Address| self.is_verified(peer) || self.lacks_entries(peer);
        let waited = |lack: &MissingEntries| lack.age(now) >= limits::ORPHANED_GRACE_PERIOD / 2;
        forgot.len() >= majority_of(others.len().saturating_add(1))
            && reached < committed
            && !others.iter().any(|peer| self.has_our_log(peer))
            && (others.iter().all(has_answered) || forgot.iter().any(waited))
    }

    /// Returns `true` if we may request the peer's vote and replicate to it.
    ///
    /// The peer must be [verified enough](Self::is_verified_enough). In addition, our log must not
    /// overwrite a recreated cluster: the peers need us for a quorum, a connected peer still has
    /// the log, or the grace period has expired. `others` are all other members, including `peer`.
    pub fn may_be_led(
        &self,
        peer: &Address,
        dialled: bool,
        may_be_superseded: bool,
        others: &[Address],
        connected: impl Fn(&Address) -> bool,
        now: Instant,
    ) -> bool {
        let waited = |lack: MissingEntries| lack.age(now) >= limits::ORPHANED_GRACE_PERIOD;
        let may_get_log = || {
            let mut reachable = others.iter().filter(|other| connected(other));
            !self.can_do_without_us(others)
                || reachable.any(|other| self.has_our_log(other))
                || self.lack(peer).is_some_and(waited)
        };
        self.is_verified_enough(peer, dialled, may_be_superseded) && may_get_log()
    }

    /// Marks the peer as waiting for replication, which starts once we lead and `may_be_led`
    /// permits it.
    pub fn lead_later(&mut self, peer: &Address) {
        self.record(peer).to_be_led = true;
    }

    /// Returns the peers to which replication is postponed.
    pub fn to_be_led(&self) -> Vec<Address> {
        let waiting = self.records().filter(|(_, record)| record.to_be_led);
        waiting.map(|(peer, _)| peer.clone()).collect()
    }

    /// Records that replication to the peer is no longer postponed.
    pub fn lead_now(&mut self, peer: &Address) {
        self.record(peer).to_be_led = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::{address, addresses, status};

    /// Builds a table of verified peers. Each item is a peer's name, its reported
    /// `[log_len, last_applied, commit_idx]`, and our commit index at that time.
    fn compared(shown: &[(&str, [u64; 3], u64)], now: Instant) -> PeerTable {
        let mut peers = PeerTable::default();
        for (name, [log_len, last_applied, commit_idx], commit) in shown {
            let status = status(name, "", *log_len, *last_applied, *commit_idx);
            peers.compare(&address(name), &status, *commit, now);
            peers.verified(&address(name));
        }
        peers
    }

    #[test]
    fn peer_that_acknowledged_our_entries_no_longer_counts_as_having_lost_its_log() {
        // B joins with an empty log and we replicate to it. Then B goes down and A loses its disk.
        let shown = [("B", [1, 1, 1], 35), ("A", [1, 1, 1], 81)];
        for (matched, forgotten) in [(34, true), (35, false), (81, false)] {
            let mut peers = compared(&shown, Instant::now());
            peers.acknowledged(&address("B"), matched);
            let found = peers.has_majority_lost_log(&addresses("A B"), Instant::now());
            assert_eq!(found, forgotten, "{matched}");
        }
    }

    #[test]
    fn cluster_counts_as_recreated_only_if_a_majority_lost_our_log_and_no_peer_has_it() {
        for (shown, others, forgotten) in [
            (
                &[("A", [1, 1, 1], 90), ("B", [1, 1, 1], 90)][..],
                "A B",
                true,
            ),
            (&[("A", [3, 3, 3], 90), ("B", [9, 9, 9], 90)], "A B", true),
            // B has the log, has not replied yet, or merely lags.
            (
                &[("A", [1, 1, 1], 90), ("B", [90, 90, 90], 90)],
                "A B",
                false,
            ),
            (&[("A", [1, 1, 1], 90)], "A B", false),
            (
                &[("A", [1, 1, 1], 90), ("B", [60, 60, 60], 90)],
                "A B",
                false,
            ),
            // B's log is short because of compaction. In the second case, B also lost its `.meta`
            // file.
            (
                &[("A", [1, 1, 1], 90), ("B", [2, 90, 90], 90)],
                "A B",
                false,
            ),
            (&[("A", [1, 1, 1], 90), ("B", [2, 90, 1], 90)], "A B", false),
            // The only other member may just have lost its disk.
            (&[("A", [1, 1, 1], 90)], "A", false),
            // Three of five members lost the log, so ours is the last copy unless D has it.
            (
                &[
                    ("A", [1, 1, 1], 90),
                    ("B", [1, 1, 1], 90),
                    ("C", [3, 3, 3], 90),
                ],
                "A B C D",
                true,
            ),
            (
                &[
                    ("A", [1, 1, 1], 90),
                    ("B", [1, 1, 1], 90),
                    ("C", [3, 3, 3], 90),
                    ("D", [90, 90, 90], 90),
                ],
                "A B C D",
                false,
            ),
            (
                &[("A", [1, 1, 1], 90), ("B", [1, 1, 1], 90)],
                "A B C D",
                false,
            ),
            // B's log extends beyond the commit index that we had when A replied.
            (&[("A", [1, 1, 1], 4), ("B", [5, 5, 5], 90)], "A B", false),
            // We have committed only the initial entry, so the peers cannot lack any.
            (&[("A", [1, 1, 1], 1), ("B", [1, 1, 1], 1)], "A B", false),
        ] {
            let now = Instant::now();
            let peers = compared(shown, now);
            let later = now + limits::ORPHANED_GRACE_PERIOD / 2;
            let found = peers.has_majority_lost_log(&addresses(others), later);
            assert_eq!(found, forgotten, "{shown:?}");
        }
    }

    #[test]
    fn witness_waits_for_a_silent_peer_before_concluding_that_it_has_the_last_copy_of_the_log() {
        let now = Instant::now();
        let shown = ["A", "B", "C"].map(|name| (name, [1, 1, 1], 90));
        let peers = compared(&shown, now);
        assert!(peers.has_majority_lost_log(&addresses("A B C"), now));
        assert!(!peers.has_majority_lost_log(&addresses("A B C D"), now));
    }

    #[test]
    fn wiped_peer_that_cannot_vote_does_not_indicate_a_recreated_cluster() {
        // In a group of three, B lags after a long outage, and A has lost its disk.
        for (has_vote, forgotten) in [(true, true), (false, false)] {
            let now = Instant::now();
            let mut peers = compared(&[("B", [9, 9, 9], 90)], now);
            let mut lost = status("A", "", 1, 1, 1);
            lost.has_vote = has_vote;
            peers.compare(&address("A"), &lost, 90, now);
            let others = addresses("A B");
            assert_eq!(peers.has_majority_lost_log(&others, now), forgotten);
            let led = peers.may_be_led(&address("A"), false, false, &others, |_| true, now);
            assert_eq!(led, !forgotten);
        }
    }

    #[test]
    fn replication_to_a_wiped_peer_waits_for_another_peer_with_the_log_or_for_a_timeout() {
        let start = Instant::now();
        let later = start + limits::ORPHANED_GRACE_PERIOD;
        let forgot = ("A", [1, 1, 1], 90);
        for (shown, others, connected, now, led) in [
            (&[forgot][..], "A B", "A", start, false),
            (&[forgot], "A B", "A", later, true),
            (
                &[forgot, ("B", [90, 90, 90], 90)],
                "A B",
                "A B",
                start,
                true,
            ),
            (
                &[forgot, ("B", [60, 60, 60], 90)],
                "A B",
                "A B",
                start,
                true,
            ),
            (&[forgot, ("B", [90, 90, 90], 90)], "A B", "A", start, false),
            (&[forgot, ("B", [1, 1, 1], 90)], "A B", "A B", start, false),
            // A is the only peer, so there is no other member to wait for.
            (&[forgot], "A", "A", start, true),
        ] {
            let peers = compared(shown, start);
            let connected = addresses(connected);
            let found = peers.may_be_led(
                &address("A"),
                false,
                false,
                &addresses(others),
                |peer| connected.contains(peer),
                now,
            );
            assert_eq!(found, led, "{shown:?}, {connected:?}");
        }
    }

    /// In a group of five, A has reported an empty log for the whole grace period, and B has only
    /// just done so. C has not replied yet, and D is disconnected.
    #[test]
    fn wiped_peer_initially_gets_no_vote_request_or_append_while_no_other_peer_has_the_log() {
        let start = Instant::now();
        let now = start + limits::ORPHANED_GRACE_PERIOD;
        let mut peers = compared(&[("A", [1, 1, 1], 90)], start);
        peers.compare(&address("B"), &status("B", "", 1, 1, 1), 90, now);
        peers.verified(&address("B"));
        for (peer, dialled, led) in [
            ("A", false, true),
            ("A", true, true),
            ("B", false, false),
            ("C", false, false),
            ("C", true, false),
        ] {
            let (peer, others) = (address(peer), addresses("A B C D"));
            let is_connected = |other: &Address| *other != address("D");
            let found = peers.may_be_led(&peer, dialled, false, &others, is_connected, now);
            assert_eq!(found, led, "{peer} {dialled}");
        }
    }

    #[test]
    fn delay_before_replicating_to_a_wiped_peer_starts_at_its_first_report_of_missing_entries() {
        let start = Instant::now();
        let mut peers = compared(&[("A", [1, 1, 1], 90)], start);
        let later = start + limits::ORPHANED_GRACE_PERIOD;
        peers.compare(&address("A"), &status("A", "", 1, 1, 1), 91, later);
        let others = addresses("A B");
        assert!(peers.may_be_led(&address("A"), false, false, &others, |_| true, later));
        peers.clear_missing_entries(&address("A"));
        assert!(!peers.lacks_entries(&address("A")));
    }
}

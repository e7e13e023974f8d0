//! State learned from a peer's Raft messages: its term, its votes and, if it leads, its log. The
//! highest term and a quarantine's grace period survive reconnects. All other state is per connection
//! ([`LinkRecord`]).

use pysyncobj::address::Address;
use pysyncobj::ids::{LogIndex, Term};

use super::PeerTable;
use crate::raft::follower::SharedPrefix;
use crate::raft::leader::{ConnId, Fence};
use crate::raft::reconcile::{GracePeriod, Reconciliation};
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};
use crate::util::limits;

/// State learned on a peer's most recent connection. A reconnect resets the record, so that votes
/// and log positions from an old connection are never attributed to the new one.
#[derive(Debug, Clone, Default)]
pub struct LinkRecord {
    /// The term in which we last asked the peer for its vote.
    asked: Term,
    /// The term in which the peer last granted us its vote.
    granted: Term,
    /// Connection and term of the peer's latest vote for us. No reply from an earlier term can
    /// follow that vote on that connection (H9 b).
    fenced: Option<(ConnId, Term)>,
    /// True if replies to appends from one of our earlier terms may still arrive (H9 c).
    owes_answers: bool,
    /// Prefix of our log that the peer, as leader, has proved to share.
    shared_prefix: SharedPrefix,
    /// Time since which the peer's appends have lacked `prevLogIdx`, although we asked it to resume
    /// after our commit index. This suggests that its log ends before that index (H21).
    no_prev_since: Option<Instant>,
    /// State of the check whether the peer, as leader, has the committed entries that the cluster
    /// seemed to have lost or overwritten.
    reconciliation: Reconciliation,
}

impl PeerTable {
    /// Records a term received from the peer. Returns `true` if it exceeds all its earlier terms.
    pub fn saw_term(&mut self, peer: &Address, term: Term) -> bool {
        let record = self.record(peer);
        let is_new = term > record.seen;
        record.seen = record.seen.max(term);
        is_new
    }

    /// Returns the highest term received from the peer.
    pub fn seen_term(&self, peer: &Address) -> Term {
        self.get(peer).map_or(Term::ZERO, |record| record.seen)
    }

    /// Returns the highest term received from any peer, and that peer.
    pub fn greatest_term(&self) -> Option<(Term, &Address)> {
        let seen = self.records().map(|(peer, record)| (record.seen, peer));
        seen.max()
    }

    /// Discards the state learned from the Raft messages of a peer that has left the membership.
    pub fn removed(&mut self, peer: &Address) {
        let record = self.record(peer);
        record.seen = Term::ZERO;
        record.link = LinkRecord::default();
    }

    /// Records that we requested the peer's vote in `term`.
    pub fn asks_for_vote(&mut self, peer: &Address, term: Term) {
        self.record(peer).link.asked = term;
    }

    /// Records the peer's vote for us in `term`, provided that we requested it on this connection.
    /// If another node uses our address by mistake, PySyncObj sends a vote for either node to the
    /// one that connected last (spec 1.6).
    pub fn grants(&mut self, peer: &Address, connection: ConnId, term: Term) {
        let link = &mut self.record(peer).link;
        if link.asked != term && !planted(Bug::UnrequestedVoteValid) {
            return;
        }
        link.granted = term;
        // H9 b: messages arrive in order, so no reply from an earlier term can follow this vote.
        link.fenced = Some((connection, term));
    }

    /// Returns `true` if the peer granted us its vote in `term`.
    pub fn has_granted(&self, peer: &Address, term: Term) -> bool {
        self.get(peer)
            .is_some_and(|record| record.link.granted == term)
    }

    /// Records that we stopped leading while appends to the peer were still unanswered.
    pub fn owes_answers(&mut self, peer: &Address) {
        self.record(peer).link.owes_answers = true;
    }

    /// Returns `Fence::Dirty` if replies to appends from before `term`, in which we now lead, may
    /// still arrive on this connection (H9).
    pub fn fence(&self, peer: &Address, connection: ConnId, term: Term) -> Fence {
        let may_come = self.get(peer).is_some_and(|record| {
            let fenced = record.link.fenced == Some((connection, term));
            record.link.owes_answers && !fenced
        });
        if may_come { Fence::Dirty } else { Fence::Clean }
    }

    /// Returns the prefix of our log that the peer, as leader, has proved to share.
    pub fn shared_prefix(&self, peer: &Address) -> SharedPrefix {
        self.get(peer)
            .map_or_else(SharedPrefix::default, |record| record.link.shared_prefix)
    }

    /// Records that the log of the leader of `term` matches ours up to and including `index`.
    pub fn extend_shared_prefix(&mut self, leader: &Address, term: Term, index: LogIndex) {
        self.record(leader).link.shared_prefix.extend(term, index);
    }

    /// Forgets how far each leader's log matches ours after our log was reloaded from disk, because
    /// matched entries that were not durable are lost.
    pub fn log_reopened(&mut self) {
        for record in self.records_mut() {
            record.link.shared_prefix = SharedPrefix::default();
        }
    }

    /// Records whether the leader's latest append has a `prevLogIdx` (H21).
    pub fn note_prev(&mut self, leader: &Address, has_prev: bool, now: Instant) {
        let link = &mut self.record(leader).link;
        link.no_prev_since = if has_prev {
            None
        } else {
            link.no_prev_since.or(Some(now))
        };
    }

    /// Returns `true` if the leader's log ends before our commit index. Each of our replies asks it
    /// to resume after that index. If its appends still lack `prevLogIdx` after several seconds, it
    /// has no entry there.
    pub fn has_shorter_log(&self, leader: &Address, now: Instant) -> bool {
        let since = self
            .get(leader)
            .and_then(|record| record.link.no_prev_since);
        let long = limits::STALL_TIME / 2;
        since.is_some_and(|since| now.saturating_duration_since(since) >= long)
    }

    /// Returns the state of the check whether this leader has the committed entries that the
    /// cluster seemed to have lost or overwritten.
    pub fn reconciliation(&mut self, leader: &Address) -> &mut Reconciliation {
        &mut self.record(leader).link.reconciliation
    }

    /// Returns the grace period after which this leader's commits make our diverged log obsolete.
    pub fn grace_period(&mut self, leader: &Address) -> &mut GracePeriod {
        &mut self.record(leader).grace_period
    }

    /// Restarts all grace periods, because a new divergence begins.
    pub fn restart_grace_periods(&mut self) {
        for record in self.records_mut() {
            record.grace_period = GracePeriod::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::testing::address;

    fn term(term: u64) -> Term {
        Term::new(term).unwrap()
    }

    #[test]
    fn highest_seen_term_survives_a_reconnect_but_not_the_peers_removal() {
        let (a, b) = (address("A"), address("B"));
        let mut peers = PeerTable::default();
        assert_eq!(peers.greatest_term(), None);
        assert!(peers.saw_term(&a, term(7)) && !peers.saw_term(&a, term(7)));
        assert!(peers.saw_term(&b, term(5)) && !peers.saw_term(&a, term(6)));
        assert_eq!(peers.greatest_term(), Some((term(7), &a)));
        peers.on_reconnect(&a);
        assert_eq!(peers.seen_term(&a), term(7), "over all connections");
        peers.removed(&a);
        assert_eq!(peers.seen_term(&a), Term::ZERO);
        assert_eq!(peers.greatest_term(), Some((term(5), &b)));
    }

    #[test]
    fn peers_vote_in_the_current_term_rules_out_late_append_replies_from_earlier_terms() {
        let (peer, this, other) = (address("A"), ConnId(7), ConnId(8));
        for (owes, fenced, fence) in [
            (false, None, Fence::Clean),
            (true, None, Fence::Dirty),
            (true, Some((this, 5)), Fence::Clean),
            (true, Some((this, 4)), Fence::Dirty),
            (true, Some((other, 5)), Fence::Dirty),
        ] {
            let mut peers = PeerTable::default();
            if owes {
                peers.owes_answers(&peer);
            }
            if let Some((connection, of)) = fenced {
                peers.asks_for_vote(&peer, term(of));
                peers.grants(&peer, connection, term(of));
            }
            let found = peers.fence(&peer, this, term(5));
            assert_eq!(found, fence, "{owes} {fenced:?}");
        }
    }

    #[test]
    fn vote_is_valid_only_if_requested_on_the_same_connection() {
        let a = address("A");
        let mut peers = PeerTable::default();
        peers.asks_for_vote(&a, term(4));
        peers.grants(&a, ConnId(7), term(5));
        peers.asks_for_vote(&a, term(5));
        assert!(!peers.has_granted(&a, term(5)), "it came before");
        peers.grants(&a, ConnId(7), term(5));
        assert!(peers.has_granted(&a, term(5)));
        peers.on_reconnect(&a);
        peers.grants(&a, ConnId(8), term(5));
        assert!(!peers.has_granted(&a, term(5)), "another connection");
    }

    #[test]
    fn leader_whose_appends_keep_lacking_prev_log_index_is_assumed_to_have_a_shorter_log() {
        let (a, start) = (address("A"), Instant::now());
        let long = limits::STALL_TIME / 2;
        let mut peers = PeerTable::default();
        assert!(!peers.has_shorter_log(&a, start));
        peers.note_prev(&a, false, start);
        peers.note_prev(&a, false, start + long / 2);
        assert!(!peers.has_shorter_log(&a, start + long / 2));
        assert!(peers.has_shorter_log(&a, start + long), "since the first");
        peers.note_prev(&a, true, start + long);
        assert!(!peers.has_shorter_log(&a, start + 2 * long));
    }

    #[test]
    fn reconnect_resets_the_state_learned_from_raft_messages() {
        let (a, now) = (address("A"), Instant::now());
        let later = now + limits::STALL_TIME;
        let mut peers = PeerTable::default();
        let shown = |peers: &PeerTable| {
            [
                peers.has_granted(&a, term(5)),
                peers.fence(&a, ConnId(8), term(5)) == Fence::Dirty,
                peers.shared_prefix(&a).upto(term(5)).is_some(),
                peers.has_shorter_log(&a, later),
            ]
        };
        assert_eq!(shown(&peers), [false; 4]);
        peers.asks_for_vote(&a, term(5));
        peers.grants(&a, ConnId(7), term(5));
        peers.owes_answers(&a);
        peers.extend_shared_prefix(&a, term(5), LogIndex::FIRST);
        peers.note_prev(&a, false, now);
        assert_eq!(shown(&peers), [true; 4]);
        peers.log_reopened();
        assert_eq!(shown(&peers), [true, true, false, true]);
        peers.on_reconnect(&a);
        assert_eq!(shown(&peers), [false; 4]);
    }
}

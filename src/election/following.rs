//! While we follow a leader: whether it is told that we hold what it sent, and why nothing of it
//! has been accepted for long.

use super::peers::PeerTable;
use crate::address::Address;
use crate::bugs::{Bug, planted};
use crate::limits;
use crate::reactor::Instant;
use crate::reason::Evidence;
use crate::wire::message::NextNodeIdx;

/// The reply to an append, without its success unless we may acknowledge to this leader what we
/// hold (S7).
pub fn permitted_reply(reply: NextNodeIdx, acknowledges: bool) -> NextNodeIdx {
    NextNodeIdx {
        success: reply.success && (acknowledges || planted(Bug::RecoveringSuccess)),
        ..reply
    }
}

/// Why nothing that the leader sent has been accepted for long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stuck {
    /// Its log ends before what is committed here (S2).
    ShorterLog,
    /// For no known cause: link and engine are to begin anew (E7).
    Unexplained,
}

impl PeerTable {
    /// Whether what we hold may be acknowledged to this leader: nothing forbids that (S7),
    /// and it has shown that our log is no stale past (S13). `ours`: what decides it on our side.
    pub fn is_acknowledged(&self, leader: &Address, ours: &Evidence) -> bool {
        ours.may_acknowledge() && self.is_verified(leader)
    }

    /// Why we are stuck, if we are, when something of the leader was `accepted` last, or nothing
    /// was to be.
    pub fn stuck(&self, leader: &Address, accepted: Instant, now: Instant) -> Option<Stuck> {
        let is_long = now.saturating_duration_since(accepted) >= limits::STALL_TIME;
        is_long.then(|| match self.has_shorter_log(leader, now) {
            true => Stuck::ShorterLog,
            false => Stuck::Unexplained,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::testing::address;
    use crate::reason::Reason;

    /// S7, S13.
    #[test]
    fn only_who_may_acknowledge_says_that_it_holds_something() {
        let counts = Evidence::default();
        let lost = Evidence::new(|reason| reason == Reason::Recovering);
        // One that is not to vote may acknowledge all the same.
        let never_votes = Evidence::new(|reason| reason == Reason::NeverVotes);
        for (ours, is_verified, success, said) in [
            (counts, true, true, true),
            (counts, true, false, false),
            (counts, false, true, false),
            (never_votes, true, true, true),
            (lost, true, true, false),
            (lost, true, false, false),
        ] {
            let (leader, mut peers) = (address("A"), PeerTable::default());
            if is_verified {
                peers.verified(&leader);
            }
            let reply = |success| NextNodeIdx {
                next: 7,
                reset: false,
                success,
            };
            let found = permitted_reply(reply(success), peers.is_acknowledged(&leader, &ours));
            assert_eq!(found, reply(said), "{ours:?} {is_verified} {success}");
        }
    }

    /// E7. `has_prev`: whether the leader names an entry before those that it sends.
    #[test]
    fn who_accepts_nothing_for_long_is_stuck() {
        let (leader, start) = (address("A"), Instant::now());
        let long = limits::STALL_TIME;
        for (since, has_prev, stuck) in [
            (long / 2, true, None),
            (long / 2, false, None),
            (long, true, Some(Stuck::Unexplained)),
            (long, false, Some(Stuck::ShorterLog)),
        ] {
            let mut peers = PeerTable::default();
            peers.note_prev(&leader, has_prev, start);
            let found = peers.stuck(&leader, start, start + since);
            assert_eq!(found, stuck, "{since:?} {has_prev}");
        }
    }
}

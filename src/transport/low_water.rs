//! What may lie unread in the kernel below a mark (`SO_RCVLOWAT`), so that the thread wakes less
//! often (S21). Pure.
//!
//! A steady leader's heartbeats lie unread until there are three: one wake-up in place of three. An
//! answer would say no more than that we are there, so one is sent about once a second. Everything
//! else that this leader sends waits as well, so nothing of it may be urgent. It waits until
//! `min_timeout` after the message before it at the longest. So if three heartbeats take longer, as
//! PySyncObj's do on a busy machine, two are read together.
//!
//! A request for a vote does not wait, because the mark is lifted by any message of another member,
//! and once nothing has come from the leader for `min_timeout`:
//!
//! * a node that does not hear the leader asks after `min_timeout` at the earliest (spec 5.2), and
//!   over a link that has no mark;
//! * the leader itself asks only once it leads no more: another's request, which comes here too,
//!   has taken it into a later term (spec 3.1), or no majority has answered it for 30 s (spec 5.5).
//!
//! If it hands its leadership over to us (spec 5.7), that waits for its next two heartbeats.

use std::time::Duration;

/// How many heartbeats are read together, unless they come too slowly.
pub const TOGETHER: u8 = 3;

/// A leader is steady once its heartbeat has come again so often.
const STEADY_REPEATS: u32 = 5;

/// While there is a mark, it is decided anew every so many heartbeats.
const HEARTBEATS_PER_DECISION: u32 = 15;

/// Whether the mark is decided now that a heartbeat has come again so often.
pub fn is_decided_after(repeats: u32) -> bool {
    repeats % HEARTBEATS_PER_DECISION == STEADY_REPEATS
}

/// A mark for one connection: less than that lies unread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LowWater {
    /// So many bytes are read together. Only short messages are seen to repeat, so any receive
    /// buffer holds them.
    pub bytes: usize,
    /// So long after the last message, less is read as well.
    pub patience: Duration,
}

/// A leader that only repeats its heartbeat, and what would wait for our answer.
#[derive(Debug, Clone, Copy)]
pub struct SteadyLeader {
    /// The size of the heartbeat, less its length prefix.
    pub heartbeat_bytes: usize,
    /// It may be a pg-witness, which expects an answer to each heartbeat (S4), and doubts its
    /// majority after `min_timeout` without any (S13).
    pub may_be_pg_witness: bool,
    /// It has not answered a command that was forwarded to it.
    pub owes_answer: bool,
    /// All other members are there, and are a majority: they commit without us. One that has lost
    /// its power counts as there for ten seconds; a write may take two heartbeats longer then.
    pub has_majority_without_us: bool,
    /// A PostgreSQL cluster has no primary, or a new one.
    pub is_failing_over: bool,
    /// After how long without a leader we start an election at the earliest.
    pub election_timeout: Duration,
}

impl SteadyLeader {
    /// The mark; none if each heartbeat is to be read when it comes. `patience`: `min_timeout`.
    pub fn low_water(&self, patience: Duration) -> Option<LowWater> {
        let is_soon_enough = patience < self.election_timeout;
        let is_urgent = self.may_be_pg_witness
            || self.owes_answer
            || self.is_failing_over
            || !self.has_majority_without_us;
        let bytes = self.heartbeat_bytes.saturating_mul(TOGETHER.into());
        let mark = LowWater { bytes, patience };
        (is_soon_enough && !is_urgent).then_some(mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_heartbeats_are_read_together_while_nobody_waits_for_an_answer() {
        let ms = Duration::from_millis;
        let patience = ms(400);
        let steady = SteadyLeader {
            heartbeat_bytes: 300,
            may_be_pg_witness: false,
            owes_answer: false,
            has_majority_without_us: true,
            is_failing_over: false,
            election_timeout: ms(1_200),
        };
        let mark = LowWater {
            bytes: 900,
            patience,
        };
        assert_eq!(steady.low_water(patience), Some(mark));
        for (why, leader) in [
            (
                "it counts the answers",
                SteadyLeader {
                    may_be_pg_witness: true,
                    ..steady
                },
            ),
            (
                "a client of ours waits for it",
                SteadyLeader {
                    owes_answer: true,
                    ..steady
                },
            ),
            (
                "a write may need our acknowledgement",
                SteadyLeader {
                    has_majority_without_us: false,
                    ..steady
                },
            ),
            (
                "the servers change their roles",
                SteadyLeader {
                    is_failing_over: true,
                    ..steady
                },
            ),
            (
                "we would start an election before all is read",
                SteadyLeader {
                    election_timeout: patience,
                    ..steady
                },
            ),
        ] {
            assert_eq!(leader.low_water(patience), None, "{why}");
        }
    }
}

//! Decides when a receive low-water mark (`SO_RCVLOWAT`) defers reads, so that the thread wakes
//! less often (S21). Pure.
//!
//! A steady leader's heartbeats stay in the kernel until there are three, which takes one wake-up
//! instead of three. A reply would only show that we are alive, so one is sent about once a second.
//! All other messages of this leader are deferred as well, so none of them may be urgent. A message
//! is deferred at most until `min_timeout` after the previous one. If three heartbeats take longer,
//! as PySyncObj's do on a busy host, two are read together.
//!
//! A vote request is not deferred, because the mark is lifted by any message of another member, and
//! after `min_timeout` without a message from the leader:
//!
//! * a node that has lost contact with the leader campaigns after `min_timeout` at the earliest
//!   (spec 5.2), and over a connection that has no mark;
//! * the leader itself campaigns only after it has stepped down: either another node's request,
//!   which we receive too, has raised its term (spec 3.1), or no quorum has replied to it for 30 s
//!   (spec 5.5).
//!
//! A leadership transfer to us (spec 5.7) is deferred until the leader's next two heartbeats.

use std::time::Duration;

/// How many heartbeats are read together, unless they come too slowly.
pub const TOGETHER: u8 = 3;

/// The number of repeated heartbeats after which a leader is steady.
const STEADY_REPEATS: u32 = 5;

/// The number of heartbeats after which the mark is evaluated again.
const HEARTBEATS_PER_DECISION: u32 = 15;

/// Returns `true` if the mark must be evaluated after `repeats` repeated heartbeats.
pub fn is_decided_after(repeats: u32) -> bool {
    repeats % HEARTBEATS_PER_DECISION == STEADY_REPEATS
}

/// The receive low-water mark of one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LowWater {
    /// The number of bytes that are read together. Only repetitions of short messages are detected,
    /// so any receive buffer is large enough.
    pub bytes: usize,
    /// The time after the last message at which fewer bytes are read too.
    pub patience: Duration,
}

/// A leader that only repeats its heartbeat, and the conditions that make its messages urgent.
#[derive(Debug, Clone, Copy)]
pub struct SteadyLeader {
    /// The size of the heartbeat, less its length prefix.
    pub heartbeat_bytes: usize,
    /// The leader may be a pg-witness, which expects a reply to each heartbeat (S4), and checks its
    /// quorum after `min_timeout` without any (S13).
    pub may_be_pg_witness: bool,
    /// The leader has not replied to a command that was forwarded to it.
    pub owes_answer: bool,
    /// All other members are reachable and form a quorum, so they commit without us. A member that
    /// has lost power appears reachable for ten seconds; a write may then take two heartbeats
    /// longer.
    pub has_majority_without_us: bool,
    /// A PostgreSQL cluster has no primary, or a new one.
    pub is_failing_over: bool,
    /// The shortest time without a leader after which we start an election.
    pub election_timeout: Duration,
}

impl SteadyLeader {
    /// Returns the mark, or `None` if each heartbeat must be read when it arrives. `patience` is
    /// `min_timeout`.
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

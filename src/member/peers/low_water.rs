//! Sets and clears the receive low-water marks (`SO_RCVLOWAT`) of S21 (deferred reads).
//!
//! To save wakeups, a follower defers reading an idle leader's heartbeats.

use pysyncobj::address::Address;
use pysyncobj::ids::majority_of;

use crate::member::Member;
use crate::transport::connection::Connection;
use crate::transport::low_water::SteadyLeader;

impl Member {
    /// Sets a low-water mark on the leader's connection if its heartbeats may be read in batches
    /// (S21). Otherwise clears all marks.
    pub(in crate::member) fn decide_low_water(
        &mut self,
        leader: &Address,
        connection: &Connection,
    ) {
        let has_majority_without_us = {
            let local = self.local.borrow();
            let members = local.log.members().len();
            members > majority_of(members)
                && local
                    .others()
                    .all(|other| self.is_reachable(other, Some(leader)))
        };
        let mut forwarded = self.forwarded.requests.values();
        let steady = SteadyLeader {
            heartbeat_bytes: connection.repetition().bytes,
            may_be_pg_witness: self.peers.may_be_pg_witness(leader),
            owes_answer: forwarded.any(|waiting| !waiting.is_canceled()),
            has_majority_without_us,
            is_failing_over: self.servers.primaries.are_changing(),
            election_timeout: *self.timer.timeouts().start(),
        };
        match steady.low_water(self.config.timing.min_timeout) {
            Some(mark) => connection.set_low_water(mark),
            None => self.lift_low_water(),
        }
    }

    /// Clears all low-water marks, so that messages are read immediately again. The last contact
    /// with the leader advances to the arrival time of any deferred data, even before it is read.
    pub(in crate::member) fn lift_low_water(&mut self) {
        for connection in self.links.values().filter_map(|link| link.up()) {
            if let Some(came_at) = connection.lift_low_water() {
                self.leaders.advance_last_contact(came_at);
            }
        }
    }
}

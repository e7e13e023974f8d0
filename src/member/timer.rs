//! Gives the election timer (`election::election_timer`) instants and drawn timeouts.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt as _;

use super::Member;
use crate::config::ClusterConfig;
use crate::election::election_timer::{self, ElectionTimer};
use crate::reactor::{self, Instant};

/// So many elections of the other members may fail before we start one again.
const OTHERS_ELECTIONS: u32 = 4;

fn timeout(timeouts: RangeInclusive<Duration>) -> Duration {
    reactor::rng().random_range(timeouts)
}

/// A timer that begins now, with its first timeout drawn.
pub(super) fn begin(config: &ClusterConfig, now: Instant) -> ElectionTimer {
    let timeouts = election_timer::timeouts(config.election, &config.timing);
    let drawn = timeout(timeouts.clone());
    ElectionTimer::new(timeouts, drawn, now)
}

impl Member {
    /// We start an election, or take part from now on (spec 5.2).
    pub(crate) fn restart_timer(&mut self) {
        self.timer.restart(timeout(self.timer.timeouts()), self.now);
    }

    /// Another was given our vote.
    pub(super) fn timer_votes(&mut self) {
        self.timer.vote(timeout(self.timer.timeouts()), self.now);
    }

    /// We have stopped leading so that another member leads: they have time for some elections.
    pub(super) fn let_others_lead(&mut self) {
        let time = self.config.timing.max_timeout * OTHERS_ELECTIONS;
        self.timer.defer(time, self.now);
    }
}

//! The timeouts and intervals of a cluster, as PySyncObj defines them (spec 8.2). The settings that
//! Patroni uses for its DNS cache (spec 8.1) are validated but not used. All are configured in
//! seconds.

use std::time::Duration;

use crate::config::error::{ConfigError, Located, Place};
use crate::config::schema::section::Section;
use crate::util::limits::SECONDS_MAX;

/// The timeouts and intervals of one cluster, validated against each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The interval between a leader's heartbeats.
    pub append_entries_period: Duration,
    /// Shortest time without a leader before an election.
    pub min_timeout: Duration,
    /// Longest time without a leader before an election.
    pub max_timeout: Duration,
    /// The period of silence after which a peer is considered down.
    pub connection_timeout: Duration,
    /// The interval between attempts to connect to a peer.
    pub connection_retry_time: Duration,
    /// The time without a quorum after which a leader steps down.
    pub leader_fallback_timeout: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        let ms = Duration::from_millis;
        Self {
            append_entries_period: ms(100),
            min_timeout: ms(400),
            max_timeout: ms(1_400),
            connection_timeout: ms(3_500),
            connection_retry_time: ms(5_000),
            leader_fallback_timeout: ms(30_000),
        }
    }
}

impl Timing {
    /// Reads the timing settings of a cluster. Missing ones keep their defaults.
    pub(in crate::config) fn read(cluster: &Section) -> Result<Self, ConfigError> {
        let mut timing = Self::default();
        for (key, field) in timing.fields() {
            if let Some(said) = cluster.seconds(key) {
                *field = duration(said)?;
            }
        }
        // Patroni's own timing settings are validated too, although they have no effect here.
        for setting in cluster.keys.iter().filter(|it| it.in_raft.is_some()) {
            cluster.seconds(setting.name).map(duration).transpose()?;
        }
        timing.check(&cluster.place)?;
        Ok(timing)
    }

    fn fields(&mut self) -> [(&'static str, &mut Duration); 6] {
        [
            ("append_entries_period", &mut self.append_entries_period),
            ("min_timeout", &mut self.min_timeout),
            ("max_timeout", &mut self.max_timeout),
            ("connection_timeout", &mut self.connection_timeout),
            ("connection_retry_time", &mut self.connection_retry_time),
            ("leader_fallback_timeout", &mut self.leader_fallback_timeout),
        ]
    }

    /// Returns all durations with their keys.
    pub fn all(mut self) -> [(&'static str, Duration); 6] {
        self.fields().map(|(key, time)| (key, *time))
    }

    /// Returns the approximate idle time after which a keepalive is sent on a connection. In the
    /// worst case the gap is almost three times as long, which is still less than
    /// `connection_timeout`. The result is capped at the value for the default timeout, which
    /// Patroni's nodes may still use.
    pub fn keepalive(&self) -> Duration {
        let usual = Self::default().connection_timeout;
        self.connection_timeout.min(usual) * 2 / 7
    }

    /// Returns the idle time after which a repeated heartbeat is answered although the reply is
    /// unchanged. It is shorter than the keepalive interval, because three heartbeats are read
    /// first, and several times shorter than the timeout after which the leader considers us down.
    pub fn sign_of_life(&self) -> Duration {
        (self.keepalive() * 3 / 4).min(self.leader_fallback_timeout / 4)
    }

    /// Returns the PySyncObj settings that differ from their defaults, with their keys.
    pub fn changed(&self) -> impl Iterator<Item = (&'static str, Duration)> {
        let default = Self::default().all();
        self.all()
            .into_iter()
            .filter(move |it| !default.contains(it))
    }

    /// Enforces PySyncObj's constraints (spec 8.2).
    fn check(&self, cluster: &Place) -> Result<(), ConfigError> {
        let refuse = |key, value: Duration, rule, other: Duration| {
            let (value, other) = (value.as_secs_f64(), other.as_secs_f64());
            let why = format!("{value} s is too short; it must be {rule} ({other} s)");
            Err(cluster.key(key).refuse(why))
        };
        let period = self.append_entries_period;
        let (min, max) = (self.min_timeout, self.max_timeout);
        let (connection, fallback) = (self.connection_timeout, self.leader_fallback_timeout);
        if period.is_zero() {
            let place = cluster.key("append_entries_period");
            Err(place.refuse("must be more than 0 s"))
        } else if min <= period * 3 {
            let rule = "more than three times append_entries_period";
            refuse("min_timeout", min, rule, period)
        } else if max <= min {
            refuse("max_timeout", max, "more than min_timeout", min)
        } else if connection < max {
            let rule = "at least max_timeout";
            refuse("connection_timeout", connection, rule, max)
        } else if fallback <= period {
            let rule = "more than append_entries_period";
            refuse("leader_fallback_timeout", fallback, rule, period)
        } else {
            Ok(())
        }
    }
}

fn duration(said: &Located<f64>) -> Result<Duration, ConfigError> {
    said.duration(0.0).ok_or_else(|| {
        let why = format!(
            "{} is out of range; write a number of seconds from 0 to {SECONDS_MAX}",
            said.value
        );
        said.place.refuse(why)
    })
}

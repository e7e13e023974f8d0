//! The measurements of one standby's replication. `observations` takes them.

use std::net::IpAddr;

use crate::failover::AtRisk;

/// The measurements of one standby.
#[derive(Debug, Clone, Default)]
pub struct Replication {
    /// The receive lag in bytes: WAL that the primary had reported before the standby reported its
    /// position.
    pub lag_bytes: Option<u64>,
    /// The receive lag in milliseconds: the age of the oldest such WAL.
    pub lag_ms: Option<u64>,
    /// The position up to which the standby has replayed the WAL.
    pub replay_lsn: Option<u64>,
    /// The replay lag in bytes, including the receive lag.
    pub replay_lag_bytes: Option<u64>,
    /// The replay lag in milliseconds.
    pub replay_lag_ms: Option<u64>,
    /// The progress in receiving WAL.
    pub receiving: Receiving,
    /// The progress in replaying it.
    pub replaying: Replaying,
    /// The primary's view of this standby.
    pub sender: SenderView,
    /// The WAL that it is not known to have.
    pub at_risk: Option<AtRisk>,
    /// The time since the tag `nosync` appeared, if the standby was observed without it before.
    pub nosync_ms: Option<u64>,
    /// The time for which its starts have kept failing.
    pub failing_to_start_ms: Option<u64>,
    /// The lag that it has had repeatedly under the current load, in bytes.
    pub recurring_lag_bytes: u64,
}

impl Replication {
    /// Returns the longer of the times without progress in receiving and in replaying, in milliseconds.
    pub fn stalled_ms(&self) -> u64 {
        let receiving = match self.receiving {
            Receiving::Measured { stalled_ms, .. } => stalled_ms,
            Receiving::Unknown(_) => 0,
        };
        match self.replaying {
            Replaying::Measured { stalled_ms, .. } => stalled_ms.max(receiving),
            Replaying::Unknown(_) => receiving,
        }
    }
}

/// The progress of a standby in receiving WAL.
#[derive(Debug, Clone, Copy)]
pub enum Receiving {
    /// A position is missing or not plausible, for this reason.
    Unknown(&'static str),
    /// The lag is in `lag_bytes` and `lag_ms`.
    Measured {
        /// Whether the standby has reached any position that was observed on the primary. Until
        /// then, the lag may be greater than measured.
        is_bounded: bool,
        /// The time without progress while the primary had more WAL, in milliseconds.
        stalled_ms: u64,
    },
}

/// The progress of a standby in replaying WAL.
#[derive(Debug, Clone)]
pub enum Replaying {
    /// The position is missing or not plausible, for this reason.
    Unknown(String),
    /// All times are in milliseconds.
    Measured {
        /// The age of the oldest WAL that is received and not replayed.
        lag_ms: u64,
        /// The time without progress while there was such WAL, and replay was not paused.
        stalled_ms: u64,
        /// Whether replay has reached any position that was observed on the primary. Until then,
        /// the lag may be greater than measured.
        is_bounded: bool,
        /// Whether `pg_wal_replay_pause()` is in effect.
        is_paused: bool,
        /// The age of the sample.
        age_ms: u64,
    },
}

/// The primary's view of a standby. All fields are `false` if its REST API does not respond.
#[derive(Debug, Clone, Copy, Default)]
pub struct SenderView {
    /// Consecutive responses have not listed the standby.
    pub is_unlisted: bool,
    /// The standby has received WAL nevertheless.
    pub has_advanced: bool,
    /// The standby is listed as synchronous.
    pub is_waited_for: bool,
    /// The standby was still listed as synchronous after the primary had applied the current dynamic configuration.
    pub is_waited_for_by_setting: bool,
    /// Another server streams under the standby's name, from this address.
    pub namesake: Option<IpAddr>,
    /// The `sync` key names the standby, and the primary last listed it as asynchronous, or a namesake.
    pub contradicts_sync_key: bool,
}

impl Replaying {
    /// Returns the reason why replay is not measured.
    pub fn doubt(&self) -> Option<&str> {
        match self {
            Self::Unknown(why) => Some(why),
            Self::Measured { .. } => None,
        }
    }
}

const NOT_OBSERVED: &str = "the local copy of the DCS is not current";

impl Default for Receiving {
    fn default() -> Self {
        Self::Unknown(NOT_OBSERVED)
    }
}

impl Default for Replaying {
    fn default() -> Self {
        Self::Unknown(NOT_OBSERVED.into())
    }
}

//! The state that is kept between two assessments, and the records of past failovers.

mod periods;
pub(crate) mod primaries;
mod record;
mod verdict_age;

pub use self::periods::Period;
use self::periods::Periods;
pub use self::record::{Failover, FailoverCause, Loss, LossKind, Trigger};
use self::verdict_age::{LastAnswers, Outages};
use super::arming::Arming;
use super::maintenance::LockTimer;
use super::observations::Observations;
use super::protections::{LapseTimers, SlotTimers};

/// The state that [`evaluate`](super::evaluate()) keeps of one Raft group.
#[derive(Debug, Default)]
pub struct History {
    /// The history of Raft indexes and WAL positions.
    pub observations: Observations,
    /// The state of fast failover, which is armed only in a group with one PostgreSQL cluster.
    pub arming: Arming,
    pub(super) answers: LastAnswers,
    pub(super) lapses: LapseTimers,
    pub(super) lock: LockTimer,
    pub(super) outages: Outages,
    pub(super) periods: Periods,
    pub(super) slots: SlotTimers,
}

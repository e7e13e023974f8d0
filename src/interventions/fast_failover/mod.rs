//! Decides when Patroni's leader key of a failed primary is deleted before its `ttl` expires, and
//! builds the commands: S26 (fast failover). `failover::arming` checks the preconditions.
//!
//! Safety does not depend on the detection: a primary in synchronous mode cannot acknowledge a
//! commit without its standby, and cannot drop the standby without writing `sync`. The release
//! therefore first rewrites `sync`, which makes such a write fail if it is already in flight. It
//! then deletes the leader key by its index, which fails if the primary has renewed it. R4 to R6
//! are in `tests/model/README.md`.
//!
//! The detection only avoids needless failovers. It takes `failure_timeout`. The standby's member
//! requires the following evidence:
//!
//! * First quarter: the Raft connection to the primary's host is silent.
//! * Second quarter: that host does not respond on the Raft port.
//! * Second half: it responds neither on PostgreSQL's port nor to the witness.
//!
//! The primary's own member requires the following evidence:
//!
//! * First half: Patroni has no open watch, and PostgreSQL's port refuses connections.
//! * Second half: the port of Patroni's REST API refuses connections too.

use std::sync::Arc;
use std::time::Duration;

use pysyncobj::command;

use super::fencing::{rewrite_sync, unless_renewed};
use crate::failover::FailoverCause;
use crate::failover::arming::{KeyVersions, PrimaryWatch, ReleasePlan};
use crate::kv::{Field, Store};
use crate::member::Member;
use crate::member::report::release_records;
use crate::patroni::Key;
use crate::reactor::Instant;

mod task;

/// How long to wait before checking again while the preconditions of fast failover are not met.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum interval between two checks of the primary.
const INTERVAL_MIN: Duration = Duration::from_millis(50);

/// How long after the probes found the primary down its leader key may still be deleted. The
/// deletion may have to wait for a Raft election.
const EVIDENCE_TIME_MAX: Duration = Duration::from_secs(3);

/// The observations from which a member infers whether the primary is alive.
#[derive(Debug, Clone, Copy, Default)]
pub struct PrimarySigns {
    /// The time since data last arrived on the Raft connection to the primary's host, if known.
    pub link: Option<Duration>,
    /// The time since the leader key was last renewed.
    pub renewal: Duration,
    /// Whether an etcd client has a watch open on this member, as a running Patroni does.
    pub has_watch: bool,
    /// Whether a Raft leader is known, other than on the host that is suspected to be down.
    pub has_leader: bool,
}

/// A suspected failure of the PostgreSQL primary that is being verified by probing its ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suspicion {
    /// The primary, its ports and the versions of Patroni's keys when it was first suspected.
    pub plan: ReleasePlan,
    /// When the primary was first suspected. `failure_timeout` counts from this time.
    pub since: Instant,
}

/// The decision about Patroni's leader key after the port probes have found the primary down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReleaseStep<T> {
    /// Keep the leader key: the primary has shown a sign of life, the probe results are too old, or
    /// the preconditions of fast failover are no longer met.
    Abandon,
    /// Decide again after this delay: `failure_timeout` has not passed, or Raft has no leader.
    Wait(Duration),
    /// Delete Patroni's leader key, so that the standby can take over.
    Release(T),
}

impl Suspicion {
    /// Suspects the primary if its host is silent or its Patroni has no open watch. Otherwise
    /// returns how long to wait before the next check.
    fn start(plan: &ReleasePlan, signs: PrimarySigns, now: Instant) -> Result<Self, Duration> {
        let quarter = plan.timeout / 4;
        let silent = match (&plan.watch, signs.link) {
            (PrimaryWatch::Host { .. }, Some(silent)) if silent < quarter => {
                return Err((quarter - silent).max(INTERVAL_MIN));
            }
            (PrimaryWatch::Processes { .. }, _) if signs.has_watch => return Err(quarter / 2),
            // Count only a quarter of `failure_timeout` as already elapsed, however long the
            // connection has been silent: a healthy idle connection can be silent too.
            (PrimaryWatch::Host { .. }, Some(_)) => quarter,
            _ => Duration::ZERO,
        };
        Ok(Self {
            plan: plan.clone(),
            since: now.checked_sub(silent).unwrap_or(now),
        })
    }

    /// Returns the time at which the primary has been suspected for half of `failure_timeout`. One
    /// of its ports is probed before that time, and two after it.
    pub fn halfway(&self) -> Instant {
        self.since + self.plan.timeout / 2
    }

    /// Returns the cause to record in the failover history.
    pub fn cause(&self) -> FailoverCause {
        match self.plan.watch {
            PrimaryWatch::Host { .. } => FailoverCause::EarlyUnreachable,
            PrimaryWatch::Processes { .. } => FailoverCause::EarlyStopped,
        }
    }

    /// Decides whether to release the leader key, wait or abandon the release. `confirmed` is the
    /// time at which the port probes confirmed the failure.
    fn decide(&self, signs: PrimarySigns, confirmed: Instant, now: Instant) -> ReleaseStep<()> {
        let (timeout, lasted) = (self.plan.timeout, now.saturating_duration_since(self.since));
        // Ignore signs of life from the first quarter of the timeout: a message may have been in
        // flight when the primary failed.
        let is_recent = |age: Duration| age + timeout / 4 < lasted;
        let is_alive = match self.plan.watch {
            PrimaryWatch::Host { .. } => signs.link.is_some_and(is_recent),
            PrimaryWatch::Processes { .. } => signs.has_watch,
        };
        let is_old = now.saturating_duration_since(confirmed) > EVIDENCE_TIME_MAX;
        if is_alive || is_recent(signs.renewal) || is_old {
            ReleaseStep::Abandon
        } else if lasted < timeout || !signs.has_leader {
            ReleaseStep::Wait(INTERVAL_MIN)
        } else {
            ReleaseStep::Release(())
        }
    }
}

/// The Raft commands that delete a failed primary's leader key. Their compare-and-swap conditions
/// all come from the same state of the store (R4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseCommands {
    /// Writes an expiring key that records this attempt at a fast failover, and its cause.
    pub record: Arc<[u8]>,
    /// Rewrites Patroni's `sync` key unless it has changed. The key's new index makes the primary's
    /// in-flight compare-and-swap on it fail (R5).
    pub rewrite: Arc<[u8]>,
    /// Deletes the leader key, unless it was renewed (R6).
    pub delete: Arc<[u8]>,
}

impl ReleaseCommands {
    /// Builds the commands that delete the leader key. Returns `None` if Patroni's `leader` or
    /// `sync` key is missing or malformed. `wall` is `now` in seconds since the Unix epoch.
    fn new(store: &Store, suspicion: &Suspicion, now: Instant, wall: f64) -> Option<Self> {
        let plan = &suspicion.plan;
        let leader_key = Key::Leader.at(plan.path.raw());
        let leader = store.record(&leader_key)?;
        let renewed = leader.time(Field::Updated)?;
        let detection = now.saturating_duration_since(suspicion.since);
        Some(Self {
            record: release_records::write(renewed, suspicion.cause(), detection, wall),
            rewrite: rewrite_sync(store, &plan.path, wall)?,
            delete: command::delete(&leader_key.as_str().into(), &[unless_renewed(leader)?]),
        })
    }
}

/// Returns the suspected failure if the primary appears to be down, or else how long to wait before the
/// next check.
fn suspect_primary(member: &Member, now: Instant) -> Result<Suspicion, Duration> {
    let plan = member.armed_plan().ok_or(IDLE_INTERVAL)?;
    Suspicion::start(plan, primary_signs(member, plan), now)
}

/// Decides whether to release the leader key after the port probes confirmed the failure at
/// `confirmed`. `wall` is `now` in seconds since the Unix epoch.
fn decide_release(
    member: &Member,
    suspicion: &Suspicion,
    confirmed: Instant,
    now: Instant,
    wall: f64,
) -> ReleaseStep<ReleaseCommands> {
    let plan = &suspicion.plan;
    if member.armed_plan() != Some(plan) {
        return ReleaseStep::Abandon;
    }
    let renewal = member.view_store(|it| renewal_age(it.store, plan, now));
    let signs = PrimarySigns {
        renewal: renewal.unwrap_or_default(),
        ..primary_signs(member, plan)
    };
    match suspicion.decide(signs, confirmed, now) {
        ReleaseStep::Abandon => ReleaseStep::Abandon,
        ReleaseStep::Wait(time) => ReleaseStep::Wait(time),
        ReleaseStep::Release(()) => {
            let commands =
                member.view_store(|it| ReleaseCommands::new(it.store, suspicion, now, wall));
            commands
                .flatten()
                .map_or(ReleaseStep::Abandon, ReleaseStep::Release)
        }
    }
}

/// Returns `true` if the leader key may still be deleted: Patroni's configuration is unchanged and no
/// switchover is requested. This is checked again after our write of the `sync` key is applied, because
/// the local store may have been stale before.
fn may_complete_release(store: &Store, plan: &ReleasePlan) -> bool {
    let request = store.value(&Key::Failover.at(plan.path.raw()));
    KeyVersions::read(store, &plan.path).is_some_and(|it| it.config == plan.versions.config)
        && request.is_none_or(|it| matches!(it.trim(), "" | "{}"))
}

/// Collects the indications that the primary is alive. Omits the age of its leader key (`renewal`), which
/// requires a scan of all keys.
fn primary_signs(member: &Member, plan: &ReleasePlan) -> PrimarySigns {
    let lost = match &plan.watch {
        PrimaryWatch::Host { member, .. } => member.parse().ok(),
        PrimaryWatch::Processes { .. } => None,
    };
    let leader = member.known_leader();
    PrimarySigns {
        link: lost.as_ref().and_then(|it| member.peer_silence(it)),
        renewal: Duration::MAX,
        has_watch: member.has_watch(),
        has_leader: leader.is_some() && leader != lost,
    }
}

fn renewal_age(store: &Store, plan: &ReleasePlan, now: Instant) -> Duration {
    let key = Key::Leader.at(plan.path.raw());
    let mut keys = store.lifetimes(now, Duration::ZERO);
    let leader = keys.find(|it| it.key.as_str() == Some(&key));
    leader.map_or(Duration::ZERO, |it| it.age)
}

#[cfg(test)]
pub(super) mod tests;

//! Decides when Patroni's leader key of a failed primary is deleted before its `ttl` expires, and
//! builds the commands: S26 (early release). `failover::arming` checks the preconditions.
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

use super::fencing::{key_versions, rewrite_sync, unless_renewed};
use super::release_records;
use crate::failover::FailoverCause;
use crate::failover::arming::{PrimaryWatch, ReleasePlan};
use crate::kv::{Field, Store};
use crate::member::Member;
use crate::patroni::Key;
use crate::reactor::Instant;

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

impl Member {
    /// Returns the suspected failure if the primary appears to be down, or else how long to wait
    /// before the next check.
    pub(crate) fn suspect_primary(&self) -> Result<Suspicion, Duration> {
        let plan = self.armed_plan().ok_or(IDLE_INTERVAL)?;
        Suspicion::start(plan, self.primary_signs(plan), self.now)
    }

    /// Decides whether to release the leader key after the port probes confirmed the failure at
    /// `confirmed`. `wall` is the wall-clock time in seconds since the epoch.
    pub(crate) fn decide_release(
        &self,
        suspicion: &Suspicion,
        confirmed: Instant,
        wall: f64,
    ) -> ReleaseStep<ReleaseCommands> {
        if self.armed_plan() != Some(&suspicion.plan) {
            return ReleaseStep::Abandon;
        }
        let signs = PrimarySigns {
            renewal: self.renewal_age(&suspicion.plan),
            ..self.primary_signs(&suspicion.plan)
        };
        match suspicion.decide(signs, confirmed, self.now) {
            ReleaseStep::Abandon => ReleaseStep::Abandon,
            ReleaseStep::Wait(time) => ReleaseStep::Wait(time),
            ReleaseStep::Release(()) => {
                let store = &self.local.borrow().store;
                let commands = ReleaseCommands::new(store, suspicion, self.now, wall);
                commands.map_or(ReleaseStep::Abandon, ReleaseStep::Release)
            }
        }
    }

    /// Returns `true` if the leader key may still be deleted: Patroni's configuration is unchanged
    /// and no switchover is requested. This is checked again after our write of the `sync` key is
    /// applied, because the local store may have been stale before.
    pub(crate) fn may_complete_release(&self, plan: &ReleasePlan) -> bool {
        let store = &self.local.borrow().store;
        let request = store.value(&Key::Failover.at(plan.path.raw()));
        key_versions(store, &plan.path).is_some_and(|it| it.config == plan.versions.config)
            && request.is_none_or(|it| matches!(it.trim(), "" | "{}"))
    }

    /// Returns the parameters of fast failover if its preconditions were met at the last
    /// evaluation, and Patroni's `leader`, `sync` and `config` keys have not changed since.
    pub(super) fn armed_plan(&self) -> Option<&ReleasePlan> {
        let plan = self.servers.history.arming.plan(self.now)?;
        let versions = key_versions(&self.local.borrow().store, &plan.path);
        (versions == Some(plan.versions)).then_some(plan)
    }

    /// Collects the indications that the primary is alive. Omits the age of its leader key
    /// (`renewal`), which requires a scan of all keys.
    fn primary_signs(&self, plan: &ReleasePlan) -> PrimarySigns {
        let lost = match &plan.watch {
            PrimaryWatch::Host { member, .. } => member.parse().ok(),
            PrimaryWatch::Processes { .. } => None,
        };
        let link = lost.as_ref().and_then(|member| self.connection(member));
        let leader = self.known_leader();
        PrimarySigns {
            link: link.and_then(|connection| connection.peer_silence()),
            renewal: Duration::MAX,
            has_watch: self.counts.etcd3.watches > 0,
            has_leader: leader.is_some() && leader != lost,
        }
    }

    fn renewal_age(&self, plan: &ReleasePlan) -> Duration {
        let (key, local) = (Key::Leader.at(plan.path.raw()), self.local.borrow());
        let mut keys = local.store.lifetimes(self.now, Duration::ZERO);
        let leader = keys.find(|it| it.key.as_str() == Some(&key));
        leader.map_or(Duration::ZERO, |it| it.age)
    }
}

#[cfg(test)]
pub(super) mod tests;

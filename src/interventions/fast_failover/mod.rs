//! Decides when the leader key is taken from a failed primary before its `ttl` expires: S26 (fast failover).
//! `failover::arming` checks the preconditions. The detection only avoids needless failovers.
//!
//! The standby's member requires the following evidence, for `failure_timeout` plus `HANDOVER_DELAY`:
//!
//! * First quarter of `failure_timeout`: the Raft connection to the primary's host is silent.
//! * Second quarter: that host does not respond on the Raft port.
//! * From then on: it responds neither on PostgreSQL's port nor to the witness.
//!
//! It then hands the key to the standby, because a leader race would wait 2 s for the primary's REST API. A
//! handover cannot be taken back, and Patroni checks none of its rules for it. The standby must therefore
//! have just been found ready. Otherwise the key is deleted, and a primary that returns can take it again.
//!
//! The primary's own member always deletes the key, because the race waits for no port that refuses. It requires
//! the following evidence, for `failure_timeout`:
//!
//! * First half: Patroni has no open watch, and PostgreSQL's port refuses connections.
//! * Second half: the port of Patroni's REST API refuses connections too.

use std::time::Duration;

use super::key_transfer::{KeyTransfer, Successor};
use crate::failover::arming::{PrimaryWatch, ReleasePlan};
use crate::failover::{Assessment, FailoverCause};
use crate::kv::Store;
use crate::member::Member;
use crate::patroni::Key;
use crate::reactor::Instant;

pub(super) mod lost_standby;
mod task;

/// How long to wait before checking again while the preconditions of fast failover are not met.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum interval between two checks of the primary.
const INTERVAL_MIN: Duration = Duration::from_millis(50);

/// How long after the failure was confirmed a transfer of the leader key may still begin. It may have to wait
/// for a Raft election.
const EVIDENCE_TIME_MAX: Duration = Duration::from_secs(3);

/// The observations from which a member infers whether the primary is alive.
#[derive(Debug, Clone, Copy, Default)]
pub struct PrimarySigns {
    /// The time since data last arrived on the Raft connection to the primary's host, if known.
    pub link: Option<Duration>,
    /// Whether the Raft connection to the primary's host carries heartbeats, as it does while a server's member leads Raft.
    pub is_link_busy: bool,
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
    /// The start of the evidence. The detection time counts from here.
    pub since: Instant,
    /// The time of the next check, if this suspicion proves wrong.
    pub next_check: Instant,
}

/// The decision about Patroni's leader key after the port probes have found the primary down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReleaseStep {
    /// Keep the leader key: the primary has shown a sign of life, the confirmation is too old, or
    /// the preconditions of fast failover are no longer met.
    Abandon,
    /// Decide again after this delay: the detection time has not passed, or Raft has no leader.
    Wait(Duration),
    /// Take the leader key from the primary.
    Release,
}

impl Suspicion {
    /// Suspects the primary if no heartbeats arrive from its host, or its Patroni has no open watch. Otherwise
    /// returns how long to wait before the next check.
    fn start(plan: &ReleasePlan, signs: PrimarySigns, now: Instant) -> Result<Self, Duration> {
        let quarter = plan.timeout / 4;
        let (silent, interval) = match (&plan.watch, signs.link) {
            // Without heartbeats, only frequent probes can tell when the failure began.
            (PrimaryWatch::Host { .. }, _) if !signs.is_link_busy => (Duration::ZERO, quarter / 4),
            (PrimaryWatch::Host { .. }, Some(silent)) if silent < quarter => {
                return Err((quarter - silent).max(INTERVAL_MIN));
            }
            // After a longer silence, an earlier suspicion has found the host alive.
            (PrimaryWatch::Host { .. }, Some(silent)) if silent < quarter * 2 => (silent, quarter),
            (PrimaryWatch::Processes { .. }, _) if signs.has_watch => return Err(quarter / 2),
            _ => (Duration::ZERO, quarter),
        };
        Ok(Self {
            plan: plan.clone(),
            since: now.checked_sub(silent).unwrap_or(now),
            next_check: now + interval,
        })
    }

    /// Returns the time at which the primary has been suspected for half of `failure_timeout`. One
    /// of its ports is probed before that time, and two after it.
    fn halfway(&self) -> Instant {
        self.since + self.plan.timeout / 2
    }

    /// Returns the time from which the leader key may be taken.
    fn deadline(&self) -> Instant {
        self.since + self.plan.detection_time()
    }

    /// Decides whether to release the leader key, wait or abandon the release. `confirmed` is the
    /// time at which the port probes confirmed the failure.
    fn decide(&self, signs: PrimarySigns, confirmed: Instant, now: Instant) -> ReleaseStep {
        let lasted = now.saturating_duration_since(self.since);
        // Ignore signs of life from the first quarter of the timeout: a message may have been in
        // flight when the primary failed.
        let is_recent = |age: Duration| age.saturating_add(self.plan.timeout / 4) < lasted;
        let is_alive = match self.plan.watch {
            PrimaryWatch::Host { .. } => signs.link.is_some_and(is_recent),
            PrimaryWatch::Processes { .. } => signs.has_watch,
        };
        let is_old = now.saturating_duration_since(confirmed) > EVIDENCE_TIME_MAX;
        if is_alive || is_recent(signs.renewal) || is_old {
            ReleaseStep::Abandon
        } else if now < self.deadline() {
            ReleaseStep::Wait(self.deadline().saturating_duration_since(now))
        } else if signs.has_leader {
            ReleaseStep::Release
        } else {
            ReleaseStep::Wait(INTERVAL_MIN)
        }
    }

    /// Returns `true` if the standby has answered during this suspicion, and Patroni would promote it.
    fn is_standby_ready(&self, cluster: &Assessment) -> bool {
        let mut scopes = cluster.postgresql.iter();
        let confirmed = scopes.find_map(|it| it.standbys().promotable_at(&self.plan.standby));
        confirmed.is_some_and(|at| at >= self.halfway())
    }

    /// Returns the transfer. `is_standby_ready`: whether the standby has passed its checks and shown the mark.
    fn transfer(&self, signs: PrimarySigns, is_standby_ready: bool, now: Instant) -> KeyTransfer {
        let plan = &self.plan;
        let (cause, hands_over) = match plan.watch {
            // A Patroni without a watch would not notice that it has the key.
            PrimaryWatch::Host { .. } => (
                FailoverCause::EarlyUnreachable,
                is_standby_ready && signs.has_watch,
            ),
            PrimaryWatch::Processes { .. } => (FailoverCause::EarlyStopped, false),
        };
        KeyTransfer {
            path: plan.path.clone(),
            primary: plan.primary.clone(),
            versions: plan.versions,
            successor: hands_over.then(|| Successor {
                name: plan.standby.clone(),
                ttl: plan.ttl,
            }),
            cause,
            detection: now.saturating_duration_since(self.since),
        }
    }
}

/// Returns the suspected failure if the primary appears to be down, or else how long to wait before the
/// next check.
fn suspect_primary(member: &Member, now: Instant) -> Result<Suspicion, Duration> {
    let plan = member.armed_plan().ok_or(IDLE_INTERVAL)?;
    Suspicion::start(plan, primary_signs(member, plan), now)
}

/// Decides whether to release the leader key after the port probes confirmed the failure at `confirmed`.
fn decide_release(
    member: &Member,
    suspicion: &Suspicion,
    confirmed: Instant,
    now: Instant,
) -> ReleaseStep {
    let plan = &suspicion.plan;
    let renewal = member.view_store(|it| {
        let request = it.store.value(&Key::Failover.at(plan.path.raw()));
        let is_unrequested = request.is_none_or(|it| matches!(it.trim(), "" | "{}"));
        is_unrequested.then(|| renewal_age(it.store, plan, now))
    });
    let is_armed = member.armed_plan() == Some(plan);
    let Some(renewal) = renewal.flatten().filter(|_| is_armed) else {
        return ReleaseStep::Abandon;
    };
    let signs = PrimarySigns {
        renewal,
        ..primary_signs(member, plan)
    };
    suspicion.decide(signs, confirmed, now)
}

/// Collects the indications that the primary is alive. Omits the age of its leader key (`renewal`), which
/// requires a scan of all keys.
fn primary_signs(member: &Member, plan: &ReleasePlan) -> PrimarySigns {
    let (lost, witness) = match &plan.watch {
        PrimaryWatch::Host { member, witness } => (member.parse().ok(), witness.parse().ok()),
        PrimaryWatch::Processes { .. } => (None, None),
    };
    let leader = member.known_leader();
    PrimarySigns {
        link: lost.as_ref().and_then(|it| member.peer_silence(it)),
        is_link_busy: leader.is_some() && leader != witness,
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

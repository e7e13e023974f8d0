//! Decides whether fast failover is armed: whether the leader key may be released before its `ttl`
//! ends if the primary fails now. S26 (fast failover).
//!
//! R1 to R3 are the preconditions in `tests/model/README.md`, whose model loses a commit
//! without any one of them. `interventions::fast_failover` detects the failure, and
//! `interventions::key_transfer` meets R4 to R7.

use std::time::Duration;

use serde::Serialize;

use super::checks::replication::replay_lag;
use super::{
    Check, CheckName, CheckState, FailoverAnswer, Level, Note, Raft, Reason, Scope, Server, Topic,
    Verdict,
};
use crate::kv::Store;
use crate::patroni::settings::{FastFailoverSetting, StallTimeout};
use crate::patroni::{Key, Name};
use crate::reactor::Instant;
use crate::util::bugs::{Bug, planted};
use crate::util::codes::codes;
use crate::util::format::{capital, ms, seconds};
use crate::util::limits::{ARMED_GRACE_TIME, HANDOVER_DELAY};

mod estimate;
mod guards;
mod pace;
pub(super) mod shared;
pub(super) mod stall_failover;

pub use self::pace::ArmingPace;
pub use self::stall_failover::{Handover, StallFailover};

codes! {
    /// The state of fast failover: armed, or the reason why it is not.
    #[derive(Default)]
    pub enum ArmingState {
        /// The leader key would be released early.
        Armed = "armed",
        /// The dynamic configuration does not enable it.
        #[default]
        Off = "off",
        /// The settings are invalid.
        Invalid = "invalid",
        /// The group is not two `etcd3` servers and one witness.
        NeedsEtcd3 = "needs-etcd3",
        /// The group has several PostgreSQL clusters.
        SeveralClusters = "several-clusters",
        /// The cluster is a Citus cluster.
        Citus = "citus",
        /// The cluster follows another cluster.
        StandbyCluster = "standby-cluster",
        /// `synchronous_mode` is off.
        Asynchronous = "asynchronous",
        /// Patroni is paused.
        Paused = "paused",
        /// A switchover is requested or scheduled.
        Switchover = "switchover",
        /// There is no primary with a `sync` key.
        NoPrimary = "no-primary",
        /// The cluster has more than two servers.
        NotTwoServers = "not-two-servers",
        /// A Patroni release is not covered by the model.
        OldPatroni = "old-patroni",
        /// Commits do not wait for the standby.
        NoSynchronousStandby = "no-synchronous-standby",
        /// The standby would not be promoted.
        NotEligible = "not-eligible",
        /// The leader key was moved too often recently.
        Repeated = "repeated",
        /// The servers cannot be matched with the Raft members.
        UnknownHosts = "unknown-hosts",
        /// The keys have been observed without a change for less than one `ttl`.
        Settling = "settling",
        /// The primary has not confirmed that commits wait for the standby.
        Unconfirmed = "unconfirmed",
        /// A check of the failover has not passed, or the standby's replay lags.
        Checks = "checks",
        /// The standby's member does not run the write check, or cannot see what its commits wait for.
        NoWriteCheck = "no-write-check",
    }
}

/// The state of fast failover, and the resulting failover time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct FastFailover {
    /// Whether the dynamic configuration enables it.
    pub enabled: bool,
    /// Whether the leader key would be released early now, as far as this host can see.
    pub armed: bool,
    /// The state.
    pub reason: ArmingState,
    /// The expected time from a power cut of the primary to the next commit, in milliseconds.
    pub expected_ms: u64,
    /// The state as a sentence, with the time if a failover would work.
    pub sentence: String,
    /// The clause that explains why it is not armed.
    #[serde(skip)]
    pub obstacle: String,
}

/// The log entries that last wrote the keys on which a release depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyVersions {
    /// The last put of the leader key, unless the key is absent. A renewal is not a put.
    pub leader: Option<i64>,
    /// The last write of `sync`.
    pub sync: i64,
    /// The last write of the dynamic configuration.
    pub config: i64,
}

impl KeyVersions {
    /// Returns the versions of the `leader`, `sync` and `config` keys under `path`, if the last two exist.
    pub fn read(store: &Store, path: &Name) -> Option<Self> {
        let of = |key: Key<'_>| store.record(&key.at(path.raw()))?.version();
        Some(Self {
            leader: of(Key::Leader),
            sync: of(Key::Sync)?,
            config: of(Key::Config)?,
        })
    }
}

/// The plan by which a member releases the leader key. It holds only while the keys have these `versions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleasePlan {
    /// The path of the scope's keys.
    pub path: Name,
    /// Patroni's name of the primary.
    pub primary: Name,
    /// Patroni's name of the standby.
    pub standby: Name,
    /// The versions for which R2 and R3 were observed.
    pub versions: KeyVersions,
    /// `failure_timeout`.
    pub timeout: Duration,
    /// Patroni's `ttl`.
    pub ttl: Duration,
    /// Whether `failsafe_mode` is on.
    pub has_failsafe_mode: bool,
    /// The host and port of the primary's PostgreSQL.
    pub postgresql: (String, u16),
    /// Which failure this member watches for.
    pub watch: PrimaryWatch,
}

impl ReleasePlan {
    /// Returns the time for which the failure must last before the primary loses the leader key.
    pub fn detection_time(&self) -> Duration {
        match self.watch {
            PrimaryWatch::Host { .. } => self.timeout + HANDOVER_DELAY,
            PrimaryWatch::Processes { .. } => self.timeout,
        }
    }
}

/// The failure that a member can prove from where it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrimaryWatch {
    /// The other server's host is unreachable.
    Host {
        /// The Raft address of the member on that host.
        member: String,
        /// The Raft address of the witness, which must confirm it.
        witness: String,
    },
    /// On the primary's own host: Patroni and PostgreSQL have both exited.
    Processes {
        /// The host and port of Patroni's REST API.
        rest_api: (String, u16),
        /// The host and port of the standby's PostgreSQL, for `interventions::isolated_primary`.
        standby: (String, u16),
        /// The watch of the standby's host, if commits would resume as soon as that standby's member key is deleted.
        of_standby: Option<Box<Self>>,
    },
}

/// Why fast failover is not armed: the reason, and a clause that explains it.
type Disarmed = (ArmingState, String);

/// The observations since the keys last changed.
#[derive(Debug, Default)]
pub struct Arming {
    /// The versions of the keys, and when they were first seen.
    settling: Option<(KeyVersions, Instant)>,
    /// Whether this member saw the keys change. After a start or a reconnection, they may be old.
    has_seen_change: bool,
    /// Whether the local store was current at the last assessment.
    was_current: bool,
    /// The primary's WAL position in its first report, after settling, of a synchronous standby.
    reported: Option<u64>,
    /// Whether the standby has reached that position.
    is_confirmed: bool,
    /// This member's plan, and when all checks last passed.
    plan: Option<(ReleasePlan, Instant)>,
    /// Unlike the other fields, the estimate outlasts a change of the keys.
    estimate: estimate::Estimate,
}

impl Arming {
    /// Returns this member's plan. The failure of the primary itself makes checks fail, so a plan
    /// outlasts them briefly. It never outlasts a guard.
    pub fn plan(&self, now: Instant) -> Option<&ReleasePlan> {
        let (plan, checked) = self.plan.as_ref()?;
        let age = now.saturating_duration_since(*checked);
        (age <= ARMED_GRACE_TIME + plan.detection_time()).then_some(plan)
    }

    /// Returns the end of the settling, while arming waits for that or for the report that must follow it.
    pub(super) fn settles_at(&self, scope: &Scope) -> Option<Instant> {
        let is_enabled = matches!(scope.config.fast_failover, FastFailoverSetting::On(_))
            || scope.config.stall_timeout != StallTimeout::Off;
        let (_, since) = self.settling.filter(|_| is_enabled && !self.is_confirmed)?;
        Some(since + scope.config.ttl())
    }

    /// Updates the plan, and returns the state. `is_alone`: whether the group has no other scope.
    pub(super) fn evaluate(
        &mut self,
        raft: &Raft,
        scope: &Scope,
        verdict: &Verdict,
        is_alone: bool,
        now: Instant,
    ) -> FastFailover {
        self.restart_if_changed(raft, scope, now);
        let armed = match &scope.config.fast_failover {
            FastFailoverSetting::On(timeout) => {
                let own = self.arm(raft, scope, verdict, is_alone, *timeout, now);
                // The primary's member has a plan of its own, so it reports its own obstacle.
                let is_open =
                    verdict.answer == FailoverAnswer::Yes && (own.is_ok() || raft.etcd3.is_none());
                let found = shared::of_standby(raft, scope).filter(|_| is_open);
                self.state_to_report(own, found.and_then(|it| it.fast_failover.as_ref()))
                    .map(|()| *timeout)
            }
            FastFailoverSetting::Off => Err((ArmingState::Off, String::new())),
            FastFailoverSetting::Invalid(why) => Err((ArmingState::Invalid, why.to_string())),
        };
        let enabled = matches!(scope.config.fast_failover, FastFailoverSetting::On(_));
        if !enabled {
            self.plan = None;
        }
        let (expected, delay) = self
            .estimate
            .update(raft, scope, armed.as_ref().ok().copied());
        let state = match &armed {
            Ok(_) => "fast failover is armed.".into(),
            Err((_, why)) if enabled => format!("fast failover is not armed, because {why}."),
            Err(_) => "fast failover is off.".to_owned(),
        };
        FastFailover {
            enabled,
            armed: armed.is_ok(),
            reason: armed
                .as_ref()
                .map_or_else(|(reason, _)| *reason, |_| ArmingState::Armed),
            expected_ms: ms(expected),
            sentence: if verdict.answer == FailoverAnswer::Yes {
                let replay = estimate::pending_replay(scope, verdict).unwrap_or_default();
                format!("About {}: {state}{delay}{replay}", seconds(ms(expected)))
            } else {
                capital(&state)
            },
            obstacle: armed.err().map(|(_, why)| why).unwrap_or_default(),
        }
    }

    fn arm(
        &mut self,
        raft: &Raft,
        scope: &Scope,
        verdict: &Verdict,
        is_alone: bool,
        timeout: Duration,
        now: Instant,
    ) -> Result<(), Disarmed> {
        // If the failed primary's host led the Raft group, the standby renews its key only after an election.
        let excuses_late_key =
            self.plan(now).is_some() && guards::election_delays_renewals(raft, scope);
        let pair = guards::check(
            raft,
            scope,
            scope.primary_member(),
            is_alone,
            excuses_late_key,
        );
        let pair = pair.inspect_err(|_| self.plan = None)?;
        let replay = guards::check_replay(scope, pair.standby).inspect_err(|_| self.plan = None);
        self.confirm(raft, scope, pair.primary, pair.standby, now)?;
        replay?;
        // The guard has let this lag pass, because a reader causes it.
        let is_lag_tolerated = replay_lag(scope, pair.standby).is_some();
        let is_met = |check: &Check| {
            check.state == CheckState::Passed || check.name == CheckName::Replay && is_lag_tolerated
        };
        if verdict.answer != FailoverAnswer::Yes || !verdict.checks.iter().all(is_met) {
            return Err((
                ArmingState::Checks,
                "not every check of a failover has passed".into(),
            ));
        }
        if !pair.primary.responds() {
            return Err((
                ArmingState::Checks,
                format!("the probe of {} fails", pair.primary.name),
            ));
        }
        // A Patroni that has just exited must not withdraw the plan for its own failure.
        if let Some(plan) = pair.plan(raft, scope, timeout) {
            self.plan = Some((plan, now));
        }
        Ok(())
    }

    /// Discards all observations if a key was written (R2). They outlast the expiry of the leader key,
    /// because a stall can.
    fn restart_if_changed(&mut self, raft: &Raft, scope: &Scope, now: Instant) {
        let is_unwritten = |(old, new): (KeyVersions, KeyVersions)| {
            new == old
                || new
                    == KeyVersions {
                        leader: None,
                        ..old
                    }
        };
        let known = self.settling.map(|(versions, _)| versions);
        if !known.zip(scope.key_versions).is_some_and(is_unwritten) {
            *self = Self {
                settling: scope.key_versions.map(|versions| (versions, now)),
                has_seen_change: self.was_current,
                estimate: self.estimate,
                ..Self::default()
            };
        }
        self.was_current = raft.leader.is_some() && !raft.store_outdated;
    }

    /// Waits for one `ttl` (R2), and then for proof that commits wait for the standby and that it has
    /// all earlier ones (R3).
    fn confirm(
        &mut self,
        raft: &Raft,
        scope: &Scope,
        primary: &Server,
        standby: &Server,
        now: Instant,
    ) -> Result<(), Disarmed> {
        // S31 (following from memory): the store is current, but this member only serves its Patroni.
        if raft.reason == Some(Reason::DiskUnusable) {
            let why = format!("{} cannot use its disk", own_name(raft));
            return Err((ArmingState::Checks, why));
        }
        let wait = if planted(Bug::ReleaseWithoutSettling) {
            Duration::ZERO
        } else {
            scope.config.ttl()
        };
        let settled = self.settling.map_or(now, |(_, since)| since) + wait;
        if now < settled {
            let why = if self.has_seen_change {
                "the primary, the sync key or the dynamic configuration changed less than one ttl ago".into()
            } else {
                format!(
                    "{} has followed the cluster for less than one ttl",
                    own_name(raft)
                )
            };
            return Err((ArmingState::Settling, why));
        }
        let report = primary.rest_api().filter(|report| {
            let mut senders = report.senders.iter();
            report.requested >= Some(settled)
                && senders.any(|it| standby.name == &*it.name && it.is_waited_for)
        });
        self.reported = self.reported.or(report.and_then(|it| it.written));
        self.is_confirmed |= self.reported.is_some() && standby.key.lsn >= self.reported;
        self.is_confirmed |= planted(Bug::ReleaseWithoutSettling);
        if self.is_confirmed {
            return Ok(());
        }
        let (primary, standby) = (&primary.name, &standby.name);
        let why =
            format!("the REST API of {primary} has not confirmed that commits wait for {standby}");
        Err((ArmingState::Unconfirmed, why))
    }
}

/// Names this member in an obstacle. The other hosts repeat the obstacles of the standby's member.
fn own_name(raft: &Raft) -> String {
    let this = raft.members.iter().find(|it| it.this);
    let server = this.and_then(|it| it.name.as_ref());
    server.map_or_else(|| raft.subject().into(), |it| format!("pg-witness on {it}"))
}

/// Returns the note about an invalid setting.
pub(super) fn note(scope: &Scope) -> Option<Note> {
    let FastFailoverSetting::Invalid(why) = &scope.config.fast_failover else {
        return None;
    };
    let text = format!("Fast failover is off: in Patroni's dynamic configuration, {why}.");
    Some(Note::new(Level::Warning, text).about(Topic::FastFailoverInvalid))
}

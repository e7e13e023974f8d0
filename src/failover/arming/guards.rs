//! The configurations and states in which the leader key is never released early.

use std::time::Duration;

use pysyncobj::utility::{SERVES_ETCD3, is_of_witness};

use super::{ArmingState, Disarmed, PrimaryWatch, ReleasePlan};
use crate::failover::checks::replication::{is_held_by_reader, replay_lag};
use crate::failover::{Raft, RaftMember, Scope, Server};
use crate::patroni::SyncMode;
use crate::patroni::release::PatroniRelease;
use crate::probe::rest_api;
use crate::util::format::{ms, seconds};
use crate::util::limits::{EARLY_RELEASES_MAX, EARLY_RELEASES_TIME};

/// A Raft leader that has been silent for this long may have failed.
const LEADER_SILENCE_MS: u64 = 1_000;

/// A primary and its synchronous standby, with the Raft members that may act on them.
pub(super) struct ServerPair<'a> {
    pub(super) primary: &'a Server,
    pub(super) standby: &'a Server,
    on_primary: &'a RaftMember,
    pub(super) on_standby: &'a RaftMember,
    pub(super) witness: &'a RaftMember,
}

fn require(holds: bool, reason: ArmingState, why: &str) -> Result<(), Disarmed> {
    holds.then_some(()).ok_or_else(|| (reason, why.into()))
}

/// Returns `true` if the loss of a Raft leader may have kept a running Patroni from renewing its key.
pub(super) fn election_delays_renewals(raft: &Raft, scope: &Scope) -> bool {
    let renewal_ms = ms(scope.config.refresh_time());
    raft.leader.is_none()
        || raft.leader_heard_ms > Some(LEADER_SILENCE_MS + raft.leader_pause_ms)
        || raft.leader_since_ms.is_some_and(|it| it <= renewal_ms)
}

/// Checks R1, and excludes what the model does not cover. With `excuses_late_key`, the standby stays
/// eligible although the renewal of its member key is overdue.
pub(super) fn check<'a>(
    raft: &'a Raft,
    scope: &'a Scope,
    primary: Option<&'a Server>,
    is_alone: bool,
    excuses_late_key: bool,
) -> Result<ServerPair<'a>, Disarmed> {
    let witness = find_witness(raft)?;
    require(
        is_alone,
        ArmingState::SeveralClusters,
        "the Raft group has several PostgreSQL clusters",
    )?;
    // Citus keeps each group's keys in NAMESPACE/SCOPE/NUMBER.
    let name = scope.name();
    let group = name.raw().rsplit_once('/').map(|(_, group)| group);
    let is_citus = group.is_some_and(|it| it.parse::<u32>().is_ok());
    require(!is_citus, ArmingState::Citus, "this is a Citus cluster")?;
    require(
        !scope.config.standby_cluster,
        ArmingState::StandbyCluster,
        "this is a standby cluster",
    )?;
    let is_synchronous = scope.config.synchronous_mode != SyncMode::Off;
    require(
        is_synchronous,
        ArmingState::Asynchronous,
        "synchronous_mode is off",
    )?;
    require(
        !scope.config.paused,
        ArmingState::Paused,
        "Patroni is paused",
    )?;
    let request = scope.keys.requested.as_ref();
    let scheduled_at = request.and_then(|it| it.scheduled_at.as_ref());
    require(
        request.is_none() || scheduled_at.is_some(),
        ArmingState::Switchover,
        "a switchover is requested",
    )?;
    let pair = find_pair(raft, scope, primary, witness, excuses_late_key)?;
    // A schedule can last for days, so it comes last and conceals no other obstacle.
    scheduled_at.map_or(Ok(pair), |at| {
        Err((
            ArmingState::Switchover,
            format!("a switchover is scheduled for {at}"),
        ))
    })
}

/// Fails while the standby's replay lags. A promotion waits for that replay and cannot be recalled, so an
/// early one gains nothing if the primary has failed, and prolongs the outage if the primary returns.
pub(super) fn check_replay(scope: &Scope, standby: &Server) -> Result<(), Disarmed> {
    let keeps_up = replay_lag(scope, standby).is_none() || is_held_by_reader(scope, standby);
    let why = format!("WAL replay on {} lags", standby.name);
    require(keeps_up, ArmingState::Checks, &why)
}

/// Returns the witness, if the other two members serve `etcd3`. PySyncObj can acknowledge a write of
/// `sync` and then lose it.
fn find_witness(raft: &Raft) -> Result<&RaftMember, Disarmed> {
    let runs = |is_meant: fn(&str) -> bool| {
        let members = raft.members.iter();
        members.filter(move |it| it.version.as_deref().is_some_and(is_meant))
    };
    let stores = runs(|version| version.ends_with(SERVES_ETCD3)).count();
    let witness = runs(is_of_witness).next();
    let are_suitable = stores + usize::from(witness.is_some()) == runs(|_| true).count();
    let silent = raft.members.iter().find(|it| it.version.is_none());
    let why = match (raft.members.len(), stores, witness, silent) {
        (3, 2, Some(witness), _) => return Ok(witness),
        (3, _, _, Some(silent)) if are_suitable => {
            let why = format!("pg-witness on {} has not responded", silent.label());
            return Err((ArmingState::Checks, why));
        }
        (4.., ..) => "the Raft group has more than three members",
        (_, 3, ..) => {
            "all three members serve etcd3; remove the witness from Patroni's etcd3.hosts, and then its own section etcd3"
        }
        _ => "the cluster needs pg-witness with etcd3 on both servers, and one witness",
    };
    Err((ArmingState::NeedsEtcd3, why.into()))
}

/// Returns the primary with its only standby, if that is synchronous and would be promoted.
fn find_pair<'a>(
    raft: &'a Raft,
    scope: &'a Scope,
    primary: Option<&'a Server>,
    witness: &'a RaftMember,
    excuses_late_key: bool,
) -> Result<ServerPair<'a>, Disarmed> {
    let primary = primary.filter(|_| scope.key_versions.is_some());
    let primary = primary.ok_or((
        ArmingState::NoPrimary,
        "there is no primary with a sync key".into(),
    ))?;
    let others = || scope.replicas().filter(|it| it.name != primary.name);
    let mut replicas = others().filter(|it| !it.gone);
    let Some(standby) = replicas.next() else {
        let absent = others()
            .next()
            .map(|it| format!("{} is not reporting", it.name));
        let why = absent.unwrap_or_else(|| "there is no standby".into());
        return Err((ArmingState::NoSynchronousStandby, why));
    };
    require(
        replicas.next().is_none(),
        ArmingState::NotTwoServers,
        "the cluster needs exactly two servers",
    )?;
    let oldest = PatroniRelease::FAST_FAILOVER;
    let is_recent = [primary, standby]
        .iter()
        .all(|it| it.gone || it.key.release >= Some(oldest));
    let why = format!("both servers need Patroni {oldest} or later");
    require(is_recent, ArmingState::OldPatroni, &why)?;
    let sync = scope
        .sync_in_force()
        .filter(|sync| sync.standbys.len() == 1);
    let is_fenced = sync.is_some_and(|sync| sync.leader.is_like(&primary.name));
    let why = format!("commits do not wait for {}", standby.name);
    require(
        is_fenced && scope.has_every_commit(standby),
        ArmingState::NoSynchronousStandby,
        &why,
    )?;
    let is_late = standby.stale && !excuses_late_key;
    let is_eligible =
        standby.is_running() && !(is_late || standby.key.nofailover || standby.watchdog_failed());
    let why = format!("{} would not be promoted", standby.name);
    require(is_eligible, ArmingState::NotEligible, &why)?;
    let time = seconds(ms(EARLY_RELEASES_TIME));
    let why = format!(
        "it has already released the leader key {EARLY_RELEASES_MAX} times in the last {time}"
    );
    require(
        scope.early_releases < EARLY_RELEASES_MAX,
        ArmingState::Repeated,
        &why,
    )?;
    let member_of = |server| match *raft.members_of(scope, server) {
        [index] => raft.members.get(index),
        _ => None,
    };
    match (member_of(primary), member_of(standby)) {
        (Some(on_primary), Some(on_standby)) if on_primary.address != on_standby.address => {
            Ok(ServerPair {
                primary,
                standby,
                on_primary,
                on_standby,
                witness,
            })
        }
        _ => {
            let why = "the servers cannot be matched with the Raft members: connect_address and self_addr must use the same host";
            Err((ArmingState::UnknownHosts, why.into()))
        }
    }
}

impl ServerPair<'_> {
    /// Returns the plan of this member. The witness has none: it only confirms.
    pub(super) fn plan(
        &self,
        raft: &Raft,
        scope: &Scope,
        timeout: Duration,
    ) -> Option<ReleasePlan> {
        let primary = self.primary;
        let host_of = |member: &RaftMember| PrimaryWatch::Host {
            member: member.address.clone(),
            witness: self.witness.address.clone(),
        };
        let watch = if self.on_standby.this {
            host_of(self.on_primary)
        } else {
            // The end of Patroni's watch is the sign that it has exited.
            raft.etcd3
                .filter(|store| self.on_primary.this && store.watches > 0)?;
            let url = primary.probe.as_ref()?.rest_api_url.as_deref();
            let (host, _) = rest_api::host(url).ok()?;
            let config = &scope.config;
            let helps = config.synchronous_mode == SyncMode::On && !config.synchronous_mode_strict;
            PrimaryWatch::Processes {
                of_standby: helps.then(|| host_of(self.on_standby).into()),
                rest_api: (host.name.to_string(), host.port),
                standby: self.standby.key.host.clone().zip(self.standby.key.port)?,
            }
        };
        Some(ReleasePlan {
            path: scope.path.clone(),
            primary: primary.name.clone(),
            standby: self.standby.name.clone(),
            versions: scope.key_versions?,
            timeout,
            ttl: scope.config.ttl(),
            has_failsafe_mode: scope.config.failsafe_mode,
            postgresql: primary.key.host.clone().zip(primary.key.port)?,
            watch,
        })
    }
}

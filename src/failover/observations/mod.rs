//! Turns successive snapshots of a cluster into measurements: which Raft logs are current, and how
//! each standby receives and replays WAL. `checks` applies the limits.

use std::collections::BTreeMap;
use std::time::Duration;

use self::audit::AuditHistory;
use self::faults::FaultHistory;
pub use self::faults::Faults;
use self::raft_logs::RaftLogs;
pub use self::replication::{Receiving, Replaying, Replication, SenderView};
use self::reverts::RevertHistory;
use self::rewind_slot::RewindSlotHistory;
use self::settings::ProbedSettings;
use self::wal::{FormerStandby, WalHistory};
use super::{Facts, Probe, Raft, RaftMember, Scope, Server};
use crate::patroni::Name;
use crate::reactor::Instant;

mod audit;
mod bursts;
mod faults;
mod progress;
mod raft_logs;
mod replication;
mod reverts;
mod rewind_slot;
mod senders;
mod settings;
mod starts;
pub(super) mod symptoms;
mod wal;

/// The duration of a probe, and the time in which PostgreSQL reloads its settings.
const SETTLING_TIME: Duration = Duration::from_secs(7);

/// The history of one Raft group, and of each PostgreSQL cluster in it by its path.
#[derive(Debug, Default)]
pub struct Observations {
    raft: RaftLogs,
    scopes: BTreeMap<Name, ScopeHistory>,
}

#[derive(Debug, Default)]
struct ScopeHistory {
    wal: WalHistory,
    settings: ProbedSettings,
    faults: FaultHistory,
    reverts: RevertHistory,
    rewind_slot: RewindSlotHistory,
    audit: AuditHistory,
}

impl Observations {
    /// Records the primary's position as soon as it is in the DCS, so that a measured lag does not
    /// depend on how often the status is requested.
    pub fn note_written(&mut self, path: &str, position: u64, now: Instant) {
        if let Some(history) = self.scopes.get_mut(&Name::from(path)) {
            history.wal.written.advance(position, now);
        }
    }

    /// Returns `true` if commits waited for `standby` whenever the `sync` key named it, according to
    /// the settings. An observation of that standby can refute this, but a failover can come before any.
    pub fn trusts_sync_key(&self, path: &str, standby: &str) -> bool {
        let scope = self.scopes.get(&Name::from(path));
        let standby = self.as_standby(path, standby);
        scope.is_some_and(|it| it.wal.commits_wait) && standby.is_none_or(|it| !it.may_lack_commits)
    }

    /// Returns the list of the databases and roles that were last known not to wait for the standby.
    pub fn asynchronous_committers(&self, path: &str) -> Option<&str> {
        let scope = self.scopes.get(&Name::from(path))?;
        scope.audit.asynchronous_committers()
    }

    /// Returns the position at which the WAL of `standby` had diverged before it took the leader key.
    pub fn diverged_at(&self, path: &str, standby: &str) -> Option<u64> {
        self.as_standby(path, standby)?.diverged_at
    }

    fn as_standby(&self, path: &str, server: &str) -> Option<&FormerStandby> {
        self.scopes
            .get(&Name::from(path))?
            .wal
            .as_standby(&server.into())
    }

    /// Records a snapshot, and adds the measurements to it.
    pub(super) fn observe(&mut self, cluster: &mut Facts, now: Instant) {
        self.raft.observe(&mut cluster.raft, now);
        let scopes = &mut cluster.postgresql;
        self.scopes
            .retain(|path, _| scopes.iter().any(|scope| scope.path == *path));
        for scope in scopes {
            resolve_names(scope);
            name_members(&mut cluster.raft, scope);
            let has_own_raft = cluster.raft.members.iter().any(RaftMember::is_patroni);
            scope
                .members
                .iter_mut()
                .for_each(|it| it.has_own_raft = has_own_raft);
            if cluster.raft.store_outdated {
                // The age of an old copy is not the silence of its owner.
                for member in &mut scope.members {
                    member.stale = member.gone;
                }
            } else {
                let history = self.scopes.entry(scope.path.clone()).or_default();
                history.settings.observe(scope);
                history.wal.observe(scope, now);
                history.faults.observe(scope, now);
                symptoms::observe(&cluster.raft, scope);
                scope.revert_followers = history.reverts.observe(scope);
                scope.is_rewind_slot_stuck = history.rewind_slot.observe(scope, now);
                history.audit.observe(scope, now);
            }
        }
    }
}

/// Returns the instant `age` before `at`.
pub(super) fn ago(at: Instant, age: Duration) -> Instant {
    at.checked_sub(age).unwrap_or(at)
}

/// A renamed server has two names at one address until its old key expires, and is remembered under
/// the old one for longer. Drops the old name, and each REST response that is of another server.
fn resolve_names(scope: &mut Scope) {
    let is_renamed = |old: &Server| {
        let mut live = scope.members.iter().filter(|it| !it.stale);
        old.stale && !scope.is_primary(old) && live.any(|new| new.has_address_of(old))
    };
    let renamed: Vec<bool> = scope.members.iter().map(is_renamed).collect();
    let mut renamed = renamed.into_iter();
    scope.members.retain(|_| renamed.next() != Some(true));
    for member in &mut scope.members {
        let name = member.rest_api().and_then(|it| it.name.as_deref());
        let other = name.map(Name::from).filter(|name| *name != member.name);
        if let Some((other, probe)) = other.zip(member.probe.as_mut()) {
            probe.rest_api = None;
            probe.rest_api_failure = Some(format!("it responds as {other}"));
        }
    }
}

/// Names each Raft member that is the only one on a server's host after that server.
fn name_members(raft: &mut Raft, scope: &Scope) {
    for server in &scope.members {
        if let [at] = *raft.members_of(scope, server)
            && let Some(member) = raft.members.get_mut(at).filter(|it| it.is_on(server))
        {
            // An open connection looks up no name, and times out only later.
            member.is_unresolved |= server
                .probe_within(u64::MAX)
                .is_some_and(Probe::is_unresolved);
            member.name.get_or_insert_with(|| server.name.clone());
        }
    }
}

/// Returns the time for which a condition has held, and records its start in `since`.
pub(super) fn lasted(since: &mut Option<Instant>, holds: bool, now: Instant) -> Option<Duration> {
    *since = holds.then(|| since.unwrap_or(now));
    since.map(|it| now.saturating_duration_since(it))
}

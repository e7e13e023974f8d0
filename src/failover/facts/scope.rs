//! One PostgreSQL cluster: Patroni's keys, the probes of its servers, and its recent primaries.

use std::time::Duration;

use super::{AuditFinding, Findings, Hold, MarkRecord, Role, Seen, Server, SyncResult, SyncState};
use crate::failover::arming::KeyVersions;
use crate::failover::{Failover, Patronictl};
use crate::patroni::settings::{PostgresSettings, SynchronousCommit};
use crate::patroni::{self, Cluster, ClusterState, Config, Name, ReportedRole, Sync, SyncMode};
use crate::util::format::in_sentence;

/// The facts about one PostgreSQL cluster.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// The common prefix of its keys, such as `/service/orders`.
    pub path: Name,
    /// Patroni's dynamic configuration.
    pub config: Config,
    /// The other keys that concern the whole cluster.
    pub keys: ClusterState,
    /// The servers: those with a member key by name, and then those that have recently lost it.
    pub members: Vec<Server>,
    /// The settings of the primary, as far as they are known.
    pub settings: PostgresSettings,
    /// The result of the sync check, if a member runs it.
    pub sync_check: Option<SyncResult>,
    /// The mark, and the servers that were refused for lack of it.
    pub mark: MarkRecord,
    /// The servers that keep their data after a forced failover.
    pub holds: Vec<(Name, Hold)>,
    /// The findings of this member's audit.
    pub audit: Vec<AuditFinding>,
    /// The findings of the other members that are reachable, by their Raft addresses.
    pub shared: Vec<(String, Findings)>,
    /// The versions of the keys on which fast failover depends, if it is enabled.
    pub key_versions: Option<KeyVersions>,
    /// The number of recent early releases, if fast failover is enabled.
    pub early_releases: usize,
    /// The path of Patroni's configuration on the servers, unless it is the default.
    pub patroni_file: Option<String>,
    /// A server that writes its key, which expires too soon by the Raft leader's clock (H19).
    pub expires_too_soon: Option<Name>,
    /// The server that held the leader key before.
    pub previous_primary: Option<Name>,
    /// The time for which the primary has held the leader key, if that is known.
    pub primary_since_ms: Option<u64>,
    /// The first timeline that the primary was seen to report since it took the leader key.
    pub first_timeline: Option<u64>,
    /// The WAL that the primary has lost while it held the leader key, and the time since.
    pub reverted: Option<(RevertedWal, Duration)>,
    /// The standbys that have followed the primary since that loss.
    pub revert_followers: Vec<Name>,
    /// Whether the slot for `pg_rewind` is missing or far behind, although the standby is current.
    pub is_rewind_slot_stuck: bool,
    /// The number of changes of primary since this process started.
    pub primary_changes: u64,
    /// The last changes of primary, oldest first.
    pub failovers: Vec<Failover>,
}

/// A decrease of the primary's WAL position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RevertedWal {
    /// The position that it had reported.
    pub from: u64,
    /// The position from which it has continued.
    pub to: u64,
}

impl From<Cluster> for Scope {
    fn from(cluster: Cluster) -> Self {
        let mut scope = Self {
            path: cluster.path,
            settings: cluster.config.postgresql.clone(),
            config: cluster.config,
            keys: cluster.state,
            ..Self::default()
        };
        let members = cluster.members.into_iter();
        scope.members = members
            .map(|(name, key)| Server::new(&scope, name, key))
            .collect();
        scope
    }
}

impl Scope {
    /// Returns Patroni's `scope`.
    pub fn name(&self) -> Name {
        patroni::scope_of(self.path.raw()).into()
    }

    /// Returns a name that distinguishes the cluster from those in other namespaces.
    pub fn title(&self) -> String {
        in_sentence(patroni::title(self.path.raw()))
    }

    /// Returns the holder of the leader key.
    pub fn primary(&self) -> Option<&Name> {
        self.keys.leader.as_ref()
    }

    /// Returns `true` if the server was the primary, and has not come back as a standby.
    pub fn is_former_primary(&self, server: &Server) -> bool {
        let was_primary = matches!(
            server.key.role,
            ReportedRole::Primary | ReportedRole::Demoted
        );
        let has_ended = server.stale || !server.is_running() || self.primary().is_some();
        was_primary && !self.is_primary(server) && has_ended
    }

    /// Returns `true` if a pause keeps the server running as a primary without the leader key, although
    /// another server has led a later timeline.
    pub fn is_superseded_primary(&self, server: &Server) -> bool {
        let is_behind = |own| self.keys.latest_timeline.supersedes(server.name.raw(), own);
        self.config.paused
            && !self.is_primary(server)
            && !server.stale
            && server.key.says_primary()
            && server.key.timeline.is_some_and(is_behind)
    }

    /// Returns the primary's timeline.
    pub fn timeline(&self) -> Option<u64> {
        self.primary_member()?.key.timeline
    }

    /// Returns the position at which a server's timeline ended, if the server has WAL beyond that.
    pub fn diverged_at(&self, server: &Server) -> Option<u64> {
        let is_older = |own: &u64| self.timeline().is_none_or(|it| *own < it);
        let timeline = server.key.timeline.filter(is_older)?;
        let (_, end) = self.keys.switchpoints.iter().find(|it| it.0 == timeline)?;
        (server.key.lsn > Some(*end)).then_some(*end)
    }

    /// Returns the role that the leader key and the `sync` key give to a server.
    pub(super) fn role_of(&self, name: &Name) -> Role {
        let is_listed = |sync: &Sync| sync.standbys.iter().any(|it| it.is_like(name));
        let is_leader = self.primary() == Some(name);
        match self.config.synchronous_mode {
            _ if is_leader && self.config.standby_cluster => Role::StandbyLeader,
            _ if is_leader => Role::Leader,
            _ if !self.sync_in_force().is_some_and(is_listed) => Role::Replica,
            SyncMode::Quorum => Role::QuorumStandby,
            SyncMode::On | SyncMode::Off => Role::SyncStandby,
        }
    }

    /// Whether this server holds the leader key.
    pub fn is_primary(&self, member: &Server) -> bool {
        self.primary() == Some(&member.name)
    }

    /// The server that holds it, if that is a member.
    pub fn primary_member(&self) -> Option<&Server> {
        self.members.iter().find(|member| self.is_primary(member))
    }

    /// All other servers.
    pub fn replicas(&self) -> impl Iterator<Item = &Server> {
        self.members
            .iter()
            .filter(|member| !self.is_primary(member))
    }

    /// Returns `patronictl` for this cluster.
    pub fn patronictl(&self) -> Patronictl<'_> {
        Patronictl {
            file: self.patroni_file.as_deref(),
            scope: patroni::scope_of(self.path.raw()),
        }
    }

    /// Returns `true` if each acknowledged commit has waited for this standby, as far as is known.
    pub fn has_every_commit(&self, standby: &Server) -> bool {
        standby.is_in_sync()
            && self.commits_wait()
            && !standby.wal.sender.contradicts_sync_key
            && !self.sync_state().is_some_and(SyncState::doubts_standby)
    }

    /// Returns the conclusion of the sync check, if a member runs it and the `sync` key is in force.
    pub fn sync_state(&self) -> Option<SyncState> {
        self.sync_in_force()?;
        self.sync_check.as_ref().map(|it| it.state)
    }

    /// Returns `true` if the settings make commits wait for a standby that the `sync` key names.
    pub fn commits_wait(&self) -> bool {
        self.config.synchronous_mode != SyncMode::Off
            && self.settings.synchronous_commit != SynchronousCommit::None
    }

    /// Whether commits wait even while there is no standby.
    pub fn is_strict(&self) -> bool {
        self.config.synchronous_mode_strict
            && self.config.synchronous_mode != SyncMode::Off
            && self.settings.synchronous_commit != SynchronousCommit::None
    }

    /// The `sync` key, if it counts (Patroni's `sync_mode_is_active`).
    pub fn sync_in_force(&self) -> Option<&Sync> {
        self.keys
            .sync
            .as_ref()
            .filter(|_| self.config.synchronous_mode != SyncMode::Off)
    }

    /// Whether a server takes writes although another holds the leader key. Unknown: it did when it last
    /// wrote its key, and still accepts connections.
    pub fn is_second_primary(&self, member: &Server) -> Seen {
        // At the primary's address the probe reaches the primary.
        let is_alias = self
            .primary_member()
            .is_some_and(|it| it.has_address_of(member));
        let is_led_by_another = self.primary().is_some() && !self.is_primary(member) && !is_alias;
        let probe = member.probe_within(self.primary_since_ms.unwrap_or(u64::MAX));
        let Some(probe) = probe.filter(|_| is_led_by_another) else {
            return Seen::No;
        };
        let by_login = probe.in_recovery.map(|in_recovery| !in_recovery);
        let by_patroni = probe.rest_api.as_ref().map(|it| it.is_primary);
        match by_login.or(by_patroni) {
            Some(is_primary) => is_primary.into(),
            None if member.key.says_primary() && member.stale && member.responds() => Seen::Unknown,
            None => Seen::No,
        }
    }
}

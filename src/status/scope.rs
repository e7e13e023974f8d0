//! One PostgreSQL cluster as this witness knows it: what Patroni wrote of it, what
//! the probes got, and what `evaluate` makes of both.

use std::time::Duration;

use serde::Serialize;

use super::failover::Failover;
use super::fast_failover::{FastFailover, KeyVersions};
use super::release::PatroniRelease;
use super::risk::{LinkRisk, MachineRisk};
use super::seen::Seen;
use super::server::{KeyLife, PgMember};
use super::settings::{FastFailoverSetting, PostgresSettings, RecoverySettings, SynchronousCommit};
use super::verdict::Verdict;
use super::writes::Writes;
use crate::config::Patronictl;

/// One PostgreSQL cluster as Patroni describes it. The fields are together because they are the
/// keys of its object in `/status.json`; those left out there help to judge a failover.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Scope {
    /// Patroni's `scope`, its name.
    pub scope: String,
    /// Patroni's `namespace`: `/service`.
    pub namespace: String,
    /// Where its keys are: `/service/orders`.
    pub path: String,
    /// Whether only keys are left of it: it has had neither a primary nor a member for
    /// an hour. It then does not decide the answer of its group.
    pub abandoned: bool,
    /// Whether a failover would work now.
    pub failover: Verdict,
    /// Whether the database accepts writes now.
    pub writes: Writes,
    /// How long a failover would take, and whether fast failover is armed.
    pub fast_failover: FastFailover,
    /// Whether the dynamic configuration enables fast failover.
    #[serde(skip)]
    pub fast_failover_setting: FastFailoverSetting,
    /// The versions of the keys on which it depends, if it is enabled.
    #[serde(skip)]
    pub key_versions: Option<KeyVersions>,
    /// The number of recent early releases, if it is enabled.
    #[serde(skip)]
    pub early_releases: usize,
    /// What follows if a machine fails, the primary's first; empty where that is not told.
    pub machines: Vec<MachineRisk>,
    /// The same for the lines between them, if the machines are three.
    pub lines: Vec<LinkRisk>,
    /// Whether Patroni's dynamic configuration is there, and cannot be read.
    #[serde(skip)]
    pub config_is_unreadable: bool,
    /// The server that holds the leader key.
    pub primary: Option<String>,
    /// The leader key, if somebody holds it.
    pub leader_key: Option<KeyLife>,
    /// The primary's timeline.
    pub timeline: Option<u64>,
    /// The position in the write-ahead log that the primary last reported.
    pub lsn: Option<u64>,
    /// The time since the `status` key was written.
    #[serde(skip)]
    pub lsn_age: Duration,
    /// Whether Patroni was told to do nothing by itself.
    pub paused: bool,
    /// Whether it follows another cluster.
    pub standby_cluster: bool,
    /// Whether its primary may go on without the store (`failsafe_mode`).
    pub failsafe_mode: bool,
    /// Who may be promoted then, in that mode.
    #[serde(skip)]
    pub failsafe_members: Vec<String>,
    /// Whether a commit waits for a standby.
    pub synchronous_mode: SyncMode,
    /// Whether it waits even while there is none.
    pub synchronous_mode_strict: bool,
    /// Whether Patroni counts votes by the `sync` key. It does even in a cluster that follows another one.
    #[serde(skip)]
    pub counts_quorum: bool,
    /// Who has every commit, if a commit waits.
    pub sync: Option<Sync>,
    /// The PostgreSQL settings in the dynamic configuration.
    #[serde(skip)]
    pub configured: PostgresSettings,
    /// The settings of the primary, as far as they are known.
    #[serde(skip)]
    pub settings: PostgresSettings,
    /// Patroni's settings for the return of a failed server.
    #[serde(skip)]
    pub recovery: RecoverySettings,
    /// The time since the dynamic configuration was written.
    #[serde(skip)]
    pub config_age: Duration,
    /// The path of Patroni's configuration on the servers, unless it is the default.
    #[serde(skip)]
    pub patroni_file: Option<String>,
    /// A replica that is further behind is not promoted, in bytes.
    pub maximum_lag_on_failover: u64,
    /// Whether that setting is negative. It is then 0 here.
    #[serde(skip)]
    pub maximum_lag_is_negative: bool,
    /// Whether Patroni itself refuses a replica of an older timeline.
    #[serde(skip)]
    pub check_timeline: bool,
    /// The life of the leader key, in seconds.
    pub ttl_s: u64,
    /// Patroni's `loop_wait`, in seconds.
    pub loop_wait_s: u64,
    /// A server that writes its key, which expires too soon by the Raft leader's clock (H19).
    #[serde(skip)]
    pub expires_too_soon: Option<String>,
    /// The server that held the leader key before.
    pub previous_primary: Option<String>,
    /// How long the primary has held it, in milliseconds, if that is known.
    pub primary_since_ms: Option<u64>,
    /// How often another server has taken over since this witness started.
    pub primary_changes: u64,
    /// Its last changes of primary, oldest first; `/history.json` has more.
    pub failovers: Vec<Failover>,
    /// A failover or switchover that was asked for.
    pub requested: Option<Requested>,
    /// How often the timeline has changed.
    pub history: Option<u64>,
    /// The database system identifier.
    pub system_identifier: Option<String>,
    /// Its members, by name.
    pub members: Vec<PgMember>,
    /// Members that are not shown, because there are too many.
    pub members_hidden: usize,
    /// PostgreSQL clusters that are not shown after this one, because there are too many.
    #[serde(skip)]
    pub scopes_hidden: usize,
}

/// Whether a commit waits for a standby.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SyncMode {
    /// It does not.
    #[default]
    Off,
    /// For named standbys.
    On,
    /// For a number out of several.
    Quorum,
}

/// Patroni's `sync` key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Sync {
    /// The primary that wrote it.
    pub leader: String,
    /// Who has every commit; in quorum mode, among whom it is.
    pub standbys: Vec<String>,
    /// Of those, how many must be seen in quorum mode.
    pub quorum: u64,
    /// The time since the key was written.
    #[serde(skip)]
    pub age: Duration,
}

/// Patroni's `failover` key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Requested {
    /// The server to demote.
    pub from: Option<String>,
    /// The server to promote.
    pub to: Option<String>,
    /// When; at once if not given.
    pub scheduled_at: Option<String>,
}

impl Scope {
    /// Whether this server holds the leader key.
    pub fn is_primary(&self, member: &PgMember) -> bool {
        self.primary.as_ref() == Some(&member.name)
    }

    /// The server that holds it, if that is a member.
    pub fn primary_member(&self) -> Option<&PgMember> {
        self.members.iter().find(|member| self.is_primary(member))
    }

    /// All other servers.
    pub fn replicas(&self) -> impl Iterator<Item = &PgMember> {
        self.members
            .iter()
            .filter(|member| !self.is_primary(member))
    }

    /// Those that could take over, as "b or c".
    pub fn candidates(&self) -> String {
        let ready = self.members.iter().filter(|member| member.candidacy.ready);
        ready
            .map(|member| member.name.as_str())
            .collect::<Vec<_>>()
            .join(" or ")
    }

    /// Returns `patronictl` for this cluster.
    pub fn patronictl(&self) -> Patronictl<'_> {
        Patronictl {
            file: self.patroni_file.as_deref(),
            scope: &self.scope,
        }
    }

    /// Returns Patroni's `loop_wait`.
    pub fn loop_wait(&self) -> Duration {
        Duration::from_secs(self.loop_wait_s.min(3600))
    }

    /// Returns the age at which the leader key is late.
    pub fn refresh_time(&self) -> Duration {
        self.loop_wait() * 3 / 2 + Duration::from_secs(1)
    }

    /// Returns the age at which the member key of a server with this release is late.
    pub fn renewal_time(&self, release: Option<PatroniRelease>) -> Duration {
        let skipped = release.filter(|it| it.may_skip_renewal());
        self.refresh_time() + skipped.map_or(Duration::ZERO, |_| self.loop_wait())
    }

    /// Returns the time that a failover may take: `ttl` and two `loop_wait`.
    pub fn failover_time(&self) -> Duration {
        Duration::from_secs(self.ttl_s.min(86_400)) + self.loop_wait() * 2
    }

    /// Returns `true` if each acknowledged commit has waited for this standby, as far as is known.
    pub fn has_every_commit(&self, standby: &PgMember) -> bool {
        standby.is_in_sync()
            && self.settings.synchronous_commit != SynchronousCommit::None
            && !standby.wal.sender.contradicts_sync_key
    }

    /// Whether commits wait even while there is no standby.
    pub fn is_strict(&self) -> bool {
        self.synchronous_mode_strict
            && self.synchronous_mode != SyncMode::Off
            && self.settings.synchronous_commit != SynchronousCommit::None
    }

    /// The `sync` key, if it counts (Patroni's `sync_mode_is_active`).
    pub fn sync_in_force(&self) -> Option<&Sync> {
        self.sync
            .as_ref()
            .filter(|_| self.synchronous_mode != SyncMode::Off)
    }

    /// Whether a server takes writes although another holds the leader key. Unknown: it did when it last
    /// wrote its key, and still accepts connections.
    pub fn is_second_primary(&self, member: &PgMember) -> Seen {
        // At the primary's address the probe reaches the primary.
        let is_alias = self
            .primary_member()
            .is_some_and(|it| it.has_address_of(member));
        let is_led_by_another = self.primary.is_some() && !self.is_primary(member) && !is_alias;
        let probe = member.probe_within(self.primary_since_ms.unwrap_or(u64::MAX));
        let Some(probe) = probe.filter(|_| is_led_by_another) else {
            return Seen::No;
        };
        let by_login = probe.in_recovery.map(|in_recovery| !in_recovery);
        let by_patroni = probe.rest_api.as_ref().map(|it| it.is_primary);
        match by_login.or(by_patroni) {
            Some(is_primary) => is_primary.into(),
            None if member.says_primary && member.stale && member.accepts_connections() => {
                Seen::Unknown
            }
            None => Seen::No,
        }
    }
}

impl Sync {
    /// Whether it names this server, as its leader or as a standby.
    pub fn names(&self, name: &str) -> bool {
        let mut named = self.standbys.iter().chain([&self.leader]);
        named.any(|named| named.eq_ignore_ascii_case(name))
    }
}

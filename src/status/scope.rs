//! One PostgreSQL cluster as this witness knows it: what Patroni wrote of it, what
//! the probes got, and what `judge` makes of both.

use std::time::Duration;

use serde::Serialize;

use super::failover::Failover;
use super::probe::ProbeOverview;
use super::risk::{LineRisk, MachineRisk};
use super::seen::Seen;
use super::verdict::Verdict;
use super::writes::Writes;
use crate::probe::rest_api::PatroniAnswer;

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
    /// Whether it accepts writes now.
    pub writes: Writes,
    /// What follows if a machine fails, the primary's first; empty where that is not told.
    pub machines: Vec<MachineRisk>,
    /// The same for the lines between them, if the machines are three.
    pub lines: Vec<LineRisk>,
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
    /// After how long the primary gives up a standby that it does not hear, by Patroni's dynamic
    /// configuration or PostgreSQL's default; zero: never.
    #[serde(skip)]
    pub wal_sender_timeout: Duration,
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

/// A key's life.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct KeyLife {
    /// How long ago it was written, in milliseconds.
    pub age_ms: u64,
    /// How long it still lives, in milliseconds.
    pub expires_in_ms: Option<u64>,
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

/// One PostgreSQL server. The fields are together because they are the keys of its object in
/// `/status.json`; those left out there help to judge whether it could take over.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct PgMember {
    /// Patroni's name of it.
    pub name: String,
    /// As `patronictl list` has it: `leader`, `standby_leader`, `sync_standby`,
    /// `quorum_standby` or `replica`.
    pub role: &'static str,
    /// The role that it reports, if another.
    pub says: Option<String>,
    /// As `patronictl list` has it: `running`, `streaming`, `stopped` ...
    pub state: String,
    /// The host of its `conn_url`.
    pub host: Option<String>,
    /// The port of its `conn_url`.
    pub port: Option<u16>,
    /// Its timeline.
    pub timeline: Option<u64>,
    /// Its position in the write-ahead log.
    pub lsn: Option<u64>,
    /// The receive lag of a standby in bytes: WAL that the primary had reported before the standby
    /// reported `lsn`.
    pub lag_bytes: Option<u64>,
    /// The receive lag in milliseconds: the age of the oldest such WAL.
    pub lag_ms: Option<u64>,
    /// The position up to which a standby has replayed the WAL.
    pub replay_lsn: Option<u64>,
    /// The replay lag in bytes, including the receive lag.
    pub replay_lag_bytes: Option<u64>,
    /// The replay lag in milliseconds.
    pub replay_lag_ms: Option<u64>,
    /// The time since its Patroni last wrote to the DCS, in milliseconds; also after its key is gone.
    pub last_seen_ms: u64,
    /// Its own key.
    pub key: KeyLife,
    /// Whether it is late to refresh its key.
    pub stale: bool,
    /// Whether its key is gone: it expired, or was deleted. `key` then counts from
    /// that moment.
    pub gone: bool,
    /// How far its wall clock is ahead of this witness's, in milliseconds.
    pub clock_ahead_ms: Option<i64>,
    /// Patroni's version.
    pub patroni: Option<String>,
    /// Whether PostgreSQL has to be restarted for its settings.
    pub pending_restart: bool,
    /// Whether it is never to be promoted.
    pub nofailover: bool,
    /// Its zone, by its tags.
    pub zone: Option<String>,
    /// Whether it could take over now.
    pub candidacy: Candidacy,
    /// The last probe of its PostgreSQL.
    pub probe: Option<ProbeOverview>,
    /// Whether what it wrote can be read.
    #[serde(skip)]
    pub readable: bool,
    /// What it writes as `state`, replication apart.
    #[serde(skip)]
    pub raw_state: String,
    /// The host of its `api_url`.
    #[serde(skip)]
    pub api_host: Option<String>,
    /// Whether it last wrote that it is a primary.
    #[serde(skip)]
    pub says_primary: bool,
    /// Whether it gets the write-ahead log, if its Patroni tells that.
    #[serde(skip)]
    pub replicates: Option<bool>,
    /// For how long it has not, in milliseconds.
    #[serde(skip)]
    pub unreplicated_ms: Option<u64>,
    /// Of replicas that are equally far, the one with the highest is promoted.
    #[serde(skip)]
    pub failover_priority: i64,
    /// Whether it is never to be a synchronous standby.
    #[serde(skip)]
    pub nosync: bool,
}

/// Whether a server could take over now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Candidacy {
    /// Whether it could.
    pub ready: bool,
    /// What speaks against it, for a replica that could not.
    pub why: Option<String>,
    /// Whether it cannot be told from here. It is not `ready` then.
    pub unknown: bool,
    /// Whether Patroni would promote a server, even one that lacks commits.
    #[serde(skip)]
    pub is_promoted: bool,
    /// What makes it ready, where that is known.
    #[serde(skip)]
    pub advice: Option<String>,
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

    /// Whether commits wait even while there is no standby.
    pub fn is_strict(&self) -> bool {
        self.synchronous_mode_strict && self.synchronous_mode != SyncMode::Off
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
        let is_led_by_another = self.primary.is_some() && !self.is_primary(member);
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

impl PgMember {
    /// Whether its key says that PostgreSQL runs.
    pub fn is_running(&self) -> bool {
        matches!(self.raw_state.as_str(), "running" | "streaming")
    }

    /// Whether the probe found it accepting connections.
    pub fn is_healthy(&self) -> bool {
        self.probe.as_ref().is_some_and(|it| it.health == "healthy")
    }

    /// Whether commits wait for it.
    pub fn is_in_sync(&self) -> bool {
        matches!(self.role, "sync_standby" | "quorum_standby")
    }

    /// Whether Patroni could make it a synchronous standby.
    pub fn could_be_in_sync(&self) -> bool {
        self.is_running() && !self.stale && !self.nosync
    }

    /// Its last probe, unless that is old, or older than so many milliseconds.
    fn probe_within(&self, ms: u64) -> Option<&ProbeOverview> {
        let probe = self.probe.as_ref().filter(|probe| !probe.stale);
        probe.filter(|probe| probe.age_ms.unwrap_or(0) < ms)
    }

    /// Its last probe, if it has accepted no connection several times in a row.
    pub fn failed_probe(&self) -> Option<&ProbeOverview> {
        self.probe_within(u64::MAX)
            .filter(|probe| probe.health == "unhealthy")
    }

    /// Whether its PostgreSQL accepted the last probe.
    pub fn accepts_connections(&self) -> bool {
        self.probe_within(u64::MAX)
            .is_some_and(|probe| probe.health == "healthy")
    }

    /// What its Patroni has said within so many milliseconds.
    pub fn patroni_within(&self, ms: u64) -> Option<&PatroniAnswer> {
        self.probe_within(ms)?.rest_api.as_deref()
    }

    /// What its Patroni has said lately.
    pub fn rest_api(&self) -> Option<&PatroniAnswer> {
        self.patroni_within(u64::MAX)
    }

    /// Whether its Patroni says that it cannot use the watchdog that it requires.
    pub fn watchdog_failed(&self) -> bool {
        self.rest_api().is_some_and(|told| told.watchdog_failed)
    }
}

/// Whether a key that is refreshed in every loop should have been by now.
pub fn is_late(scope: &Scope, age: Duration) -> bool {
    let usual = Duration::from_secs(scope.loop_wait_s.min(3600));
    age > usual + usual / 2 + Duration::from_secs(1)
}

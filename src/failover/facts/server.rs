//! One PostgreSQL server: its member key, its last probe, and the measurements of its replication.

use std::time::Duration;

use super::{Probe, Scope, Symptom, WriteChecks};
use crate::config::Commands;
use crate::failover::{Faults, Replication};
use crate::patroni::servers::PostgresServer;
use crate::patroni::settings::PostgresSettings;
use crate::patroni::{self, Member, Name, ReportedRole, State};
use crate::probe::Health;
use crate::probe::rest_api::PatroniAnswer;
use crate::probe::write_check::WriteState;
use crate::util::codes::codes;
use crate::util::format::ms;

codes! {
    /// The role of a server according to the leader key and the `sync` key, as in `patronictl list`.
    #[derive(Default)]
    pub enum Role {
        /// The holder of the leader key.
        Leader = "leader",
        /// The holder of the leader key in a standby cluster.
        StandbyLeader = "standby_leader",
        /// A standby that the `sync` key names.
        SyncStandby = "sync_standby",
        /// A standby that the `sync` key names in quorum mode.
        QuorumStandby = "quorum_standby",
        /// Any other server.
        #[default]
        Replica = "replica",
    }
}

/// A series of reports that PostgreSQL is down, which has lasted until now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DownReports {
    /// The time since the first report.
    pub first_age_ms: u64,
    /// The time since the last one was replaced, or zero.
    pub last_age_ms: u64,
}

/// The facts about one PostgreSQL server.
#[derive(Debug, Clone, Default)]
pub struct Server {
    /// Patroni's name of the server.
    pub name: Name,
    /// The server's role according to the other keys.
    pub role: Role,
    /// The server's member key. If that no longer exists, `age_ms` counts from its removal.
    pub key: Member,
    /// Whether the renewal of the member key is overdue.
    pub stale: bool,
    /// Whether the member key has expired or was deleted.
    pub gone: bool,
    /// The time since its Patroni last wrote to the DCS, also after the key has expired.
    pub last_seen_ms: u64,
    /// The time for which it has reported that it does not stream.
    pub unreplicated_ms: Option<u64>,
    /// The recent reports of its Patroni that PostgreSQL is down.
    pub down_reports: Option<DownReports>,
    /// The last probe of its PostgreSQL and its REST API.
    pub probe: Option<Probe>,
    /// The results of the write check; empty if no member runs it.
    pub write_checks: WriteChecks,
    /// The server's settings, as far as they are known.
    pub settings: PostgresSettings,
    /// Whether the probe's login has read them. Otherwise they are those of the dynamic configuration.
    pub are_settings_probed: bool,
    /// The measurements of a standby's replication.
    pub wal: Replication,
    /// Whether a server of its Raft group uses Patroni's own Raft, and so may lack pg-witness.
    pub has_own_raft: bool,
    /// Whether `pg-witness maintain` keeps its Patroni stopped.
    pub is_maintained: bool,
    /// The durations of its faults.
    pub faults: Faults,
    /// The symptoms that this member has observed, or the one on the server's own host.
    pub symptoms: Vec<Symptom>,
}

impl Server {
    pub(super) fn new(scope: &Scope, name: Name, key: Member) -> Self {
        let is_leader = scope.primary() == Some(&name);
        Self {
            role: scope.role_of(&name),
            stale: key.age_ms > ms(scope.config.renewal_time(key.release)),
            last_seen_ms: key.age_ms,
            settings: scope.config.postgresql.clone(),
            wal: Replication {
                replay_lsn: key.replay_lsn.filter(|_| !is_leader),
                ..Replication::default()
            },
            name,
            key,
            ..Self::default()
        }
    }

    /// Returns a server whose key was removed `age` ago, and last had the content `last`.
    pub fn without_key(scope: &Scope, last: &PostgresServer, age: Duration) -> Self {
        let (host, port) = patroni::host_and_port(last.conn_url.as_deref().unwrap_or_default());
        Self {
            name: last.name.clone().into(),
            key: Member {
                age_ms: ms(age),
                role: last.role,
                host,
                port,
                api_host: last.api_url.as_deref().and_then(patroni::api_host),
                ..Member::default()
            },
            stale: true,
            gone: true,
            last_seen_ms: ms(age),
            settings: scope.config.postgresql.clone(),
            ..Self::default()
        }
    }

    /// Returns the state as `patronictl list` shows it: that of the replication, if there is one.
    pub fn state(&self) -> &State {
        let replication = self.key.replication_state.as_ref();
        let replication = replication.filter(|_| self.role != Role::Leader);
        replication.unwrap_or(&self.key.state)
    }

    /// Returns the role that the server reports, if it contradicts [`Self::role`].
    pub fn conflicting_role(&self) -> Option<&Name> {
        use ReportedRole::{Demoted, Other, Primary, Promoted, Replica, StandbyLeader};
        let agrees = match self.role {
            Role::Leader => matches!(self.key.role, Primary | Promoted),
            Role::StandbyLeader => self.key.role == StandbyLeader,
            _ => matches!(self.key.role, Replica | Demoted | Other),
        };
        self.key.role_text.as_ref().filter(|_| !agrees)
    }

    /// Whether its key says that PostgreSQL runs.
    pub fn is_running(&self) -> bool {
        matches!(self.key.state, State::Running | State::Streaming)
    }

    /// Whether the probe found it accepting connections.
    pub fn is_healthy(&self) -> bool {
        self.probe
            .as_ref()
            .is_some_and(|it| it.health == Health::Healthy)
    }

    /// Returns the advice for finding the cause of this server's fault, as a clause.
    pub fn read_errors(&self) -> String {
        let name = &self.name;
        match self.has_own_raft {
            true => format!("read the errors in the logs of Patroni and PostgreSQL on {name}"),
            false => format!(
                "run {} on {name}, which quotes its errors",
                Commands::status_of_the_package()
            ),
        }
    }

    /// Returns `advice`, which would start its Patroni, unless a maintenance keeps that stopped.
    pub fn unless_maintained(&self, advice: String) -> String {
        let name = &self.name;
        match self.is_maintained {
            true => format!("Wait for the maintenance of {name}, which starts its Patroni again"),
            false => advice,
        }
    }

    /// Returns `true` if the server has this symptom.
    pub fn has(&self, symptom: Symptom) -> bool {
        self.symptoms.contains(&symptom)
    }

    /// Returns `true` if an application would find no free connection slot.
    pub fn is_full(&self) -> bool {
        self.has(Symptom::ConnectionsExhausted)
            || self.write_checks.state() == Some(WriteState::ConnectionsExhausted)
    }

    /// Whether commits wait for it.
    pub fn is_in_sync(&self) -> bool {
        matches!(self.role, Role::SyncStandby | Role::QuorumStandby)
    }

    /// Whether Patroni could make it a synchronous standby.
    pub fn could_be_in_sync(&self) -> bool {
        self.is_running() && !self.stale && !self.key.nosync
    }

    /// Returns `true` if it runs in recovery, or Patroni still waits for its promotion.
    pub fn awaits_promotion(&self) -> bool {
        self.is_running() && !self.key.role.is_promoted()
    }

    /// Returns `true` if both servers are at the same address.
    pub fn has_address_of(&self, other: &Self) -> bool {
        let (a, b) = (&self.key, &other.key);
        a.host.is_some() && (&a.host, a.port, &a.api_host) == (&b.host, b.port, &b.api_host)
    }

    /// Returns the time since its key was written.
    pub fn key_age(&self) -> Duration {
        Duration::from_millis(self.key.age_ms)
    }

    /// Returns the age of its last probe, in milliseconds.
    pub fn probe_age_ms(&self) -> u64 {
        self.probe.as_ref().and_then(|it| it.age_ms).unwrap_or(0)
    }

    /// Returns the reason why [`Self::rest_api`] has no response.
    pub fn rest_api_failure(&self) -> String {
        let probe = self.probe_within(u64::MAX);
        let why = probe.and_then(|probe| probe.rest_api_failure.as_deref());
        format!("Patroni's REST API: {}", why.unwrap_or("not asked"))
    }

    /// Returns the last probe, unless it is stale or at least `ms` milliseconds old.
    pub fn probe_within(&self, ms: u64) -> Option<&Probe> {
        let probe = self.probe.as_ref().filter(|probe| !probe.stale);
        probe.filter(|probe| probe.age_ms.unwrap_or(0) < ms)
    }

    /// Returns the last probe, if several in a row have failed.
    pub fn failed_probe(&self) -> Option<&Probe> {
        self.probe_within(u64::MAX)
            .filter(|probe| probe.health == Health::Unhealthy)
    }

    /// Returns `true` if the last probe is evidence of the server's state.
    pub fn is_probed(&self) -> bool {
        self.probe_within(u64::MAX)
            .is_some_and(|it| it.has_result() && !it.has_never_worked)
    }

    /// Returns `true` if its PostgreSQL accepted the last probe, or only lacked a connection slot for it.
    pub fn responds(&self) -> bool {
        self.accepts_connections() || self.probe_within(u64::MAX).is_some_and(Probe::is_full)
    }

    /// Whether its PostgreSQL accepted the last probe.
    pub fn accepts_connections(&self) -> bool {
        self.probe_within(u64::MAX)
            .is_some_and(|probe| probe.health == Health::Healthy)
    }

    /// Returns the last response of the REST API, if it is less than `ms` milliseconds old.
    pub fn patroni_within(&self, ms: u64) -> Option<&PatroniAnswer> {
        self.probe_within(ms)?.rest_api.as_deref()
    }

    /// Returns the last response of the REST API, unless it is stale.
    pub fn rest_api(&self) -> Option<&PatroniAnswer> {
        self.patroni_within(u64::MAX)
    }

    /// Whether its Patroni says that it cannot use the watchdog that it requires.
    pub fn watchdog_failed(&self) -> bool {
        self.rest_api().is_some_and(|told| told.watchdog_failed)
    }
}

//! Patroni's dynamic configuration, with the values that the deciding release applies.

use std::time::Duration;

use super::MemberKey;
use super::release::{PatroniRelease, has};
use super::settings::catch_up::CatchUpRuns;
use super::settings::values::{integer, is_on, truth};
use super::settings::{
    DisposableSlots, FastFailoverSetting, PRIMARY_PARAMETERS, PostgresSettings, RecoverySettings,
    StallTimeout, Timers, pre_promote,
};
use crate::util::codes::codes;
use crate::util::json::Object;

const RACE_BACKOFF: &str = "primary_race_backoff";

codes! {
    /// The value of `synchronous_mode`.
    #[derive(Default)]
    pub enum SyncMode {
        /// Commits do not wait for a standby.
        #[default]
        Off = "off",
        /// Commits wait for named standbys.
        On = "on",
        /// Commits wait for a number of standbys out of several.
        Quorum = "quorum",
    }
}

/// The settings that affect a failover, with Patroni's defaults for those that are absent.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// Whether the key exists and cannot be read.
    pub is_unreadable: bool,
    /// The time since the key was written.
    pub age: Duration,
    /// `pause`.
    pub paused: bool,
    /// Whether the cluster follows another cluster.
    pub standby_cluster: bool,
    /// Whether the cluster streams from that one, and does not only read an archive.
    pub streams_from_source: bool,
    /// `failsafe_mode`.
    pub failsafe_mode: bool,
    /// `synchronous_mode`, which has no effect in a standby cluster.
    pub synchronous_mode: SyncMode,
    /// `synchronous_mode_strict`.
    pub synchronous_mode_strict: bool,
    /// Whether Patroni counts votes by the `sync` key. It does even in a standby cluster.
    pub counts_quorum: bool,
    /// `maximum_lag_on_failover`, in bytes.
    pub maximum_lag_on_failover: u64,
    /// Whether `maximum_lag_on_failover` is negative, which is stored as 0.
    pub maximum_lag_is_negative: bool,
    /// `check_timeline`.
    pub check_timeline: bool,
    /// The lifetime of the leader key.
    pub ttl_s: u64,
    /// The interval between two of Patroni's cycles.
    pub loop_wait_s: u64,
    /// `primary_race_backoff`, by which a standby may postpone the leader race.
    pub race_backoff: Duration,
    /// A setting that is present, and that Patroni 4.1 ignores. It is assumed to apply.
    pub later_setting: Option<&'static str>,
    /// Whether `pre_promote` ends the readers that would delay a promotion.
    pub ends_readers: bool,
    /// The record of the catch-up script, if `new-cluster` has written the cluster.
    pub catch_up: Option<CatchUpRuns>,
    /// The PostgreSQL settings.
    pub postgresql: PostgresSettings,
    /// The settings for the return of a failed server.
    pub recovery: RecoverySettings,
    /// The section `pg_witness`.
    pub fast_failover: FastFailoverSetting,
    /// `pg_witness.stall_timeout`.
    pub stall_timeout: StallTimeout,
    /// `pg_witness_slots.disposable`.
    pub disposable_slots: DisposableSlots,
}

impl Config {
    /// Reads the key's `value`. `release` is called only for a setting whose meaning depends on it.
    pub fn read(
        value: Option<&str>,
        age: Duration,
        release: impl Fn() -> Option<PatroniRelease>,
    ) -> Self {
        let config = value.and_then(Object::parse);
        let is_unreadable = config.is_none() && value.is_some();
        let config = &config.unwrap_or_default();
        let (mode, timers) = (
            sync_mode(config, &release),
            Timers::applied(config, &release),
        );
        let lag_max = integer(config, &["maximum_lag_on_failover"]);
        let standby_cluster = is_standby(config);
        let backoff_s = integer(config, &[RACE_BACKOFF])
            .unwrap_or(0)
            .clamp(0, 86_400);
        let postgresql = config.object("postgresql").unwrap_or_default();
        let later = [
            (RACE_BACKOFF, backoff_s > 0),
            (
                PRIMARY_PARAMETERS,
                postgresql.object(PRIMARY_PARAMETERS).is_some(),
            ),
        ];
        Self {
            race_backoff: Duration::from_secs(backoff_s.unsigned_abs()),
            later_setting: later.into_iter().find(|it| it.1).map(|it| it.0),
            is_unreadable,
            age,
            paused: is_on(config, "pause"),
            standby_cluster,
            streams_from_source: truth(config, &["standby_cluster", "host"]) == Some(true),
            failsafe_mode: is_on(config, "failsafe_mode"),
            synchronous_mode: if standby_cluster { SyncMode::Off } else { mode },
            synchronous_mode_strict: is_on(config, "synchronous_mode_strict"),
            counts_quorum: mode == SyncMode::Quorum,
            maximum_lag_on_failover: lag_max.map_or(1 << 20, |lag| lag.try_into().unwrap_or(0)),
            maximum_lag_is_negative: lag_max.is_some_and(i64::is_negative),
            check_timeline: is_on(config, "check_timeline"),
            ttl_s: timers.ttl_s,
            loop_wait_s: timers.loop_wait_s,
            ends_readers: pre_promote::ends_readers(&postgresql),
            catch_up: CatchUpRuns::read(config, &postgresql),
            postgresql: PostgresSettings::read(config),
            recovery: RecoverySettings::read(config),
            fast_failover: FastFailoverSetting::read(config),
            stall_timeout: StallTimeout::read(config),
            disposable_slots: DisposableSlots::read(config),
        }
    }

    /// Returns `ttl`.
    pub fn ttl(&self) -> Duration {
        Duration::from_secs(self.ttl_s.min(86_400))
    }

    /// Returns Patroni's `loop_wait`.
    pub fn loop_wait(&self) -> Duration {
        Duration::from_secs(self.loop_wait_s.min(3600))
    }

    /// Returns the age at which the leader key is late.
    pub fn refresh_time(&self) -> Duration {
        self.loop_wait() * 3 / 2 + Duration::from_secs(1)
    }

    /// Returns the longest time between two of Patroni's attempts to start PostgreSQL.
    pub fn start_cycle_time(&self) -> Duration {
        self.loop_wait() * 4 + Duration::from_secs(2)
    }

    /// Returns the age at which the member key of a server with this release is late.
    pub fn renewal_time(&self, release: Option<PatroniRelease>) -> Duration {
        let skipped = release.filter(|it| it.may_skip_renewal());
        self.refresh_time() + skipped.map_or(Duration::ZERO, |_| self.loop_wait())
    }

    /// Returns the time that a failover may take: `ttl`, two `loop_wait` and `primary_race_backoff`.
    pub fn failover_time(&self) -> Duration {
        self.ttl() + self.loop_wait() * 2 + self.race_backoff
    }
}

/// Returns `true` if the `sync` key restricts the automatic promotion of `member`. `config` is the
/// value of the dynamic configuration.
pub fn is_bound_by_sync(config: &str, member: &MemberKey<'_>) -> bool {
    let config = &Object::parse(config).unwrap_or_default();
    let mode = sync_mode(config, || member.release());
    mode != SyncMode::Off && !is_standby(config) && !is_on(config, "pause")
}

/// Returns `true` if the value of the dynamic configuration pauses Patroni.
pub fn is_paused(config: &str) -> bool {
    Object::parse(config).is_some_and(|config| is_on(&config, "pause"))
}

/// Implements Patroni's `is_standby_cluster`.
fn is_standby(config: &Object<'_>) -> bool {
    let section = config.object("standby_cluster").unwrap_or_default();
    let mut keys = ["host", "port", "restore_command"].into_iter();
    keys.any(|key| truth(&section, &[key]) == Some(true))
}

/// `release` is needed only for quorum mode, which older releases read as "off".
fn sync_mode(config: &Object<'_>, release: impl Fn() -> Option<PatroniRelease>) -> SyncMode {
    let mode = config.get::<String>(&["synchronous_mode"]);
    if mode.is_some_and(|it| it.eq_ignore_ascii_case("quorum"))
        && has(release(), PatroniRelease::QUORUM_MODE)
    {
        SyncMode::Quorum
    } else if is_on(config, "synchronous_mode") {
        SyncMode::On
    } else {
        SyncMode::Off
    }
}

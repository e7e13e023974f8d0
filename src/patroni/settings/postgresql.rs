//! The PostgreSQL settings that affect a failover, as Patroni's dynamic configuration or a server
//! reports them.

use std::time::Duration;

use super::values::{is_on, megabytes, milliseconds};
use crate::util::format::shown;
use crate::util::json::Object;
use crate::util::limits::STATUS_MEMBERS_MAX;

/// PostgreSQL's default of `wal_sender_timeout`.
const WAL_SENDER_TIMEOUT: Duration = Duration::from_secs(60);

/// PostgreSQL's default of `max_wal_size`, and Patroni's of `wal_keep_size`.
const MAX_WAL_MB: i32 = 1024;
const WAL_KEEP_MB: i32 = 128;

/// The default size of a WAL segment, which Patroni assumes when it converts `wal_keep_segments`.
const SEGMENT_MB: i32 = 16;

/// The section whose parameters apply to the primary alone, and so to a standby after its promotion.
pub(in crate::patroni) const PRIMARY_PARAMETERS: &str = "parameters_primary";

const READ_ONLY: &str = "default_transaction_read_only";

/// The settings, with PostgreSQL's defaults for those that are absent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PostgresSettings {
    /// The time after which the primary disconnects a silent standby; zero means never.
    pub wal_sender_timeout: Duration,
    /// `synchronous_commit`.
    pub synchronous_commit: SynchronousCommit,
    /// `synchronous_standby_names`, unless it is empty. Patroni overrides it in synchronous mode.
    pub standby_names: Option<StandbyNames>,
    /// `recovery_min_apply_delay`.
    pub apply_delay: Duration,
    /// `default_transaction_read_only`.
    pub is_read_only: bool,
    /// `true` if `default_transaction_isolation` is `serializable`.
    pub is_serializable: bool,
    /// `max_slot_wal_keep_size`, if it is a limit.
    pub slot_limit_mb: Option<i32>,
    /// `true` if `reserved_connections` is positive.
    pub reserves_connections: bool,
    /// `wal_keep_size`.
    pub wal_keep_mb: i32,
    /// `max_wal_size`, if it is known. A server's own file often has it.
    pub max_wal_mb: Option<i32>,
    /// `shared_buffers`, if it is given as a number of pages, as the probe reads it.
    pub buffers_mb: Option<u64>,
}

/// The event on a synchronous standby for which a commit waits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SynchronousCommit {
    /// `off` or `local`: the commit does not wait.
    None,
    /// `on` or `remote_write`: the standby has received the commit.
    #[default]
    Receipt,
    /// `remote_apply`: the standby has replayed the commit.
    Replay,
}

/// A parsed value of `synchronous_standby_names`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandbyNames {
    /// The number of standbys for which a commit waits.
    count: usize,
    names: Vec<String>,
}

const PAGES_PER_MB: u64 = 128;

impl PostgresSettings {
    /// Reads the settings from the dynamic configuration.
    pub(in crate::patroni) fn read(config: &Object<'_>) -> Self {
        let postgresql = config.object("postgresql").unwrap_or_default();
        let section = |name| postgresql.object(name).unwrap_or_default();
        let defaults = Self {
            wal_sender_timeout: WAL_SENDER_TIMEOUT,
            wal_keep_mb: WAL_KEEP_MB,
            ..Self::default()
        };
        let settings = defaults.overridden_by(&section("parameters"));
        let settings = settings.overridden_by(&section(PRIMARY_PARAMETERS));
        settings.overridden_by(&section("recovery_conf"))
    }

    /// Returns the amount of WAL that a rewind can need: `max_wal_size`, or its default.
    pub fn rewind_wal_mb(&self) -> i32 {
        self.max_wal_mb.unwrap_or(MAX_WAL_MB)
    }

    /// Returns these settings, with the values of those that `parameters` has.
    pub fn overridden_by(&self, parameters: &Object<'_>) -> Self {
        let time = |name| milliseconds(parameters, &[name]);
        let text = |name| text(parameters, name);
        let size = |name| megabytes(parameters, &[name]);
        let segments = || Some(size("wal_keep_segments")?.saturating_mul(SEGMENT_MB));
        Self {
            slot_limit_mb: size("max_slot_wal_keep_size")
                .or(self.slot_limit_mb)
                .filter(|it| *it >= 0),
            reserves_connections: text("reserved_connections")
                .map_or(self.reserves_connections, |it| it != "0"),
            wal_keep_mb: size("wal_keep_size")
                .or_else(segments)
                .unwrap_or(self.wal_keep_mb),
            max_wal_mb: size("max_wal_size").or(self.max_wal_mb),
            buffers_mb: text("shared_buffers").map_or(self.buffers_mb, |it| {
                Some(it.parse::<u64>().ok()? / PAGES_PER_MB)
            }),
            wal_sender_timeout: time("wal_sender_timeout").unwrap_or(self.wal_sender_timeout),
            synchronous_commit: text("synchronous_commit")
                .map_or(self.synchronous_commit, |it| SynchronousCommit::parse(&it)),
            standby_names: text("synchronous_standby_names")
                .map_or_else(|| self.standby_names.clone(), |it| StandbyNames::parse(&it)),
            apply_delay: time("recovery_min_apply_delay").unwrap_or(self.apply_delay),
            is_serializable: text("default_transaction_isolation")
                .map_or(self.is_serializable, |it| {
                    it.eq_ignore_ascii_case("serializable")
                }),
            is_read_only: text(READ_ONLY)
                .map_or(self.is_read_only, |_| is_on(parameters, READ_ONLY)),
        }
    }
}

/// Returns a value as text. YAML turns an unquoted `off` into `false`.
fn text(parameters: &Object<'_>, name: &str) -> Option<String> {
    let text = parameters.get::<String>(&[name]);
    let text = text.or_else(|| Some(parameters.get::<bool>(&[name])?.to_string()));
    text.or_else(|| Some(parameters.get::<u64>(&[name])?.to_string()))
}

impl SynchronousCommit {
    fn parse(text: &str) -> Self {
        match text.to_lowercase().as_str() {
            "off" | "local" | "false" | "no" | "0" => Self::None,
            "remote_apply" => Self::Replay,
            _ => Self::Receipt,
        }
    }
}

impl StandbyNames {
    /// Parses `a, b`, `2 (a, b)`, `FIRST 2 (a, b)` or `ANY 2 (a, b)`.
    fn parse(text: &str) -> Option<Self> {
        let (count, list) = match text.split_once('(') {
            Some((method, list)) if !method.contains('"') => {
                let count = method.trim_matches(|c: char| !c.is_ascii_digit());
                (count.parse().unwrap_or(1), list)
            }
            _ => (1, text),
        };
        let names = list.trim_end().trim_end_matches(')').split(',');
        let names = names.map(|name| shown(name.trim().trim_matches('"')));
        let names = names.filter(|name| !name.is_empty());
        let names: Vec<String> = names.take(STATUS_MEMBERS_MAX).collect();
        (!names.is_empty()).then_some(Self { count, names })
    }

    /// Returns `true` if commits complete while exactly these standbys are connected.
    pub fn are_met_by<'a>(&self, standbys: impl Iterator<Item = &'a str>) -> bool {
        let is_named = |standby: &&str| {
            let mut names = self.names.iter();
            names.any(|name| name == "*" || name.eq_ignore_ascii_case(standby))
        };
        standbys.filter(is_named).count() >= self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(postgresql: &str) -> PostgresSettings {
        let config = format!(r#"{{"postgresql": {postgresql}}}"#);
        PostgresSettings::read(&Object::parse(&config).unwrap())
    }

    #[test]
    fn synchronous_commit_is_read_in_each_form_that_yaml_gives_it() {
        for (value, expected) in [
            ("false", SynchronousCommit::None),
            (r#""OFF""#, SynchronousCommit::None),
            (r#""local""#, SynchronousCommit::None),
            ("0", SynchronousCommit::None),
            ("true", SynchronousCommit::Receipt),
            (r#""remote_write""#, SynchronousCommit::Receipt),
            ("null", SynchronousCommit::Receipt),
            (r#""remote_apply""#, SynchronousCommit::Replay),
        ] {
            let json = format!(r#"{{"parameters": {{"synchronous_commit": {value}}}}}"#);
            assert_eq!(read(&json).synchronous_commit, expected, "{value}");
        }
    }

    #[test]
    fn standby_names_are_met_by_enough_of_the_named_standbys() {
        for (names, standbys, is_met) in [
            ("*", "", false),
            ("*", "c", true),
            ("a, B", "b", true),
            ("a, b", "c", false),
            (r#""pg-1""#, "pg-1", true),
            ("ANY 2 (a, b, c)", "a", false),
            ("any 2(a, b, c)", "a c", true),
            ("FIRST 1 (*)", "x", true),
            ("2 (*)", "x", false),
        ] {
            let parsed = StandbyNames::parse(names).unwrap();
            let found = parsed.are_met_by(standbys.split_whitespace());
            assert_eq!(found, is_met, "{names} with {standbys}");
        }
        assert_eq!(["", " ", "()"].map(StandbyNames::parse), [None, None, None]);
    }

    #[test]
    fn apply_delay_is_read_from_either_section() {
        for section in ["recovery_conf", "parameters"] {
            let json = format!(r#"{{"{section}": {{"recovery_min_apply_delay": "5min"}}}}"#);
            assert_eq!(read(&json).apply_delay, Duration::from_secs(300));
        }
    }
}

//! The key in which each Patroni reports the state of its server.

use std::fmt;

use super::release::{PatroniRelease, has};
use super::settings::values::{integer, truth};
use super::{Name, StoreRow, conn_url};
use crate::util::format::ms;
use crate::util::json::Object;
use crate::util::limits::{CONN_URL_BYTES_MAX, ZONE_BYTES_MAX};

/// The role that a Patroni reports for its server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReportedRole {
    /// `primary`, or `master` in older releases.
    Primary,
    /// The promotion has been started, and has not completed.
    Promoted,
    /// The leader of a standby cluster.
    StandbyLeader,
    /// A standby.
    Replica,
    /// A primary that Patroni has stopped in order to give up the leader key.
    Demoted,
    /// Any other role, as while the server is being cloned.
    #[default]
    Other,
}

/// The state that a Patroni reports for its PostgreSQL, or for its replication.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are Patroni's own words")]
pub enum State {
    #[default]
    Unreported,
    Running,
    Streaming,
    Starting,
    Restarting,
    Stopping,
    Stopped,
    Crashed,
    CreatingReplica,
    StartFailed,
    RestartFailed,
    StopFailed,
    Other(Name),
}

impl State {
    const WORDS: [(&str, Self); 12] = [
        ("", Self::Unreported),
        ("running", Self::Running),
        ("streaming", Self::Streaming),
        ("starting", Self::Starting),
        ("restarting", Self::Restarting),
        ("stopping", Self::Stopping),
        ("stopped", Self::Stopped),
        ("crashed", Self::Crashed),
        ("creating replica", Self::CreatingReplica),
        ("start failed", Self::StartFailed),
        ("restart failed", Self::RestartFailed),
        ("stop failed", Self::StopFailed),
    ];

    /// Returns the state as Patroni has reported it, for JSON and tables.
    pub fn shown(&self) -> String {
        match self {
            Self::Other(text) => text.shown(),
            known => known.to_string(),
        }
    }

    fn parse(text: String) -> Self {
        let known = Self::WORDS.into_iter().find(|(word, _)| *word == text);
        known.map_or_else(|| Self::Other(text.into()), |(_, state)| state)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self::Other(text) = self {
            return text.fmt(f);
        }
        let known = Self::WORDS.into_iter().find(|(_, state)| state == self);
        f.write_str(known.map_or("", |(word, _)| word))
    }
}

/// The value of a member key. Each field is parsed when it is requested.
#[derive(Debug, Default)]
pub struct MemberKey<'a>(Object<'a>);

impl<'a> MemberKey<'a> {
    /// Returns a key without fields if `value` is malformed.
    pub fn parse(value: &'a str) -> Self {
        Self(Object::parse(value).unwrap_or_default())
    }

    fn text(&self, field: &str) -> Option<String> {
        self.0.get(&[field])
    }

    fn url(&self, field: &str) -> Option<String> {
        self.text(field).filter(|it| it.len() <= CONN_URL_BYTES_MAX)
    }

    /// Returns PostgreSQL's URL, which may contain a password.
    pub fn conn_url(&self) -> Option<String> {
        self.url("conn_url")
    }

    /// Returns the URL of Patroni's REST API.
    pub fn api_url(&self) -> Option<String> {
        self.url("api_url")
    }

    /// Returns the server's role.
    pub fn role(&self) -> ReportedRole {
        match self.text("role").as_deref() {
            Some("master" | "primary") => ReportedRole::Primary,
            Some("promoted") => ReportedRole::Promoted,
            Some("standby_leader") => ReportedRole::StandbyLeader,
            Some("demoted") => ReportedRole::Demoted,
            Some("replica") => ReportedRole::Replica,
            _ => ReportedRole::Other,
        }
    }

    /// Returns the release of Patroni that wrote the key.
    pub fn release(&self) -> Option<PatroniRelease> {
        PatroniRelease::parse(&self.text("version")?)
    }

    /// Returns the server's timeline.
    pub fn timeline(&self) -> Option<u64> {
        self.0.get(&["timeline"])
    }

    /// Returns the WAL position: written on a primary, received on a standby.
    pub fn lsn(&self) -> Option<u64> {
        self.0.get(&["xlog_location"])
    }

    /// Returns the tag `zone`, which is a JSON number if it was numeric in Patroni's YAML.
    pub fn zone(&self) -> Option<String> {
        let path = ["tags", "zone"];
        let number = || self.0.get::<i64>(&path).map(|number| number.to_string());
        let zone = self.0.get::<String>(&path).or_else(number)?;
        (!zone.is_empty() && zone.len() <= ZONE_BYTES_MAX).then_some(zone)
    }

    /// Returns `true` if PostgreSQL is running.
    pub fn is_running(&self) -> bool {
        matches!(self.state("state"), Some(State::Running | State::Streaming))
    }

    /// Returns `true` if the primary's Patroni would choose this server as a synchronous standby, once it streams.
    pub fn may_be_synchronous(&self) -> bool {
        self.is_running() && self.role() == ReportedRole::Replica && !self.has_nosync()
    }

    fn has_nosync(&self) -> bool {
        let priority = integer(&self.0, &["tags", "sync_priority"]);
        let is_known = has(self.release(), PatroniRelease::SYNC_PRIORITY);
        is_tagged(&self.0, "nosync", priority.filter(|_| is_known))
    }

    /// Returns `true` if Patroni knows no postmaster that accepts connections.
    pub fn is_down(&self) -> bool {
        use State::{Crashed, RestartFailed, StartFailed, Starting, Stopped};
        matches!(
            self.state("state"),
            Some(Stopped | Starting | Crashed | StartFailed | RestartFailed)
        )
    }

    fn state(&self, field: &str) -> Option<State> {
        self.text(field).map(State::parse)
    }

    /// Returns whether a standby reports that it streams. None if it is not a running standby, or its
    /// release does not report that. `in archive recovery` does not count: a standby with a
    /// `restore_command` reports it whenever it cannot stream.
    pub fn replicates(&self) -> Option<bool> {
        use ReportedRole::{Replica, StandbyLeader};
        if !matches!(self.role(), Replica | StandbyLeader) || self.state("state")? != State::Running
        {
            return None;
        }
        let state = self.state("replication_state");
        let is_reported =
            state.is_some() || self.release() >= Some(PatroniRelease::REPLICATION_STATE);
        is_reported.then_some(state == Some(State::Streaming))
    }
}

/// All that an assessment uses of a member key.
#[derive(Debug, Clone, Default)]
pub struct Member {
    /// The time since the key was written.
    pub age_ms: u64,
    /// The time until the key expires.
    pub expires_in_ms: Option<u64>,
    /// How far the writer's wall clock is ahead of ours.
    pub clock_ahead_ms: Option<i64>,
    /// Whether the value is malformed.
    pub is_unreadable: bool,
    /// The server's role.
    pub role: ReportedRole,
    /// The role in Patroni's words.
    pub role_text: Option<Name>,
    /// The state of PostgreSQL.
    pub state: State,
    /// The state of a standby's replication.
    pub replication_state: Option<State>,
    /// See [`MemberKey::replicates`].
    pub replicates: Option<bool>,
    /// The host of `conn_url`.
    pub host: Option<String>,
    /// The port of `conn_url`.
    pub port: Option<u16>,
    /// The host of `api_url`.
    pub api_host: Option<String>,
    /// The server's timeline.
    pub timeline: Option<u64>,
    /// The WAL position: written on a primary, received on a standby.
    pub lsn: Option<u64>,
    /// The position up to which a standby has replayed the WAL.
    pub replay_lsn: Option<u64>,
    /// Patroni's version in its own words.
    pub version: Option<Name>,
    /// Patroni's version, parsed.
    pub release: Option<PatroniRelease>,
    /// Whether PostgreSQL must be restarted to apply its settings.
    pub pending_restart: bool,
    /// Whether a tag excludes the server from promotion.
    pub nofailover: bool,
    /// Whether a tag excludes the server from being a synchronous standby.
    pub nosync: bool,
    /// Of standbys with the same position, the one with the highest priority is promoted.
    pub failover_priority: i64,
    /// The tag `zone`.
    pub zone: Option<Name>,
}

impl Member {
    pub(super) fn read(row: &StoreRow<'_>) -> Self {
        let key = MemberKey::parse(row.value);
        let (json, release) = (&key.0, key.release());
        let (host, port) = host_and_port(&key.conn_url().unwrap_or_default());
        let priority = |tag, since| integer(json, &["tags", tag]).filter(|_| has(release, since));
        let failover_priority = priority("failover_priority", PatroniRelease::FAILOVER_PRIORITY);
        Self {
            age_ms: ms(row.age),
            expires_in_ms: row.remaining.map(ms),
            clock_ahead_ms: row.clock_ahead_ms,
            is_unreadable: json.is_empty(),
            role: key.role(),
            role_text: key.text("role").map(Name::from),
            state: key.state("state").unwrap_or_default(),
            replication_state: key.state("replication_state"),
            replicates: key.replicates(),
            host,
            port,
            api_host: key.api_url().as_deref().and_then(api_host),
            timeline: key.timeline(),
            lsn: key.lsn(),
            replay_lsn: json.get(&["replay_lsn"]),
            version: key.text("version").map(Name::from),
            release,
            pending_restart: truth(json, &["pending_restart"]).unwrap_or(false),
            nofailover: is_tagged(json, "nofailover", failover_priority),
            nosync: key.has_nosync(),
            failover_priority: failover_priority.unwrap_or(1),
            zone: key.zone().map(Name::from),
        }
    }

    /// Returns `true` if the server reports that it is a primary.
    pub fn says_primary(&self) -> bool {
        self.role == ReportedRole::Primary
    }
}

impl ReportedRole {
    /// Returns `true` if the server has completed its promotion.
    pub fn is_promoted(self) -> bool {
        matches!(self, Self::Primary | Self::StandbyLeader)
    }
}

/// Patroni's `nofailover` or `nosync`: the tag of that name, else a priority of 0 or less.
fn is_tagged(json: &Object<'_>, tag: &str, priority: Option<i64>) -> bool {
    truth(json, &["tags", tag]).unwrap_or(priority.is_some_and(|it| it <= 0))
}

/// Returns `true` if the tags in a member key or in a response of the REST API exclude a promotion.
pub fn has_nofailover(json: &Object<'_>) -> bool {
    is_tagged(
        json,
        "nofailover",
        integer(json, &["tags", "failover_priority"]),
    )
}

/// Returns the host of an `api_url`.
pub fn api_host(url: &str) -> Option<String> {
    host_and_port(&format!("postgres://{}", url.split_once("://")?.1)).0
}

/// Returns the first host and port of a libpq URL. The rest of it may contain a password.
pub fn host_and_port(url: &str) -> (Option<String>, Option<u16>) {
    let hosts = conn_url::hosts(url).unwrap_or_default().into_iter();
    let first = hosts.map(|host| (host.name.to_string(), host.port)).next();
    first.unzip()
}

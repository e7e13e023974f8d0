//! What Patroni wrote into the replicated store, read with distrust: keys
//! `PATH/leader`, `PATH/members/NAME` and their kin (spec 6.3), where PATH is
//! mostly `/service/SCOPE`. Several scopes may share one store.

use std::collections::BTreeMap;
use std::time::Duration;

use super::format::{ms, shown};
use super::release::{PatroniRelease, has};
use super::scope::{Requested, Scope, Sync, SyncMode};
use super::server::{KeyLife, PgMember};
use super::settings::values::{integer, is_on, truth};
use super::settings::{FastFailoverSetting, PostgresSettings, RecoverySettings, Timers};
use crate::probe::conn_url;
use crate::util::json::{Object, count, elements};
use crate::util::limits::{
    ABANDONED_TIME, STATUS_MEMBERS_MAX, STATUS_SCOPES_MAX, STATUS_SERVERS_MAX,
};

/// One row of the store.
#[derive(Debug, Clone, Copy)]
pub struct StoreRow<'a> {
    /// The whole key.
    pub key: &'a str,
    /// What the writer stored under it.
    pub value: &'a str,
    /// How long it has been stored here, counted monotonically (S8).
    pub age: Duration,
    /// How long until it is due; none if it has no end.
    pub remaining: Option<Duration>,
    /// How far the writer's wall clock is ahead of ours, in milliseconds, as
    /// far as that can be told.
    pub clock_ahead_ms: Option<i64>,
}

/// The keys of one scope.
#[derive(Default)]
struct ScopeKeys<'a> {
    /// Those of [`WORDS`].
    words: BTreeMap<&'static str, StoreRow<'a>>,
    /// Those of the members, by name.
    members: BTreeMap<&'a str, StoreRow<'a>>,
}

impl<'a> ScopeKeys<'a> {
    fn value(&self, word: &str) -> Option<&'a str> {
        self.words.get(word).map(|row| row.value)
    }

    fn age(&self, word: &str) -> Duration {
        self.words.get(word).map_or(Duration::ZERO, |row| row.age)
    }

    /// The leader key, if somebody holds it.
    fn leader(&self) -> Option<&StoreRow<'a>> {
        self.words.get("leader").filter(|row| !row.value.is_empty())
    }

    /// See [`Scope::abandoned`].
    fn are_abandoned(&self) -> bool {
        let rows = self.words.values().chain(self.members.values());
        let youngest = rows.map(|row| row.age).min().unwrap_or_default();
        self.leader().is_none() && self.members.is_empty() && youngest >= ABANDONED_TIME
    }
}

/// The names by which a scope is known to be one.
const WORDS: [&str; 9] = [
    "leader",
    "status",
    "sync",
    "config",
    "history",
    "failover",
    "failsafe",
    "initialize",
    "optime/leader",
];

/// The scopes in a store by path, those with a member first; at most [`STATUS_SCOPES_MAX`], with
/// [`STATUS_SERVERS_MAX`] members.
pub fn scopes<'a>(rows: impl Iterator<Item = StoreRow<'a>>) -> Vec<Scope> {
    let mut paths: BTreeMap<&str, ScopeKeys<'_>> = BTreeMap::new();
    for row in rows {
        let member = row.key.rsplit_once("/members/");
        if let Some((path, name)) = member.filter(|(_, name)| !name.contains('/')) {
            paths.entry(path).or_default().members.insert(name, row);
        } else if let Some((path, word)) = word(row.key) {
            paths.entry(path).or_default().words.insert(word, row);
        }
    }
    let mut paths: Vec<_> = paths.into_iter().collect();
    // What a removed cluster has left must not hide one that exists.
    paths.sort_by_key(|(_, keys)| keys.members.is_empty());
    let mut servers = 0;
    let first = paths.iter().take(STATUS_SCOPES_MAX);
    let first = first.take_while(|(_, keys)| {
        servers += keys.members.len().min(STATUS_MEMBERS_MAX);
        servers <= STATUS_SERVERS_MAX
    });
    let mut found: Vec<Scope> = first.map(|(path, keys)| scope(path, keys)).collect();
    let others = paths.iter().skip(found.len());
    if let Some(last) = found.last_mut() {
        // One that has just lost all its members counts.
        last.scopes_hidden = others.filter(|(_, keys)| !keys.are_abandoned()).count();
    }
    found
}

/// PATH and the word behind it.
fn word(key: &str) -> Option<(&str, &'static str)> {
    WORDS.iter().find_map(|word| {
        let path = key.strip_suffix(word)?.strip_suffix('/')?;
        (!path.ends_with("/optime")).then_some((path, *word))
    })
}

impl StoreRow<'_> {
    fn life(&self) -> KeyLife {
        KeyLife {
            age_ms: ms(self.age),
            expires_in_ms: self.remaining.map(ms),
        }
    }
}

/// The scope in a path: what stands behind the namespace.
pub fn name_of(path: &str) -> &str {
    let path = path.strip_prefix('/').unwrap_or(path);
    path.split_once('/').map_or(path, |(_, scope)| scope)
}

fn scope(path: &str, keys: &ScopeKeys<'_>) -> Scope {
    let value = |word: &str| keys.value(word);
    let object = |word| value(word).and_then(Object::parse);
    let config = object("config");
    let config_is_unreadable = config.is_none() && value("config").is_some();
    let config = &config.unwrap_or_default();
    let status = &object("status").unwrap_or_default();
    let lag_max = integer(config, &["maximum_lag_on_failover"]);
    let standby_cluster = is_standby(config);
    let leader = keys.leader();
    let settings = PostgresSettings::read(config);
    // The primary's release decides whether commits wait, and which timers apply.
    let primary = leader.and_then(|leader| keys.members.get(leader.value));
    let deciding = primary.or(keys.members.values().next());
    let deciding_release = || release(&Object::parse(deciding?.value)?);
    let mode = sync_mode(config, deciding_release);
    let timers = Timers::applied(config, deciding_release);
    let mut scope = Scope {
        scope: shown(name_of(path)),
        namespace: shown(path.strip_suffix(name_of(path)).unwrap_or_default())
            .trim_end_matches('/')
            .into(),
        abandoned: keys.are_abandoned(),
        path: shown(path),
        primary: leader.map(|row| shown(row.value)),
        leader_key: leader.map(StoreRow::life),
        lsn: integer(status, &["optime"])
            .and_then(|lsn| lsn.try_into().ok())
            .or_else(|| value("status").or(value("optime/leader"))?.parse().ok()),
        lsn_age: keys.age("status"),
        config_is_unreadable,
        fast_failover_setting: FastFailoverSetting::read(config),
        paused: is_on(config, "pause"),
        standby_cluster,
        failsafe_mode: is_on(config, "failsafe_mode"),
        failsafe_members: object("failsafe")
            .map(|members| members.names(STATUS_MEMBERS_MAX))
            .unwrap_or_default(),
        // A cluster that follows another one leaves the old `sync` key as it is.
        synchronous_mode: if standby_cluster { SyncMode::Off } else { mode },
        counts_quorum: mode == SyncMode::Quorum,
        synchronous_mode_strict: is_on(config, "synchronous_mode_strict"),
        sync: keys.words.get("sync").and_then(sync),
        configured: settings.clone(),
        settings,
        recovery: RecoverySettings::read(config),
        config_age: keys.age("config"),
        maximum_lag_on_failover: lag_max.map_or(1 << 20, |lag| lag.try_into().unwrap_or(0)),
        maximum_lag_is_negative: lag_max.is_some_and(i64::is_negative),
        check_timeline: is_on(config, "check_timeline"),
        ttl_s: timers.ttl_s,
        loop_wait_s: timers.loop_wait_s,
        requested: object("failover").and_then(|it| requested(&it)),
        history: value("history").and_then(count),
        system_identifier: value("initialize").filter(|id| !id.is_empty()).map(shown),
        ..Scope::default()
    };
    let members: Vec<PgMember> = keys
        .members
        .iter()
        .take(STATUS_MEMBERS_MAX)
        .map(|(name, row)| member(&scope, name, row))
        .collect();
    scope.members_hidden = keys.members.len().saturating_sub(members.len());
    scope.members = members;
    scope.timeline = scope.primary_member().and_then(|primary| primary.timeline);
    for member in &mut scope.members {
        let older = member
            .timeline
            .filter(|own| scope.timeline.is_none_or(|it| *own < it));
        let end = older.and_then(|timeline| switchpoint(value("history")?, timeline));
        member.diverged_at = end.filter(|end| member.lsn > Some(*end));
    }
    scope
}

fn member(scope: &Scope, name: &str, row: &StoreRow<'_>) -> PgMember {
    let json = &Object::parse(row.value).unwrap_or_default();
    let text = |key| json.get::<String>(&[key]).map(|text| shown(&text));
    let name = shown(name);
    let is_leader = scope.primary.as_ref() == Some(&name);
    let role = role(scope, &name, is_leader);
    let says = text("role").filter(|says| !agrees(role, says));
    let raw_state = text("state").unwrap_or_default();
    let replication = text("replication_state").filter(|_| role != "leader");
    let url = json.get::<String>(&["conn_url"]).unwrap_or_default();
    let (host, port) = host_and_port(&url);
    let lsn = json.get::<u64>(&["xlog_location"]);
    let release = release(json);
    let priority = |tag, since| integer(json, &["tags", tag]).filter(|_| has(release, since));
    let failover_priority = priority("failover_priority", PatroniRelease::FAILOVER_PRIORITY);
    PgMember {
        role,
        says,
        state: replication.unwrap_or_else(|| raw_state.clone()),
        raw_state,
        host,
        port,
        timeline: json.get(&["timeline"]),
        lsn,
        replay_lsn: json.get(&["replay_lsn"]).filter(|_| !is_leader),
        last_seen_ms: ms(row.age),
        key: row.life(),
        stale: row.age > scope.renewal_time(release),
        release,
        clock_ahead_ms: row.clock_ahead_ms,
        patroni: text("version"),
        pending_restart: truth(json, &["pending_restart"]).unwrap_or(false),
        nofailover: is_tagged(json, "nofailover", failover_priority),
        nosync: is_tagged(
            json,
            "nosync",
            priority("sync_priority", PatroniRelease::SYNC_PRIORITY),
        ),
        failover_priority: failover_priority.unwrap_or(1),
        api_host: json
            .get::<String>(&["api_url"])
            .and_then(|url| api_host(&url)),
        says_primary: says_primary(json),
        is_promoted: is_promoted(json),
        settings: scope.configured.clone(),
        replicates: replicates(json),
        zone: json
            .get::<String>(&["tags", "zone"])
            .map(|zone| shown(&zone)),
        readable: !json.is_empty(),
        name,
        ..PgMember::default()
    }
}

/// Whether the member with this key says that it is a primary.
pub fn says_primary(json: &Object<'_>) -> bool {
    let role = json.get::<String>(&["role"]);
    matches!(role.as_deref(), Some("master" | "primary"))
}

/// Returns `true` if the member with this key has completed its promotion.
pub fn is_promoted(json: &Object<'_>) -> bool {
    says_primary(json) || json.get::<String>(&["role"]).as_deref() == Some("standby_leader")
}

/// Returns whether a standby reports that it streams. None if it is not a running standby, or its
/// release does not report that. `in archive recovery` does not count: a standby with a
/// `restore_command` reports it whenever it cannot stream.
pub fn replicates(json: &Object<'_>) -> Option<bool> {
    let text = |key| json.get::<String>(&[key]);
    if text("role")? != "replica" || text("state")? != "running" {
        return None;
    }
    let state = text("replication_state");
    let is_reported = state.is_some() || release(json) >= Some(PatroniRelease::REPLICATION_STATE);
    is_reported.then(|| state.as_deref() == Some("streaming"))
}

/// Returns the release of Patroni that wrote this member key.
pub fn release(json: &Object<'_>) -> Option<PatroniRelease> {
    PatroniRelease::parse(&json.get::<String>(&["version"])?)
}

/// Returns the position at which `timeline` ended, from the value of the `history` key.
pub fn switchpoint(history: &str, timeline: u64) -> Option<u64> {
    elements(history).find_map(|entry| {
        let mut numbers = elements(entry).map(|number| number.parse::<u64>().ok());
        (numbers.next()? == Some(timeline)).then(|| numbers.next().flatten())?
    })
}

/// Returns the cluster's timeline according to the value of the `history` key, as Patroni does.
pub fn last_timeline(history: &str) -> u64 {
    let entry = elements(history).last().unwrap_or_default();
    let ended = elements(entry).next().and_then(|it| it.parse::<u64>().ok());
    ended.unwrap_or(0).saturating_add(1)
}

/// The host of an `api_url`.
pub fn api_host(url: &str) -> Option<String> {
    host_and_port(&format!("postgres://{}", url.split_once("://")?.1)).0
}

/// A server whose key is gone for `age`. Of what it wrote only `conn_url` is known.
pub fn gone(name: &str, conn_url: Option<&str>, age: Duration) -> PgMember {
    let (host, port) = host_and_port(conn_url.unwrap_or_default());
    PgMember {
        name: shown(name),
        role: "replica",
        state: "gone".into(),
        raw_state: "gone".into(),
        host,
        port,
        key: KeyLife {
            age_ms: ms(age),
            expires_in_ms: None,
        },
        last_seen_ms: ms(age),
        stale: true,
        gone: true,
        readable: true,
        ..PgMember::default()
    }
}

fn role(scope: &Scope, name: &str, is_leader: bool) -> &'static str {
    let in_sync = scope.synchronous_mode != SyncMode::Off
        && scope
            .sync
            .as_ref()
            .is_some_and(|sync| sync.standbys.iter().any(|s| s.eq_ignore_ascii_case(name)));
    match (is_leader, scope.standby_cluster, in_sync) {
        (true, false, _) => "leader",
        (true, true, _) => "standby_leader",
        (false, _, true) if scope.synchronous_mode == SyncMode::Quorum => "quorum_standby",
        (false, _, true) => "sync_standby",
        (false, _, false) => "replica",
    }
}

/// Whether what a member says of itself is what its keys say of it.
fn agrees(role: &str, says: &str) -> bool {
    match role {
        "leader" => matches!(says, "master" | "primary" | "promoted"),
        "standby_leader" => says == "standby_leader",
        // While it is stopped or being made it says so.
        _ => !matches!(says, "master" | "primary" | "promoted" | "standby_leader"),
    }
}

/// Whether it follows another cluster, as Patroni sees it (`is_standby_cluster`).
fn is_standby(config: &Object<'_>) -> bool {
    let section = config.object("standby_cluster").unwrap_or_default();
    let mut keys = ["host", "port", "restore_command"].into_iter();
    keys.any(|key| truth(&section, &[key]) == Some(true))
}

/// Patroni's `nofailover` or `nosync`: the tag of that name, else a priority of 0 or less.
fn is_tagged(json: &Object<'_>, tag: &str, priority: Option<i64>) -> bool {
    truth(json, &["tags", tag]).unwrap_or(priority.is_some_and(|it| it <= 0))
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

/// The `sync` key; none while nobody is named as its leader, as Patroni has it.
fn sync(row: &StoreRow<'_>) -> Option<Sync> {
    let json = &Object::parse(row.value)?;
    let (leader, standbys) = sync_names(json)?;
    let standbys = standbys.iter().take(STATUS_MEMBERS_MAX);
    Some(Sync {
        leader: shown(&leader),
        standbys: standbys.map(|name| shown(name)).collect(),
        quorum: integer(json, &["quorum"])
            .and_then(|it| it.try_into().ok())
            .unwrap_or(0),
        age: row.age,
    })
}

/// Returns the leader and the standbys that the `sync` key names, or `None` if it names no leader.
pub fn sync_names(sync: &Object<'_>) -> Option<(String, Vec<String>)> {
    let leader = sync
        .get::<String>(&["leader"])
        .filter(|it| !it.is_empty())?;
    let standbys: String = sync.get(&["sync_standby"]).unwrap_or_default();
    let each = standbys.split(',').map(str::trim);
    let standbys = each.filter(|name| !name.is_empty()).map(String::from);
    Some((leader, standbys.collect()))
}

/// Returns `true` if the `sync` key restricts the automatic promotion of `member`.
pub fn is_bound_by_sync(config: &Object<'_>, member: &Object<'_>) -> bool {
    let mode = sync_mode(config, || release(member));
    mode != SyncMode::Off && !is_standby(config) && !is_on(config, "pause")
}

fn requested(json: &Object<'_>) -> Option<Requested> {
    let text = |key| json.get::<String>(&[key]).map(|text| shown(&text));
    let request = Requested {
        from: text("leader"),
        to: text("member"),
        scheduled_at: text("scheduled_at"),
    };
    (request != Requested::default()).then_some(request)
}

/// Host and port of the first host of a libpq URL, and nothing else of it: it
/// may hold a password.
pub fn host_and_port(url: &str) -> (Option<String>, Option<u16>) {
    let hosts = conn_url::hosts(url).unwrap_or_default().into_iter();
    let first = hosts.map(|host| (shown(&host.name), host.port)).next();
    first.unzip()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::json::PARSED_BYTES;

    #[test]
    fn switchpoint_is_found_by_its_timeline() {
        let history = r#"[[1, 96, "no, ] target", "2026"], 7, [2, "x"], [3,200]]"#;
        let found = [1, 2, 3, 4].map(|timeline| switchpoint(history, timeline));
        assert_eq!(found, [Some(96), None, Some(200), None]);
    }

    #[test]
    fn a_large_value_is_gone_through_once() {
        let padding = "x".repeat(58_000);
        let json = format!(
            r#"{{"conn_url":"postgres://10.0.0.1:5432/postgres","state":"running","pad":"{padding}",
                "role":"replica","version":"4.1.5","timeline":1,"tags":{{"zone":"a"}}}}"#
        );
        let keys: Vec<_> = (0..20).map(|n| format!("/service/s/members/{n}")).collect();
        let row = |key| StoreRow {
            key,
            value: &json,
            age: Duration::ZERO,
            remaining: None,
            clock_ahead_ms: None,
        };
        let before = PARSED_BYTES.get();
        let found = scopes(keys.iter().map(|key| row(key)));
        let parsed = PARSED_BYTES.get() - before;
        let members = &found.first().unwrap().members;
        assert_eq!(members.len(), keys.len());
        assert!(members.iter().all(|m| m.zone.as_deref() == Some("a")));
        // Some fields are small objects themselves.
        let once = keys.len() * json.len();
        assert!(
            (once..once + once / 100).contains(&parsed),
            "{parsed} of {once}"
        );
    }

    /// A PostgreSQL cluster is shown with its servers, or counted as hidden: without them it would
    /// seem to have no replica.
    #[test]
    fn what_is_shown_of_a_full_store_is_bounded() {
        let full = STATUS_SERVERS_MAX / STATUS_MEMBERS_MAX;
        // (clusters, servers of each, clusters shown, clusters hidden)
        for (clusters, servers, shown, hidden) in [
            (24, 2, 24, 0),
            (STATUS_SCOPES_MAX, 2, STATUS_SCOPES_MAX, 0),
            (STATUS_SCOPES_MAX + 1, 2, STATUS_SCOPES_MAX, 1),
            (full, STATUS_MEMBERS_MAX + 1, full, 0),
            (full + 2, STATUS_MEMBERS_MAX, full, 2),
        ] {
            let names = (0..clusters * servers).map(|n| (n % clusters, n / clusters));
            let keys = names.map(|(path, name)| format!("/service/{path}/members/{name}"));
            let keys: Vec<_> = keys.collect();
            let found = scopes(keys.iter().map(|key| StoreRow {
                key,
                value: "{}",
                age: Duration::ZERO,
                remaining: None,
                clock_ahead_ms: None,
            }));
            let not_shown: usize = found.iter().map(|scope| scope.scopes_hidden).sum();
            let of_each = servers.min(STATUS_MEMBERS_MAX);
            assert_eq!((found.len(), not_shown), (shown, hidden), "{clusters}");
            assert!(found.iter().all(|scope| scope.members.len() == of_each));
        }
    }
}

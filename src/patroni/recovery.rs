//! Reads Patroni's keys for `pg-witness recover`, and writes those that name the new primary.
//!
//! The recovered state lets only the confirmed primary take the leader key (S28, forced recovery):
//!
//! * `sync` names it alone, so in synchronous mode no other Patroni enters the leader race.
//! * `failover` names it as the candidate, so it skips Patroni's checks against the old keys, such
//!   as the lag. Patroni clears this key once it leads.
//! * That key has the field `pg_witness_recovery`, which makes the `etcd3` API refuse the leader key to
//!   all others. Otherwise Patroni would promote another server while the candidate is down.

use std::collections::BTreeMap;
use std::time::Duration;

use super::timelines::last_timeline;
use super::{Config, Key, MemberKey, ReportedRole, Sync, scope_of};
use crate::util::json::Object;
use crate::util::limits::STATUS_MEMBERS_MAX;

/// The field that marks the `failover` key as written by a recovery. Its value is an object with a
/// field for each known server. Patroni ignores it.
const RECOVERY_FIELD: &str = "pg_witness_recovery";

/// The records of one Patroni cluster in the old state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PatroniCluster {
    /// The prefix of its keys, such as `/service/orders`.
    pub path: String,
    /// The servers by name.
    pub servers: BTreeMap<String, ServerRecord>,
    /// The holder of the leader key, or else the leader in `sync`.
    pub last_primary: Option<String>,
    /// The standbys in `sync`.
    pub synchronous_standbys: Vec<String>,
    /// The current timeline according to the history, if that exists.
    pub timeline: Option<u64>,
    /// The last WAL position that a primary recorded.
    pub lsn: Option<u64>,
    /// Whether the dynamic configuration exists.
    pub has_config: bool,
    /// Whether automatic failover is paused.
    pub is_paused: bool,
    /// Whether commits wait while there is no synchronous standby.
    pub is_strict: bool,
}

/// The last report of one server. All fields are `None` if its member key has expired.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServerRecord {
    /// The server's role.
    pub role: Option<ReportedRole>,
    /// The server's timeline.
    pub timeline: Option<u64>,
    /// The server's WAL position.
    pub lsn: Option<u64>,
    /// PostgreSQL's connection URL.
    pub conn_url: Option<String>,
    /// The URL of Patroni's REST API.
    pub api_url: Option<String>,
    /// Whether a tag excludes the server from promotion.
    pub nofailover: Option<bool>,
}

type Values<'a> = BTreeMap<Key<'a>, &'a str>;

/// Returns the clusters in these pairs of key and value.
pub fn clusters<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<PatroniCluster> {
    let mut paths: BTreeMap<&str, Values<'_>> = BTreeMap::new();
    for (key, value) in pairs {
        if let Some((path, key)) = Key::parse(key) {
            paths.entry(path).or_default().insert(key, value);
        }
    }
    let read = |(path, values): (&&str, &Values<'_>)| PatroniCluster::read(path, values);
    paths.iter().map(read).collect()
}

/// Returns the primary that a recovery has named in the value of the `failover` key. The primary
/// rewrites that key once it leads, and so does an operator who requests another failover.
pub fn confirmed_primary(failover: &str) -> Option<String> {
    let failover = Object::parse(failover)?;
    failover.object(RECOVERY_FIELD)?;
    failover.get(&["member"])
}

fn quoted(text: &str) -> String {
    // An escape sequence takes at most six bytes.
    let mut buffer = vec![0; text.len() * 6 + 2];
    let length = serde_json_core::to_slice(text, &mut buffer).unwrap_or(0);
    buffer.truncate(length);
    String::from_utf8(buffer).unwrap_or_default()
}

impl PatroniCluster {
    /// Returns a cluster without keys in Patroni's default namespace.
    pub fn empty(scope: &str) -> Self {
        Self::read(&format!("/service/{scope}"), &Values::new())
    }

    /// Returns Patroni's `scope`.
    pub fn scope(&self) -> &str {
        scope_of(&self.path)
    }

    /// Returns the keys and values that make `primary` the only server that can be promoted.
    pub fn keys_for(&self, primary: &str) -> [(String, String); 2] {
        let servers = self.servers.keys().map(|it| format!("{}:true", quoted(it)));
        let (primary, servers) = (quoted(primary), servers.collect::<Vec<_>>().join(","));
        let sync = format!(r#"{{"leader":{primary},"sync_standby":null}}"#);
        let failover = format!(r#"{{"member":{primary},"{RECOVERY_FIELD}":{{{servers}}}}}"#);
        [
            (Key::Sync.at(&self.path), sync),
            (Key::Failover.at(&self.path), failover),
        ]
    }

    fn read(path: &str, values: &Values<'_>) -> Self {
        let value = |key: Key<'static>| values.get(&key).copied();
        let object = |key| value(key).and_then(Object::parse).unwrap_or_default();
        let (sync, failsafe) = (
            value(Key::Sync).and_then(Sync::parse),
            object(Key::Failsafe),
        );
        let standbys = sync.iter().flat_map(|sync| &sync.standbys);
        let standbys = standbys
            .filter(|name| **name != "*")
            .take(STATUS_MEMBERS_MAX);
        let synchronous_standbys: Vec<String> = standbys.map(|it| it.raw().into()).collect();
        let sync_leader = sync.as_ref().map(|sync| sync.leader.raw());
        let holder = value(Key::Leader).filter(|name| !name.is_empty());
        // A repeated recovery finds the servers only where the first has recorded them.
        let recorded = object(Key::Failover)
            .object(RECOVERY_FIELD)
            .unwrap_or_default();
        let names = (holder.into_iter().chain(sync_leader).map(String::from))
            .chain(synchronous_standbys.iter().cloned())
            .chain(failsafe.names(STATUS_MEMBERS_MAX))
            .chain(recorded.names(STATUS_MEMBERS_MAX));
        let without_key = |name: String| {
            let record = ServerRecord {
                api_url: failsafe.get(&[&name]),
                ..ServerRecord::default()
            };
            (name, record)
        };
        let with_key = values.iter().filter_map(|(key, value)| match key {
            Key::Member(name) => Some(((*name).to_owned(), ServerRecord::read(value))),
            _ => None,
        });
        let mut servers = BTreeMap::new();
        servers.extend(
            names
                .map(without_key)
                .chain(with_key.take(STATUS_MEMBERS_MAX)),
        );
        let config = Config::read(value(Key::Config), Duration::ZERO, || None);
        Self {
            path: path.into(),
            servers,
            last_primary: holder.or(sync_leader).map(String::from),
            synchronous_standbys,
            timeline: value(Key::History).map(last_timeline),
            lsn: object(Key::Status).get(&["optime"]),
            has_config: value(Key::Config).is_some(),
            is_paused: config.paused,
            is_strict: config.synchronous_mode_strict,
        }
    }
}

impl ServerRecord {
    fn read(value: &str) -> Self {
        let key = MemberKey::parse(value);
        Self {
            role: Some(key.role()),
            timeline: key.timeline(),
            lsn: key.lsn(),
            conn_url: key.conn_url(),
            api_url: key.api_url(),
            nofailover: Object::parse(value).as_ref().map(super::has_nofailover),
        }
    }
}

//! Parses Patroni's member keys (`/NAMESPACE/SCOPE/members/NAME`) into a list of PostgreSQL
//! servers, with the fields that the probes, the zone checks and the failover history need.
//!
//! Every Raft member can write to the key-value store, so the values are untrusted. Malformed
//! fields are skipped, and memory use is bounded by the size of the store.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pysyncobj::Value;

use crate::kv::Store;
use crate::status::patroni::{is_promoted, name_of, release, replicates, says_primary};
use crate::status::settings::Timers;
use crate::util::json::Object;
use crate::util::limits::{CONN_URL_BYTES_MAX, ZONE_BYTES_MAX};

/// The cap on `loop_wait`, in seconds. No practical cluster uses a longer interval.
const LOOP_WAIT_S_MAX: u64 = 300;

/// A PostgreSQL server, as described by its Patroni member key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostgresServer {
    /// The key prefix of the server's scope, such as `/service/main`.
    pub path: Rc<str>,
    /// Patroni's scope, with the group in a Citus cluster: `main`, `main/0`.
    pub scope: Rc<str>,
    /// Patroni's name of the member.
    pub name: Rc<str>,
    /// PostgreSQL's connection URL, if present.
    pub conn_url: Option<Rc<str>>,
    /// The URL of Patroni's REST API, if present.
    pub api_url: Option<Rc<str>>,
    /// Whether the server reports that it is a primary.
    pub says_primary: bool,
    /// Whether the server reports that it is a replica and receives no WAL.
    pub is_unreplicated: bool,
    /// Patroni's `zone` tag, if present.
    pub zone: Option<Rc<str>>,
    /// The timeline that the server reports, if any.
    pub timeline: Option<u64>,
    /// Whether the member key has the role of a primary or of a standby leader.
    pub is_promoted: bool,
    /// The WAL position that the server reports, if any.
    pub lsn: Option<u64>,
}

impl PostgresServer {
    /// Returns this server without its WAL position, which changes in every Patroni cycle.
    fn without_position(&self) -> Self {
        Self {
            lsn: None,
            ..self.clone()
        }
    }
}

/// Returns a server for each member key among the key-value `pairs`, in the same order.
pub fn of_store<'a>(pairs: impl Iterator<Item = (&'a Value, &'a Value)>) -> Vec<PostgresServer> {
    let server = |(key, stored): (&Value, &Value)| {
        let (path, name) = member_key(key.as_str()?)?;
        let json = stored.get("value")?.as_str()?;
        let json = Object::parse(json).unwrap_or_default();
        Some(PostgresServer {
            path: path.into(),
            scope: name_of(path).into(),
            name: name.into(),
            conn_url: url(&json, "conn_url"),
            api_url: url(&json, "api_url"),
            says_primary: says_primary(&json),
            is_unreplicated: replicates(&json) == Some(false),
            zone: zone(&json).map(Into::into),
            timeline: json.get(&["timeline"]),
            is_promoted: is_promoted(&json),
            lsn: json.get(&["xlog_location"]),
        })
    };
    pairs.filter_map(server).collect()
}

/// Returns the longest expected interval between two Raft commits in a healthy cluster. An idle
/// Patroni writes once per `loop_wait`. If several scopes share the Raft group, the shortest
/// `loop_wait` applies.
pub fn expected_commit_interval<'a>(
    pairs: impl Iterator<Item = (&'a Value, &'a Value)>,
) -> Duration {
    let text = |(key, stored): (&'a Value, &'a Value)| {
        Some((key.as_str()?, stored.get("value")?.as_str()?))
    };
    let (mut configs, mut members) = (Vec::new(), BTreeMap::new());
    for (key, json) in pairs.filter_map(text) {
        if let Some((path, _)) = member_key(key) {
            members.entry(path).or_insert(json);
        } else if let Some(path) = key.strip_suffix("/config") {
            configs.extend((!name_of(path).is_empty()).then_some((path, json)));
        }
    }
    let loop_wait = |(path, config): (&str, &str)| {
        let release = || release(&Object::parse(members.get(path)?)?);
        Some(Timers::applied(&Object::parse(config)?, release).loop_wait_s)
    };
    let seconds = configs.into_iter().filter_map(loop_wait).min();
    let seconds = seconds.unwrap_or(Timers::DEFAULT.loop_wait_s);
    Duration::from_secs(seconds.min(LOOP_WAIT_S_MAX))
}

/// Splits `/NAMESPACE/SCOPE/members/NAME` into the path of the scope and the member name.
fn member_key(key: &str) -> Option<(&str, &str)> {
    let (path, name) = key.rsplit_once("/members/")?;
    let named = !name.is_empty() && !name.contains('/');
    (named && !name_of(path).is_empty()).then_some((path, name))
}

fn url(json: &Object<'_>, key: &str) -> Option<Rc<str>> {
    let url = json.get::<String>(&[key])?;
    (url.len() <= CONN_URL_BYTES_MAX).then(|| url.into())
}

/// Returns the `zone` tag as text. The tag is a JSON number if it was numeric in Patroni's YAML.
fn zone(json: &Object<'_>) -> Option<String> {
    let path = ["tags", "zone"];
    let number = || json.get::<i64>(&path).map(|number| number.to_string());
    let zone = json.get::<String>(&path).or_else(number)?;
    (!zone.is_empty() && zone.len() <= ZONE_BYTES_MAX).then_some(zone)
}

/// A cache of the servers that were last parsed from the key-value store.
#[derive(Debug, Default)]
pub struct ServerList {
    found: Rc<[PostgresServer]>,
    /// The value of `Store::servers_mark` when the cache was filled. A different value means that
    /// Patroni's member keys may have changed.
    as_of: Option<Arc<()>>,
}

impl ServerList {
    /// Returns the cached servers.
    pub fn found(&self) -> &Rc<[PostgresServer]> {
        &self.found
    }

    /// Reads the servers again if their keys may have changed. Returns `true` if more than a WAL
    /// position has changed.
    pub fn refresh(&mut self, store: &Store) -> bool {
        let mark = store.servers_mark();
        if self
            .as_of
            .as_ref()
            .is_some_and(|as_of| Arc::ptr_eq(as_of, mark))
        {
            return false;
        }
        self.as_of = Some(mark.clone());
        let found = of_store(store.iter());
        let before = self.found.iter().map(PostgresServer::without_position);
        let changed = before.ne(found.iter().map(PostgresServer::without_position));
        self.found = found.into();
        changed
    }
}

#[cfg(test)]
mod tests {
    use pysyncobj::ids::LogIndex;

    use super::*;
    use crate::kv::Call;
    use crate::reactor::Instant;

    fn found(key: &str, json: &str) -> Option<PostgresServer> {
        let key = Value::str(key);
        let stored = Value::dict([("value", Value::str(json))]);
        of_store([(&key, &stored)].into_iter()).pop()
    }

    #[test]
    fn expected_raft_commit_interval_is_the_shortest_loop_wait_of_all_patroni_clusters() {
        let pause = |configs: &[(&str, &str)]| {
            let pair = |(key, json): &(&str, &str)| {
                let stored = Value::dict([("value", Value::str(json))]);
                (Value::str(key), stored)
            };
            let pairs: Vec<_> = configs.iter().map(pair).collect();
            expected_commit_interval(pairs.iter().map(|(key, stored)| (key, stored))).as_secs()
        };
        let slow = ("/service/main/config", r#"{"ttl":90,"loop_wait":30}"#);
        let fast = ("/service/other/config", r#"{"loop_wait":5}"#);
        assert_eq!(pause(&[]), 10);
        assert_eq!(pause(&[("/service/main/config", "{}")]), 10);
        assert_eq!(pause(&[("/service/main/status", r#"{"loop_wait":1}"#)]), 10);
        assert_eq!(pause(&[slow]), 30);
        assert_eq!(pause(&[slow, fast]), 5);
        assert_eq!(pause(&[slow, ("/service/other/config", "{}")]), 10);
        let quoted = ("/service/main/config", r#"{"ttl":"90","loop_wait":"30"}"#);
        assert_eq!(pause(&[quoted]), 30);
        let too_long = ("/service/main/config", r#"{"loop_wait":25}"#);
        let old_release = ("/service/main/members/a", r#"{"version":"3.0.2"}"#);
        assert_eq!(
            (pause(&[too_long]), pause(&[too_long, old_release])),
            (10, 25)
        );
        assert_eq!(
            pause(&[("/service/main/config", r#"{"ttl":90000,"loop_wait":86400}"#)]),
            300
        );
    }

    #[test]
    fn member_key_written_by_patroni_is_parsed() {
        // The member key that Patroni 4.1.5 writes for a replica with tags.
        let json = r#"{"conn_url":"postgres://10.0.0.2:5432/postgres","api_url":"http://10.0.0.2:8008/patroni","state":"running","role":"replica","version":"4.1.5","tags":{"nofailover":true,"zone":"b","x":{"y":[1,2.5,null,"\"}"]}},"xlog_location":67108960,"replication_state":"streaming","timeline":3}"#;
        let server = found("/service/main/members/pg2", json).unwrap();
        assert_eq!((&*server.scope, &*server.name), ("main", "pg2"));
        let url = server.conn_url.unwrap();
        assert_eq!(&*url, "postgres://10.0.0.2:5432/postgres");
        assert_eq!(server.zone.as_deref(), Some("b"));
    }

    #[test]
    fn member_key_is_split_into_scope_and_name() {
        for (key, expected) in [
            ("/service/main/members/pg1", Some(("main", "pg1"))),
            ("/service/main/0/members/pg1", Some(("main/0", "pg1"))),
            ("/a/b/main/members/pg1", Some(("b/main", "pg1"))),
            ("main/members/pg1", Some(("main", "pg1"))),
            (
                "/service/members/members/members",
                Some(("members", "members")),
            ),
            ("/service/main/members/", None),
            ("/service/main/members/a/b", None),
            ("/members/a", None),
            ("/service/main/leader", None),
            ("", None),
        ] {
            let found = member_key(key).map(|(path, name)| (name_of(path), name));
            assert_eq!(found, expected, "{key}");
        }
    }

    #[test]
    fn malformed_or_oversized_member_fields_are_ignored() {
        for (json, url, zone) in [
            ("", None, None),
            ("[]", None, None),
            ("{\"conn_url\":7}", None, None),
            ("{\"conn_url\":\"\\u0041\\n\"}", Some("A\n"), None),
            ("{\"conn_url\":\"x\",\"tags\":7}", Some("x"), None),
            ("{\"tags\":{\"zone\":3}}", None, Some("3")),
            ("{\"tags\":{\"zone\":\"\"}}", None, None),
            ("{\"tags\":{\"zone\":[1]}}", None, None),
        ] {
            let server = found("/service/main/members/pg1", json).unwrap();
            assert_eq!(server.conn_url.as_deref(), url, "{json}");
            assert_eq!(server.zone.as_deref(), zone, "{json}");
        }
        let long = format!(
            "{{\"conn_url\":\"{}\"}}",
            "x".repeat(CONN_URL_BYTES_MAX + 1)
        );
        let server = found("/service/main/members/pg1", &long).unwrap();
        assert_eq!(server.conn_url, None);
        // S9 (untrusted input): this nesting would overflow the stack of a recursive parser.
        let deep = format!("{{\"x\":{}", "[".repeat(60_000));
        let server = found("/service/main/members/pg1", &deep).unwrap();
        assert_eq!((server.conn_url, server.zone), (None, None));
    }

    /// A write to a key other than a member key, such as the leader key, must not cause a full
    /// scan.
    #[test]
    fn server_list_is_rescanned_only_after_a_member_key_changes() {
        const MEMBER: &str = "/service/main/members/pg1";
        let stored = |json: &str| {
            let (updated, created) = (Value::Float(1.0), Value::Float(1.0));
            let pairs = [
                ("value", Value::str(json)),
                ("updated", updated),
                ("created", created),
            ];
            Value::dict(pairs)
        };
        let call = |function, args: Vec<Value>| Call {
            function: Value::Int(function),
            args,
            kwargs: Vec::new(),
        };
        let set = |key: &str, json: &str| call(2, vec![Value::str(key), stored(json)]);
        let url = |host: &str| format!("{{\"conn_url\":\"postgres://{host}:5432/postgres\"}}");
        let (mut store, mut index) = (Store::new(Instant::now()), LogIndex::FIRST);
        let mut servers = ServerList::default();
        servers.refresh(&store);
        for (call, looks, changed) in [
            (set(MEMBER, &url("a")), true, true),
            (set("/service/main/leader", "pg1"), false, false),
            (set(MEMBER, &url("a")), true, false),
            (set(MEMBER, &url("b")), true, true),
            (set("/service/main/status", "1"), false, false),
            (call(0, vec![Value::str(MEMBER)]), true, true),
        ] {
            index = index.next();
            let before = servers.as_of.clone().unwrap();
            store.apply(index, &call, Instant::now());
            assert_eq!(servers.refresh(&store), changed, "{call:?}");
            assert_eq!(
                !Arc::ptr_eq(&before, store.servers_mark()),
                looks,
                "{call:?}"
            );
        }
        assert!(servers.found.is_empty());
        // Replacing the store with a snapshot also causes the member keys to be parsed again.
        let pairs = [(Value::str(MEMBER), stored(&url("c")))];
        assert!(servers.refresh(&Store::load(pairs, Instant::now())));
    }
}

//! The PostgreSQL servers in the DCS, with the fields that the probes, the zone checks and the
//! failover history need. This list is read after each write of a member key, so it is kept small.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::release::PatroniRelease;
use super::settings::Timers;
use super::{Key, MemberKey, ReportedRole, scope_of};
use crate::util::json::Object;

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
    /// The role that the server reports.
    pub role: ReportedRole,
    /// Whether the server reports that it is a replica and receives no WAL.
    pub is_unreplicated: bool,
    /// Whether its Patroni knows no postmaster that accepts connections.
    pub is_down: bool,
    /// Patroni's `zone` tag, if present.
    pub zone: Option<Rc<str>>,
    /// The timeline that the server reports, if any.
    pub timeline: Option<u64>,
    /// The WAL position that the server reports, if any.
    pub lsn: Option<u64>,
    /// Whether `lsn` is the flushed position of a primary.
    pub reports_flush: bool,
}

impl PostgresServer {
    /// Returns this server without its WAL position and its state, which can change in every Patroni cycle.
    #[must_use]
    pub fn without_position(&self) -> Self {
        Self {
            lsn: None,
            is_down: false,
            ..self.clone()
        }
    }
}

/// Returns a server for each member key among the key-value `pairs`, in the same order.
pub fn of_store<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<PostgresServer> {
    let server = |(key, json)| {
        let (path, name) = Key::member(key)?;
        let key = MemberKey::parse(json);
        Some(PostgresServer {
            path: path.into(),
            scope: scope_of(path).into(),
            name: name.into(),
            conn_url: key.conn_url().map(Into::into),
            api_url: key.api_url().map(Into::into),
            role: key.role(),
            is_unreplicated: key.replicates() == Some(false),
            is_down: key.is_down(),
            zone: key.zone().map(Into::into),
            timeline: key.timeline(),
            lsn: key.lsn(),
            reports_flush: key.role() == ReportedRole::Primary
                && key.release() >= Some(PatroniRelease::FLUSH_POSITION),
        })
    };
    pairs.filter_map(server).collect()
}

/// Returns the longest expected interval between two Raft commits in a healthy cluster. An idle
/// Patroni writes once per `loop_wait`. If several scopes share the Raft group, the shortest
/// `loop_wait` applies.
pub fn expected_commit_interval<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Duration {
    let (mut configs, mut members) = (Vec::new(), BTreeMap::new());
    for (key, json) in pairs {
        match Key::parse(key) {
            Some((path, Key::Member(_))) => _ = members.entry(path).or_insert(json),
            Some((path, Key::Config)) => configs.push((path, json)),
            _ => {}
        }
    }
    let loop_wait = |(path, config): (&str, &str)| {
        let release = || MemberKey::parse(members.get(path)?).release();
        Some(Timers::applied(&Object::parse(config)?, release).loop_wait_s)
    };
    let seconds = configs.into_iter().filter_map(loop_wait).min();
    let seconds = seconds.unwrap_or(Timers::DEFAULT.loop_wait_s);
    Duration::from_secs(seconds.min(LOOP_WAIT_S_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::limits::CONN_URL_BYTES_MAX;

    fn found(key: &str, json: &str) -> Option<PostgresServer> {
        of_store([(key, json)].into_iter()).pop()
    }

    #[test]
    fn expected_raft_commit_interval_is_the_shortest_loop_wait_of_all_patroni_clusters() {
        let pause =
            |configs: &[(&str, &str)]| expected_commit_interval(configs.iter().copied()).as_secs();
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
}

//! Responses as etcd 3.5's JSON gateway writes them: 64-bit numbers are strings, and fields
//! with the default value are left out. Nothing in them needs escapes: keys and values are
//! base64, and the URLs are ours.

use std::fmt::{self, Write as _};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use pysyncobj::Value;
use pysyncobj::ids::{LogIndex, Term};
use pysyncobj::value::Str;

use super::leases::LeaseId;
use crate::failover::RefusalCause;
use crate::kv::{Field, Record};

/// The response to `GET /version`, which names the etcd release whose gateway we emulate.
pub const VERSION: &str = r#"{"etcdserver":"3.5.0","etcdcluster":"3.5.0"}"#;

/// The header of that response which contains the member's `self_addr`, so that `check-config` can
/// distinguish this store from another program on its port.
pub const MEMBER_HEADER: &str = "PG-Witness-Member";

/// The reason why a request fails. Patroni identifies an error by its text, or else by its code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Etcd3Error {
    /// The lease has ended or is unknown.
    LeaseNotFound,
    /// There is no Raft leader, or the outcome of the write was not known before the timeout.
    Unavailable,
    /// The store has reached the limit that the text names. Patroni retries.
    Exhausted(&'static str),
    /// Fast failover is armed, and the primary's host cannot reach any other member (S26).
    Isolated,
    /// `recover` has replaced this member's group, and the new group has another primary (S28).
    Replaced,
    /// An unconditional put would replace another member's leader key (S19), or recreate the key
    /// after another member has held it (S27).
    LeaderKeyHeld,
    /// An update would recreate the leader key, and a snapshot hides its last holder (S27).
    LastLeaderUnknown,
    /// The Raft leader rejects the write because too many writes are queued.
    TooManyRequests,
    /// The leader refuses the write: the store has reached its quota (S15).
    StoreFull {
        /// Whether the client should retry, as after [`Self::Unavailable`] (S19).
        is_retried: bool,
    },
    /// A value cannot be read.
    Invalid(&'static str),
    /// A request that Patroni does not make.
    Unsupported,
    /// A path that Patroni does not use.
    UnknownPath,
    /// A request of etcd's v2 API, from a Patroni with a section `etcd`.
    V2Api,
    /// No name and password are configured here.
    AuthNotEnabled,
    /// The name or password is wrong.
    AuthFailed,
    /// Authentication is enabled, and the request has no token.
    NoToken,
    /// The token was not issued since this store started.
    InvalidToken,
}

impl Etcd3Error {
    /// [`LEASES_MAX`](crate::util::limits::LEASES_MAX) leases have keys.
    pub const TOO_MANY_LEASES: Self =
        Self::Exhausted("pg-witness: the limit of 64 leases is reached");

    /// Every slot for a request in progress is taken.
    pub const TOO_MANY_AT_ONCE: Self =
        Self::Exhausted("pg-witness: the limit of 16 concurrent requests is reached");

    /// The response would exceed [`ETCD3_RESPONSES_BYTES_MAX`](crate::util::limits::ETCD3_RESPONSES_BYTES_MAX).
    pub const TOO_MUCH_UNREAD: Self =
        Self::Exhausted("pg-witness: the limit of 48 MiB of unread responses is reached");

    /// Returns the HTTP status, the gRPC code and the text.
    const fn parts(self) -> (&'static str, u8, &'static str) {
        const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
        match self {
            Self::LeaseNotFound => ("404 Not Found", 5, "etcdserver: requested lease not found"),
            Self::Unavailable => (
                "503 Service Unavailable",
                14,
                "etcdserver: request timed out",
            ),
            Self::Exhausted(text) => ("503 Service Unavailable", 14, text),
            // Patroni 4.0.6 and later does not retry this code. See also `body`.
            Self::Isolated => (
                "409 Conflict",
                10,
                "pg-witness: this host is isolated, and fast failover may have promoted the standby",
            ),
            // Patroni does not retry this code, so it stays with this store.
            Self::Replaced => (
                "400 Bad Request",
                9,
                "pg-witness: recover has replaced this Raft group; see the status on this host",
            ),
            // Patroni 3.0.2 retries this code until `retry_timeout`, and then demotes. It ignores an
            // error that it does not retry, and acts as the leader.
            Self::LeaderKeyHeld => (
                "503 Service Unavailable",
                14,
                "another member holds the leader key",
            ),
            // Patroni retries until `retry_timeout`. It then applies `failsafe_mode` or demotes
            // cleanly, and reads the store again.
            Self::LastLeaderUnknown => (
                "503 Service Unavailable",
                14,
                "pg-witness: the leader key is free, but cannot be granted while its last holder \
                 is unknown",
            ),
            Self::TooManyRequests => ("429 Too Many Requests", 8, "etcdserver: too many requests"),
            Self::StoreFull { is_retried: false } => ("429 Too Many Requests", 8, NO_SPACE),
            Self::StoreFull { is_retried: true } => ("503 Service Unavailable", 14, NO_SPACE),
            Self::Invalid(text) => ("400 Bad Request", 3, text),
            Self::Unsupported => (
                "501 Not Implemented",
                12,
                "pg-witness answers only the requests that Patroni makes: see pg-witness help differences-from-etcd",
            ),
            Self::UnknownPath => ("404 Not Found", 5, "Not Found"),
            Self::V2Api => (
                "404 Not Found",
                5,
                "pg-witness does not serve the v2 API: replace Patroni's section etcd with etcd3",
            ),
            Self::AuthNotEnabled => (
                "400 Bad Request",
                9,
                "etcdserver: authentication is not enabled",
            ),
            Self::AuthFailed => (
                "400 Bad Request",
                3,
                "etcdserver: authentication failed, invalid user ID or password",
            ),
            Self::NoToken => ("400 Bad Request", 3, "etcdserver: user name is empty"),
            Self::InvalidToken => ("401 Unauthorized", 16, "etcdserver: invalid auth token"),
        }
    }

    /// The status line's code and reason.
    pub const fn status(self) -> &'static str {
        self.parts().0
    }

    /// Returns the error text for the client.
    pub const fn text(self) -> &'static str {
        self.parts().2
    }

    /// Returns the cause to report if Patroni cannot recover through a retry, a new lease or a new
    /// token.
    pub const fn cause(self) -> Option<RefusalCause> {
        match self {
            Self::Invalid(_) | Self::Unsupported | Self::UnknownPath => Some(RefusalCause::Unknown),
            // The write concerns a leased key: the leader key or a member key.
            Self::StoreFull { is_retried: true } => Some(RefusalCause::Full),
            _ => None,
        }
    }

    /// The body: etcd 3.4 has the text as `error`, etcd 3.5 as `message`.
    pub fn body(self) -> String {
        let (_, code, text) = self.parts();
        // Patroni responds to an etcd error that it does not retry with an immediate shutdown, which
        // needs crash recovery. A header that is not an object raises another kind of exception, which
        // it treats as an outage of the DCS: it applies `failsafe_mode`, or shuts down cleanly.
        let header = if self == Self::Isolated {
            r#""header":"isolated","#
        } else {
            ""
        };
        format!(r#"{{{header}"error":"{text}","message":"{text}","code":{code}}}"#)
    }
}

/// The first field of every response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The cluster ID, which changes whenever indices or terms may have restarted.
    pub cluster: u64,
    /// The index of a write's entry, or else of the last applied entry. Patroni stores it as the
    /// key's revision.
    pub revision: LogIndex,
    /// The Raft term, which must not decrease under one cluster ID.
    pub term: Term,
}

impl fmt::Display for Header {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            r#""header":{{"cluster_id":"{}","member_id":"1","revision":"{}","raft_term":"{}"}}"#,
            self.cluster, self.revision, self.term
        )
    }
}

/// A key with its record, as an etcd key-value pair.
pub struct KeyValue<'a> {
    /// The key.
    pub key: &'a str,
    /// The key's record.
    pub stored: Record<'a>,
}

impl fmt::Display for KeyValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let index = self.stored.integer(Field::Index).unwrap_or_default();
        // A key's first revision and the number of its versions are not known here, and
        // Patroni reads neither.
        write!(
            f,
            r#"{{"key":"{}","create_revision":"{index}","mod_revision":"{index}","version":"1""#,
            base64(self.key)
        )?;
        if let Some(value) = self.stored.value().filter(|value| !value.is_empty()) {
            write!(f, r#","value":"{}""#, base64(value))?;
        }
        if let Some(lease) = self.stored.text(Field::Lease)
            && let Ok(lease) = lease.parse::<u64>()
        {
            write!(f, r#","lease":"{lease}""#)?;
        }
        f.write_char('}')
    }
}

/// The effect of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteEffect {
    /// The key was written.
    Put,
    /// This many keys were deleted.
    Deleted(usize),
}

fn base64(text: &str) -> Base64Display<'_, '_, base64::engine::GeneralPurpose> {
    Base64Display::new(text.as_bytes(), &STANDARD)
}

/// Returns the response to an unconditional write.
pub fn written(header: Header, done: WriteEffect) -> String {
    match done {
        WriteEffect::Put | WriteEffect::Deleted(0) => format!("{{{header}}}"),
        WriteEffect::Deleted(count) => format!(r#"{{{header},"deleted":"{count}"}}"#),
    }
}

/// Returns the response to a transaction. `done` is `None` if its condition was false.
pub fn transaction(header: Header, done: Option<WriteEffect>) -> String {
    let revision = header.revision;
    let response = match done {
        None => return format!("{{{header}}}"),
        Some(WriteEffect::Put) => {
            format!(r#"{{"response_put":{{"header":{{"revision":"{revision}"}}}}}}"#)
        }
        Some(WriteEffect::Deleted(count)) => format!(
            r#"{{"response_delete_range":{{"header":{{"revision":"{revision}"}},"deleted":"{count}"}}}}"#
        ),
    };
    format!(r#"{{{header},"succeeded":true,"responses":[{response}]}}"#)
}

/// Returns the response to a transaction whose condition was false. `second` is the response of its
/// alternative.
pub fn second_transaction(header: Header, second: &str) -> String {
    format!(r#"{{{header},"responses":[{{"response_txn":{second}}}]}}"#)
}

/// Returns the response to a range request. `pairs` may be in any order.
pub fn range<'a>(header: Header, pairs: impl Iterator<Item = KeyValue<'a>>) -> String {
    let mut pairs: Vec<KeyValue<'a>> = pairs.collect();
    pairs.sort_unstable_by_key(|pair| pair.key);
    let mut text = format!("{{{header}");
    for (n, pair) in pairs.iter().enumerate() {
        let before = if n == 0 { r#","kvs":["# } else { "," };
        // Writing to a String cannot fail.
        let _ = write!(text, "{before}{pair}");
    }
    if !pairs.is_empty() {
        let _ = write!(text, r#"],"count":"{}""#, pairs.len());
    }
    text.push('}');
    text
}

/// Returns the response to a lease grant.
pub fn lease(header: Header, id: LeaseId, ttl: u32) -> String {
    format!(r#"{{{header},"ID":"{id}","TTL":"{ttl}"}}"#)
}

/// Returns the response to a lease renewal. `ttl` is `None` if the lease has ended.
pub fn renewal(header: Header, id: LeaseId, ttl: Option<u64>) -> String {
    match ttl {
        Some(ttl) => format!(r#"{{"result":{{{header},"ID":"{id}","TTL":"{ttl}"}}}}"#),
        None => format!(r#"{{"result":{{{header},"ID":"{id}"}}}}"#),
    }
}

/// Returns the member list for clients. The first URL is that of the responding member.
pub fn members<'a>(header: Header, urls: impl Iterator<Item = &'a str>) -> String {
    let member =
        |(id, url)| format!(r#"{{"ID":"{id}","name":"pg-witness","clientURLs":["{url}"]}}"#);
    let members: Vec<String> = (1_u32..).zip(urls).map(member).collect();
    format!(r#"{{{header},"members":[{}]}}"#, members.join(","))
}

/// Returns the status and the body of the response to `/health`.
pub fn health(is_healthy: bool) -> (&'static str, &'static str) {
    if is_healthy {
        ("200 OK", r#"{"health":"true","reason":""}"#)
    } else {
        let body = r#"{"health":"false","reason":"RAFT NO LEADER"}"#;
        ("503 Service Unavailable", body)
    }
}

/// Returns the response to a successful authentication.
pub fn token(header: Header, token: &str) -> String {
    format!(r#"{{{header},"token":"{token}"}}"#)
}

/// The first message of a watch.
pub fn watch_created(header: Header) -> String {
    format!(r#"{{"result":{{{header},"created":true}}}}"#)
}

/// Returns the last message of a watch that can no longer report every change.
pub fn watch_canceled(header: Header) -> String {
    format!(
        r#"{{"result":{{{header},"canceled":true,"compact_revision":"{}"}}}}"#,
        header.revision
    )
}

/// Returns a watch message with these changes in order. Each has the index of its entry, the key,
/// and the new record, which is `None` for a deletion.
pub fn watch_events<'a>(
    header: Header,
    changes: impl Iterator<Item = (LogIndex, &'a Str, Option<&'a Value>)>,
) -> String {
    let mut text = format!(r#"{{"result":{{{header},"events":["#);
    let mut comma = "";
    for (index, key, stored) in changes {
        let key = key.as_str().unwrap_or_default();
        let _ = match stored.map(Record) {
            Some(stored) => write!(text, r#"{comma}{{"kv":{}}}"#, KeyValue { key, stored }),
            None => write!(
                text,
                r#"{comma}{{"type":"DELETE","kv":{{"key":"{}","mod_revision":"{index}"}}}}"#,
                base64(key)
            ),
        };
        comma = ",";
    }
    text.push_str("]}}");
    text
}

#[cfg(test)]
mod tests;

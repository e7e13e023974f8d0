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

/// The release of etcd whose gateway we resemble, in the answer to `GET /version`.
pub const VERSION: &str = r#"{"etcdserver":"3.5.0","etcdcluster":"3.5.0"}"#;

/// The header of that response which contains the member's `self_addr`, so that `check-config` can
/// distinguish this store from another program on its port.
pub const MEMBER_HEADER: &str = "PG-Witness-Member";

/// Why a request is not carried out. Patroni reacts to the text, else to the code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Etcd3Error {
    /// The lease lives no longer.
    LeaseNotFound,
    /// There is no leader, or it is not known in time what became of the write.
    Unavailable,
    /// The store has reached the limit that the text names. Patroni retries.
    Exhausted(&'static str),
    /// Fast failover is armed, and the host of the primary reaches no other (S26).
    Isolated,
    /// `recover` has replaced this member's group, and the new group has another primary (S28).
    Replaced,
    /// An unconditional put would replace another member's leader key (S19), or recreate the key
    /// after another member has held it (S27).
    LeaderKeyHeld,
    /// An update would recreate the leader key, and a snapshot hides its last holder (S27).
    LastLeaderUnknown,
    /// The leader refuses the write: too many wait.
    TooManyRequests,
    /// The leader refuses the write: the store has reached its quota (S15).
    StoreFull {
        /// Whether the client is to try again, as after [`Self::Unavailable`] (S19).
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
    /// A name and password are configured here, and no token came.
    NoToken,
    /// The token is none that was given since the start.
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

    /// The status of HTTP, the code of gRPC and the text.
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
                "pg-witness answers only the requests that Patroni makes: see pg-witness help migrating",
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

    /// What the client is told.
    pub const fn text(self) -> &'static str {
        self.parts().2
    }

    /// What is wrong with the store, if neither another attempt nor a new lease or token helps Patroni.
    pub const fn cause(self) -> Option<RefusalCause> {
        match self {
            Self::Invalid(_) | Self::Unsupported | Self::UnknownPath => Some(RefusalCause::Unknown),
            // Of a key under a lease: the leader's or a member's.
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
    /// Another one whenever indices or terms may have begun anew.
    pub cluster: u64,
    /// Of a write its own entry, else the last one applied: Patroni keeps it as the key's
    /// revision.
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

/// What a write did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteEffect {
    /// It wrote the key.
    Put,
    /// It removed so many keys.
    Deleted(usize),
}

fn base64(text: &str) -> Base64Display<'_, '_, base64::engine::GeneralPurpose> {
    Base64Display::new(text.as_bytes(), &STANDARD)
}

/// Of a write without a condition.
pub fn written(header: Header, done: WriteEffect) -> String {
    match done {
        WriteEffect::Put | WriteEffect::Deleted(0) => format!("{{{header}}}"),
        WriteEffect::Deleted(count) => format!(r#"{{{header},"deleted":"{count}"}}"#),
    }
}

/// Of a transaction. `done` is none if its condition did not hold.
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

/// Of a transaction whose condition did not hold, and which then tried `second`.
pub fn second_transaction(header: Header, second: &str) -> String {
    format!(r#"{{{header},"responses":[{{"response_txn":{second}}}]}}"#)
}

/// Of a range: all its keys, in any order.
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

/// Of a new lease.
pub fn lease(header: Header, id: LeaseId, ttl: u32) -> String {
    format!(r#"{{{header},"ID":"{id}","TTL":"{ttl}"}}"#)
}

/// Of a renewal. `ttl` is none if the lease lives no longer.
pub fn renewal(header: Header, id: LeaseId, ttl: Option<u64>) -> String {
    match ttl {
        Some(ttl) => format!(r#"{{"result":{{{header},"ID":"{id}","TTL":"{ttl}"}}}}"#),
        None => format!(r#"{{"result":{{{header},"ID":"{id}"}}}}"#),
    }
}

/// The members that clients are to use, the answering one first.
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

/// Of an authentication.
pub fn token(header: Header, token: &str) -> String {
    format!(r#"{{{header},"token":"{token}"}}"#)
}

/// The first message of a watch.
pub fn watch_created(header: Header) -> String {
    format!(r#"{{"result":{{{header},"created":true}}}}"#)
}

/// The last message of a watch that cannot tell every change any more.
pub fn watch_canceled(header: Header) -> String {
    format!(
        r#"{{"result":{{{header},"canceled":true,"compact_revision":"{}"}}}}"#,
        header.revision
    )
}

/// A message of a watch: one change after the other, each with the entry that made it, the
/// key, and what is stored there since.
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

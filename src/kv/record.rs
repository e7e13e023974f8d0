//! The dict that the store keeps for each key (spec 6.4). PySyncObj nodes store and return the fields
//! that only pg-witness knows. Any member can write a record, so each field may be absent or malformed.

use std::time::Duration;

use pysyncobj::Value;

use super::Store;

/// A field of a record. Times are seconds since the Unix epoch, by the writer's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// The key's value, as text.
    Value,
    /// The time of the key's first write.
    Created,
    /// The time of the last write or renewal.
    Updated,
    /// The time at which the key expires. Only its distance from `Updated` counts.
    Expire,
    /// The log index of the last write or renewal, which the store adds.
    Index,
    /// The ID of the key's etcd lease.
    Lease,
    /// After a lease renewal, the log index of the client's last write.
    Written,
    /// After a fencing write of `sync`, the log index of Patroni's last write. Unlike `Written`, it
    /// does not let a compare-and-swap with that index succeed.
    Settled,
    /// In the record of Patroni's `status` key, the mark as JSON.
    Mark,
    /// The seal of a server's `etcd3` port; see [`crate::seal`].
    Seal,
    /// The explanation of a check's result.
    Detail,
    /// The reason why the member that ran a write check could not observe its session.
    ObserverError,
    /// Not empty if a write check commits although the connections are exhausted.
    StillCommits,
    /// The version of the `sync` key for which the result of a sync check holds.
    SyncVersion,
    /// A member's finding about fast failover: the state's code, a space, and the explanation.
    FastFailover,
    /// A member's finding about stall failover, in the same form.
    StallFailover,
    /// The primary whose commits a member has found not to wait for a standby.
    AsynchronousPrimary,
    /// The symptoms of the servers on a member's host, each on a line: the code, a space, and the server's name.
    Symptoms,
    /// The findings of a member's audit, each on a line: the topic's code, a space, and the text.
    Audit,
    /// For each of those lines, a line with the name of the server, if the finding has one.
    AuditedServers,
    /// The first server that a member has found to lack the commit guard.
    Unguarded,
    /// The time at which a host's maintenance began.
    Began,
    /// The server on a host that is or was under maintenance.
    Server,
    /// The standby to which a host under maintenance switches over.
    Successor,
    /// The state of the operator's command in a run of `maintain`.
    Command,
}

impl Field {
    const fn name(self) -> &'static str {
        match self {
            Self::Value => "value",
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Expire => "expire",
            Self::Index => "index",
            Self::Lease => "lease",
            Self::Written => "written",
            Self::Settled => "settled",
            Self::Mark => "mark",
            Self::Seal => "seal",
            Self::Detail => "detail",
            Self::ObserverError => "observer_error",
            Self::StillCommits => "still_commits",
            Self::SyncVersion => "sync_version",
            Self::FastFailover => "fast_failover",
            Self::StallFailover => "stall_failover",
            Self::AsynchronousPrimary => "asynchronous_primary",
            Self::Symptoms => "symptoms",
            Self::Audit => "audit",
            Self::AuditedServers => "audited_servers",
            Self::Unguarded => "unguarded",
            Self::Began => "began",
            Self::Server => "server",
            Self::Successor => "successor",
            Self::Command => "command",
        }
    }
}

/// A stored record.
#[derive(Debug, Clone, Copy)]
pub struct Record<'a>(pub &'a Value);

impl<'a> Record<'a> {
    /// Returns a field of any type.
    pub fn get(self, field: Field) -> Option<&'a Value> {
        self.0.get(field.name())
    }

    /// Returns a field that is text.
    pub fn text(self, field: Field) -> Option<&'a str> {
        self.get(field)?.as_str()
    }

    /// Returns a field that is an integer.
    pub fn integer(self, field: Field) -> Option<i64> {
        self.get(field)?.as_int()
    }

    /// Returns a field that is a time.
    pub fn time(self, field: Field) -> Option<f64> {
        match self.get(field)? {
            Value::Float(seconds) => Some(*seconds),
            _ => None,
        }
    }

    /// Returns the key's value.
    pub fn value(self) -> Option<&'a str> {
        self.text(Field::Value)
    }

    /// Returns `true` if the key has a time to live.
    pub fn expires(self) -> bool {
        self.get(Field::Expire).is_some()
    }

    /// Returns the log index of a client's last write. A lease renewal is not such a write.
    pub fn written(self) -> Option<i64> {
        let index = self.get(Field::Written).or(self.get(Field::Index));
        index?.as_int()
    }

    /// Returns the log index of Patroni's last write. Neither a lease renewal nor a fencing write is
    /// such a write.
    pub fn version(self) -> Option<i64> {
        let settled = self.get(Field::Settled);
        settled.map_or_else(|| self.written(), Value::as_int)
    }

    /// Returns the condition of a command that the key was neither written nor renewed since.
    pub fn unless_changed(self) -> Option<(&'static str, Value)> {
        Some(("prevIndex", self.get(Field::Index)?.clone()))
    }
}

/// A record to be written. Its fields keep the order in which they are added.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct NewRecord(Vec<(&'static str, Value)>);

impl NewRecord {
    /// Begins a record with this value.
    pub fn new(value: &str) -> Self {
        Self::default().text(Field::Value, value)
    }

    /// Adds a field of any type.
    pub fn with(mut self, field: Field, value: Value) -> Self {
        self.0.push((field.name(), value));
        self
    }

    /// Adds a field that is text.
    pub fn text(self, field: Field, text: &str) -> Self {
        self.with(field, Value::str(text))
    }

    /// Adds a field that is a time.
    pub fn time(self, field: Field, seconds: f64) -> Self {
        self.with(field, Value::Float(seconds))
    }

    /// Adds a field of `old`, or returns `None` if that lacks it.
    pub fn copy(self, field: Field, old: Record<'_>) -> Option<Self> {
        Some(self.with(field, old.get(field)?.clone()))
    }

    /// Adds the times of a key that is created at `now`, and expires after `ttl`.
    pub fn expiring(self, now: f64, ttl: Duration) -> Self {
        self.time(Field::Created, now)
            .time(Field::Updated, now)
            .time(Field::Expire, now + ttl.as_secs_f64())
    }

    /// Returns the dict.
    pub fn build(self) -> Value {
        Value::dict(self.0)
    }
}

impl Store {
    /// Returns the record of a key.
    pub fn record(&self, key: &str) -> Option<Record<'_>> {
        self.get(key).map(Record)
    }

    /// Returns the value of a key.
    pub fn value(&self, key: &str) -> Option<&str> {
        self.record(key)?.value()
    }

    /// Returns each key that is text, with its record.
    pub fn records(&self) -> impl Iterator<Item = (&str, Record<'_>)> {
        self.iter()
            .filter_map(|(key, stored)| Some((key.as_str()?, Record(stored))))
    }

    /// Returns each key with its value, if both are text.
    pub fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.records()
            .filter_map(|(key, record)| Some((key, record.value()?)))
    }
}

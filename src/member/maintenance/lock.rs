//! The lock that lets only one host of a cluster install updates at a time: an appliance, or a host that
//! runs `pg-witness maintain`. It is an expiring key.
//!
//! A holder compares the key's value, so all other information is in fields of the record.

use std::sync::Arc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::command;
use pysyncobj::value::Value;

use crate::failover::{Assessment, FailoverAnswer, HeldLock};
use crate::kv::{Field, NewRecord, Record, Store};
use crate::patroni::Name;
use crate::util::format::harmless;

/// The lock's key, outside Patroni's `/service` namespace.
pub(crate) const KEY: &str = "/pg-witness/updating";

const REBOOTING: &str = "rebooting";
const ENDED: &str = "ended";

/// The lock's value: `ADDRESS`, or `ADDRESS rebooting`, or `ADDRESS rebooting SERVER`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LockHolder<'a> {
    /// The Raft address of the holder's member.
    pub(crate) address: &'a str,
    /// True if that member must release the lock after its next start.
    pub(crate) is_rebooting: bool,
    /// The name of the Patroni that must also have returned.
    server: Option<&'a str>,
}

impl<'a> LockHolder<'a> {
    pub(crate) fn parse(value: &'a str) -> Self {
        let mut words = value.splitn(3, ' ');
        Self {
            address: words.next().unwrap_or_default(),
            is_rebooting: words.next() == Some(REBOOTING),
            server: words.next(),
        }
    }

    /// Returns the value for a host that is about to reboot.
    pub(crate) fn rebooting(address: &Address, server: Option<&str>) -> String {
        let words = [address.as_str(), REBOOTING].into_iter().chain(server);
        Vec::from_iter(words).join(" ")
    }

    /// Returns `true` if the holder is one of `others`. A host that was removed from the Raft group
    /// never releases its lock.
    pub(crate) fn is_among<'b>(&self, mut others: impl Iterator<Item = &'b Address>) -> bool {
        others.any(|it| it.as_str() == self.address)
    }

    /// Returns `true` if the holder, which has made this assessment, serves its cluster again.
    pub(crate) fn is_back(&self, cluster: &Assessment) -> bool {
        let runs = |name| {
            let mut servers = cluster.servers();
            servers.any(|(_, it)| it.name == name && it.is_running() && !it.stale)
        };
        let is_redundant = cluster.failover.answer == FailoverAnswer::Yes;
        cluster.raft.votes && self.server.is_none_or(|it| is_redundant && runs(it))
    }
}

/// One write of the lock.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LockWrite<'a> {
    /// The value, as [`LockHolder`] describes it.
    pub(crate) value: &'a str,
    /// The time after which the lock expires.
    pub(crate) ttl: Duration,
    /// The duration of this host's maintenance so far.
    pub(crate) held_for: Duration,
    /// The Patroni that the holder stops.
    pub(crate) server: Option<&'a str>,
    /// The standby to which the holder switches over.
    pub(crate) successor: Option<&'a str>,
    /// True if the holder has started its Patroni again, without a reboot.
    pub(crate) is_returning: bool,
}

impl LockWrite<'_> {
    /// Returns the command that writes the lock if it has the value `previous`, or is free.
    pub(crate) fn command(&self, previous: Option<&str>, wall: f64) -> Arc<[u8]> {
        let condition = match previous {
            Some(previous) => ("prevValue", Value::str(previous)),
            None => ("prevExist", Value::Bool(false)),
        };
        command::set(&KEY.into(), &self.record(wall), &[condition])
    }

    fn record(&self, wall: f64) -> Value {
        NewRecord::new(self.value)
            .expiring(wall, self.ttl)
            .time(Field::Began, wall - self.held_for.as_secs_f64())
            .text(Field::Server, self.server.unwrap_or_default())
            .text(Field::Successor, self.successor.unwrap_or_default())
            .text(Field::Command, if self.is_returning { ENDED } else { "" })
            .build()
    }
}

/// Returns the command that releases the lock if it has this value.
pub(crate) fn delete(value: &str) -> Arc<[u8]> {
    // H1: PySyncObj's store must never be asked to delete a missing key.
    let conditions = [
        ("prevExist", Value::Bool(true)),
        ("prevValue", Value::str(value)),
    ];
    command::delete(&KEY.into(), &conditions)
}

/// Returns the standby to which the lock's holder switches over.
pub(in crate::member) fn successor(store: &Store) -> Option<&str> {
    store.record(KEY)?.text(Field::Successor)
}

/// Describes the lock, whose last write has this `age`. No clock is compared with another host's.
pub(super) fn held(record: Record<'_>, age: Duration) -> Option<HeldLock> {
    let times = record.time(Field::Began).zip(record.time(Field::Updated));
    let before =
        times.and_then(|(began, written)| Duration::try_from_secs_f64(written - began).ok());
    let server = record.text(Field::Server).filter(|it| !it.is_empty());
    let holder = LockHolder::parse(record.value()?);
    Some(HeldLock {
        member: harmless(holder.address.chars()),
        is_returning: holder.is_rebooting || record.text(Field::Command) == Some(ENDED),
        server: server.map(Name::from),
        duration: before.unwrap_or_default().saturating_add(age),
        write: times.map_or(0, |(_, written)| written.to_bits()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_includes_the_time_before_the_last_renewal() {
        let seconds = Duration::from_secs;
        let write = LockWrite {
            value: "a:2222 rebooting pg1",
            held_for: seconds(600),
            server: Some("pg1"),
            ..LockWrite::default()
        };
        let lock = held(Record(&write.record(1e9)), seconds(7)).unwrap();
        assert_eq!((&*lock.member, lock.duration), ("a:2222", seconds(607)));
        assert_eq!(lock.server, Some("pg1".into()));
    }
}

//! The sequential specification: one key of an etcd that does one thing at a time.
//!
//! It differs from etcd where S19 says so: a renewal may raise the key's revision, and succeeds only
//! while each key that was put under the lease bears it.

use std::fmt;
use std::time::Duration;

use super::history::{Condition, KeyValue, Operation, Request, Response, Write};

/// A key between two operations. At first it is absent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct State {
    entry: Option<Entry>,
    /// The highest revision of the key that a client was told.
    revision: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    value: u64,
    /// Whether a client was told a revision of this value.
    has_revision: bool,
    /// Its lease, and the time before which it must not expire.
    lease: Option<(u64, Duration)>,
}

impl State {
    /// Returns the state after an operation, or `None` if its response is impossible in this state.
    pub fn after(self, operation: &Operation) -> Option<Self> {
        let response = operation.returned.map(|(_, response)| response);
        match (&operation.request, response) {
            (_, Some(Response::Refused)) | (Request::Get | Request::Renew { .. }, None) => {
                Some(self)
            }
            (Request::Get, Some(Response::NotFound)) => self.entry.is_none().then_some(self),
            (Request::Get, Some(Response::Found(found))) => self.read(found),
            (Request::Write(write, conditions), response) => {
                let written = self.written(*write, conditions, operation.called);
                match response {
                    None => written.or(Some(self)),
                    Some(Response::Written(revision)) => written?.at_new(revision),
                    Some(Response::NotWritten) => written.is_none().then_some(self),
                    Some(_) => None,
                }
            }
            (Request::Renew { lease, was_put }, Some(Response::Renewed)) => {
                let renewed = self.renewed(lease.id, operation.called + lease.ttl);
                renewed.or((!was_put).then_some(self))
            }
            _ => None,
        }
    }

    /// Returns the state after expiry, or `None` if the key must not expire by `now`.
    pub fn expired(self, now: Duration) -> Option<Self> {
        let (_, until) = self.entry?.lease?;
        (until <= now).then_some(Self {
            entry: None,
            ..self
        })
    }

    fn read(self, found: KeyValue) -> Option<Self> {
        let entry = self.entry?;
        let is_same = entry.value == found.value && entry.lease.map(|(id, _)| id) == found.lease;
        let may_have_risen = !entry.has_revision || entry.lease.is_some();
        if !is_same {
            None
        } else if entry.has_revision && found.revision == self.revision {
            Some(self)
        } else {
            self.at_new(found.revision).filter(|_| may_have_risen)
        }
    }

    /// The state after a write; none if it is not made.
    fn written(self, write: Write, conditions: &[Condition], called: Duration) -> Option<Self> {
        let value = self.entry.map(|entry| entry.value);
        let holds = |condition: &Condition| match condition {
            Condition::Absent => value.is_none(),
            Condition::Value(wanted) => value == Some(*wanted),
            Condition::Revision(seen) => value == Some(seen.value),
        };
        let entry = match write {
            Write::Put(value, lease) => Some(Entry {
                value,
                has_revision: false,
                lease: lease.map(|lease| (lease.id, called + lease.ttl)),
            }),
            Write::Delete => None,
        };
        let is_made =
            (conditions.is_empty() || conditions.iter().any(holds)) && entry != self.entry;
        is_made.then_some(Self { entry, ..self })
    }

    /// Returns the state at a new revision, or `None` unless that revision is the highest.
    fn at_new(self, revision: u64) -> Option<Self> {
        let entry = self.entry.map(|entry| Entry {
            has_revision: true,
            ..entry
        });
        (revision > self.revision).then_some(Self { entry, revision })
    }

    /// The state after a renewal; none if the key does not bear that lease.
    fn renewed(mut self, lease: u64, at_least: Duration) -> Option<Self> {
        let (id, until) = self.entry.as_mut()?.lease.as_mut()?;
        *until = at_least.max(*until);
        (*id == lease).then_some(self)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let revision = self.revision;
        let Some(entry) = self.entry else {
            return write!(f, "absent after revision {revision}");
        };
        let word = if entry.has_revision { "at" } else { "after" };
        write!(f, "{} {word} revision {revision}", entry.value)?;
        entry.lease.map_or(Ok(()), |(id, until)| {
            write!(f, " under lease {id} until {:.6}", until.as_secs_f64())
        })
    }
}

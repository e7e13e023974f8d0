//! The history of one key: requests and responses, with their times.

use std::fmt;
use std::time::Duration;

/// A request, from its call to its return.
#[derive(Debug, Clone)]
pub struct Operation {
    pub client: String,
    pub called: Duration,
    pub request: Request,
    /// None if the outcome is unknown: it may take effect at any later time, or never.
    pub returned: Option<(Duration, Response)>,
}

/// A request for one key. Values are unique, so a value identifies its write.
#[derive(Debug, Clone)]
pub enum Request {
    /// A linearizable read.
    Get,
    /// A write that is made if one of the conditions holds, or if there is none.
    Write(Write, Vec<Condition>),
    /// The renewal of a lease under which the key may have been put.
    Renew {
        lease: Lease,
        /// Whether such a put was acknowledged.
        was_put: bool,
    },
}

#[derive(Debug, Clone, Copy)]
pub enum Write {
    Put(u64, Option<Lease>),
    Delete,
}

#[derive(Debug, Clone, Copy)]
pub enum Condition {
    Absent,
    Value(u64),
    /// The key has the `mod_revision` with which it was seen, or was only renewed since (S19).
    Revision(KeyValue),
}

#[derive(Debug, Clone, Copy)]
pub struct Lease {
    pub id: u64,
    pub ttl: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response {
    Found(KeyValue),
    NotFound,
    /// The write was made, at this revision.
    Written(u64),
    /// No condition held, or there was nothing to delete.
    NotWritten,
    Renewed,
    /// The request was not carried out, and never will be.
    Refused,
}

/// A key as a client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyValue {
    pub value: u64,
    pub revision: u64,
    pub lease: Option<u64>,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (client, called, request) = (&self.client, self.called.as_secs_f64(), &self.request);
        match self.returned {
            Some((returned, response)) => {
                let returned = returned.as_secs_f64();
                write!(
                    f,
                    "{called:.6} to {returned:.6} {client}: {request}: {response}"
                )
            }
            None => write!(f, "{called:.6} on {client}: {request}: unknown"),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (write, conditions) = match self {
            Self::Get => return write!(f, "get"),
            Self::Renew { lease, .. } => return write!(f, "renew {lease}"),
            Self::Write(write, conditions) => (write, conditions),
        };
        match write {
            Write::Put(value, None) => write!(f, "put {value}")?,
            Write::Put(value, Some(lease)) => write!(f, "put {value} under {lease}")?,
            Write::Delete => write!(f, "delete")?,
        }
        for (n, condition) in conditions.iter().enumerate() {
            let word = if n == 0 { "if" } else { "or" };
            match condition {
                Condition::Absent => write!(f, " {word} absent")?,
                Condition::Value(value) => write!(f, " {word} it is {value}")?,
                Condition::Revision(seen) => write!(f, " {word} it is {seen}")?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "lease {} of {:?}", self.id, self.ttl)
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Found(found) => found.fmt(f),
            Self::NotFound => write!(f, "not found"),
            Self::Written(revision) => write!(f, "written at revision {revision}"),
            Self::NotWritten => write!(f, "not written"),
            Self::Renewed => write!(f, "renewed"),
            Self::Refused => write!(f, "refused"),
        }
    }
}

impl fmt::Display for KeyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at revision {}", self.value, self.revision)?;
        self.lease
            .map_or(Ok(()), |id| write!(f, " under lease {id}"))
    }
}

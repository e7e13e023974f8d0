//! The stored mark of one PostgreSQL cluster, and the servers that were refused for lack of it.
//!
//! It is a field of the record of Patroni's `status` key, and not part of that key's value. It therefore
//! needs no write of its own, Patroni does not see it, and whatever deletes or overwrites the key without
//! knowing the mark removes it. Any member can write the field, so it is untrusted.

use serde::Serialize;

use crate::kv::{Field, Store};
use crate::patroni::{Key, Name};
use crate::probe::mark::Mark;
use crate::probe::printable_if_any;
use crate::util::codes::codes;
use crate::util::json::{self, Object};
use crate::util::limits::STATUS_MEMBERS_MAX;

/// The content of the field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MarkRecord {
    /// The latest mark.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mark: Option<StoredMark>,
    /// Why the primary's pg-witness cannot commit a new one; bounded and printable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The servers that were refused for lack of this mark.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<MarkRefusal>,
}

/// A mark with its origin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StoredMark {
    /// Patroni's name of the primary that has committed it.
    pub author: String,
    /// See [`Mark`].
    pub xid: u64,
    /// See [`Mark`].
    pub lsn: u64,
    /// See [`Mark`].
    pub timeline: u64,
    /// Whether an operator has let a server lead without it. Only the history then uses the mark.
    pub is_abandoned: bool,
}

codes! {
    /// The reason why a server was refused.
    pub enum MarkAbsence {
        /// PostgreSQL was not running, so it could not show the mark.
        NotRunning = "not-running",
        /// The server had not reached the mark, and may still do so.
        Replaying = "replaying",
        /// The server does not have the mark. Only this refusal lasts.
        Lacks = "lacks",
    }
}

/// The last refusal of one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MarkRefusal {
    /// Patroni's name of the server.
    pub server: String,
    /// The reason.
    pub reason: MarkAbsence,
    /// The ID after that of the server's latest transaction. It ranks servers that lack the mark.
    pub next_xid: Option<u64>,
    /// The server's timeline. A later one shows that its data has been replaced since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeline: Option<u64>,
}

impl StoredMark {
    /// Returns the mark that `author` has just committed.
    pub fn new(author: &str, Mark { xid, lsn, timeline }: Mark) -> Self {
        Self {
            author: author.into(),
            xid,
            lsn,
            timeline,
            is_abandoned: false,
        }
    }

    /// Returns the mark without its origin.
    pub fn mark(&self) -> Mark {
        Mark {
            xid: self.xid,
            lsn: self.lsn,
            timeline: self.timeline,
        }
    }

    fn parse(json: &Object<'_>) -> Option<Self> {
        Some(Self {
            author: json.get(&["author"])?,
            xid: json.get(&["xid"])?,
            lsn: json.get(&["lsn"])?,
            timeline: json.get(&["timeline"])?,
            is_abandoned: json.get(&["is_abandoned"])?,
        })
    }
}

impl MarkRefusal {
    fn parse(json: &Object<'_>) -> Option<Self> {
        Some(Self {
            server: json.get(&["server"])?,
            reason: MarkAbsence::named(&json.get::<String>(&["reason"])?)?,
            next_xid: json.get(&["next_xid"]),
            timeline: json.get(&["timeline"]),
        })
    }
}

impl MarkRecord {
    /// Returns the record of the cluster at `path`. It is empty if it belongs to a previous database: after a
    /// restore or a major upgrade, Patroni writes `initialize` again, and the other keys may remain.
    pub fn read(store: &Store, path: &str) -> Self {
        let read = || {
            let status = store.record(&Key::Status.at(path))?;
            let json = Object::parse(status.text(Field::Mark)?)?;
            let initialized = store.record(&Key::Initialize.at(path))?.written()?;
            let refusals = json.objects("refusals").take(STATUS_MEMBERS_MAX);
            let failure = json.get::<String>(&["failure"]).unwrap_or_default();
            (initialized < status.written()?).then(|| Self {
                mark: json.object("mark").and_then(|it| StoredMark::parse(&it)),
                failure: printable_if_any(&failure).map(|it| it.to_string()),
                refusals: refusals.filter_map(|it| MarkRefusal::parse(&it)).collect(),
            })
        };
        read().unwrap_or_default()
    }

    /// Returns the text of the field, unless the record is empty.
    pub fn encode(&self) -> Option<String> {
        json::encode(Some(self).filter(|it| **it != Self::default())?)
    }

    /// Returns the mark that a primary must have.
    pub fn required(&self) -> Option<&StoredMark> {
        self.mark.as_ref().filter(|it| !it.is_abandoned)
    }

    /// Returns the last refusal of a server.
    pub fn refusal(&self, server: &Name) -> Option<&MarkRefusal> {
        self.required()?;
        self.refusals.iter().find(|it| *server == &*it.server)
    }

    /// Returns the refusal of a server that was found to lack the mark.
    pub fn lasting_refusal(&self, server: &str) -> Option<&MarkRefusal> {
        (self.refusal(&server.into())).filter(|it| it.reason == MarkAbsence::Lacks)
    }

    /// Returns why a server was last refused, if its PostgreSQL was running.
    pub fn absence(&self, server: &Name) -> Option<MarkAbsence> {
        Some(self.refusal(server)?.reason).filter(|it| *it != MarkAbsence::NotRunning)
    }
}

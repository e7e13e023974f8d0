//! The generation of a Raft group, which separates the group that `recover` creates from the one
//! that it replaces: S28 (forced recovery). Pure.
//!
//! Each generation has its own range of log indexes. Every release already stores and reports those,
//! so neither the disk format nor the protocol needs a field for it. A term would not do, because a
//! member adopts a higher term from a single message and keeps its log.

use std::fmt;

use pysyncobj::ids::LogIndex;
use pysyncobj::message::{AppendBody, Message};
use pysyncobj::utility::StatusReply;

use crate::disk::Diverged;

/// The number of log indexes in one generation: 30 years at 100 entries per second.
const INDEXES: u64 = 100_000_000_000;

/// The number of random tags, which distinguish independent recoveries from the same generation.
const TAGS: u64 = 1_000;

/// Identifies a Raft group's history. The default is that of a group that was never recovered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation {
    /// The number of recoveries so far.
    number: u64,
    tag: u64,
}

impl Generation {
    /// Returns the generation of a log that contains `index`. Returns `None` for the initial entry,
    /// with which an empty log of any generation starts.
    pub fn of(index: LogIndex) -> Option<Self> {
        let range = index.get() / INDEXES;
        let number = range / TAGS;
        let tag = if number == 0 { 0 } else { range % TAGS };
        (index > LogIndex::FIRST).then_some(Self { number, tag })
    }

    /// Returns the generation of the log of the member that sent `status`, unless it is empty.
    pub fn reported_in(status: &StatusReply) -> Option<Self> {
        Self::of(LogIndex::new(status.commit_idx.max(status.log_len))?)
    }

    /// Returns the generation of the sender's log, if `message` reveals it.
    pub fn revealed_by(message: &Message) -> Option<Self> {
        match message {
            Message::AppendEntries(append) => match append.body {
                // H30: a snapshot carries no commit index.
                AppendBody::Snapshot(_) => None,
                // A leader's log is never empty, even before its first commit.
                _ => Some(Self::of(append.commit).unwrap_or_default()),
            },
            Message::RequestVote { last, .. } => Self::of(last.index),
            Message::NextNodeIdx(reply) => {
                Self::of(LogIndex::new(reply.next.try_into().ok()?)?.prev()?)
            }
            _ => None,
        }
    }

    /// Returns the generation of the other log in a conflict, if it has replaced ours.
    pub fn replacing(conflict: &Diverged) -> Option<Self> {
        let ours = Self::of(conflict.ours.index)?;
        Self::of(conflict.theirs.index).filter(|theirs| theirs.replaces(ours))
    }

    /// Returns the number of recoveries that led to this generation.
    pub const fn number(self) -> u64 {
        self.number
    }

    /// Returns `true` if `recover` created this generation.
    pub const fn is_recovered(self) -> bool {
        self.number > 0
    }

    /// Returns `true` if this generation results from more recoveries than `other`.
    pub const fn replaces(self, other: Self) -> bool {
        self.number > other.number
    }

    /// Returns the tag for a recovery. Of two independent recoveries, one that keeps the last known
    /// primary has the greater tag, because that server is likelier to have every commit.
    pub const fn draw_tag(random: u64, keeps_primary: bool) -> u64 {
        random % (TAGS / 2) + if keeps_primary { TAGS / 2 } else { 0 }
    }

    /// Returns the first log index of a new generation that replaces this one, or `None` if the
    /// indexes are exhausted.
    pub fn first_index_of_next(self, tag: u64) -> Option<LogIndex> {
        let range = self.number.checked_add(1)?.checked_mul(TAGS)? + tag % TAGS;
        LogIndex::new(range.checked_add(1)?.checked_mul(INDEXES)?)?;
        // A follower's reply may name an index just below the first entry that it retains.
        LogIndex::new(range * INDEXES + 100)
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_recovered() {
            write!(f, "{}.{:03}", self.number, self.tag)
        } else {
            f.write_str("0")
        }
    }
}

#[cfg(test)]
mod tests {
    use pysyncobj::ids::{EntryId, Term};
    use pysyncobj::message::Append;

    use super::*;
    use crate::raft::follower::reset;

    fn index(index: u64) -> LogIndex {
        LogIndex::new(index).unwrap()
    }

    fn next(generation: Generation, random: u64) -> Generation {
        Generation::of(generation.first_index_of_next(random).unwrap()).unwrap()
    }

    #[test]
    fn recovery_replaces_its_origin_but_not_an_independent_recovery() {
        let first = Generation::default();
        assert_eq!(Generation::of(LogIndex::FIRST), None);
        assert_eq!(Generation::of(index(2)), Some(first));
        assert_eq!(Generation::of(index(INDEXES * TAGS - 1)), Some(first));
        let (one, other) = (next(first, 7), next(first, 1_999));
        assert_eq!(format!("{first} {one} {other}"), "0 1.007 1.999");
        assert!(one.replaces(first) && !first.replaces(one));
        assert!(one != other && !one.replaces(other) && !other.replaces(one));
        assert!(next(one, 0).replaces(other));
    }

    #[test]
    fn last_generation_has_no_successor() {
        let last = Generation::of(LogIndex::MAX).unwrap();
        assert_eq!(last.first_index_of_next(0), None);
    }

    #[test]
    fn messages_reveal_the_generation_of_a_log_that_is_not_empty() {
        let (old, term) = (Generation::default(), Term::ZERO);
        let start = old.first_index_of_next(0).unwrap();
        let heartbeat = |commit| {
            let (prev, entries) = (None, Vec::new());
            let body = AppendBody::Entries { prev, entries };
            Message::AppendEntries(Append { term, commit, body })
        };
        let request = |index| Message::RequestVote {
            term,
            last: EntryId { index, term },
        };
        let reply = |next| Message::NextNodeIdx(reset(next));
        for (message, expected) in [
            (heartbeat(LogIndex::FIRST), Some(old)),
            (heartbeat(start), Generation::of(start)),
            (request(LogIndex::FIRST), None),
            (request(index(900)), Some(old)),
            (reply(index(2)), None),
            (reply(index(3)), Some(old)),
            (reply(start), Generation::of(start)),
            (Message::Keepalive, None),
        ] {
            assert_eq!(Generation::revealed_by(&message), expected, "{message:?}");
        }
    }
}

//! Keeps the store current while the disk refuses writes, so that the local Patroni can still renew or
//! release its leader key: S31 (following from memory).
//!
//! The engine is stopped, so this member neither votes nor campaigns. No reply reports success, and
//! reopening the disk discards all that was received here.

use pysyncobj::address::Address;
use pysyncobj::ids::Term;
use pysyncobj::message::{Message, NextNodeIdx};

use crate::disk::StoredEntry;
use crate::failover::Reason;
use crate::member::Member;
use crate::raft::epoch::EpochId;
use crate::raft::follower::{self, AppendVerdict, EngineAppend, Incoming, VoteView};
use crate::raft::local_state::LocalState;
use crate::reactor::Instant;
use crate::transport::connection::Connection;
use crate::util::bugs::{Bug, planted};

/// The positions in the log that our `status` reports.
#[derive(Debug, Clone, Copy)]
pub struct LogProgress {
    pub length: u64,
    pub applied: u64,
    pub commit: u64,
}

impl LogProgress {
    fn of(local: &LocalState) -> Self {
        Self {
            length: u64::try_from(local.log.len()).unwrap_or(u64::MAX),
            applied: local.applied.get(),
            commit: local.log.commit().get(),
        }
    }
}

/// The state of a member between a failure to reopen its disk and the next success.
#[derive(Debug)]
pub struct MemoryFollower {
    /// The latest leader. The saved vote cannot advance, and would admit a deposed one.
    vote: VoteView,
    /// The progress at the failure. Together with our saved term, a later commit index would make a
    /// peer take its own log for stale (S13, stale logs).
    reported: LogProgress,
    /// Whether the last append matched the log in memory.
    is_following: bool,
}

impl MemoryFollower {
    pub fn new(local: &LocalState) -> Self {
        Self {
            vote: local.vote.clone(),
            reported: LogProgress::of(local),
            is_following: false,
        }
    }
}

/// Adds the entries to the log in memory, and applies those that a quorum has committed without us.
fn append_and_apply(local: &mut LocalState, append: EngineAppend, now: Instant) {
    for (epoch, entry) in append.entries {
        if local.log.id_at(entry.id.index) != Some(EpochId::new(epoch, entry.id))
            && let Some(prev) = entry.id.index.prev()
        {
            local.log.truncate_after(prev);
            local.log.push(StoredEntry { epoch, entry });
        }
    }
    if let Some(commit) = append.commit {
        local.log.commit_to(commit.index);
    }
    for _ in local.applied.get()..local.log.commit().get() {
        local.apply(local.applied.next(), now);
    }
    while local.log.excess(local.applied).is_some() {
        local.log.compact(local.log.first().next());
    }
    local.notify();
}

impl Member {
    /// Returns the positions for our `status`.
    pub(in crate::member) fn reported_progress(&self) -> LogProgress {
        let frozen = self.supervisor.memory.as_ref().map(|it| it.reported);
        frozen.unwrap_or_else(|| LogProgress::of(&self.local.borrow()))
    }

    /// Returns `true` if the `reason` for having no vote also keeps the leader's entries from the store.
    pub(in crate::member) fn has_stopped_following(&self, reason: Option<Reason>) -> bool {
        let memory = self.supervisor.memory.as_ref();
        let follows = memory.is_some_and(|it| it.is_following) && self.known_leader().is_some();
        reason.is_some_and(Reason::stops_following) && !follows
    }

    /// Returns `true` if we have followed a successor of this leader from memory.
    pub(super) fn is_deposed_in_memory(&self, leader: &Address, term: Term) -> bool {
        let memory = self.supervisor.memory.as_ref();
        memory.is_some_and(|it| follower::outdated(&it.vote, leader, term).is_some())
    }

    /// Handles an append without the engine, and replies without success.
    pub(super) fn follow_from_memory(&mut self, connection: &Connection, incoming: Incoming<'_>) {
        let Some(memory) = &mut self.supervisor.memory else {
            return;
        };
        let verdict = follower::append(&self.local.borrow().log, &memory.vote, incoming, false);
        let reply = match verdict {
            AppendVerdict::Reply(reply) => reply,
            AppendVerdict::Append(append) => {
                memory.vote = VoteView {
                    term: append.leader,
                    node: incoming.from.clone(),
                    committed: true,
                };
                let (end, reply) = (append.end(), append.reply);
                append_and_apply(&mut self.local.borrow_mut(), append, self.now);
                self.on_append_processed(incoming.from, end, Some(incoming.term));
                reply
            }
            // A divergence cannot be recorded now. It is found again when the disk has returned.
            _ => self.noncommittal_reply(),
        };
        if let Some(memory) = &mut self.supervisor.memory {
            memory.is_following = reply.success;
        }
        let success = reply.success && planted(Bug::MemoryAcknowledges);
        connection.send(&Message::NextNodeIdx(NextNodeIdx { success, ..reply }));
    }
}

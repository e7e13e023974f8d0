//! openraft's log storage, backed by `LocalState`. Appended entries enter the in-memory log
//! immediately, are written to disk in order, and are reported as flushed once they are durable, here or
//! on a quorum of other disks: S32 (the resting witness).
//!
//! A storage error stops openraft permanently. The member then starts a new instance from the state
//! on disk: S14 (engine rebuild).

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use pysyncobj::ids::{Entry, LogIndex};
use pysyncobj::message::ApplyOutcome;

use super::follower::VoteView;
use super::local_state::{Shared, rest};
use super::log::id_of;
use super::types::{
    LogId, Payload, RaftLogEntry, TypeConfig, Vote, epoch_id, log_id, log_index, raft_index,
};
use crate::disk::StoredEntry;
use crate::reactor;
use crate::util::bugs::{Bug, planted};

/// Implements openraft's log storage and log reader traits.
#[derive(Clone)]
pub struct LogStore(pub Shared);

fn vote_to_raft(vote: &VoteView) -> Vote {
    if vote.committed {
        Vote::new_committed(vote.term, vote.node.clone())
    } else {
        Vote::new(vote.term, vote.node.clone())
    }
}

fn vote_from_raft(vote: &Vote) -> VoteView {
    VoteView {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for.clone(),
        committed: vote.committed,
    }
}

/// On a slow disk, persists a term well above ours in the background when needed, so that votes in
/// the next elections need no fsync: S23 (slow disks).
fn renew_reservation(shared: &Shared) {
    let mut guard = shared.borrow_mut();
    let local = &mut *guard;
    let may = local.vote_pending.is_none() && local.votes_on_slow_disk();
    let Some(write) = may.then(|| local.reservation.renew(&local.vote)).flatten() else {
        return;
    };
    let (saved, shared) = (
        local.disk.save_hard_state(local.hard_state()),
        shared.clone(),
    );
    reactor::spawn(async move {
        if saved.await.is_ok() {
            shared.borrow_mut().reservation.saved(write);
        }
    })
    .detach();
}

fn end_of(bound: Bound<&u64>) -> u64 {
    match bound {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    }
}

fn start_of(bound: Bound<&u64>) -> u64 {
    match bound {
        Bound::Included(first) => *first,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftLogEntry>> {
        let (first, end) = (start_of(range.start_bound()), end_of(range.end_bound()));
        let local = self.0.borrow();
        let log = &local.log;
        Ok(log
            .from(log_index(first))
            .take_while(|stored| raft_index(stored.entry.id.index) < end)
            .map(|stored| {
                let id = id_of(stored);
                let initial = id.index == LogIndex::FIRST;
                let members = log
                    .members_from(id.index)
                    .or_else(|| initial.then(|| log.members_at(id.index)))
                    .cloned();
                let command = stored.entry.command.clone();
                RaftLogEntry::new(
                    log_id(id),
                    Payload {
                        command,
                        members,
                        responder: None,
                    },
                )
            })
            .collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let local = self.0.borrow();
        let given = local.vote.term != super::epoch::EpochTerm::default();
        Ok(given.then(|| vote_to_raft(&local.vote)))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let local = self.0.borrow();
        Ok(LogState {
            last_purged_log_id: local.purged,
            last_log_id: Some(log_id(local.log.last())),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = vote_from_raft(vote);
        let (write, saved) = {
            let mut local = self.0.borrow_mut();
            local.vote_pending = Some(vote.clone());
            local.notify();
            let is_slow = local.votes_on_slow_disk();
            let write = local.reservation.on_vote(&vote, is_slow);
            let saved = match write {
                Some(_) if planted(Bug::VoteTwice) => None,
                Some(_) => Some(local.disk.save_hard_state(local.hard_state())),
                None if local.writes_pending == 0 => None,
                // An empty append is a barrier: it completes after all earlier writes.
                None => Some(local.disk.append(Vec::new(), local.log.commit())),
            };
            (write, saved)
        };
        if let Some(saved) = saved {
            // E7: `save_vote` may return only when all earlier writes are durable too.
            saved.await.map_err(io::Error::other)?;
        }
        {
            let mut local = self.0.borrow_mut();
            if let Some(write) = write {
                local.reservation.saved(write);
            }
            local.vote = vote;
            local.vote_pending = None;
            local.notify();
        }
        renew_reservation(&self.0);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut local = self.0.borrow_mut();
        if let Some(committed) = committed {
            local.log.commit_to(epoch_id(&committed).index);
            let commit = local.log.commit();
            local.disk.note_commit(commit);
            local.notify();
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let local = self.0.borrow();
        Ok(local.log.id_at(local.log.commit()).map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftLogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let flushed = {
            let mut local = self.0.borrow_mut();
            // Wake the replication task before replying to the proposers. It then runs before the
            // sockets are written, so a proposer receives its reply and the new entry together.
            local.notify();
            let (before, mut stored) = (local.log.last().index, Vec::new());
            for entry in entries {
                let id = epoch_id(&entry.log_id);
                let payload = entry.payload;
                let entry = StoredEntry {
                    epoch: id.term.epoch,
                    entry: Entry {
                        id: id.entry_id(),
                        command: payload.command,
                    },
                };
                if !local.log.push(entry.clone()) {
                    return Err(io::Error::other(
                        "internal error: cannot append to the Raft log, because the entries leave \
                         a gap or overlap",
                    ));
                }
                // S5 (response before replication), H3: reply to the proposer before the entry can
                // be sent to any peer.
                if let Some(responder) = payload.responder {
                    responder.answer(ApplyOutcome::Appended(entry.entry.id));
                }
                stored.push(entry);
            }
            (!local.leaves_unwritten(before)).then(|| {
                local.writes_pending = local.writes_pending.saturating_add(1);
                local.write(stored)
            })
        };
        rest::prepare(&self.0);
        let Some(flushed) = flushed else {
            renew_reservation(&self.0);
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let shared = self.0.clone();
        reactor::spawn(async move {
            let result = flushed.await.map_err(io::Error::other);
            // A failed write stays in `writes_pending` permanently. The in-memory log no longer
            // matches the disk, and must not be acknowledged until it is reloaded (S14, E8).
            if result.is_ok() {
                let mut local = shared.borrow_mut();
                local.writes_pending = local.writes_pending.saturating_sub(1);
                local.notify();
                drop(local);
                renew_reservation(&shared);
            }
            callback.io_completed(result);
        })
        .detach();
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mut local = self.0.borrow_mut();
        let last = last.map_or(LogIndex::FIRST, |id| epoch_id(&id).index);
        local.truncate_after(last);
        local.notify();
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut local = self.0.borrow_mut();
        let index = epoch_id(&upto).index;
        // Retain the last purged entry and its predecessor: a PySyncObj snapshot carries both
        // (spec 7.3).
        if let Some(base) = index.prev() {
            local.log.compact(base);
        }
        local.purged = Some(upto);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use event_listener::Event;
    use futures_lite::future::{block_on, poll_once};
    use pysyncobj::address::Address;
    use pysyncobj::ids::Term;

    use super::*;
    use crate::disk::{Disk, VoterStatus, Worker};
    use crate::raft::epoch::EpochTerm;
    use crate::raft::local_state::LocalState;
    use crate::raft::types::Members;
    use crate::reactor::Instant;

    /// S1 (durability before acknowledgement): the vote and the voter status share a disk block.
    /// Saving the status while a vote is being saved must not restore the old vote.
    #[test]
    fn saving_voter_eligibility_does_not_overwrite_a_vote_that_is_still_being_saved() {
        let folder = tempfile::tempdir().unwrap();
        let worker = Worker::start().unwrap();
        let me: Address = "127.0.0.1:2222".parse().unwrap();
        let leader: Address = "127.0.0.1:2223".parse().unwrap();
        let vote = VoteView {
            term: EpochTerm {
                epoch: 1,
                term: Term::new(7).unwrap(),
            },
            node: leader.clone(),
            committed: true,
        };
        let (disk, recovered) = Disk::open(folder.path(), &worker).unwrap();
        let members = Members::from([me.clone(), leader]);
        let local = LocalState::new(
            me,
            members,
            disk,
            recovered,
            Rc::new(Event::new()),
            Instant::now(),
        );
        let local: Shared = Rc::new(local.unwrap().into());
        block_on(async {
            let mut store = LogStore(local.clone());
            let vote = vote_to_raft(&vote);
            let mut saved = Box::pin(store.save_vote(&vote));
            let done = poll_once(&mut saved).await;
            let voter_status = {
                let mut local = local.borrow_mut();
                local.voter_status = VoterStatus::Voter;
                local.disk.save_hard_state(local.hard_state())
            };
            if done.is_none() {
                saved.await.unwrap();
            }
            voter_status.await.unwrap();
        });
        drop(local);
        let (_, recovered) = Disk::open(folder.path(), &worker).unwrap();
        let hard_state = recovered.hard_state.unwrap();
        assert_eq!(hard_state.term, vote.term.term);
        assert_eq!(hard_state.voted_for, Some(vote.node));
        assert_eq!(hard_state.voter_status, VoterStatus::Voter);
    }
}

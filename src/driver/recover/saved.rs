//! The Raft state that a recovery starts from, and the first checkpoint of the new group. Pure.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pysyncobj::address::Address;
use pysyncobj::ids::{Entry, EntryId, LogIndex, Term};
use pysyncobj::{Value, command};

use super::Refusal;
use crate::disk::{Checkpoint, Condition, HardState, Recovered, StoredEntry, VoterStatus};
use crate::kv::{Field, Store, call_of};
use crate::member::eligibility::survey::HostState;
use crate::raft::epoch::{EpochId, EpochTerm};
use crate::raft::generation::Generation;
use crate::raft::log::Log;
use crate::raft::types::Members;
use crate::raft::{checkpoint, local_state};
use crate::reactor::Instant;

/// How far the new group's first term is above the old one, so that no term of the old group recurs. Members
/// reject a jump above `TERM_JUMP_MAX`.
const TERM_JUMP: u64 = 1_000_000;

/// A member's Raft state.
pub struct SavedState {
    log: Log,
    /// The keys after all entries. An entry that is not known to be committed may have been
    /// acknowledged to Patroni, so it is applied too.
    pub store: Store,
    pub(super) hard_state: HardState,
    written: Option<SystemTime>,
}

impl SavedState {
    /// Decodes `found`. `members` applies if it has no checkpoint.
    pub(super) fn of(found: &Recovered, members: Members) -> Result<Self, Refusal> {
        let history = local_state::history(found, members);
        let (state, log) = history.map_err(|error| Refusal::Unreadable(error.to_string()))?;
        let now = Instant::now();
        let mut store = state.map_or_else(|| Store::new(now), |it| Store::load(it.data, now));
        store.replaying(true);
        let (committed, uncommitted) = log
            .from(log.commit().next())
            .partition(|stored| Some(stored.entry.id.index) <= found.commit);
        apply(&mut store, committed, now);
        let written = last_write(&store);
        apply(&mut store, uncommitted, now);
        let hard_state = found.hard_state.clone().unwrap_or_else(HardState::lost);
        Ok(Self {
            log,
            store,
            hard_state,
            written,
        })
    }

    /// Returns the state of a host that has none.
    pub(super) fn empty(members: Members) -> Result<Self, Refusal> {
        let nothing = Recovered {
            hard_state: None,
            checkpoint: None,
            entries: Vec::new(),
            commit: None,
            condition: Condition::Fresh,
            set_aside: false,
        };
        Self::of(&nothing, members)
    }

    /// Returns a key by which the newer of two states is the greater: Raft's rule for an election,
    /// within one generation.
    pub(super) fn recency(&self) -> (Option<u64>, Term, LogIndex) {
        let last = self.last();
        (
            self.generation().map(Generation::number),
            last.term,
            last.index,
        )
    }

    /// Returns the ID of the last log entry.
    pub fn last(&self) -> EntryId {
        self.log.last().entry_id()
    }

    /// Returns the members according to the log.
    pub fn members(&self) -> &Members {
        self.log.members()
    }

    /// Returns the generation of the log, unless the log is empty.
    pub fn generation(&self) -> Option<Generation> {
        Generation::of(self.last().index)
    }

    /// Returns the time of the latest committed write to a key, by the writer's clock. An isolated
    /// Raft leader still appends entries, which do not show that its state is current.
    pub fn written(&self) -> Option<SystemTime> {
        self.written
    }

    pub(in crate::driver) fn host_state(&self, me: &Address) -> HostState {
        let hard = &self.hard_state;
        HostState {
            address: me.clone(),
            members: self.members().clone(),
            index: self.last().index.get(),
            is_voter: hard.voter_status == VoterStatus::Voter && hard.diverged.is_none(),
            led_with: Vec::new(),
        }
    }

    /// Returns the ID of the new group's first entry. Its generation replaces ours, that of the
    /// `newest` state, and any that we have seen replace ours.
    pub(super) fn next_start(&self, newest: &Self, tag: u64) -> Option<EpochId> {
        let seen = self.hard_state.diverged.as_ref();
        let generation = seen.and_then(Generation::replacing);
        let generation = generation.max(newest.generation()).unwrap_or_default();
        let terms = [self, newest].map(|it| it.hard_state.term.max(it.last().term));
        let term = terms.into_iter().max()?.get().checked_add(TERM_JUMP)?;
        Some(EpochId {
            term: EpochTerm {
                epoch: self.hard_state.epoch.max(self.log.last().term.epoch),
                term: Term::new(term)?,
            },
            index: generation.first_index_of_next(tag)?,
        })
    }
}

fn apply(store: &mut Store, entries: Vec<&StoredEntry>, now: Instant) {
    for stored in entries {
        if let Some(Ok(call)) = call_of(&stored.entry.command) {
            store.apply(stored.entry.id.index, &call, now);
        }
    }
}

fn last_write(store: &Store) -> Option<SystemTime> {
    let seconds = store
        .records()
        .filter_map(|(_, it)| it.time(Field::Updated));
    let times = seconds.filter_map(|it| Duration::try_from_secs_f64(it).ok());
    UNIX_EPOCH.checked_add(times.max()?)
}

/// Returns the checkpoint of a group whose only member is `me`, with the keys in `pairs`. It covers
/// two entries from `start` on, because a snapshot for a joining member needs two (spec 7.3).
pub(super) fn first_checkpoint(
    start: EpochId,
    me: &Address,
    pairs: Vec<(Value, Value)>,
) -> Checkpoint {
    let no_op = |index| StoredEntry {
        epoch: start.term.epoch,
        entry: Entry {
            id: EntryId {
                index,
                term: start.term.term,
            },
            command: command::noop(),
        },
    };
    let last = start.index.next();
    let mut log = Log::starting_at(no_op(start.index), [me.clone()].into());
    log.push(no_op(last));
    checkpoint::encode(&log, last, &Store::load(pairs, Instant::now()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncommitted_entry_is_applied_but_does_not_reduce_the_age() {
        let first = Log::initial(Members::default()).last();
        let write = |index, key: &str, time| {
            let times = ["created", "updated"].map(|it| (it, Value::Float(time)));
            let value = Value::dict([("value", Value::str("x"))].into_iter().chain(times));
            StoredEntry {
                epoch: first.term.epoch,
                entry: Entry {
                    id: EntryId {
                        index,
                        term: first.term.term,
                    },
                    command: command::set(&key.into(), &value, &[]),
                },
            }
        };
        let commit = first.index.next();
        let found = Recovered {
            hard_state: None,
            checkpoint: None,
            entries: vec![
                write(commit, "/a", 100.0),
                write(commit.next(), "/b", 160.0),
            ],
            commit: Some(commit),
            condition: Condition::Intact,
            set_aside: false,
        };
        let saved = SavedState::of(&found, Members::default()).unwrap();
        assert_eq!(saved.written(), Some(UNIX_EPOCH + Duration::from_secs(100)));
        assert!(saved.store.get("/b").is_some());
    }
}

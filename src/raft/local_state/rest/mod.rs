//! Decides which appended entries are written: S32 (the resting witness).
//!
//! A witness leaves an entry unwritten only if that entry was committed before it arrived, so no commit can depend on
//! the acknowledgement. The disk then gets only the entry's ID, the *position*. After a crash, the witness is *behind*
//! until its log has reached that position again.
//!
//! Any later write first fills the gap, so the log on disk is always a complete prefix.

mod prepare;

use pysyncobj::ids::{EntryId, LogIndex, Term};

pub(in crate::raft) use self::prepare::prepare;
use super::LocalState;
use crate::disk::{CheckpointNeed, Completion, Rest, StoredEntry};
use crate::raft::epoch::EpochId;
use crate::raft::types::Members;

/// A witness's progress towards resting, and the entries that its disk lacks.
#[derive(Debug, Default)]
pub struct Resting {
    /// The record in the hard state.
    pub(super) record: Option<Rest>,
    stage: Stage,
    /// The last entry of the leader's latest append, if a quorum of other disks has it.
    pub stored_elsewhere: Option<EpochId>,
    gap: Option<Gap>,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Awake,
    /// The position and the record in the hard state are being written. Dropping the task cancels that.
    Preparing { _task: smol::Task<Option<()>> },
    /// Both are durable, so entries may be left unwritten.
    Ready,
}

/// The entries that the disk lacks.
#[derive(Debug)]
struct Gap {
    /// The last index on disk.
    after: LogIndex,
    /// The outline as of that index.
    outline: Outline,
}

/// The state that `recover` must find in the log on disk. That excludes renewals and the servers' regular reports.
#[derive(Debug, PartialEq, Eq)]
struct Outline {
    events: u64,
    term: Term,
    members: Members,
}

impl Resting {
    pub(super) fn new(record: Option<Rest>) -> Self {
        Self {
            record,
            ..Self::default()
        }
    }

    /// Records that a snapshot has replaced the log, on disk too.
    pub(super) fn close_gap(&mut self) {
        self.gap = None;
    }
}

impl LocalState {
    /// Returns `true` if the log has entries that the disk lacks.
    pub fn has_unwritten(&self) -> bool {
        self.resting.gap.is_some()
    }

    /// Returns `true` if those entries include more than renewals and regular reports.
    pub fn has_unwritten_event(&self) -> bool {
        let gap = self.resting.gap.as_ref();
        gap.is_some_and(|it| it.outline != self.outline(self.log.last().index))
    }

    fn outline(&self, index: LogIndex) -> Outline {
        Outline {
            events: self.store.events(),
            term: self.log.id_at(index).map_or(Term::ZERO, |it| it.term.term),
            members: self.log.members_at(index).clone(),
        }
    }

    /// Returns `true` if a log that ends with `last` lacks the position from before our crash.
    pub fn lacks_position(&self, last: EntryId) -> bool {
        matches!(self.resting.record, Some(Rest::Behind(it)) if (last.term, last.index) < (it.term, it.index))
    }

    /// Returns `true` if our own log lacks that position.
    pub fn is_behind(&self) -> bool {
        self.lacks_position(self.log.last().entry_id())
    }

    /// Returns `true` if the hard state still has a position that our log has reached.
    pub fn has_reached_position(&self) -> bool {
        matches!(self.resting.record, Some(Rest::Behind(_))) && !self.is_behind()
    }

    /// Removes the record from the hard state, unless we are behind. That write follows those of the log.
    pub fn clear_rest(&mut self) {
        if !self.is_behind() && self.resting.record.take().is_some() {
            drop(self.disk.save_hard_state(self.hard_state()));
        }
    }

    /// Writes all entries and clears the record, so that any version can vote with this state.
    pub(super) fn end_rest(&mut self) {
        self.resting.stage = Stage::Awake;
        self.write_unwritten();
        self.clear_rest();
    }

    /// Writes the entries that the disk lacks. Nobody waits for that; a failure stops all later writes too.
    pub fn write_unwritten(&mut self) {
        if self.has_unwritten() {
            drop(self.write(Vec::new()));
        }
    }

    /// Returns `true` if the new entries after `after` may be acknowledged at once, and records their position.
    pub(in crate::raft) fn leaves_unwritten(&mut self, after: LogIndex) -> bool {
        let (last, disk) = (self.log.last(), &self.disk);
        // The checkpoint would otherwise delay a write of a failover.
        let is_idle = self.writes_pending == 0 && !disk.wants_checkpoint(CheckpointNeed::Near);
        let may_rest = matches!(self.resting.stage, Stage::Ready) && disk.failure().is_none();
        if !(may_rest && is_idle && self.is_stored_elsewhere()) {
            return false;
        }
        disk.note_position(last.entry_id());
        if self.resting.gap.is_none() {
            let outline = self.outline(after);
            self.resting.gap = Some(Gap { after, outline });
        }
        true
    }

    fn is_stored_elsewhere(&self) -> bool {
        self.resting.stored_elsewhere == Some(self.log.last()) && !self.disk.forbids_rest()
    }

    /// Writes `appended`, the last entries of the log, after any that the disk lacks. A checkpoint takes the place of
    /// those if it is smaller, or if they are compacted.
    pub(in crate::raft) fn write(&mut self, appended: Vec<StoredEntry>) -> Completion {
        let (checkpoint, entries) = match self.resting.gap.take() {
            None => (None, appended),
            Some(Gap { after, .. }) => {
                let missing = self.log.from(after.next());
                let bytes: usize = missing.clone().map(|it| it.entry.command.len()).sum();
                if after >= self.log.first() && (bytes as u64) < self.store.bytes() {
                    (None, missing.cloned().collect())
                } else {
                    let (checkpoint, tail) = self.checkpoint();
                    (Some(checkpoint), tail)
                }
            }
        };
        let commit = self.log.commit();
        let written = self.disk.append_after(checkpoint, entries, commit);
        let need = if self.is_stored_elsewhere() {
            CheckpointNeed::Near
        } else {
            CheckpointNeed::Due
        };
        if !self.disk.wants_checkpoint(need) {
            return written;
        }
        // Waiting for the new segment suffices: it completes after the append, and fails if that fails.
        let (checkpoint, tail) = self.checkpoint();
        self.disk.checkpoint(checkpoint, tail, commit)
    }
}

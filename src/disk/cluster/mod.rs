//! The open files of one cluster: stages operations into a frame, writes frames, begins
//! segments, saves the hard state. `open` reads and creates the files. Runs on the disk
//! thread and may block; `worker` decides when to sync, so that clusters can share a
//! sync.
//!
//! After any error the owner must only drop the value: a failed sync must never be
//! repeated on the same data.

mod open;

pub(super) use self::open::recovered;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pysyncobj::ids::LogIndex;

use super::directory::{HARD_STATE, at};
use super::format::{BLOCK, FrameBuilder, FrameHead, HardSlot, SegmentHeader, place};
use super::segment::Segment;
use super::storage::{File, Storage};
use super::{Checkpoint, CheckpointNeed, DiskError, HardState, StoredEntry};
use crate::reactor::Instant;
use crate::util::limits::{
    DISK_FRAME_BYTES_MAX, DISK_ROUND_BYTES, DISK_SEGMENT_BUSY_TIME, DISK_SEGMENT_BYTES_MAX,
    DISK_SEGMENT_GROWTH_MAX,
};

/// Largest body of a checkpoint: with its header it must fit one frame.
const CHECKPOINT_BYTES_MAX: u64 = (DISK_FRAME_BYTES_MAX - (1 << 10)) as u64;

/// A cluster's durable state: two segments and the hard-state file, with the progress
/// of writes and syncs for each. They are together because each write of the log names the last
/// durable hard state, and each write of the hard state the last durable frame.
pub(super) struct Cluster {
    dir: PathBuf,
    storage: Arc<dyn Storage>,
    live: Segment,
    live_path: PathBuf,
    /// None before the first segment.
    live_header: Option<SegmentHeader>,
    spare: Segment,
    spare_path: PathBuf,
    hard: Box<dyn File>,
    /// Sequence number of the last durable save.
    hard_seq: u64,
    /// Sequence number of a save that is written but not synced.
    hard_written: Option<u64>,
    generation: u64,
    /// Sequence number of the last durable frame.
    synced_seq: u64,
    /// Sequence number of a frame that is written but not synced.
    frame_written: Option<u64>,
    /// Records for the next frame.
    staged: FrameBuilder,
    /// Last index of the log, including staged entries.
    last: Option<LogIndex>,
    /// Last index that the checkpoint covers.
    covered: Option<LogIndex>,
    commit: u64,
    commit_written: u64,
    /// A checkpoint is due above this many used bytes.
    threshold: u64,
    /// The threshold for a checkpoint that delays no commit. It leaves room for the writes of a failover.
    early_threshold: u64,
    /// The unit in which segments are reserved.
    segment_bytes: u64,
    /// When the live segment was begun.
    begun_at: Instant,
    /// Bytes written since the last [`Cluster::take_written`].
    written: u64,
    _lock: Box<dyn Send>,
}

impl Cluster {
    /// Stages entries for the next frame.
    pub(super) fn append(
        &mut self,
        entries: &[StoredEntry],
        commit: LogIndex,
    ) -> Result<(), DiskError> {
        for stored in entries {
            let index = stored.entry.id.index;
            if self.last.is_some_and(|last| last.next() != index) {
                return Err(DiskError::Order {
                    what: format!(
                        "entry {index} does not follow the last entry of the Raft log, {}",
                        shown(self.last)
                    ),
                });
            }
            self.staged.entry(stored);
            self.last = Some(index);
        }
        self.note_commit(commit);
        let len = self.staged.frame_len() as u64;
        within_cap("an append", len, DISK_FRAME_BYTES_MAX as u64)
    }

    /// Stages a checkpoint for the next frame. It replaces the whole log.
    pub(super) fn stage_checkpoint(&mut self, checkpoint: &Checkpoint) {
        self.staged.checkpoint(checkpoint);
        self.covered = Some(checkpoint.last.1.index);
        self.last = self.covered;
    }

    /// Returns the directory and its storage.
    pub(super) fn place(&self) -> (PathBuf, Arc<dyn Storage>) {
        (self.dir.clone(), Arc::clone(&self.storage))
    }

    /// Stages a truncation for the next frame.
    pub(super) fn truncate_after(&mut self, index: LogIndex) -> Result<(), DiskError> {
        if index.get() < self.commit || self.covered.is_some_and(|covered| index < covered) {
            // S2: the last check before a committed entry would be lost.
            return Err(DiskError::Order {
                what: format!(
                    "truncation after {index} would remove committed entries (commit index {}, checkpoint {})",
                    self.commit,
                    shown(self.covered)
                ),
            });
        }
        if self.last.is_some_and(|last| index < last) {
            self.staged.truncate_after(index);
            self.last = Some(index);
        }
        Ok(())
    }

    /// Records the commit index for the next frame, capped at the end of the log.
    pub(super) fn note_commit(&mut self, commit: LogIndex) {
        let last = self.last.map_or(0, LogIndex::get);
        self.commit = self.commit.max(commit.get().min(last));
    }

    /// Length of the staged frame in bytes.
    pub(super) fn staged_len(&self) -> usize {
        self.staged.frame_len()
    }

    /// Writes the staged records as one frame. With `closing`, also writes a frame for
    /// a new commit index alone. True if the log must now be synced.
    pub(super) fn write_log(&mut self, closing: bool) -> Result<bool, DiskError> {
        let news = closing && self.commit > self.commit_written;
        if self.staged.is_empty() && !news {
            return Ok(false);
        }
        self.make_room()?;
        let staged = std::mem::take(&mut self.staged);
        let head = self.head();
        let written = self
            .live
            .write_frame(staged, head)
            .map_err(at(&self.live_path, "write"))?;
        self.written = self.written.saturating_add(written);
        self.commit_written = head.commit;
        self.frame_written = Some(head.seq);
        Ok(true)
    }

    fn head(&self) -> FrameHead {
        FrameHead {
            seq: self.synced_seq.saturating_add(1),
            commit: self.commit,
            hard_seq: self.hard_seq,
        }
    }

    /// The file that [`Cluster::write_log`] writes, and its path.
    pub(super) fn log_file(&self) -> (&dyn File, &Path) {
        (self.live.file(), &self.live_path)
    }

    /// Records that the log's file was synced.
    pub(super) fn log_synced(&mut self) {
        if let Some(seq) = self.frame_written.take() {
            self.synced_seq = seq;
        }
    }

    /// Makes the live segment ready for the staged frame.
    fn make_room(&mut self) -> Result<(), DiskError> {
        let needed = self.live.end_with(self.staged.frame_len());
        if needed > self.live.capacity() {
            self.grow(needed)?;
        }
        let filled = self
            .live
            .fill_beyond(needed)
            .map_err(at(&self.live_path, "extend"))?;
        self.written = self.written.saturating_add(filled);
        Ok(())
    }

    /// Grows the live segment, because no checkpoint was made in time. The spare grows first, so
    /// that the log always fits into it.
    fn grow(&mut self, needed: u64) -> Result<(), DiskError> {
        let capacity = needed.next_multiple_of(self.segment_bytes);
        if capacity > DISK_SEGMENT_BYTES_MAX {
            return Err(DiskError::TooLarge {
                what: "a log segment",
                bytes: capacity,
                max: DISK_SEGMENT_BYTES_MAX,
            });
        }
        self.reserve_both(capacity)
    }

    fn reserve_both(&mut self, capacity: u64) -> Result<(), DiskError> {
        let both = [
            (&mut self.spare, &self.spare_path),
            (&mut self.live, &self.live_path),
        ];
        for (segment, path) in both {
            if segment.capacity() < capacity {
                let written = segment.reserve(capacity).map_err(at(path, "extend"))?;
                self.written = self.written.saturating_add(written);
                segment.file().sync().map_err(at(path, "sync"))?;
            }
        }
        Ok(())
    }

    /// Writes term and vote. The caller must sync the file next.
    pub(super) fn write_hard_state(&mut self, state: &HardState) -> Result<(), DiskError> {
        self.write_hard_slot(Some(state.clone()), self.synced_seq)
    }

    fn write_hard_slot(&mut self, state: Option<HardState>, log_seq: u64) -> Result<(), DiskError> {
        let seq = self.hard_seq.saturating_add(1);
        let slot = HardSlot {
            seq,
            log_seq,
            state,
        };
        let block = slot.encode();
        self.hard
            .write_at((seq % 2) * BLOCK as u64, &block)
            .map_err(at(&self.hard_path(), "write"))?;
        self.written = self.written.saturating_add(block.len() as u64);
        self.hard_written = Some(seq);
        Ok(())
    }

    /// The hard state's file and path.
    pub(super) fn hard_file(&self) -> (&dyn File, PathBuf) {
        (self.hard.as_ref(), self.hard_path())
    }

    fn hard_path(&self) -> PathBuf {
        self.dir.join(HARD_STATE)
    }

    /// Records that the hard state's file was synced.
    pub(super) fn hard_synced(&mut self) {
        if let Some(seq) = self.hard_written.take() {
            self.hard_seq = seq;
        }
    }

    /// Begins the next segment with a checkpoint and the entries to keep behind it;
    /// durable on return. Unless it `replaces` the log, `tail` must end where the log
    /// ends.
    pub(super) fn checkpoint(
        &mut self,
        checkpoint: &Checkpoint,
        tail: &[StoredEntry],
        commit: LogIndex,
        replaces: bool,
    ) -> Result<(), DiskError> {
        let last = last_of(Some(checkpoint), tail)?;
        if !replaces && last != self.last {
            return Err(DiskError::Order {
                what: format!(
                    "the checkpoint's entries end at {}, but the Raft log ends at {}",
                    shown(last),
                    shown(self.last)
                ),
            });
        }
        let commit = if replaces {
            commit.get()
        } else {
            self.commit.max(commit.get())
        };
        let is_filled = !replaces && self.checkpoint_need() == CheckpointNeed::Due;
        if is_filled && self.begun_at.elapsed() < DISK_SEGMENT_BUSY_TIME {
            let most = self.storage.segment_bytes() * DISK_SEGMENT_GROWTH_MAX;
            self.segment_bytes = most.min(self.segment_bytes * 2);
        }
        self.next_segment(Some(checkpoint), tail, commit)
    }

    fn next_segment(
        &mut self,
        checkpoint: Option<&Checkpoint>,
        tail: &[StoredEntry],
        commit: u64,
    ) -> Result<(), DiskError> {
        self.last = last_of(checkpoint, tail)?;
        self.covered = checkpoint.map(|c| c.last.1.index);
        self.commit = commit.min(self.last.map_or(0, LogIndex::get));
        let checkpoint_len = checkpoint.map_or(0, |c| c.body.len()) as u64;
        within_cap("a checkpoint", checkpoint_len, CHECKPOINT_BYTES_MAX)?;
        self.staged = FrameBuilder::default();
        self.write_first_frames(FirstFrames::new(checkpoint, tail))?;
        (self.commit_written, self.begun_at) = (self.commit, Instant::now());
        self.reserve_for(checkpoint_len)
    }

    /// Writes the first frames into the spare segment, syncs it, and only then releases
    /// the old segment. Nothing is acknowledged in the new segment before the release
    /// is durable: of two live segments, recovery uses the older.
    fn write_first_frames(&mut self, first: FirstFrames) -> Result<(), DiskError> {
        let head = self.head();
        let header = SegmentHeader {
            generation: self.generation.saturating_add(1),
            nonce: self.storage.nonce(),
            first_seq: head.seq,
            live: true,
        };
        let spare_path = self.spare_path.clone();
        let failed = |action| at(&spare_path, action);
        self.spare.restart(header.nonce);
        let end = first.end();
        within_cap("a log segment", end, DISK_SEGMENT_BYTES_MAX)?;
        let mut written = self.spare.reserve(end).map_err(failed("extend"))?;
        let mut last_seq = head.seq;
        for (seq, frame) in (head.seq..).zip(first.frames) {
            last_seq = seq;
            let head = FrameHead { seq, ..head };
            written += self
                .spare
                .write_frame(frame, head)
                .map_err(failed("write"))?;
        }
        written += self.spare.write_header(&header).map_err(failed("write"))?;
        self.spare.file().sync().map_err(failed("sync"))?;
        if let Some(old) = self.live_header {
            let failed = |action| at(&self.live_path, action);
            let released = SegmentHeader { live: false, ..old };
            written += self.live.write_header(&released).map_err(failed("write"))?;
            self.live.file().sync().map_err(failed("sync"))?;
        }
        self.written = self.written.saturating_add(written);
        self.live_header = Some(header);
        self.generation = header.generation;
        self.synced_seq = last_seq;
        std::mem::swap(&mut self.live, &mut self.spare);
        std::mem::swap(&mut self.live_path, &mut self.spare_path);
        Ok(())
    }

    /// Reserves space for the next checkpoint and the log before it, and sets the threshold for
    /// it. The log grows by at least the checkpoint's size in between, so each byte is rewritten
    /// about once. A full disk is no error yet: then the next checkpoint comes before the log has
    /// filled the space that there is.
    fn reserve_for(&mut self, checkpoint_len: u64) -> Result<(), DiskError> {
        let capacity = checkpoint_len
            .saturating_mul(2)
            .saturating_add(self.segment_bytes / 2)
            .next_multiple_of(self.segment_bytes)
            .min(DISK_SEGMENT_BYTES_MAX);
        let reserved = match self.reserve_both(capacity) {
            Err(DiskError::Full { .. }) => Ok(()),
            other => other,
        };
        let least = self.live.capacity().min(self.spare.capacity());
        let room = capacity.min(least).saturating_sub(checkpoint_len);
        self.threshold = checkpoint_len.saturating_add(room / 4 * 3);
        let early = checkpoint_len.saturating_add((room / 4).max(3 * BLOCK as u64));
        self.early_threshold = early.min(self.threshold);
        reserved
    }

    /// Returns how urgently the live segment needs a checkpoint.
    pub(super) fn checkpoint_need(&self) -> CheckpointNeed {
        match self.live.used() {
            used if used > self.threshold => CheckpointNeed::Due,
            used if used > self.early_threshold => CheckpointNeed::Near,
            _ => CheckpointNeed::None,
        }
    }

    /// Bytes of the live segment in use.
    pub(super) fn segment_used(&self) -> u64 {
        self.live.used()
    }

    /// Bytes written since the last call.
    pub(super) fn take_written(&mut self) -> u64 {
        std::mem::take(&mut self.written)
    }
}

/// The last index of a checkpoint and its tail. An error if they leave a gap.
fn last_of(
    checkpoint: Option<&Checkpoint>,
    tail: &[StoredEntry],
) -> Result<Option<LogIndex>, DiskError> {
    let covered = checkpoint.map(|c| c.last.1.index);
    let mut last = None;
    for index in tail.iter().map(|e| e.entry.id.index) {
        let follows = match (last, covered) {
            (Some(last), _) => LogIndex::next(last) == index,
            (None, Some(covered)) => index <= covered.next(),
            (None, None) => true,
        };
        if !follows {
            return Err(DiskError::Order {
                what: format!("entry {index} leaves a gap in the checkpoint's entries"),
            });
        }
        last = Some(index);
    }
    if last.is_some() && last < covered {
        return Err(DiskError::Order {
            what: format!(
                "the checkpoint covers entry {}, but its entries end at {}",
                shown(covered),
                shown(last)
            ),
        });
    }
    Ok(last.max(covered))
}

/// The first frames of a segment: a checkpoint and the entries behind it. All of them
/// are durable before the segment becomes live, so a missing one is damage.
struct FirstFrames {
    frames: Vec<FrameBuilder>,
}

impl FirstFrames {
    fn new(checkpoint: Option<&Checkpoint>, tail: &[StoredEntry]) -> Self {
        let mut frames = Vec::new();
        let mut frame = FrameBuilder::default();
        if let Some(checkpoint) = checkpoint {
            frame.checkpoint(checkpoint);
        }
        for stored in tail {
            if frame.frame_len() >= DISK_ROUND_BYTES {
                frames.push(std::mem::take(&mut frame));
            }
            frame.entry(stored);
        }
        frames.push(frame);
        Self { frames }
    }

    /// End of the block that holds the last frame's end, as an offset in the segment.
    fn end(&self) -> u64 {
        let lengths = self.frames.iter().map(FrameBuilder::frame_len);
        let end = lengths.fold(BLOCK as u64, |end, len| {
            place(end, len).saturating_add(len as u64)
        });
        end.next_multiple_of(BLOCK as u64)
    }
}

fn within_cap(what: &'static str, bytes: u64, max: u64) -> Result<(), DiskError> {
    if bytes <= max {
        return Ok(());
    }
    Err(DiskError::TooLarge { what, bytes, max })
}

fn shown(index: Option<LogIndex>) -> String {
    index.map_or_else(|| "none".into(), |i| i.to_string())
}

//! Opening a cluster's folder: reads it, sets damaged state aside, creates missing
//! files, and copies the recovered state into a new segment.
//!
//! The caller gets no state that is not durable again on return.

use std::io;
use std::path::Path;
use std::sync::Arc;

use pysyncobj::ids::LogIndex;

use super::Cluster;
use crate::disk::boot::set_aside_restored;
use crate::disk::directory::{
    HARD_STATE, SEGMENTS, at, set_aside_before, set_aside_damaged, take_lock,
};
use crate::disk::format::{BLOCK, FrameBuilder, HardSlot, SegmentHeader};
use crate::disk::recover::{Found, RecoveredState, SegmentLog, recover};
use crate::disk::segment::Segment;
use crate::disk::storage::{File, Storage};
use crate::disk::{Condition, DiskError, HardState, ReadableBy, Recovered};
use crate::reactor::Instant;

impl Cluster {
    /// Opens a folder: reads it, sets damaged state aside, and begins a new segment
    /// with the recovered state.
    pub(in crate::disk) fn open(
        storage: Arc<dyn Storage>,
        dir: &Path,
        readable: ReadableBy,
    ) -> Result<(Self, Recovered), DiskError> {
        let lock = take_lock(storage.as_ref(), dir)?;
        set_aside_restored(storage.as_ref(), dir)?;
        let mut found = recover(storage.as_ref(), dir)?;
        let mut damage = None;
        if let Ok(Some(state)) = &found.state
            && let Err(what) = readable(&recovered(Some(state), None))
        {
            found.state = Err(what);
        }
        if let Err(what) = found.state {
            let set_aside = set_aside_damaged(storage.as_ref(), dir)?;
            damage = Some(Condition::Damaged { what, set_aside });
            found = recover(storage.as_ref(), dir)?;
        }
        let earlier = set_aside_before(storage.as_ref(), dir)?;
        let state = found.state.as_ref().ok().and_then(Option::as_ref);
        let mut recovered = recovered(state, earlier.as_deref());
        if let Some(damage) = damage {
            recovered.condition = damage;
        }
        let mut cluster = Self::create(&storage, dir, &found, lock)?;
        cluster.begin(state.map(|s| &s.hard), &recovered)?;
        Ok((cluster, recovered))
    }

    /// Opens the files; creates missing ones and reserves their space.
    fn create(
        storage: &Arc<dyn Storage>,
        dir: &Path,
        found: &Found,
        lock: Box<dyn Send>,
    ) -> Result<Self, DiskError> {
        let segment_bytes = storage.segment_bytes();
        let state = found.state.as_ref().ok().and_then(Option::as_ref);
        let slot = state.map_or(1, |s| s.slot);
        let [a, b] = SEGMENTS.map(|name| dir.join(name));
        let (live_path, spare_path) = if slot == 0 { (a, b) } else { (b, a) };
        let open = |path: &Path| {
            open_segment(storage.as_ref(), path, state.is_some()).map_err(at(path, "create"))
        };
        // The spare first: the new segment needs it, and the disk may be full.
        let (spare, zeros_of_spare) = open(&spare_path)?;
        let (live, zeros_of_live) = open(&live_path)?;
        let mut written = zeros_of_spare + zeros_of_live;
        let hard_path = dir.join(HARD_STATE);
        let hard =
            open_hard_state(storage.as_ref(), &hard_path).map_err(at(&hard_path, "create"))?;
        storage.sync_dir(dir).map_err(at(dir, "sync"))?;
        for (other, (name, used)) in SEGMENTS.into_iter().zip(found.used).enumerate() {
            if used && state.is_none_or(|s| s.slot != other) {
                // The header may still be live on the medium even if the page cache
                // shows another.
                let segment = if other == slot { &live } else { &spare };
                let path = dir.join(name);
                written += segment
                    .write_header(&SegmentHeader::VOID)
                    .map_err(at(&path, "write"))?;
                segment.file().sync().map_err(at(&path, "sync"))?;
            }
        }
        Ok(Self {
            dir: dir.to_path_buf(),
            storage: Arc::clone(storage),
            live,
            live_path,
            live_header: state.map(|s| s.header),
            spare,
            spare_path,
            hard,
            hard_seq: found.hard_seq,
            hard_written: None,
            generation: found.generation,
            synced_seq: state.map_or(0, |s| s.log.last_seq),
            frame_written: None,
            staged: FrameBuilder::default(),
            last: None,
            covered: None,
            commit: 0,
            commit_written: 0,
            threshold: 0,
            early_threshold: 0,
            segment_bytes,
            begun_at: Instant::now(),
            written,
            _lock: lock,
        })
    }

    /// Writes the recovered state again and syncs it: the data read may exist only in
    /// the page cache, after a sync that failed or never ran.
    fn begin(&mut self, hard: Option<&HardSlot>, recovered: &Recovered) -> Result<(), DiskError> {
        match hard {
            // Keep the old `log_seq`: the frames just read are not durable yet.
            Some(slot) => self.write_hard_slot(slot.state.clone(), slot.log_seq)?,
            // Write both slots before the log exists, so that a missing slot is damage
            // later.
            None => {
                self.write_hard_slot(None, 0)?;
                self.hard_synced();
                self.write_hard_slot(None, 0)?;
            }
        }
        self.hard.sync().map_err(at(&self.hard_path(), "sync"))?;
        self.hard_synced();
        let commit = recovered.commit.map_or(0, LogIndex::get);
        let checkpoint = recovered.checkpoint.as_ref();
        self.next_segment(checkpoint, &recovered.entries, commit)
    }
}

/// Opens a segment and reserves its space. Returns also how many bytes that has written.
fn open_segment(storage: &dyn Storage, path: &Path, has_state: bool) -> io::Result<(Segment, u64)> {
    let mut segment = Segment::new(storage.open(path, true)?)?;
    let segment_bytes = storage.segment_bytes();
    if segment.capacity() >= segment_bytes {
        return Ok((segment, 0));
    }
    let reserved = match segment.reserve(segment_bytes) {
        // A power cut can free what was reserved beyond the end of the file, and others can take it. The
        // log grows once there is room.
        Err(error) if has_state && is_full(path, &error) => 0,
        reserved => reserved?,
    };
    let zeros = reserved + segment.fill_beyond(BLOCK as u64)?;
    if zeros > 0 {
        segment.file().sync()?;
    }
    Ok((segment, zeros))
}

fn is_full(path: &Path, error: &io::Error) -> bool {
    matches!(DiskError::io(path, "extend", error), DiskError::Full { .. })
}

fn open_hard_state(storage: &dyn Storage, path: &Path) -> io::Result<Box<dyn File>> {
    let file = storage.open(path, true)?;
    let len = file.len()?;
    let zeros = [0; 2 * BLOCK];
    let missing = zeros.get(usize::try_from(len).unwrap_or(usize::MAX)..);
    if let Some(missing) = missing.filter(|m| !m.is_empty()) {
        file.write_at(len, missing)?;
        file.sync()?;
    }
    Ok(file)
}

/// Converts a state to the form that the caller gets.
pub(in crate::disk) fn recovered(
    state: Option<&RecoveredState>,
    set_aside: Option<&Path>,
) -> Recovered {
    let empty = SegmentLog::default();
    let log = state.map_or(&empty, |s| &s.log);
    let saved = state.and_then(|s| s.hard.state.clone());
    // S7: after lost state the member is recovering until a voter's standing is saved.
    let recovering = set_aside.map(|_| HardState::lost());
    let condition = match (state, set_aside) {
        (None, None) => Condition::Fresh,
        (None, Some(folder)) => Condition::SetAside {
            folder: folder.to_path_buf(),
        },
        (Some(_), _) if log.torn_bytes > 0 => Condition::TornTail {
            bytes: log.torn_bytes,
        },
        (Some(_), _) => Condition::Intact,
    };
    let last = log.last().map_or(0, LogIndex::get);
    Recovered {
        hard_state: saved.or(recovering),
        checkpoint: log.checkpoint.clone(),
        entries: log.entries.clone(),
        commit: LogIndex::new(log.commit.min(last)),
        condition,
        set_aside: set_aside.is_some(),
    }
}

//! One file of the log: reserved space that frames fill from the front. Blocks are
//! overwritten in place, so the file system has no metadata to write.
//!
//! The file system sets the space aside at once. To write into it for the first time costs
//! metadata, so zeros are written some way ahead of the frames, many blocks at a time. Where the
//! file system cannot set space aside, zeros are written to all of it.

use std::cell::Cell;
use std::io;

use super::format::{BLOCK, FrameBuilder, FrameHead, SegmentHeader, pad, place};
use super::storage::{File, WRITE_BUFFER_BYTES_KEPT};
use crate::util::limits::DISK_SEGMENT_BYTES;

/// Bytes per write, a multiple of [`BLOCK`].
const CHUNK: usize = 64 * BLOCK;

thread_local! {
    /// Where the blocks of a frame are put together; kept for its memory, and empty.
    static BLOCKS: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A segment open for writing.
pub(super) struct Segment {
    file: Box<dyn File>,
    /// Bytes for which there is space.
    capacity: u64,
    /// Bytes that were written, if only with zeros.
    filled: u64,
    /// Seed of the frames' CRC.
    nonce: u64,
    /// Where the last frame ends.
    end: u64,
    /// The used part of the last block; shorter than a block.
    tail: Vec<u8>,
}

impl Segment {
    /// Takes over a file and ignores its frames.
    pub(super) fn new(file: Box<dyn File>) -> io::Result<Self> {
        let capacity = file.len()?;
        Ok(Self {
            file,
            capacity,
            filled: capacity,
            nonce: 0,
            end: BLOCK as u64,
            tail: Vec::new(),
        })
    }

    /// Empties the segment. It becomes live with [`Segment::write_header`].
    pub(super) fn restart(&mut self, nonce: u64) {
        self.nonce = nonce;
        self.end = BLOCK as u64;
        self.tail.clear();
    }

    /// Writes the first block.
    pub(super) fn write_header(&self, header: &SegmentHeader) -> io::Result<u64> {
        let block = header.encode();
        self.file.write_at(0, &block)?;
        Ok(block.len() as u64)
    }

    /// End of the block in which a frame of this length would end.
    pub(super) fn end_with(&self, frame_len: usize) -> u64 {
        place(self.end, frame_len)
            .saturating_add(frame_len as u64)
            .next_multiple_of(BLOCK as u64)
    }

    /// Appends a frame, in whole blocks. Returns the number of bytes written. Durable
    /// only after a sync of [`Segment::file`].
    pub(super) fn write_frame(
        &mut self,
        records: FrameBuilder,
        head: FrameHead,
    ) -> io::Result<u64> {
        let len = records.frame_len();
        let start = place(self.end, len);
        let block = BLOCK as u64;
        let mut at = start - start % block;
        // The used part of the block is written again with the same bytes, so a torn
        // write of any mixture of sectors preserves it.
        let mut buffer = BLOCKS.take();
        if start == self.end {
            buffer.append(&mut self.tail);
        }
        let first = at;
        for mut slice in records.finish(head, self.nonce).slices() {
            while !slice.is_empty() {
                let room = CHUNK.saturating_sub(buffer.len());
                let (now, later) = slice.split_at(room.min(slice.len()));
                buffer.extend_from_slice(now);
                slice = later;
                if buffer.len() == CHUNK {
                    self.file.write_at(at, &buffer)?;
                    at = at.saturating_add(CHUNK as u64);
                    buffer.clear();
                }
            }
        }
        let whole = buffer.len() - buffer.len() % BLOCK;
        let rest = buffer.get(whole..).unwrap_or_default().to_vec();
        let padded = buffer.len().next_multiple_of(BLOCK);
        pad(&mut buffer, padded);
        if !buffer.is_empty() {
            self.file.write_at(at, &buffer)?;
            at = at.saturating_add(buffer.len() as u64);
        }
        buffer.clear();
        buffer.shrink_to(WRITE_BUFFER_BYTES_KEPT);
        BLOCKS.set(buffer);
        self.tail = rest;
        self.end = start.saturating_add(len as u64);
        self.filled = self.filled.max(at);
        self.capacity = self.capacity.max(at);
        Ok(at.saturating_sub(first))
    }

    /// Reserves space up to `capacity`. Returns the number of bytes written.
    pub(super) fn reserve(&mut self, capacity: u64) -> io::Result<u64> {
        if capacity <= self.capacity {
            return Ok(0);
        }
        if self.file.allocate(capacity) {
            self.capacity = capacity;
            return Ok(0);
        }
        self.fill(capacity)
    }

    /// Writes zeros beyond `end`, which must be reserved, if the log has come so far. Returns
    /// the number of bytes written. The next sync of the file covers them.
    pub(super) fn fill_beyond(&mut self, end: u64) -> io::Result<u64> {
        if end <= self.filled {
            return Ok(0);
        }
        let ahead = (self.capacity / 16).clamp(DISK_SEGMENT_BYTES, CHUNK as u64);
        let beyond = end.saturating_add(ahead).next_multiple_of(BLOCK as u64);
        self.fill(beyond.min(self.capacity))
    }

    /// Writes zeros up to `end`. Returns the number of bytes written.
    fn fill(&mut self, end: u64) -> io::Result<u64> {
        let from = self.filled;
        while self.filled < end {
            let left = usize::try_from(end - self.filled).unwrap_or(CHUNK);
            // Not on the stack, whose memory the disk thread would keep.
            let zeros = vec![0; left.min(CHUNK)];
            self.file.write_at(self.filled, &zeros)?;
            self.filled = self.filled.saturating_add(zeros.len() as u64);
            self.capacity = self.capacity.max(self.filled);
        }
        Ok(self.filled.saturating_sub(from))
    }

    /// The file, to sync it.
    pub(super) fn file(&self) -> &dyn File {
        self.file.as_ref()
    }

    /// Reserved bytes.
    pub(super) fn capacity(&self) -> u64 {
        self.capacity
    }

    /// Used bytes.
    pub(super) fn used(&self) -> u64 {
        self.end
    }
}

//! Encoding of the files: segment headers and small records; in `frame`, frames with the records
//! of the log; in `hard_state`, the slots of the hard state; in `positions`, the blocks that resting
//! sites share. No I/O.
//!
//! All numbers are little-endian. Every file begins with a preamble that is the same in
//! all versions: magic, format version, CRC-32C of both.

mod frame;
mod hard_state;
mod positions;

use crc::{CRC_32_ISCSI, Crc};
use pysyncobj::ids::{EntryId, LogIndex, Term};

pub(super) use self::frame::{
    Frame, FrameBuilder, FrameHead, Record, find_frame, frame_at, frame_claim, place, records,
};
pub(super) use self::hard_state::HardSlot;
pub(super) use self::positions::{POSITIONS_MAX, PositionBlock};

/// The newest format that this version reads.
pub const FORMAT: u32 = 2;
/// The newest format that it writes, and only for states that format 1 cannot express, so that
/// older versions can open all other files. When [`FORMAT`] grows, this follows one release later:
/// a board must be able to go back from a release to the one before.
const FORMAT_WRITTEN: u32 = 2;
/// Format 1: a hard state without fields behind the vote.
const FORMAT_FIRST: u32 = 1;
/// Unit of writing: one page, on the machine and on most media.
pub(super) const BLOCK: usize = 4096;

const PREAMBLE: usize = 16;
const SEGMENT_MAGIC: &[u8; 8] = b"pgwitLOG";

static CRC32C: Crc<u32> = Crc::<u32>::new(&CRC_32_ISCSI);

/// Result of reading a header or slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Read<T> {
    /// All zeros: never written.
    Blank,
    /// Not written by pg-witness, or damaged.
    Bad,
    /// Written by a newer version, in this format.
    Newer(u32),
    /// Intact.
    Valid(T),
}

/// The first block of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    /// Number of this segment, counted per cluster; a later segment has a larger one.
    pub generation: u64,
    /// Seeds the CRC of the segment's frames.
    pub nonce: u64,
    /// The sequence number of its opening frame.
    pub first_seq: u64,
    /// False once a later segment is durable.
    pub live: bool,
}

impl SegmentHeader {
    /// The header of a segment without content.
    pub(super) const VOID: Self = Self {
        generation: 0,
        nonce: 0,
        first_seq: 0,
        live: false,
    };

    /// True for [`SegmentHeader::VOID`].
    pub(super) fn is_void(&self) -> bool {
        *self == Self::VOID
    }

    /// Encodes the block. All content fits the first sector, which a medium writes
    /// completely or not at all.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(BLOCK);
        body.extend(u32::from(self.live).to_le_bytes());
        body.extend(self.generation.to_le_bytes());
        body.extend(self.nonce.to_le_bytes());
        body.extend(self.first_seq.to_le_bytes());
        sealed(SEGMENT_MAGIC, FORMAT_FIRST, &body, &[])
    }

    /// Decodes a segment's first block. Bytes that a short file lacks count as zeros.
    pub(super) fn decode(bytes: &[u8]) -> Read<Self> {
        unseal(SEGMENT_MAGIC, bytes, |r| {
            Some(Self {
                live: r.u32()? == 1,
                generation: r.u64()?,
                nonce: r.u64()?,
                first_seq: r.u64()?,
            })
        })
    }
}

/// Appends zeros up to a length that is less than a block away. `resize` does that byte by byte in
/// a program that is compiled to be small: an eighth of all that a commit costs.
pub(super) fn pad(bytes: &mut Vec<u8>, len: usize) {
    const ZEROS: [u8; BLOCK] = [0; BLOCK];
    let missing = len.saturating_sub(bytes.len());
    bytes.extend_from_slice(ZEROS.get(..missing).unwrap_or(&ZEROS));
}

/// A block: preamble, CRC of the body, length of the body, body, the trailer as a small record unless it is
/// empty, zeros.
fn sealed(magic: &[u8; 8], format: u32, body: &[u8], trailer: &[u8]) -> Vec<u8> {
    let mut block = Vec::with_capacity(BLOCK);
    block.extend(magic);
    block.extend(format.to_le_bytes());
    block.extend(CRC32C.checksum(&block).to_le_bytes());
    block.extend(CRC32C.checksum(body).to_le_bytes());
    block.extend(size(body.len()).to_le_bytes());
    block.extend(body);
    if !trailer.is_empty() {
        block.extend(checked(trailer));
    }
    debug_assert!(block.len() <= 512, "headers fit one sector");
    pad(&mut block, BLOCK);
    block
}

/// Returns the trailer of a sealed block, if it has an intact one.
fn trailer(block: &[u8]) -> Option<&[u8]> {
    let mut r = Reader(block.get(PREAMBLE + 4..)?);
    r.sized()?;
    record_in(r.0)
}

fn unseal<T>(
    magic: &[u8; 8],
    bytes: &[u8],
    body: impl FnOnce(&mut Reader<'_>) -> Option<T>,
) -> Read<T> {
    let block = bytes.get(..BLOCK).unwrap_or(bytes);
    if block.iter().all(|b| *b == 0) {
        return Read::Blank;
    }
    let mut r = Reader(block);
    let opened = (|| {
        let preamble = block.get(..PREAMBLE - 4)?;
        let ours = r.take(8)? == magic;
        let format = r.u32()?;
        (ours && r.u32()? == CRC32C.checksum(preamble)).then_some(format)
    })();
    match opened {
        Some(FORMAT_FIRST..=FORMAT) => {}
        Some(newer) if newer > FORMAT => return Read::Newer(newer),
        _ => return Read::Bad,
    }
    let parsed = (|| {
        let crc = r.u32()?;
        let sealed = r.sized()?;
        (crc == CRC32C.checksum(sealed)).then(|| body(&mut Reader(sealed)))?
    })();
    parsed.map_or(Read::Bad, Read::Valid)
}

/// A block with one small record: CRC, length, bytes, zeros. None if the record does not
/// fit.
pub(super) fn record_block(record: &[u8]) -> Option<Vec<u8>> {
    let mut block = checked(record);
    let fits = block.len() <= BLOCK;
    pad(&mut block, BLOCK);
    fits.then_some(block)
}

fn checked(record: &[u8]) -> Vec<u8> {
    let body = [&size(record.len()).to_le_bytes(), record].concat();
    [&CRC32C.checksum(&body).to_le_bytes(), body.as_slice()].concat()
}

/// The record in such a block. None if it is damaged.
pub(super) fn record_in(block: &[u8]) -> Option<&[u8]> {
    let mut r = Reader(block);
    let crc = r.u32()?;
    let len = usize::try_from(Reader(r.0).u32()?).ok()?;
    let body = r.0.get(..len.checked_add(4)?)?;
    (crc == CRC32C.checksum(body)).then(|| body.get(4..))?
}

/// A length as stored. The caps on lengths are far below `u32::MAX`.
fn size(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

/// Takes numbers off the front of bytes.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*taken)
    }

    fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(u8::from_le_bytes)
    }

    fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn entry_id(&mut self) -> Option<EntryId> {
        Some(EntryId {
            index: LogIndex::new(self.u64()?)?,
            term: Term::new(self.u64()?)?,
        })
    }

    /// Bytes with a length prefix.
    fn sized(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.u32()?).ok()?;
        self.take(len)
    }
}

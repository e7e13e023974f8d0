//! Encoding of a block of the file `positions`: one small record (`format`) with the number of the write (u64), and
//! for each site its key, index and term (three u64).

use pysyncobj::ids::EntryId;

use super::{BLOCK, Reader, record_block, record_in};

/// The number of sites that fit one block.
pub(in crate::disk) const POSITIONS_MAX: usize = (BLOCK - 16) / 24;

/// The positions of the sites that share a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::disk) struct PositionBlock {
    /// The number of this write. The file has two blocks, which are written in turn.
    pub seq: u64,
    /// The key of each site, and the last entry that it has acknowledged without writing it.
    pub positions: Vec<(u64, EntryId)>,
}

impl PositionBlock {
    /// Returns `None` if there are more than [`POSITIONS_MAX`] positions.
    pub(in crate::disk) fn encode(&self) -> Option<Vec<u8>> {
        let mut record = self.seq.to_le_bytes().to_vec();
        for (key, id) in &self.positions {
            for number in [*key, id.index.get(), id.term.get()] {
                record.extend(number.to_le_bytes());
            }
        }
        record_block(&record)
    }

    /// Returns `None` if the block is blank, torn or damaged.
    pub(in crate::disk) fn decode(block: &[u8]) -> Option<Self> {
        let mut r = Reader(record_in(block)?);
        let (seq, mut positions) = (r.u64()?, Vec::new());
        while !r.0.is_empty() {
            positions.push((r.u64()?, r.entry_id()?));
        }
        Some(Self { seq, positions })
    }
}

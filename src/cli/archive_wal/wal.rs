//! The names of the files in `pg_wal`. Pure.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The name of a WAL segment. The order is that of the text, in which the timeline comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Segment {
    pub(super) timeline: u32,
    /// The upper half of the segment's WAL position.
    high: u32,
    /// The index among the segments with that upper half.
    low: u32,
}

impl Segment {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let part = |at: usize| u32::from_str_radix(name.get(at..at + 8)?, 16).ok();
        (name.len() == 24).then_some(Self {
            timeline: part(0)?,
            high: part(8)?,
            low: part(16)?,
        })
    }

    /// Returns the segment that contains a WAL position.
    pub(super) fn at(timeline: u32, position: u64, segment_bytes: u64) -> Option<Self> {
        let low = (position & u64::from(u32::MAX)).checked_div(segment_bytes)?;
        Some(Self {
            timeline,
            high: (position >> 32).try_into().ok()?,
            low: low.try_into().ok()?,
        })
    }

    /// Returns the WAL position of the first byte.
    pub(super) fn start(self, segment_bytes: u64) -> u64 {
        let offset = u64::from(self.low).saturating_mul(segment_bytes);
        (u64::from(self.high) << 32).saturating_add(offset)
    }

    /// Returns the preceding segment of the same timeline.
    pub(super) fn previous(self, segment_bytes: u64) -> Option<Self> {
        let position = self.start(segment_bytes).checked_sub(1)?;
        Self::at(self.timeline, position, segment_bytes)
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08X}{:08X}{:08X}", self.timeline, self.high, self.low)
    }
}

/// A file that PostgreSQL archives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WalFile {
    Complete(Segment),
    /// The last segment of a timeline that a promotion has ended.
    Partial(Segment),
    /// The history of a timeline or of a backup.
    Other,
}

impl WalFile {
    pub(super) fn parse(name: &str) -> Self {
        let file = match name.strip_suffix(".partial") {
            Some(name) => Segment::parse(name).map(Self::Partial),
            None => Segment::parse(name).map(Self::Complete),
        };
        file.unwrap_or(Self::Other)
    }
}

pub(super) fn history_file(timeline: u32) -> String {
    format!("{timeline:08X}.history")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previous_segment_depends_on_the_segment_size() {
        for (name, bytes, expected) in [
            ("00000002000000010000000A", 16, "000000020000000100000009"),
            ("000000020000000100000000", 16, "0000000200000000000000FF"),
            ("000000020000000100000000", 64, "00000002000000000000003F"),
        ] {
            let previous = Segment::parse(name).unwrap().previous(bytes << 20);
            assert_eq!(previous.unwrap().to_string(), expected);
        }
    }

    #[test]
    fn history_files_are_no_segments() {
        for name in [
            "00000002.history",
            "00000002000000010000000A.00000028.backup",
        ] {
            assert_eq!(WalFile::parse(name), WalFile::Other);
        }
    }
}

//! The two sectors of the data partition that ext4 does not use: they survive if its file system is
//! recreated. Each is written as a whole, and holds the old or the new content after a power cut.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use zeroize::Zeroizing;

use crate::disks;

const SECTOR_BYTES: usize = 512;

/// Sector 0: how often the file system was recreated, and for which factory reset last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SectorZero {
    /// Number of times that the file system was recreated.
    pub count: u32,
    /// True if the last recreation was completed.
    pub finished: bool,
    /// The configured text of the last factory reset.
    pub reset: Option<String>,
}

impl Default for SectorZero {
    /// A card that was never recreated.
    fn default() -> Self {
        Self {
            count: 0,
            finished: true,
            reset: None,
        }
    }
}

impl SectorZero {
    /// How the line of a factory reset begins.
    const RESET: &str = "factory reset ";

    fn parse(sector: &[u8]) -> Option<Self> {
        let rest = sector.strip_prefix(disks::RECORD)?;
        let text = rest.split(|byte| *byte == 0).next()?;
        let mut lines = std::str::from_utf8(text).ok()?.lines();
        let (count, state) = lines.next()?.split_once(' ')?;
        let reset = lines.next().and_then(|line| line.strip_prefix(Self::RESET));
        Some(Self {
            count: count.parse().ok()?,
            finished: state == "whole",
            reset: reset.map(Into::into),
        })
    }

    /// The number after one more recreation. An interrupted one was counted.
    pub fn next_count(&self) -> u32 {
        self.count.saturating_add(self.finished.into())
    }

    /// Reads the record of a partition, or returns the default if it has none.
    ///
    /// # Errors
    /// The partition cannot be read.
    pub fn of(device: &Path) -> io::Result<Self> {
        let mut sector = [0; SECTOR_BYTES];
        File::open(device)?.read_exact(&mut sector)?;
        Ok(Self::parse(&sector).unwrap_or_default())
    }

    /// The sector: a line `pgw-data recreated COUNT whole` or `begun`, and after a factory reset
    /// one with its text.
    fn sector(&self) -> Vec<u8> {
        let state = if self.finished { "whole" } else { "begun" };
        let mut sector = disks::RECORD.to_vec();
        sector.extend(format!("{} {state}\n", self.count).into_bytes());
        if let Some(reset) = &self.reset {
            sector.extend(format!("{}{reset}\n", Self::RESET).into_bytes());
        }
        sector.resize(SECTOR_BYTES, 0);
        sector
    }

    /// Writes it to an open partition.
    ///
    /// # Errors
    /// The partition cannot be written.
    pub fn write(&self, device: &mut File) -> io::Result<()> {
        let sector = self.sector();
        device.rewind()?;
        device.write_all(&sector)?;
        device.sync_data()
    }
}

/// Sector 1: the WireGuard state that the data nodes remember, and that the appliance must
/// therefore keep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SectorOne {
    /// The board's private key.
    pub private_key: Zeroizing<[u8; 32]>,
    /// The time of the last handshake, in seconds since the epoch on the appliance's clock. A data
    /// node rejects a handshake with an earlier timestamp.
    pub last_handshake_s: u32,
}

impl SectorOne {
    /// The prefix that identifies the sector.
    const NAME: &[u8] = b"pgw-wireguard\n";

    /// Reads the sector. Returns `None` if it was never written, or was erased.
    ///
    /// # Errors
    /// The partition cannot be read.
    pub fn of(partition: &Path) -> io::Result<Option<Self>> {
        let mut sector = Zeroizing::new([0_u8; SECTOR_BYTES]);
        File::open(partition)?.read_exact_at(sector.as_mut_slice(), SECTOR_BYTES as u64)?;
        Ok(Self::parse(sector.as_slice()))
    }

    fn parse(sector: &[u8]) -> Option<Self> {
        let (private_key, rest) = sector.strip_prefix(Self::NAME)?.split_first_chunk()?;
        Some(Self {
            private_key: Zeroizing::new(*private_key),
            last_handshake_s: u32::from_le_bytes(*rest.first_chunk()?),
        })
    }

    /// Writes the sector, which is safe while the file system is mounted.
    ///
    /// # Errors
    /// The partition cannot be written.
    pub fn write(&self, partition: &Path) -> io::Result<()> {
        let time = self.last_handshake_s.to_le_bytes();
        write_one(partition, &[Self::NAME, self.private_key.as_slice(), &time])
    }

    /// Erases the sector.
    ///
    /// # Errors
    /// The partition cannot be written.
    pub fn erase(partition: &Path) -> io::Result<()> {
        write_one(partition, &[])
    }
}

fn write_one(partition: &Path, content: &[&[u8]]) -> io::Result<()> {
    // Allocated at full size: a reallocation would leave copies of the key that are not zeroized.
    let mut sector = Zeroizing::new(Vec::<u8>::with_capacity(SECTOR_BYTES));
    sector.extend(content.iter().copied().flatten());
    sector.resize(SECTOR_BYTES, 0);
    let device = OpenOptions::new().write(true).open(partition)?;
    device.write_all_at(&sector, SECTOR_BYTES as u64)?;
    device.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_records_are_ignored() {
        for text in [
            "",
            "\0\0",
            "pgw-data recreated x whole\n",
            "pgw-data recreated 1\n",
        ] {
            assert_eq!(SectorZero::parse(text.as_bytes()), None, "{text:?}");
        }
        for reset in [None, Some("2026-12-20".to_owned())] {
            let record = SectorZero {
                count: 7,
                finished: false,
                reset,
            };
            assert_eq!(SectorZero::parse(&record.sector()), Some(record));
        }
    }
}

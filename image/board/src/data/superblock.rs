//! Repairs an ext4 superblock whose write was interrupted by a power cut.
//!
//! The superblock has two sectors. The fields that change are in the first, and the checksum is in
//! the second. The kernel verifies that checksum before it replays the journal, so the journal does
//! not protect it. With a new checksum, a torn superblock is equivalent to the old or the new one,
//! and ext4 recovers from both. Any other damage is left for the caller to detect.

use std::fs::OpenOptions;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crc::{CRC_32_ISCSI, Crc};

const SUPERBLOCK_BYTES: usize = 1024;
type Superblock = [u8; SUPERBLOCK_BYTES];

/// Offset of the superblock in the partition, in bytes.
pub const OFFSET: usize = 1024;

/// Offset of its first backup, which mounting does not change. The partition has blocks of 1 KiB,
/// and its second block group begins at block 8193.
const BACKUP_OFFSET: u64 = 8193 * 1024;

/// Offset of `s_checksum`, the last field.
const CHECKSUM: usize = 0x3fc;

/// Offset of `s_feature_incompat`, and its flag that makes the kernel replay the journal.
const INCOMPATIBLE_FEATURES: usize = 0x60;
const NEEDS_RECOVERY: u8 = 0x04;

/// The fields in which the superblock of an undamaged file system can differ from its backup.
const VARIABLE_FIELDS: [Range<usize>; 11] = [
    0x00c..0x014, // s_free_blocks_count_lo, s_free_inodes_count
    0x02c..0x036, // s_mtime, s_wtime, s_mnt_count
    0x03a..0x03c, // s_state
    0x05a..0x05c, // s_block_group_nr
    0x066..0x067, // ORPHAN_PRESENT of s_feature_ro_compat
    0x088..0x0c8, // s_last_mounted
    0x0e8..0x0ec, // s_last_orphan
    0x178..0x180, // s_kbytes_written
    0x248..0x24c, // s_overhead_clusters
    0x274..0x276, // s_wtime_hi, s_mtime_hi
    CHECKSUM..SUPERBLOCK_BYTES,
];

/// Repairs the superblock of an unmounted partition if it is torn, and returns whether it was.
/// A power cut during the repair leaves it repaired or torn.
///
/// # Errors
/// The partition cannot be read or written.
pub fn repair_if_torn(device: &Path) -> io::Result<bool> {
    let partition = OpenOptions::new().read(true).write(true).open(device)?;
    let (mut superblock, mut backup) = ([0; SUPERBLOCK_BYTES], [0; SUPERBLOCK_BYTES]);
    partition.read_exact_at(&mut superblock, OFFSET as u64)?;
    partition.read_exact_at(&mut backup, BACKUP_OFFSET)?;
    let Some(repaired) = repaired(superblock, backup) else {
        return Ok(false);
    };
    partition.write_all_at(&repaired, OFFSET as u64)?;
    partition.sync_data()?;
    Ok(true)
}

/// Returns the replacement for a torn superblock, and `None` for any other.
fn repaired(superblock: Superblock, backup: Superblock) -> Option<Superblock> {
    let is_torn = superblock != with_checksum(superblock)
        && backup == with_checksum(backup)
        && constant_fields(superblock) == constant_fields(backup);
    // Replaying an empty journal is harmless. Without the flag, which a worn card may have lost,
    // the kernel would discard committed transactions.
    is_torn.then(|| with_checksum(with_recovery(superblock)))
}

fn constant_fields(superblock: Superblock) -> Superblock {
    let mut constant = with_recovery(superblock);
    for field in VARIABLE_FIELDS {
        constant.get_mut(field).unwrap_or_default().fill(0);
    }
    constant
}

fn with_recovery(mut superblock: Superblock) -> Superblock {
    superblock[INCOMPATIBLE_FEATURES] |= NEEDS_RECOVERY;
    superblock
}

fn with_checksum(mut superblock: Superblock) -> Superblock {
    let (fields, checksum) = superblock.split_at_mut(CHECKSUM);
    // ext4 omits the final inversion of CRC-32C.
    let value = !Crc::<u32>::new(&CRC_32_ISCSI).checksum(fields);
    checksum.copy_from_slice(&value.to_le_bytes());
    superblock
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNT_COUNT: usize = 0x34;

    fn unmounted() -> Superblock {
        let mut superblock = [0; SUPERBLOCK_BYTES];
        superblock[0x38..0x3a].copy_from_slice(&0xef53_u16.to_le_bytes());
        with_checksum(superblock)
    }

    fn mounted(count: u8) -> Superblock {
        let mut superblock = with_recovery(unmounted());
        superblock[MOUNT_COUNT] = count;
        with_checksum(superblock)
    }

    fn torn(mut first: Superblock, second: Superblock) -> Superblock {
        first[512..].copy_from_slice(&second[512..]);
        first
    }

    #[test]
    fn torn_write_becomes_the_version_of_its_first_sector() {
        for (first, second) in [(mounted(1), mounted(2)), (mounted(2), mounted(1))] {
            assert_eq!(repaired(torn(first, second), unmounted()), Some(first));
            assert_eq!(repaired(first, unmounted()), None);
        }
    }

    #[test]
    fn journal_is_always_replayed_after_a_repair() {
        let superblock = torn(unmounted(), mounted(1));
        assert_eq!(repaired(superblock, unmounted()), Some(mounted(0)));
    }

    #[test]
    fn changed_geometry_features_identity_or_error_count_are_not_repaired() {
        for offset in [0x04, 0x18, 0x38, 0x5c, 0x60, 0x64, 0x68, 0xe0, 0x194, 0x200] {
            let mut damaged = mounted(1);
            damaged[offset] ^= 1;
            assert_eq!(repaired(damaged, unmounted()), None, "{offset:#x}");
        }
    }

    #[test]
    fn erased_card_is_not_repaired_although_both_copies_agree() {
        for byte in [0, 0xff] {
            let erased = [byte; SUPERBLOCK_BYTES];
            assert_eq!(repaired(erased, erased), None);
        }
    }
}

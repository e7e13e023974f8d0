//! Sets aside Raft state that a reboot has restored (S7).
//!
//! An overlay in RAM shows its lower layer again after a reboot, and some systems refill a tmpfs from
//! a copy. Such a state lacks votes and entries that the member has acknowledged. A directory in RAM
//! therefore has a file with the ID of the boot in which it was opened.

use std::path::Path;

use super::directory::{BOOT, has_state, set_aside};
use super::storage::Storage;
use super::{DiskError, Persistence};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The caller holds the lock of `dir`, and has not read its state yet.
pub(super) fn set_aside_restored(storage: &dyn Storage, dir: &Path) -> Result<(), DiskError> {
    let persistence = storage.persistence(dir);
    if !persistence.is_in_ram() {
        return Ok(());
    }
    let current = std::fs::read(BOOT_ID).unwrap_or_else(|_| b"unknown\n".into());
    let path = dir.join(BOOT);
    let recorded = storage.open(&path, false);
    let recorded = recorded.and_then(|it| it.read_at(0, current.len()));
    let recorded = recorded.unwrap_or_default();
    if is_restored(persistence, &recorded, &current) && has_state(dir) {
        set_aside(storage, dir, "stale-before-reboot")?;
    }
    if recorded != current {
        // Without this record, the state of an overlay only counts as lost once more.
        let _ = storage
            .open(&path, true)
            .and_then(|it| it.write_at(0, &current));
    }
    Ok(())
}

/// An overlay's lower layer has no record, because it was written on a disk. A tmpfs without one was
/// filled in this boot, by an operator or by a version that keeps no record.
fn is_restored(persistence: Persistence, recorded: &[u8], current: &[u8]) -> bool {
    recorded != current && (persistence == Persistence::Reverting || !recorded.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Condition, Disk, HardState, Worker};

    #[test]
    fn state_in_ram_counts_only_in_the_boot_that_wrote_it() {
        for (persistence, recorded, expected) in [
            (Persistence::Reverting, "this", false),
            (Persistence::Reverting, "last", true),
            (Persistence::Reverting, "", true),
            (Persistence::Volatile, "this", false),
            (Persistence::Volatile, "last", true),
            (Persistence::Volatile, "", false),
        ] {
            let found = is_restored(persistence, recorded.as_bytes(), b"this");
            assert_eq!(found, expected, "{persistence:?} {recorded}");
        }
    }

    #[test]
    fn tmpfs_that_was_refilled_from_an_earlier_boot_is_set_aside_once() {
        let (dir, worker) = (
            tempfile::tempdir_in("/dev/shm").unwrap(),
            Worker::start().unwrap(),
        );
        let open = || {
            let (disk, recovered) = Disk::open(dir.path(), &worker).unwrap();
            futures_lite::future::block_on(disk.save_hard_state(HardState::lost())).unwrap();
            recovered.condition
        };
        assert_eq!([open(), open()], [Condition::Fresh, Condition::Intact]);
        std::fs::write(dir.path().join(BOOT), "an earlier boot").unwrap();
        let folder = dir.path().join("stale-before-reboot");
        assert_eq!(
            [open(), open()],
            [Condition::SetAside { folder }, Condition::Intact]
        );
    }
}

//! The data partition: mounted if its file system is intact, recreated if it is
//! damaged. Nobody is at the board to repair it, and a repaired file system might hold
//! only a part of the state and pass for complete. An empty file system is recognised
//! as lost state (S7); with both data nodes up, the witness catches up within seconds. The
//! owner can have it erased too (`factory_reset`). Only a torn superblock is repaired,
//! because it results from a power cut on a healthy card.
//!
//! The empty file system comes with the image, compressed in the initramfs. Sector 0 of
//! the partition, which ext4 does not use, holds a [`SectorZero`]: it shows whether a
//! power cut interrupted the recreation, how often the file system was recreated, and for which
//! factory reset. What a [`SectorOne`] holds is lost by a factory reset alone.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use flate2::read::GzDecoder;
use pg_witness::config::shown;
use rustix::fs::OFlags;
use rustix::io::Errno;

use self::sectors::{SectorOne, SectorZero};
use self::superblock::OFFSET as SUPERBLOCK;
use super::disks::{self, ImagedDisk};
use super::mounts;

pub mod sectors;
mod superblock;

/// The empty file system; `image/kit/disk.py` creates it.
const EMPTY: &str = "/lib/pgw-data.gz";

/// Size of the first part, which holds the superblock and is written last.
const HEAD_BYTES: usize = 4096;

/// Bytes written and synced at a time, before the watchdog is fed.
const PART_BYTES: usize = 1 << 20;

/// How long read errors must last before the partition counts as damaged: the cause may
/// be the bus.
const UNREADABLE_MAX: Duration = Duration::from_secs(30);

/// Pause between two recreations: the first, which doubles each time, and the longest.
const RECREATE_PAUSE_MIN: Duration = Duration::from_secs(60);
const RECREATE_PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Maximum number of files and folders that are checked.
const ENTRIES_MAX: usize = 100_000;

/// A mounted partition.
#[derive(Debug)]
pub struct Mounted {
    /// The device of the partition.
    pub device: PathBuf,
    /// The number of its disk.
    disk: Option<u64>,
    /// How often it was recreated since the card was written.
    pub recreated: u32,
    /// True if it was erased by a factory reset.
    pub was_reset: bool,
}

impl Mounted {
    fn new(device: PathBuf, record: &SectorZero) -> Self {
        Self {
            disk: disks::sequence_number(&device),
            device,
            recreated: record.count,
            was_reset: record.reset.is_some(),
        }
    }

    /// Returns `true` if the disk is or was disconnected. The kernel neither mounts it again nor
    /// counts that as damage.
    pub fn was_unplugged(&self) -> bool {
        disks::sequence_number(&self.device) != self.disk
    }

    /// True if state may have been lost on this card.
    pub fn has_lost_state(&self) -> bool {
        self.recreated > 0 || self.was_reset
    }
}

/// Mounts the partition, or recreates it.
#[derive(Debug, Default)]
pub struct Data {
    /// The configured text: the partition is erased if the last reset had another one.
    pub factory_reset: Option<String>,
    unreadable_since: Option<Instant>,
    /// When it was recreated last, and the pause after that.
    recreated_at: Option<(Instant, Duration)>,
}

impl Data {
    /// Finds and mounts the partition; if its file system is damaged, recreates it
    /// first. None if there is no such partition yet. Calls `meanwhile` about once a
    /// second, because this may take longer than the watchdog's timeout.
    ///
    /// # Errors
    /// The partition can be neither mounted nor, for now, recreated.
    pub fn attach(&mut self, mut meanwhile: impl FnMut()) -> Option<io::Result<Mounted>> {
        let device = ImagedDisk::in_use().ok()?.data()?;
        Some(self.attach_device(device, &mut meanwhile))
    }

    fn attach_device(
        &mut self,
        device: PathBuf,
        meanwhile: &mut dyn FnMut(),
    ) -> io::Result<Mounted> {
        let now = Instant::now();
        let record = match SectorZero::of(&device) {
            Ok(record) => record,
            Err(error) if !self.is_damage(&error, now) => return Err(error),
            // The last reset is unknown. Assume the configured one, so that an old reset cannot
            // erase the key.
            Err(_) => SectorZero {
                reset: self.factory_reset.clone(),
                ..SectorZero::default()
            },
        };
        if let Some(reset) = self.due_reset(&record) {
            if !self.may_recreate(now) {
                return Err(io::Error::other(
                    "the factory reset failed, and will be retried",
                ));
            }
            let text = reset.reset.as_deref().unwrap_or_default();
            log::warn!("factory reset {}: erasing the data partition", shown(text));
            SectorOne::erase(&device)?;
            return write_empty(device, reset, meanwhile);
        }
        let damage = if record.finished {
            match mount_existing(&device, meanwhile) {
                Ok(()) => {
                    self.unreadable_since = None;
                    return Ok(Mounted::new(device, &record));
                }
                Err(error) if !self.is_damage(&error, now) => return Err(error),
                Err(error) => error,
            }
        } else {
            io::Error::other("an earlier attempt to recreate the file system was interrupted")
        };
        if !self.may_recreate(now) {
            return Err(damage);
        }
        log::error!("the data partition is damaged; recreating its file system: {damage}");
        let count = record.next_count();
        let mounted = write_empty(device, SectorZero { count, ..record }, meanwhile)?;
        self.unreadable_since = None;
        Ok(mounted)
    }

    /// Returns the new record if a factory reset is due for this partition.
    fn due_reset(&self, record: &SectorZero) -> Option<SectorZero> {
        let due = self.factory_reset.is_some() && self.factory_reset != record.reset;
        due.then(|| SectorZero {
            reset: self.factory_reset.clone(),
            ..record.clone()
        })
    }

    /// True if this error means that the file system is damaged. A read error, and an
    /// invalid journal or superblock (`INVAL`), count only after they have lasted.
    fn is_damage(&mut self, error: &io::Error, now: Instant) -> bool {
        match error.raw_os_error().map(Errno::from_raw_os_error) {
            // ext4's "structure needs cleaning" and checksum errors.
            Some(Errno::UCLEAN | Errno::BADMSG) => true,
            Some(Errno::IO | Errno::INVAL) => {
                let since = *self.unreadable_since.get_or_insert(now);
                now.saturating_duration_since(since) >= UNREADABLE_MAX
            }
            _ => false,
        }
    }

    /// True if it may be recreated now. The pause keeps a worn-out card from being
    /// rewritten continuously.
    fn may_recreate(&mut self, now: Instant) -> bool {
        let pause = match self.recreated_at {
            Some((at, pause)) if now.saturating_duration_since(at) < pause => return false,
            Some((_, pause)) => (pause * 2).min(RECREATE_PAUSE_MAX),
            None => RECREATE_PAUSE_MIN,
        };
        self.recreated_at = Some((now, pause));
        true
    }
}

/// Writes the empty file system and mounts it.
fn write_empty(
    device: PathBuf,
    record: SectorZero,
    meanwhile: &mut dyn FnMut(),
) -> io::Result<Mounted> {
    let empty = GzDecoder::new(File::open(EMPTY)?);
    recreate(&device, record.clone(), empty, meanwhile)?;
    mount_sound(&device, meanwhile)?;
    Ok(Mounted::new(device, &record))
}

/// Mounts the partition in the state in which a shutdown or a power cut has left it.
fn mount_existing(device: &Path, meanwhile: &mut dyn FnMut()) -> io::Result<()> {
    match mount_sound(device, meanwhile) {
        Err(_) if superblock::repair_if_torn(device)? => {
            log::warn!("repaired the data partition's superblock after an interrupted write");
            mount_sound(device, meanwhile)
        }
        result => result,
    }
}

/// Mounts the partition, and unmounts it again if it is damaged.
fn mount_sound(device: &Path, meanwhile: &mut dyn FnMut()) -> io::Result<()> {
    mounts::mount_data(device)?;
    let result = read_tree(Path::new(mounts::DATA), meanwhile).and_then(|()| {
        match error_count(device) {
            // Found now or before this start.
            1.. => Err(Errno::UCLEAN.into()),
            0 => Ok(()),
        }
    });
    if result.is_err() {
        mounts::detach_data();
    }
    result
}

/// Number of errors that the kernel has found in this file system since it was created,
/// as counted in the superblock.
pub fn error_count(device: &Path) -> u64 {
    let Some(name) = device.file_name() else {
        return 0;
    };
    let file = Path::new("/sys/fs/ext4").join(name).join("errors_count");
    let text = fs::read_to_string(file).unwrap_or_default();
    text.trim().parse().unwrap_or(0)
}

/// Makes the kernel read every folder and inode. The content of files has its own
/// checksums, which the witness checks.
fn read_tree(root: &Path, meanwhile: &mut dyn FnMut()) -> io::Result<()> {
    let mut folders = vec![root.to_path_buf()];
    let mut entries = 0_usize;
    while let Some(folder) = folders.pop() {
        meanwhile();
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            if fs::symlink_metadata(&path)?.is_dir() {
                folders.push(path);
            }
            entries = entries.saturating_add(1);
            if entries > ENTRIES_MAX {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Writes the empty file system to an unmounted partition, and the record of it.
/// The order of writes leaves it complete, or marked as incomplete, at any power cut.
fn recreate(
    device: &Path,
    mut record: SectorZero,
    mut empty: impl Read,
    meanwhile: &mut dyn FnMut(),
) -> io::Result<()> {
    // EXCL: fails if the partition is mounted.
    let flags = i32::try_from(OFlags::EXCL.bits()).unwrap_or(0);
    let mut options = OpenOptions::new();
    let mut out = options
        .read(true)
        .write(true)
        .custom_flags(flags)
        .open(device)?;
    record.finished = false;
    record.write(&mut out)?;
    let mut head = [0; HEAD_BYTES];
    empty.read_exact(&mut head)?;
    out.seek(SeekFrom::Start(HEAD_BYTES as u64))?;
    loop {
        meanwhile();
        let mut part = Vec::with_capacity(PART_BYTES);
        if empty
            .by_ref()
            .take(PART_BYTES as u64)
            .read_to_end(&mut part)?
            == 0
        {
            break;
        }
        out.write_all(&part)?;
        out.sync_data()?;
    }
    let (_, superblock) = head.split_at(SUPERBLOCK);
    out.seek(SeekFrom::Start(SUPERBLOCK as u64))?;
    out.write_all(superblock)?;
    out.sync_data()?;
    record.finished = true;
    record.write(&mut out)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three parts and a bit, with different neighbouring bytes.
    fn empty() -> Vec<u8> {
        let bytes = (0..251).cycle();
        bytes.take(3 * PART_BYTES + 4096).collect()
    }

    fn device(folder: &Path) -> PathBuf {
        let device = folder.join("partition");
        let mut damaged = vec![0xee; empty().len()];
        damaged[..SUPERBLOCK].fill(0);
        fs::write(&device, damaged).unwrap();
        device
    }

    fn recreated(count: u32) -> SectorZero {
        SectorZero {
            count,
            ..SectorZero::default()
        }
    }

    fn is_recreated(device: &Path) -> bool {
        fs::read(device).unwrap()[SUPERBLOCK..] == empty()[SUPERBLOCK..]
    }

    #[test]
    fn recreations_are_counted() {
        let folder = tempfile::tempdir().unwrap();
        let device = device(folder.path());
        assert_eq!(SectorZero::of(&device).unwrap(), SectorZero::default());
        assert!(SectorZero::of(folder.path()).is_err());
        let mut fed = 0;
        for count in 1..=2 {
            let whole = recreated(count);
            let before = SectorZero::of(&device).unwrap();
            assert_eq!(before.next_count(), count);
            recreate(&device, recreated(count), &*empty(), &mut || fed += 1).unwrap();
            assert_eq!(SectorZero::of(&device).unwrap(), whole);
            assert!(is_recreated(&device));
        }
        assert!(fed >= 6, "{fed}");
    }

    /// The power fails while a part is read, which is equivalent to a failure while it
    /// is written.
    #[test]
    fn an_interrupted_recreation_is_detected_and_repeated() {
        struct Cut;
        impl Read for Cut {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::ErrorKind::ConnectionAborted.into())
            }
        }
        let folder = tempfile::tempdir().unwrap();
        let device = device(folder.path());
        let old = fs::read(&device).unwrap();
        for bytes in [0, HEAD_BYTES, HEAD_BYTES + 1, 2 * PART_BYTES, empty().len()] {
            let cut = empty()[..bytes].to_vec();
            assert!(recreate(&device, recreated(1), cut.chain(Cut), &mut || ()).is_err());
            let begun = SectorZero {
                finished: false,
                ..recreated(1)
            };
            assert_eq!(SectorZero::of(&device).unwrap(), begun, "{bytes}");
            // The superblock is still the old one.
            let now = fs::read(&device).unwrap();
            assert_eq!(now[SUPERBLOCK..HEAD_BYTES], old[SUPERBLOCK..HEAD_BYTES]);
        }
        assert_eq!(SectorZero::of(&device).unwrap().next_count(), 1);
        recreate(&device, recreated(1), &*empty(), &mut || ()).unwrap();
        assert!(is_recreated(&device));
    }

    #[test]
    fn recreated_partition_keeps_the_wireguard_state() {
        let folder = tempfile::tempdir().unwrap();
        let device = device(folder.path());
        assert_eq!(SectorOne::of(&device).unwrap(), None);
        let sector = SectorOne {
            private_key: [7; 32].into(),
            last_handshake_s: 1_800_000_000,
        };
        sector.write(&device).unwrap();
        recreate(&device, recreated(1), &*empty(), &mut || ()).unwrap();
        assert_eq!(SectorOne::of(&device).unwrap(), Some(sector));
        SectorOne::erase(&device).unwrap();
        assert_eq!(SectorOne::of(&device).unwrap(), None);
        assert_eq!(SectorZero::of(&device).unwrap().count, 1);
        assert!(is_recreated(&device));
    }

    #[test]
    fn a_factory_reset_is_due_once_for_each_text() {
        let after = |text: Option<&str>, record: &SectorZero| {
            let data = Data {
                factory_reset: text.map(Into::into),
                ..Data::default()
            };
            data.due_reset(record)
        };
        let damaged_once = recreated(1);
        assert_eq!(after(None, &damaged_once), None);
        let first = after(Some("2026-12-20"), &damaged_once).unwrap();
        assert_eq!((first.count, first.finished), (1, true));
        assert_eq!(after(Some("2026-12-20"), &first), None);
        assert_eq!(after(None, &first), None);
        let second = after(Some("again"), &first).unwrap();
        assert_eq!(second.reset.as_deref(), Some("again"));
    }

    #[test]
    fn a_lasting_read_error_is_damage_and_a_missing_device_is_not() {
        let mut data = Data::default();
        let start = Instant::now();
        let mut damage = |errno: Errno, at: Duration| data.is_damage(&errno.into(), start + at);
        for errno in [Errno::NODEV, Errno::NOMEM, Errno::BUSY] {
            assert!(!damage(errno, UNREADABLE_MAX), "{errno:?}");
        }
        assert!(damage(Errno::BADMSG, Duration::ZERO));
        assert!(damage(Errno::UCLEAN, Duration::ZERO));
        assert!(!damage(Errno::IO, Duration::ZERO));
        assert!(!damage(Errno::INVAL, UNREADABLE_MAX / 2));
        assert!(damage(Errno::IO, UNREADABLE_MAX));
    }

    #[test]
    fn pauses_between_recreations_double_up_to_an_hour() {
        let mut data = Data::default();
        let start = Instant::now();
        let mut may = |seconds| data.may_recreate(start + Duration::from_secs(seconds));
        assert_eq!(
            [0, 1, 59, 60, 61].map(&mut may),
            [true, false, false, true, false]
        );
        let seconds = (62..100_000).filter(|seconds| may(*seconds));
        let later: Vec<u64> = seconds.take(7).collect();
        assert_eq!(later, [180, 420, 900, 1860, 3780, 7380, 10_980]);
    }

    #[test]
    fn every_folder_is_read() {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("main/stale")).unwrap();
        fs::write(folder.path().join("main/log-a"), "x").unwrap();
        let mut folders = 0;
        read_tree(folder.path(), &mut || folders += 1).unwrap();
        assert_eq!(folders, 3);
        assert!(read_tree(&folder.path().join("none"), &mut || ()).is_err());
    }
}

//! Finds the disks that were written with an image of ours, and their partitions.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::mounts;

/// Prefix of the record that `data` writes before the file system.
pub const RECORD: &[u8] = b"pgw-data recreated ";

/// Where the kernel lists disks and their partitions.
const BLOCK: &str = "/sys/class/block";

/// Where their devices are.
const DEVICES: &str = "/dev";

/// Bytes of a partition that are read to identify it.
const BEGINNING_BYTES: usize = 2048;

/// Sectors of the data partition, as `image/kit/disk.py` makes it.
const DATA_SECTORS: u64 = 64 * 2048;

/// A partition of ours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Partition {
    /// FAT32, `PGWITNESS`: kernel, firmware, `pg-witness.json`.
    Boot,
    /// ext4, `pgw-data`: the state.
    Data,
}

/// A disk with a boot partition of ours.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImagedDisk {
    /// The disk's directory in sysfs, which has a subdirectory for each partition.
    folder: PathBuf,
    /// The device of the boot partition.
    pub boot: PathBuf,
}

impl ImagedDisk {
    /// Returns all such disks, sorted by name. This reads from every disk.
    pub fn all() -> Vec<Self> {
        Self::all_in(Path::new(BLOCK), Path::new(DEVICES))
    }

    /// Returns the disk whose boot partition is mounted.
    ///
    /// # Errors
    /// No boot partition is mounted, or its disk is disconnected.
    pub fn in_use() -> io::Result<Self> {
        let device = fs::metadata(mounts::BOOT)?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let mut folder = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}"))?;
        let boot = Path::new(DEVICES).join(folder.file_name().unwrap_or_default());
        folder.pop();
        Ok(Self { folder, boot })
    }

    fn all_in(block: &Path, devices: &Path) -> Vec<Self> {
        let disk = |name: OsString| {
            let (folder, boot) = (folder_of_disk(block, &name)?, devices.join(name));
            (kind(&boot)? == Partition::Boot).then_some(Self { folder, boot })
        };
        partitions(block).into_iter().filter_map(disk).collect()
    }

    /// The device of the whole disk.
    pub fn device(&self) -> PathBuf {
        self.device_of(self.folder.file_name().unwrap_or_default())
    }

    /// The device of its data partition: the one with the label. If that is damaged, the second one,
    /// if it has the size.
    pub fn data(&self) -> Option<PathBuf> {
        let names = partitions(&self.folder).into_iter();
        let mut devices = names.map(|name| self.device_of(&name));
        let labelled = devices.find(|device| kind(device) == Some(Partition::Data));
        let has_size = |device: &PathBuf| self.figure(device, "size") == Some(DATA_SECTORS);
        labelled.or_else(|| self.partition(2).filter(has_size))
    }

    /// The device of a partition, by its number in the table.
    pub fn partition(&self, number: u64) -> Option<PathBuf> {
        let names = partitions(&self.folder).into_iter();
        let mut devices = names.map(|name| self.device_of(&name));
        devices.find(|device| self.figure(device, "partition") == Some(number))
    }

    fn device_of(&self, name: &OsStr) -> PathBuf {
        self.boot.with_file_name(name)
    }

    /// Reads a numeric sysfs attribute of one of the disk's partitions.
    fn figure(&self, device: &Path, what: &str) -> Option<u64> {
        number(&self.folder.join(device.file_name()?).join(what))
    }
}

/// Describes the disk so that an operator can identify it physically: `sda (USB, 31.9 GB)`.
impl fmt::Display for ImagedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.folder.file_name().unwrap_or_default().display();
        let place = self.folder.to_string_lossy();
        let buses = [("/usb", "USB, "), ("/mmc", "card, "), ("/nvme", "NVMe, ")];
        let bus = buses.iter().find(|(folder, _)| place.contains(folder));
        let bus = bus.map_or("", |(_, word)| word);
        let sectors = number(&self.folder.join("size")).unwrap_or(0);
        let tenths = sectors.saturating_mul(512) / 100_000_000;
        write!(f, "{name} ({bus}{}.{} GB)", tenths / 10, tenths % 10)
    }
}

/// The names of all partitions of all disks, which change when a disk comes or goes.
pub fn partition_names() -> Vec<OsString> {
    partitions(Path::new(BLOCK))
}

/// The names of the partitions in a folder of sysfs, in order.
fn partitions(folder: &Path) -> Vec<OsString> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name());
    let mut names: Vec<_> = names
        .filter(|name| folder.join(name).join("partition").exists())
        .collect();
    names.sort();
    names
}

/// Each partition is a symbolic link into the folder of its disk.
fn folder_of_disk(block: &Path, partition: &OsStr) -> Option<PathBuf> {
    let folder = fs::canonicalize(block.join(partition)).ok()?;
    Some(folder.parent()?.to_owned())
}

/// Returns the kernel's sequence number (`diskseq`) of a partition's disk. It is unique within a
/// boot, and changes if the disk is reconnected. Returns `None` while the disk is disconnected.
pub fn sequence_number(device: &Path) -> Option<u64> {
    sequence_number_in(Path::new(BLOCK), device.file_name()?)
}

fn sequence_number_in(block: &Path, partition: &OsStr) -> Option<u64> {
    number(&folder_of_disk(block, partition)?.join("diskseq"))
}

fn number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

fn kind(device: &Path) -> Option<Partition> {
    identify(&beginning(device).ok()?)
}

fn beginning(device: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; BEGINNING_BYTES];
    File::open(device)?.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Identifies a partition by its first bytes: the label in FAT32's boot sector or in
/// ext4's superblock, or the record of a recreated file system.
fn identify(bytes: &[u8]) -> Option<Partition> {
    let at =
        |from: usize, text: &[u8]| bytes.get(from..).is_some_and(|rest| rest.starts_with(text));
    if at(510, &[0x55, 0xaa]) && at(82, b"FAT32") && at(71, b"PGWITNESS  ") {
        return Some(Partition::Boot);
    }
    let labelled = at(1024 + 56, &[0x53, 0xef]) && at(1024 + 120, b"pgw-data\0");
    if labelled || at(0, RECORD) {
        return Some(Partition::Data);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAT: [(usize, &[u8]); 3] = [
        (71, b"PGWITNESS  "),
        (82, b"FAT32   "),
        (510, &[0x55, 0xaa]),
    ];
    const EXT4: [(usize, &[u8]); 2] = [(1024 + 56, &[0x53, 0xef]), (1024 + 120, b"pgw-data")];

    fn with(parts: &[(usize, &[u8])]) -> Vec<u8> {
        let mut bytes = vec![0; BEGINNING_BYTES];
        for (at, text) in parts {
            bytes[*at..*at + text.len()].copy_from_slice(text);
        }
        bytes
    }

    #[test]
    fn partitions_are_known_by_their_labels() {
        assert_eq!(identify(&with(&FAT)), Some(Partition::Boot));
        let mut other = FAT;
        other[0].1 = b"PGWITNESS2 ";
        assert_eq!(identify(&with(&other)), None);
        assert_eq!(identify(&with(&EXT4)), Some(Partition::Data));
        assert_eq!(identify(&with(&EXT4)[..1100]), None);
        assert_eq!(identify(&with(&[(0, RECORD)])), Some(Partition::Data));
        assert_eq!(identify(&[]), None);
    }

    /// As in sysfs: the disk's folder contains those of its partitions.
    #[test]
    fn the_data_partition_is_on_the_disk_of_the_boot_partition() {
        let folder = tempfile::tempdir().unwrap();
        let (block, devices) = (folder.path().join("class"), folder.path());
        fs::create_dir(&block).unwrap();
        for (disk, number, sectors, content) in [
            // Without a boot partition.
            ("sda", 2, DATA_SECTORS, &EXT4[..]),
            // Its label is damaged.
            ("sdb", 1, 81920, &FAT),
            ("sdb", 2, DATA_SECTORS, &[]),
            // The second partition belongs to other software.
            ("sdc", 1, 81920, &FAT),
            ("sdc", 2, 99999, &[]),
            ("sdd", 1, 81920, &FAT),
            ("sdd", 2, 23 * 2048, &EXT4),
        ] {
            let name = format!("{disk}{number}");
            let real = folder.path().join("usb1").join(disk).join(&name);
            fs::create_dir_all(&real).unwrap();
            fs::write(real.with_file_name("size"), "62333952\n").unwrap();
            fs::write(real.join("partition"), format!("{number}\n")).unwrap();
            fs::write(real.join("size"), format!("{sectors}\n")).unwrap();
            fs::write(devices.join(&name), with(content)).unwrap();
            std::os::unix::fs::symlink(&real, block.join(name)).unwrap();
        }
        let disks = ImagedDisk::all_in(&block, devices);
        let data: Vec<_> = disks.iter().map(ImagedDisk::data).collect();
        let device = |name| Some(devices.join(name));
        assert_eq!(data, [device("sdb2"), None, device("sdd2")]);
        assert_eq!(Some(disks[0].device()), device("sdb"));
        assert_eq!(disks[0].to_string(), "sdb (USB, 31.9 GB)");
    }

    #[test]
    fn reconnected_disk_has_a_new_sequence_number() {
        let folder = tempfile::tempdir().unwrap();
        let block = folder.path().join("class");
        fs::create_dir(&block).unwrap();
        let disk = folder.path().join("sda");
        std::os::unix::fs::symlink(disk.join("sda2"), block.join("sda2")).unwrap();
        let number = || sequence_number_in(&block, OsStr::new("sda2"));
        assert_eq!(number(), None);
        for sequence in [7, 8] {
            fs::create_dir_all(disk.join("sda2")).unwrap();
            fs::write(disk.join("diskseq"), format!("{sequence}\n")).unwrap();
            assert_eq!(number(), Some(sequence));
            fs::remove_dir_all(&disk).unwrap();
            assert_eq!(number(), None);
        }
    }
}

//! Mounts the kernel's file systems and the partitions of the board's disk. Only the data partition
//! is writable all the time.

use std::ffi::CStr;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

use pg_witness::config::CONFIG_DIRECTORY;
use rustix::fs::{Mode, chmod};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};

/// Where the boot partition is mounted, read-only.
pub const BOOT: &str = pg_witness::config::BOOT;

/// Where the partition for a Raspberry Pi's second system is mounted, read-only.
pub const RESERVE: &str = "/run/reserve";

/// Where the boot partition of any disk is mounted temporarily.
const ASIDE: &str = "/run/aside";

/// Where the data partition is mounted.
pub const DATA: &str = pg_witness::config::appliance::DATA;

/// User and group id of the witness; `image/kit/disk.py` makes them the owner of the
/// data partition. The FAT options below repeat the number.
pub const WITNESS_ID: u32 = 1000;

/// FAT has no owners: all files belong to the witness alone, because they contain the
/// cluster's password.
const FAT_OPTIONS: &CStr = c"uid=1000,gid=1000,umask=0077,iocharset=ascii";

/// A damaged file system becomes read-only. The witness then reports that it cannot
/// write, and gives no vote.
///
/// By default, the journal records the new time of a written file every 5 s, which wears the card. `lazytime` does not
/// prevent that in Linux 6.12. Whatever must be durable is synced, which commits the journal at once if necessary.
const EXT4_OPTIONS: &CStr = c"errors=remount-ro,commit=120";

/// Mounts the kernel's file systems. Errors are ignored: nothing can be logged without
/// them, and later steps fail visibly.
pub fn kernel() {
    let plain = MountFlags::NOSUID | MountFlags::NOEXEC;
    let strict = plain | MountFlags::NODEV;
    for (kind, at, flags) in [
        ("devtmpfs", "/dev", plain),
        ("proc", "/proc", strict),
        ("sysfs", "/sys", strict),
        ("tmpfs", "/run", strict),
    ] {
        let _ = fs::create_dir_all(at);
        let _ = mount(kind, at, kind, flags, None);
    }
    for folder in ["/etc", "/tmp", BOOT, DATA, RESERVE, ASIDE, "/run/appliance"] {
        let _ = fs::create_dir_all(folder);
    }
    let _ = chmod("/tmp", Mode::from_raw_mode(0o1777));
    // The boot partition contains the files that other hosts have in /etc.
    let _ = symlink(BOOT, CONFIG_DIRECTORY);
    link_hosts(Path::new(BOOT));
}

/// Links `/etc/hosts` to the file `hosts` in this directory.
pub fn link_hosts(directory: &Path) {
    let _ = fs::remove_file("/etc/hosts");
    let _ = symlink(directory.join("hosts"), "/etc/hosts");
}

/// Flags for the card's partitions, which hold only data.
const CARD: MountFlags = MountFlags::NOSUID
    .union(MountFlags::NODEV)
    .union(MountFlags::NOEXEC);

/// Mounts a FAT partition, read-only.
///
/// # Errors
/// The partition is damaged or unreadable, or is mounted there already.
pub fn mount_fat(device: &Path, folder: &str) -> io::Result<()> {
    let flags = CARD | MountFlags::RDONLY;
    Ok(mount(device, folder, "vfat", flags, FAT_OPTIONS)?)
}

/// Reads files of a FAT partition, which is mounted meanwhile in the folder that `read` is given.
///
/// # Errors
/// It cannot be mounted, or `read` fails.
pub fn read_aside<T>(device: &Path, read: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    mount_fat(device, ASIDE)?;
    let result = read(Path::new(ASIDE));
    unmount(ASIDE, UnmountFlags::empty())?;
    result
}

/// Mounts the data partition.
///
/// # Errors
/// The partition is damaged or unreadable.
pub fn mount_data(device: &Path) -> io::Result<()> {
    // The partition is still mounted if it was busy at the last attempt to unmount it.
    let _ = unmount(DATA, UnmountFlags::empty());
    let flags = CARD | MountFlags::NOATIME;
    Ok(mount(device, DATA, "ext4", flags, EXT4_OPTIONS)?)
}

/// Changes files on the FAT partition that is mounted in this folder. It is writable meanwhile.
///
/// # Errors
/// It cannot be written, or `change` fails.
pub fn write_fat(folder: &str, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    mount_remount(folder, CARD, FAT_OPTIONS)?;
    let changed = change();
    rustix::fs::sync();
    mount_remount(folder, CARD | MountFlags::RDONLY, FAT_OPTIONS)?;
    changed
}

/// Unmounts the boot partition, so that the card can be removed.
pub fn detach_boot() {
    let _ = unmount(BOOT, UnmountFlags::empty());
}

/// Syncs and unmounts the data partition.
pub fn detach_data() {
    rustix::fs::sync();
    match unmount(DATA, UnmountFlags::empty()) {
        // Never mounted.
        Ok(()) | Err(Errno::INVAL) => {}
        Err(error) => {
            log::warn!("cannot unmount the data partition ({error}); its data was flushed to disk")
        }
    }
}

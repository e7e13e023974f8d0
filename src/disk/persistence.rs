//! Determines whether a directory keeps its changes across a reboot.

use std::path::{Path, PathBuf};

use rustix::fs::{StatFs, major, minor, stat, statfs};

/// `TMPFS_MAGIC` and `RAMFS_MAGIC` of `statfs(2)`. An initramfs is one of the two.
const IN_RAM: [i128; 2] = [0x0102_1994, 0x8584_58f6];

/// `OVERLAYFS_SUPER_MAGIC`.
const OVERLAY: i128 = 0x794c_7630;

/// The effect of a reboot on a directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Persistence {
    /// The directory keeps its changes, as far as its file system shows.
    #[default]
    Durable,
    /// The directory is in RAM, so a reboot erases it.
    Volatile,
    /// The directory is on an overlay whose upper layer is in RAM, so a reboot restores older contents.
    Reverting,
    /// The directory is on an overlay whose upper layer this process cannot see, as in a container, and
    /// which does not look like RAM.
    UnknownOverlay,
}

impl Persistence {
    /// Examines `dir`, or the directory in which it would be created.
    pub fn of(dir: &Path) -> Self {
        match FileSystem::of(dir) {
            Some(found) if found.is_in_ram() => Self::Volatile,
            Some(found) if found.kind() == OVERLAY => match found.upper_layer() {
                Some(upper) if upper.is_in_ram() => Self::Reverting,
                Some(_) => Self::Durable,
                None if found.has_size_of_ram() => Self::Reverting,
                None => Self::UnknownOverlay,
            },
            _ => Self::Durable,
        }
    }

    /// Returns `true` if a reboot discards the directory's changes.
    pub const fn is_in_ram(self) -> bool {
        matches!(self, Self::Volatile | Self::Reverting)
    }
}

/// Returns `true` if `dir` is on a file system in RAM, or would be if it were created.
pub(super) fn is_volatile(dir: &Path) -> bool {
    Persistence::of(dir) == Persistence::Volatile
}

struct FileSystem {
    statistics: StatFs,
    device: u64,
}

impl FileSystem {
    fn of(dir: &Path) -> Option<Self> {
        let dir = std::path::absolute(dir).ok()?;
        dir.ancestors().find_map(|it| {
            let (statistics, device) = (statfs(it).ok()?, stat(it).ok()?.st_dev);
            Some(Self { statistics, device })
        })
    }

    fn kind(&self) -> i128 {
        // The type is signed on some targets.
        i128::from(self.statistics.f_type) & 0xffff_ffff
    }

    fn is_in_ram(&self) -> bool {
        let link = format!(
            "/sys/dev/block/{}:{}",
            major(self.device),
            minor(self.device)
        );
        let is_zram = |it: PathBuf| it.to_string_lossy().contains("/virtual/block/zram");
        IN_RAM.contains(&self.kind()) || std::fs::read_link(link).is_ok_and(is_zram)
    }

    /// An overlay reports the statistics of its upper layer. A tmpfs fits into memory, and reserves no blocks.
    /// Mistaking a small disk for one costs a vote after a reboot, and the opposite mistake can lose commits.
    fn has_size_of_ram(&self) -> bool {
        let (it, host) = (&self.statistics, rustix::system::sysinfo());
        let bytes = i128::from(it.f_blocks) * i128::from(it.f_bsize);
        it.f_bfree == it.f_bavail && bytes <= i128::from(host.totalram) * i128::from(host.mem_unit)
    }

    /// The option `upperdir` is a path of the process that has mounted the overlay, and can lead elsewhere in
    /// this one. The size of the file system confirms the path.
    fn upper_layer(&self) -> Option<Self> {
        let mounts = std::fs::read("/proc/self/mounts").ok()?;
        String::from_utf8_lossy(&mounts)
            .split([',', ' '])
            .filter_map(|option| option.strip_prefix("upperdir="))
            .filter_map(|path| Self::of(Path::new(path)))
            .find(|it| it.kind() != OVERLAY && it.statistics.f_blocks == self.statistics.f_blocks)
    }
}

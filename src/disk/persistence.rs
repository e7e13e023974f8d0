//! Determines whether a directory keeps its changes across a reboot.

use std::path::Path;

use rustix::fs::{StatFs, statfs};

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
    /// The directory is on an overlay whose upper layer this process cannot see, as in a container.
    UnknownOverlay,
}

impl Persistence {
    /// Examines `dir`, or the directory in which it would be created.
    pub fn of(dir: &Path) -> Self {
        match file_system(dir) {
            Some(found) if IN_RAM.contains(&kind(&found)) => Self::Volatile,
            Some(found) if kind(&found) == OVERLAY => match upper_layer(&found) {
                Some(upper) if IN_RAM.contains(&kind(&upper)) => Self::Reverting,
                Some(_) => Self::Durable,
                None => Self::UnknownOverlay,
            },
            _ => Self::Durable,
        }
    }
}

/// Returns `true` if `dir` is on a file system in RAM, or would be if it were created.
pub(super) fn is_volatile(dir: &Path) -> bool {
    Persistence::of(dir) == Persistence::Volatile
}

fn file_system(dir: &Path) -> Option<StatFs> {
    let dir = std::path::absolute(dir).ok()?;
    dir.ancestors().find_map(|it| statfs(it).ok())
}

fn kind(file_system: &StatFs) -> i128 {
    // The type is signed on some targets.
    i128::from(file_system.f_type) & 0xffff_ffff
}

/// The option `upperdir` is a path of the process that has mounted the overlay, and can lead elsewhere in
/// this one. An overlay reports the size of its upper layer, which confirms the path.
fn upper_layer(overlay: &StatFs) -> Option<StatFs> {
    let mounts = std::fs::read("/proc/self/mounts").ok()?;
    String::from_utf8_lossy(&mounts)
        .split([',', ' '])
        .filter_map(|option| option.strip_prefix("upperdir="))
        .filter_map(|path| file_system(Path::new(path)))
        .find(|it| kind(it) != OVERLAY && it.f_blocks == overlay.f_blocks)
}

//! The interface between PID 1 and the boot loader: GRUB (`image/card/grub.cfg`), or U-Boot on a
//! Raspberry Pi (`image/card/boot.cmd`). Both keep an environment block of `NAME=VALUE` lines on
//! the disk, and pass the resulting values on the kernel's command line:
//!
//! | in the block | on the command line | meaning |
//! |---|---|---|
//! | `system` | `PG_WITNESS_SYSTEM` | the boot slot of the OS image, `a` or `b` |
//! | `try` | `PG_WITNESS_TRIAL` | the slot to boot once; the loader removes it first |
//! | `disk` | `PG_WITNESS_DISK` | the name of the disk; the loader writes `new` where there is none |

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use super::disks::ImagedDisk;
use super::mounts;

/// GRUB insists on this line, and U-Boot skips it.
const HEADING: &str = "# GRUB Environment Block\n";

/// The boot loader of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loader {
    /// On a PC, or another machine with UEFI.
    Grub,
    /// On a Raspberry Pi.
    UBoot,
}

impl Loader {
    /// Detects the loader of the boot partition that is mounted at `folder`.
    pub fn of(folder: &Path) -> Self {
        match folder.join("boot.scr").exists() {
            true => Self::UBoot,
            false => Self::Grub,
        }
    }
}

/// The environment block of a disk. It is overwritten in place, because the loader finds it by its
/// position, and because a sector is written atomically even in a power cut.
pub struct Block {
    file: PathBuf,
    offset: u64,
    length: usize,
}

impl Block {
    /// Locates the block of a disk whose boot partition is mounted at `folder`.
    pub fn of(disk: &ImagedDisk, folder: &Path) -> Self {
        let (file, offset, length) = match Loader::of(folder) {
            Loader::Grub => (folder.join("boot/grub/grubenv"), 0, 1024),
            Loader::UBoot => (disk.device(), 0x400 * 512, 512),
        };
        Self {
            file,
            offset,
            length,
        }
    }

    /// The value of a variable; none if it has none.
    ///
    /// # Errors
    /// There is no block, or it cannot be read.
    pub fn get(&self, name: &str) -> io::Result<Option<String>> {
        let text = self.read()?;
        let found = variables(&text).find(|(known, _)| *known == name);
        Ok(found.map(|(_, value)| value.into()))
    }

    /// Changes variables of the block of the disk that is in use. An empty value removes one.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn set(changes: &[(&str, &str)]) -> io::Result<()> {
        let folder = Path::new(mounts::BOOT);
        let block = Self::of(&ImagedDisk::in_use()?, folder);
        let write = || block.write(changes);
        match Loader::of(folder) {
            Loader::Grub => mounts::write_fat(mounts::BOOT, write),
            Loader::UBoot => write(),
        }
    }

    fn read(&self) -> io::Result<String> {
        let mut bytes = vec![0; self.length];
        File::open(&self.file)?.read_exact_at(&mut bytes, self.offset)?;
        Ok(String::from_utf8_lossy_owned(bytes))
    }

    fn write(&self, changes: &[(&str, &str)]) -> io::Result<()> {
        let before = self.read()?;
        let is_kept = |(name, _): &(&str, &str)| changes.iter().all(|(it, _)| it != name);
        let all = changes.iter().copied();
        let mut text = String::from(HEADING);
        for (name, value) in all.chain(variables(&before).filter(is_kept)) {
            if !value.is_empty() {
                text += &format!("{name}={value}\n");
            }
        }
        let mut bytes = text.into_bytes();
        bytes.resize(self.length, b'#');
        let file = OpenOptions::new().write(true).open(&self.file)?;
        file.write_all_at(&bytes, self.offset)?;
        file.sync_all()
    }
}

fn variables(block: &str) -> impl Iterator<Item = (&str, &str)> {
    let all = block.lines().filter_map(|line| line.split_once('='));
    all.filter(|(_, value)| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_change_keeps_the_other_variables_and_what_is_around_the_block() {
        let folder = tempfile::tempdir().unwrap();
        let block = Block {
            file: folder.path().join("disk"),
            offset: 512,
            length: 512,
        };
        // As U-Boot writes it.
        let mut sector = b"disk=new\nsystem=a\ntry=\n".to_vec();
        sector.resize(512, 0);
        fs::write(&block.file, [&[1; 512], &sector[..], &[2; 512]].concat()).unwrap();
        assert_eq!(block.get("try").unwrap(), None);

        block.write(&[("system", "a"), ("try", "b")]).unwrap();
        assert_eq!(block.get("try").unwrap().as_deref(), Some("b"));
        block.write(&[("system", "b"), ("try", "")]).unwrap();
        let mut sector = b"# GRUB Environment Block\nsystem=b\ndisk=new\n".to_vec();
        sector.resize(512, b'#');
        let expected = [&[1; 512], &sector[..], &[2; 512]].concat();
        assert_eq!(fs::read(&block.file).unwrap(), expected);
    }
}

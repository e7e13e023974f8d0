//! The two boot slots for an OS image, which consists of a kernel and an initramfs with PID 1. The
//! boot loader starts the slot that its environment block names (`loader`), or the other slot if
//! that is unreadable. A new image is tried once: the loader clears the request before it boots the
//! image, so that any reset returns to the old one.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use pg_witness::config::Env;

use super::disks::ImagedDisk;
use super::loader::{Block, Loader};
use super::mounts;

/// The environment variable that names the booted slot.
const PLACE: &str = "PG_WITNESS_SYSTEM";

/// The environment variable that is set during a trial boot.
const ON_TRIAL: &str = "PG_WITNESS_TRIAL";

/// The number of the partition for a Raspberry Pi's second system.
pub(crate) const RESERVE: u64 = 3;

/// The bytes of an OS image that are written and synced at a time. The witness has its state on the
/// same disk, and must not wait for the whole image.
const PART_BYTES: usize = 1 << 20;

/// How long a system on trial may take until it starts the witness.
const START_TIME_MAX: Duration = Duration::from_secs(300);

/// The running OS image, on an appliance with two boot slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootedSystem {
    place: &'static str,
    /// `true` during a trial boot: the next boot returns to the other slot.
    pub is_on_trial: bool,
}

impl BootedSystem {
    /// Reads the boot loader's variables. Returns `None` on a Raspberry Pi that boots without
    /// U-Boot.
    pub fn of(env: &Env) -> Option<Self> {
        let place = env.text(PLACE).ok()??;
        Some(Self {
            place: ["a", "b"].into_iter().find(|known| *known == place)?,
            is_on_trial: env.text(ON_TRIAL).ok()?.is_some(),
        })
    }

    /// Returns `true` if the image is on trial, and `waited` exceeds its time to start the witness.
    pub fn has_failed(&self, waited: Duration) -> bool {
        self.is_on_trial && waited >= START_TIME_MAX
    }

    /// Returns the paths of the kernel and the initramfs, as [`Self::install`] has written them.
    pub fn files(&self) -> Vec<PathBuf> {
        let place = BootSlot::named(self.place);
        // If mounting fails, reading the files reports the error.
        let _ = place.mount();
        place.files.into()
    }

    fn other(&self) -> &'static str {
        if self.place == "a" { "b" } else { "a" }
    }

    /// Writes an OS image to the other slot. The image consists of a line with the kernel's length,
    /// the kernel, and the initramfs.
    ///
    /// # Errors
    /// It is damaged, or the partition cannot be written.
    pub fn install(&self, system: &[u8]) -> io::Result<()> {
        let (kernel, initramfs) = split(system).ok_or(io::ErrorKind::InvalidData)?;
        // The other slot may still be the default, if confirming this one has failed.
        self.keep()?;
        BootSlot::named(self.other()).write([kernel, initramfs])
    }

    /// Makes the next boot try the other slot.
    ///
    /// # Errors
    /// The partition cannot be written.
    pub fn try_other(&self) -> io::Result<()> {
        Block::set(&[("system", self.place), ("try", self.other())])
    }

    /// Makes this slot the default for all further boots.
    ///
    /// # Errors
    /// The partition cannot be written.
    pub fn keep(&self) -> io::Result<()> {
        Block::set(&[("system", self.place), ("try", "")])
    }
}

/// The location of an OS image for the boot loader.
struct BootSlot {
    /// Where its partition is mounted.
    partition: &'static str,
    /// The kernel and the initramfs.
    files: [PathBuf; 2],
}

impl BootSlot {
    fn named(name: &str) -> Self {
        let loader = Loader::of(Path::new(mounts::BOOT));
        let (partition, folder, kernel) = match (loader, name) {
            (Loader::Grub, _) => (mounts::BOOT, name, "vmlinuz"),
            // The firmware can boot from this location too.
            (Loader::UBoot, "a") => (mounts::BOOT, "", "kernel8.img"),
            (Loader::UBoot, _) => (mounts::RESERVE, "", "kernel8.img"),
        };
        let files = [kernel, "initramfs"].map(|file| Path::new(partition).join(folder).join(file));
        Self { partition, files }
    }

    /// Mounts its partition, unless that is mounted.
    fn mount(&self) -> io::Result<()> {
        if self.partition == mounts::BOOT {
            return Ok(());
        }
        let missing = || io::Error::other("the card has no partition for a second OS image");
        let device = ImagedDisk::in_use()?
            .partition(RESERVE)
            .ok_or_else(missing)?;
        match mounts::mount_fat(&device, self.partition) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
            result => result,
        }
    }

    fn write(&self, contents: [&[u8]; 2]) -> io::Result<()> {
        self.mount()?;
        mounts::write_fat(self.partition, || {
            // There is no room for a third system.
            for file in &self.files {
                let _ = fs::remove_file(file);
            }
            for (file, bytes) in self.files.iter().zip(contents) {
                file.parent().map_or(Ok(()), fs::create_dir_all)?;
                let mut file = File::create(file)?;
                for part in bytes.chunks(PART_BYTES) {
                    file.write_all(part)?;
                    file.sync_all()?;
                }
            }
            Ok(())
        })
    }
}

fn split(system: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = system.iter().take(20).position(|byte| *byte == b'\n')?;
    let (length, rest) = system.split_at_checked(end)?;
    let length = std::str::from_utf8(length).ok()?.parse().ok()?;
    rest.get(1..)?.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boot_slot_is_read_from_the_loader_variables() {
        let of = |words: &[(&str, &str)]| BootedSystem::of(&words.iter().copied().collect());
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[(PLACE, "c")]), None);
        let system = of(&[(PLACE, "b")]).unwrap();
        assert_eq!((system.other(), system.is_on_trial), ("a", false));
        assert!(of(&[(PLACE, "a"), (ON_TRIAL, "1")]).unwrap().is_on_trial);
    }

    #[test]
    fn start_timeout_applies_only_to_a_trial_boot() {
        for (is_on_trial, seconds, has_failed) in [
            (true, 299, false),
            (true, 300, true),
            (false, 86_400, false),
        ] {
            let place = "a";
            let system = BootedSystem { place, is_on_trial };
            let waited = Duration::from_secs(seconds);
            assert_eq!(
                system.has_failed(waited),
                has_failed,
                "{system:?} {seconds}"
            );
        }
    }

    #[test]
    fn os_image_is_split_into_kernel_and_initramfs() {
        assert_eq!(split(b"3\nabcde"), Some((&b"abc"[..], &b"de"[..])));
        for damaged in [&b"9\nabc"[..], b"x\nabc", b"abc", b""] {
            assert_eq!(split(damaged), None);
        }
    }
}

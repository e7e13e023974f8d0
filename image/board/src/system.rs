//! The two places for a system, that is kernel and initial file system with PID 1. The boot loader
//! starts the one that its block names (`loader`); the other, if it cannot read that. Another one is
//! tried once: the loader forgets the order before it follows it, so that whatever resets the machine
//! brings the old system back.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use pg_witness::config::Env;

use super::disks::ImagedDisk;
use super::loader::{Block, Loader};
use super::mounts;

/// Tells PID 1 in which place it was started.
const PLACE: &str = "PG_WITNESS_SYSTEM";

/// Is there if the system is tried.
const ON_TRIAL: &str = "PG_WITNESS_TRIAL";

/// The number of the partition for a Raspberry Pi's second system.
pub(crate) const RESERVE: u64 = 3;

/// So much of a system is written at a time. The witness, which has its state on the same disk, must
/// not wait for all of it.
const PART_BYTES: usize = 1 << 20;

/// How long a system on trial may take until it starts the witness.
const START_TIME_MAX: Duration = Duration::from_secs(300);

/// The system that runs, of the two that a machine may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BootedSystem {
    place: &'static str,
    /// Whether the next start is that of the other one.
    pub is_on_trial: bool,
}

impl BootedSystem {
    /// As the boot loader says; none on a Raspberry Pi that starts without U-Boot.
    pub fn of(env: &Env) -> Option<Self> {
        let place = env.text(PLACE).ok()??;
        Some(Self {
            place: ["a", "b"].into_iter().find(|known| *known == place)?,
            is_on_trial: env.text(ON_TRIAL).ok()?.is_some(),
        })
    }

    /// Whether it is on trial and has failed, if it has not started the witness for so long.
    pub fn has_failed(&self, waited: Duration) -> bool {
        self.is_on_trial && waited >= START_TIME_MAX
    }

    /// Its kernel and its initial file system, as [`Self::install`] has written them.
    pub fn files(&self) -> Vec<PathBuf> {
        let place = BootSlot::named(self.place);
        // If that fails, so does reading them.
        let _ = place.mount();
        place.files.into()
    }

    fn other(&self) -> &'static str {
        if self.place == "a" { "b" } else { "a" }
    }

    /// Puts a system into the other place: the length of its kernel as a line, the kernel, and
    /// the initial file system.
    ///
    /// # Errors
    /// It is damaged, or the partition cannot be written.
    pub fn install(&self, system: &[u8]) -> io::Result<()> {
        let (kernel, initramfs) = split(system).ok_or(io::ErrorKind::InvalidData)?;
        // The other place may still be the one that is started, if this one could not be kept.
        self.keep()?;
        BootSlot::named(self.other()).write([kernel, initramfs])
    }

    /// Has the next start try the other place.
    ///
    /// # Errors
    /// The partition cannot be written.
    pub fn try_other(&self) -> io::Result<()> {
        Block::set(&[("system", self.place), ("try", self.other())])
    }

    /// Has all further starts take this place.
    ///
    /// # Errors
    /// The partition cannot be written.
    pub fn keep(&self) -> io::Result<()> {
        Block::set(&[("system", self.place), ("try", "")])
    }
}

/// Where the boot loader looks for a system.
struct BootSlot {
    /// Where its partition is mounted.
    partition: &'static str,
    /// The kernel and the initial file system.
    files: [PathBuf; 2],
}

impl BootSlot {
    fn named(name: &str) -> Self {
        let loader = Loader::of(Path::new(mounts::BOOT));
        let (partition, folder, kernel) = match (loader, name) {
            (Loader::Grub, _) => (mounts::BOOT, name, "vmlinuz"),
            // Where the firmware too can start it.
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
    fn a_system_is_known_by_the_words_of_its_loader() {
        let of = |words: &[(&str, &str)]| BootedSystem::of(&words.iter().copied().collect());
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[(PLACE, "c")]), None);
        let system = of(&[(PLACE, "b")]).unwrap();
        assert_eq!((system.other(), system.is_on_trial), ("a", false));
        assert!(of(&[(PLACE, "a"), (ON_TRIAL, "1")]).unwrap().is_on_trial);
    }

    #[test]
    fn only_a_system_on_trial_fails_by_waiting() {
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
    fn a_system_is_taken_apart() {
        assert_eq!(split(b"3\nabcde"), Some((&b"abc"[..], &b"de"[..])));
        for damaged in [&b"9\nabc"[..], b"x\nabc", b"abc", b""] {
            assert_eq!(split(damaged), None);
        }
    }
}

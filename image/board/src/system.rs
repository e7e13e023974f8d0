//! The two places for a system, that is kernel and initial file system with PID 1, on the boot
//! partition of a PC, or of another machine with UEFI. GRUB (`image/kit/card.py`) starts the one
//! that its environment block names; the other, if it cannot read that. Another one is tried once:
//! GRUB forgets the order before it starts it, so that whatever resets the machine brings the old
//! system back.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use pg_witness::config::Env;

use super::mounts;

/// Tells PID 1 in which place it was started.
const PLACE: &str = "PG_WITNESS_SYSTEM";

/// Is there if the system is tried.
const ON_TRIAL: &str = "PG_WITNESS_TRIAL";

/// GRUB's environment block, which has always the same size.
const BLOCK: &str = "boot/grub/grubenv";
const BLOCK_BYTES: usize = 1024;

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
    /// As GRUB says; none on a machine that has one system, such as a Raspberry Pi.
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
        let folder = Path::new(mounts::BOOT).join(self.place);
        vec![folder.join("vmlinuz"), folder.join("initramfs")]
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
        // The other place may still be the one that GRUB starts, if this one could not be kept.
        self.keep()?;
        let folder = Path::new(mounts::BOOT).join(self.other());
        mounts::write_boot(|| {
            // There is room for two.
            let _ = fs::remove_dir_all(&folder);
            fs::create_dir(&folder)?;
            for (name, bytes) in [("vmlinuz", kernel), ("initramfs", initramfs)] {
                let mut file = File::create(folder.join(name))?;
                for part in bytes.chunks(PART_BYTES) {
                    file.write_all(part)?;
                    file.sync_all()?;
                }
            }
            Ok(())
        })
    }

    /// Has the next start try the other place.
    ///
    /// # Errors
    /// The partition cannot be written.
    pub fn try_other(&self) -> io::Result<()> {
        write_block(&[("system", self.place), ("try", self.other())])
    }

    /// Has all further starts take this place.
    ///
    /// # Errors
    /// The partition cannot be written.
    pub fn keep(&self) -> io::Result<()> {
        write_block(&[("system", self.place)])
    }
}

fn split(system: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = system.iter().take(20).position(|byte| *byte == b'\n')?;
    let (length, rest) = system.split_at_checked(end)?;
    let length = std::str::from_utf8(length).ok()?.parse().ok()?;
    rest.get(1..)?.split_at_checked(length)
}

/// GRUB finds the block by its place on the disk, so the file is written over and not replaced.
fn write_block(variables: &[(&str, &str)]) -> io::Result<()> {
    mounts::write_boot(|| {
        let file = Path::new(mounts::BOOT).join(BLOCK);
        let mut file = OpenOptions::new().write(true).open(file)?;
        file.write_all(&block(variables))?;
        file.sync_all()
    })
}

fn block(variables: &[(&str, &str)]) -> Vec<u8> {
    let mut text = String::from("# GRUB Environment Block\n");
    for (name, value) in variables {
        text += &format!("{name}={value}\n");
    }
    let mut bytes = text.into_bytes();
    bytes.resize(BLOCK_BYTES, b'#');
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_is_known_by_the_words_of_grub() {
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
    fn a_system_is_taken_apart_and_a_block_has_its_size() {
        assert_eq!(split(b"3\nabcde"), Some((&b"abc"[..], &b"de"[..])));
        for damaged in [&b"9\nabc"[..], b"x\nabc", b"abc", b""] {
            assert_eq!(split(damaged), None);
        }
        let block = block(&[("system", "a"), ("try", "b")]);
        assert_eq!(block.len(), BLOCK_BYTES);
        assert!(block.starts_with(b"# GRUB Environment Block\nsystem=a\ntry=b\n###"));
    }
}

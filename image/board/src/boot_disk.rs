//! Identifies the disk from which the appliance booted. Only that disk's settings and state are
//! used: those of another disk are either older, like a backup, or belong to another witness.
//!
//! All disks written from one image are identical, and the kernel does not know its boot disk. The
//! boot loader therefore marks a disk at its first boot, PID 1 replaces the mark with a unique
//! name, and from then on the loader passes that name (`loader`).

use std::ffi::OsString;
use std::fs;
use std::io;

use pg_witness::config::Env;

use super::disks::{self, ImagedDisk};
use super::loader::Block;
use super::mounts;
use super::notes::{self, Notes, Topic};

/// The boot loader's name for a disk at its first boot.
const NEW: &str = "new";

/// The file with an identifier that is unique to this boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The choice among the attached disks.
#[derive(Debug, PartialEq, Eq)]
enum Choice {
    /// Use the one with this index.
    Use(usize),
    /// Wait, because the boot disk is not among them.
    Wait,
    /// Use none, because several could be the boot disk.
    Refuse,
}

/// Chooses among disks with these names. `started` is the name that the boot loader has passed.
/// `restarts` is `true` if the appliance reboots before it uses the disk; a card that has been
/// rewritten meanwhile is then acceptable.
fn choose(started: Option<&str>, names: &[Option<String>], restarts: bool) -> Choice {
    let may_be = |name: &Option<String>| started.is_none() || name.as_deref() == started;
    let mut candidates = names.iter().enumerate().filter(|(_, name)| may_be(name));
    match (candidates.next(), candidates.next()) {
        (None, _) if restarts && names == [None] => Choice::Use(0),
        (None, _) => Choice::Wait,
        (Some((index, _)), None) => Choice::Use(index),
        (Some(_), Some(_)) => Choice::Refuse,
    }
}

/// The disk that the board was started from.
pub struct BootDisk {
    /// `None` if the boot loader passes no name: with an older image, and on a Pi without U-Boot.
    name: Option<String>,
    /// The partitions of all disks at the last check for other disks.
    partitions: Vec<OsString>,
}

impl BootDisk {
    /// Reads the disk's name from the kernel's command line.
    pub fn of(env: &Env) -> Self {
        let name = env.text("PG_WITNESS_DISK").ok().flatten();
        Self {
            name: name.map(Into::into),
            partitions: Vec::new(),
        }
    }

    /// Finds the boot disk. `restarts` is `true` if the appliance reboots before it uses the disk.
    ///
    /// # Errors
    /// Returns a note that explains why no disk can be used.
    pub fn find(&self, restarts: bool) -> Result<ImagedDisk, String> {
        let mut disks = ImagedDisk::all();
        let names: Vec<_> = disks.iter().map(name_of).collect();
        match choose(self.name.as_deref(), &names, restarts) {
            Choice::Use(index) => Ok(disks.swap_remove(index)),
            Choice::Wait if disks.is_empty() => Err(notes::NO_CARD.into()),
            Choice::Wait => Err(notes::other_disks_alone(&disks)),
            Choice::Refuse => Err(notes::unknown_disk(&disks)),
        }
    }

    /// Finds the boot disk, and mounts its boot partition.
    ///
    /// # Errors
    /// Returns a note that explains why no disk can be used.
    pub fn attach(&mut self, restarts: bool) -> Result<ImagedDisk, String> {
        let disk = self.find(restarts)?;
        mounts::mount_fat(&disk.boot, mounts::BOOT)
            .map_err(|error| format!("{} ({error})", notes::NO_CARD))?;
        if self.name.as_deref() == Some(NEW)
            && let Err(error) = self.rename()
        {
            log::warn!("cannot assign a unique identifier to the boot disk: {error}");
        }
        Ok(disk)
    }

    fn rename(&mut self) -> io::Result<()> {
        let name = fs::read_to_string(BOOT_ID)?.trim().to_owned();
        Block::set(&[("disk", &name)])?;
        self.name = Some(name);
        Ok(())
    }

    /// Reports other disks with a pg-witness image, including those that are attached later.
    pub fn report_others(&mut self, notes: &Notes) {
        let partitions = disks::partition_names();
        if partitions == self.partitions {
            return;
        }
        self.partitions = partitions;
        let Ok(used) = ImagedDisk::in_use() else {
            return;
        };
        let mut others = ImagedDisk::all();
        others.retain(|disk| *disk != used);
        match others.is_empty() {
            true => notes.clear(Topic::Disks, "only one disk has a pg-witness image now"),
            false => notes.say(Topic::Disks, notes::other_disks(&used, &others)),
        }
    }
}

fn name_of(disk: &ImagedDisk) -> Option<String> {
    let read = |folder: &_| Block::of(disk, folder).get("disk");
    mounts::read_aside(&disk.boot, read).ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_boot_disk_is_used() {
        let (ours, other) = (Some("ours"), Some("other"));
        let cases: [(_, &[_], _); 9] = [
            (ours, &[other, None, ours], Choice::Use(2)),
            (Some(NEW), &[None, Some(NEW)], Choice::Use(1)),
            // The boot disk appears later than another disk.
            (ours, &[other], Choice::Wait),
            (ours, &[None], Choice::Wait),
            (ours, &[], Choice::Wait),
            // A copy.
            (ours, &[ours, ours], Choice::Refuse),
            // The boot loader passes no name.
            (None, &[other], Choice::Use(0)),
            (None, &[None, other], Choice::Refuse),
            (None, &[], Choice::Wait),
        ];
        for (started, names, expected) in cases {
            let names: Vec<_> = names.iter().map(|it| it.map(String::from)).collect();
            assert_eq!(
                choose(started, &names, false),
                expected,
                "{started:?} {names:?}"
            );
        }
    }

    #[test]
    fn rewritten_card_is_accepted_before_a_reboot() {
        assert_eq!(choose(Some("ours"), &[None], true), Choice::Use(0));
        let other = Some("other".into());
        assert_eq!(choose(Some("ours"), &[other], true), Choice::Wait);
    }
}

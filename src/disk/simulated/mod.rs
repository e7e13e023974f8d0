//! A disk in memory that misbehaves as real ones do: a power cut leaves any
//! mixture of old and new 512-byte sectors of what was not synced, names not
//! synced are lost from some point on, a failed sync drops what it pleases and
//! calls it clean, and every call can be made to fail.
//!
//! Only built with the feature `test-hooks`, for the tests of this module and for
//! simulations of whole members, which [`Worker::simulated`] serves.
//!
//! `files` is how the disk thread reads and writes it.
//!
//! [`Worker::simulated`]: super::Worker::simulated

mod files;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use event_listener::Event as Notice;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rustix::io::Errno;

use crate::reactor::Timer;

#[cfg(test)]
use super::storage::Storage;

const SECTOR: usize = 512;
/// Bytes that a segment reserves here.
pub(super) const SEGMENT: u64 = 16 << 10;

/// A file's contents: what the medium has, what the page cache has, and the
/// versions of sectors in between.
#[derive(Default, Clone)]
struct Inode {
    durable: Vec<u8>,
    cached: Vec<u8>,
    /// Sector number and contents, in the order of writing.
    unsynced: Vec<(usize, Vec<u8>)>,
    /// Bytes from the start for which space is set aside.
    allocated: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum FileName {
    Folder,
    File(usize),
}

impl FileName {
    const fn inode(&self) -> Option<usize> {
        match self {
            Self::Folder => None,
            Self::File(inode) => Some(*inode),
        }
    }
}

#[derive(Clone)]
enum NameOp {
    Add(PathBuf, FileName),
    Move(PathBuf, PathBuf),
    Remove(PathBuf),
}

/// A write as it went by, for histories cut at every byte.
#[cfg(test)]
#[derive(Clone)]
pub(super) enum DiskEvent {
    Write(PathBuf, usize, Vec<u8>),
    /// Something a test marks, such as "this many operations are acknowledged".
    Mark(usize),
}

/// All that a simulated disk is: its files, what of them is durable, and every fault
/// that it shall have.
///
/// It has more fields than a type should, because a test sets each fault, and reads each count, by
/// itself.
#[derive(Clone)]
pub(super) struct World {
    rng: SmallRng,
    /// By number; one that has no name any more may still be open.
    inodes: BTreeMap<usize, Inode>,
    names: BTreeMap<PathBuf, FileName>,
    durable_names: BTreeMap<PathBuf, FileName>,
    name_ops: Vec<NameOp>,
    /// Lock files that are held.
    locked: BTreeSet<PathBuf>,
    /// Calls so far.
    pub calls: u64,
    /// From which call on, how many calls fail, and with what.
    pub fail: Option<(u64, u64, Errno)>,
    /// Reads and openings to read so far, and which of them fails.
    pub reads: u64,
    pub fail_read: Option<u64>,
    /// Blocks that the medium does not give back until they are written again.
    pub bad_blocks: BTreeSet<(PathBuf, usize)>,
    /// Syncs report success and do nothing: a broken medium.
    pub lying: bool,
    /// Free space in bytes.
    pub free: usize,
    /// Space can be set aside without being written.
    pub allocates: bool,
    /// Replaces [`SEGMENT`].
    pub segment_bytes: Option<u64>,
    pub shared_sync: bool,
    pub syncs: u64,
    pub file_system_syncs: u64,
    /// The recorded writes, for the tests of this module.
    #[cfg(test)]
    pub events: Vec<DiskEvent>,
    /// How long writes and syncs take, at least and at most, where the time is
    /// simulated.
    delay: (Duration, Duration),
    /// Every write fails so.
    failing: Option<Errno>,
}

/// A disk in memory. Clones share it.
#[derive(Clone)]
pub struct SimulatedDisk {
    world: Arc<Mutex<World>>,
    /// It takes another time from now on.
    hurried: Arc<Notice>,
}

/// What a disk held durably once; see [`SimulatedDisk::backup`].
#[derive(Clone)]
pub struct Backup(World);

impl SimulatedDisk {
    /// An empty one, whose chance comes from this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let world = Arc::new(Mutex::new(World {
            rng: SmallRng::seed_from_u64(seed),
            inodes: BTreeMap::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            name_ops: Vec::new(),
            locked: BTreeSet::new(),
            calls: 0,
            fail: None,
            reads: 0,
            fail_read: None,
            bad_blocks: BTreeSet::new(),
            lying: false,
            free: usize::MAX,
            allocates: false,
            segment_bytes: None,
            shared_sync: false,
            syncs: 0,
            file_system_syncs: 0,
            #[cfg(test)]
            events: Vec::new(),
            delay: (Duration::ZERO, Duration::ZERO),
            failing: None,
        }));
        Self {
            world,
            hurried: Arc::default(),
        }
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on what is written is durable after at least and at most so long. A
    /// sync that is under way is over.
    pub fn set_delay(&self, least: Duration, most: Duration) {
        self.world().delay = (least, most.max(least));
        self.hurried.notify(usize::MAX);
    }

    /// Takes the time that a sync takes.
    pub(super) async fn pass(&self) {
        let hurried = self.hurried.listen();
        let delay = {
            let mut world = self.world();
            let (least, most) = world.delay;
            world.rng.random_range(least..=most)
        };
        let timer = async {
            Timer::after(delay).await;
        };
        smol::future::or(timer, hurried).await;
    }

    /// From now on every write fails for want of space.
    pub fn fill(&self) {
        self.world().failing = Some(Errno::NOSPC);
    }

    /// From now on every write fails, as on a medium that is worn out.
    pub fn fail(&self) {
        self.world().failing = Some(Errno::IO);
    }

    /// Makes every call fail after this many more, as if the process were killed there.
    pub fn fail_after(&self, calls: u64) {
        let mut world = self.world();
        world.fail = Some((world.calls + calls + 1, u64::from(u32::MAX), Errno::IO));
    }

    /// The read after so many others fails, once.
    pub fn fail_read(&self, after: u64) {
        let mut world = self.world();
        world.fail_read = Some(world.reads.saturating_add(after).saturating_add(1));
    }

    /// Every call succeeds again.
    pub fn heal(&self) {
        let mut world = self.world();
        world.failing = None;
        world.fail = None;
        world.fail_read = None;
    }

    /// Whether a power cut now would leave it open what was written.
    #[must_use]
    pub fn has_unsynced(&self) -> bool {
        let world = self.world();
        let mut inodes = world.inodes.values();
        !world.name_ops.is_empty() || inodes.any(|inode| !inode.unsynced.is_empty())
    }

    /// Everything is gone. No process may have it open.
    pub fn wipe(&self) {
        let mut world = self.world();
        world.inodes.clear();
        world.names.clear();
        world.durable_names.clear();
        world.name_ops.clear();
        world.bad_blocks.clear();
        world.locked.clear();
    }

    /// A copy of all that is durable, as of a card that was put away.
    #[must_use]
    pub fn backup(&self) -> Backup {
        let mut copy = self.world().clone();
        copy.names = copy.durable_names.clone();
        copy.name_ops.clear();
        for inode in copy.inodes.values_mut() {
            inode.unsynced.clear();
            inode.cached = inode.durable.clone();
        }
        Backup(copy)
    }

    /// The disk holds again what it held when the copy was made. No process may
    /// have it open.
    pub fn restore(&self, backup: &Backup) {
        let mut world = self.world();
        world.inodes = backup.0.inodes.clone();
        world.names = backup.0.names.clone();
        world.durable_names = backup.0.durable_names.clone();
        world.name_ops.clear();
        world.bad_blocks.clear();
        world.locked.clear();
    }

    #[cfg(test)]
    pub(super) fn storage(&self) -> Arc<dyn Storage> {
        Arc::new(self.clone())
    }

    /// The power goes: what was not synced is old, new or mixed.
    pub fn power_cut(&self) {
        let mut world = self.world();
        let world = &mut *world;
        let kept = world.rng.random_range(0..=world.name_ops.len());
        world.name_ops.truncate(kept);
        world.settle_names();
        world.names = world.durable_names.clone();
        // What has no name is open no more.
        let kept: BTreeSet<usize> = world.names.values().filter_map(FileName::inode).collect();
        world.inodes.retain(|number, _| kept.contains(number));
        for inode in world.inodes.values_mut() {
            inode.settle(&mut world.rng);
            inode.cached = inode.durable.clone();
        }
        world.locked.clear();
    }

    /// A power cut has freed what was set aside beyond the ends of the files, and others have taken all
    /// the space.
    #[cfg(test)]
    pub(super) fn take_space(&self) {
        let mut world = self.world();
        world.free = 0;
        for inode in world.inodes.values_mut() {
            inode.allocated = 0;
        }
    }

    /// Returns the number of syncs so far.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.world().syncs
    }

    /// The bytes of a file.
    #[must_use]
    pub fn bytes(&self, path: &std::path::Path) -> Option<Vec<u8>> {
        let world = self.world();
        match world.names.get(path)? {
            FileName::File(inode) => Some(world.inodes.get(inode)?.cached.clone()),
            FileName::Folder => None,
        }
    }

    /// Puts bytes into a file, durable.
    pub fn put(&self, path: &std::path::Path, bytes: &[u8]) {
        let mut world = self.world();
        for folder in path.ancestors().skip(1) {
            world.durable_names.insert(folder.into(), FileName::Folder);
        }
        let inode = world.add(Inode {
            durable: bytes.to_vec(),
            cached: bytes.to_vec(),
            ..Inode::default()
        });
        world
            .durable_names
            .insert(path.into(), FileName::File(inode));
        world.names = world.durable_names.clone();
    }

    /// All paths.
    #[cfg(test)]
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        self.world().names.keys().cloned().collect()
    }
}

impl Inode {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        overwrite(&mut self.cached, offset, bytes);
        for sector in offset / SECTOR..(offset + bytes.len()).div_ceil(SECTOR) {
            let contents = part(&self.cached, sector * SECTOR, (sector + 1) * SECTOR);
            self.unsynced.push((sector, contents.to_vec()));
        }
    }

    fn sync(&mut self) {
        for (sector, contents) in self.unsynced.drain(..) {
            overwrite(&mut self.durable, sector * SECTOR, &contents);
        }
    }

    /// Lets each unsynced sector end as any of its versions.
    fn settle(&mut self, rng: &mut SmallRng) {
        let mut versions: BTreeMap<usize, Vec<Vec<u8>>> = BTreeMap::new();
        for (sector, contents) in self.unsynced.drain(..) {
            versions.entry(sector).or_default().push(contents);
        }
        // Often all of it or nothing; else every sector for itself.
        let mood = rng.random_range(0..4);
        for (sector, versions) in versions {
            let chosen = match mood {
                0 => 0,
                1 => versions.len(),
                _ => rng.random_range(0..=versions.len()),
            };
            let contents = chosen.checked_sub(1).and_then(|last| versions.get(last));
            if let Some(contents) = contents {
                overwrite(&mut self.durable, sector * SECTOR, contents);
            }
        }
    }
}

/// Writes into a file, which grows as far as needed.
fn overwrite(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    if file.len() < offset {
        file.resize(offset, 0);
    }
    let (inside, beyond) = bytes.split_at(bytes.len().min(file.len() - offset));
    if let Some(place) = file.get_mut(offset..offset + inside.len()) {
        place.copy_from_slice(inside);
    }
    file.extend_from_slice(beyond);
}

/// What a file has of these bytes.
fn part(file: &[u8], from: usize, to: usize) -> &[u8] {
    let to = to.min(file.len());
    file.get(from.min(to)..to).unwrap_or_default()
}

/// A place in a file: none here is beyond the address space.
fn place(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

impl World {
    fn add(&mut self, inode: Inode) -> usize {
        let number = self.inodes.last_key_value().map_or(0, |(last, _)| last + 1);
        self.inodes.insert(number, inode);
        number
    }

    fn inode(&mut self, number: usize) -> &mut Inode {
        self.inodes.entry(number).or_default()
    }

    fn call(&mut self) -> io::Result<()> {
        self.calls += 1;
        match self.fail {
            Some((from, count, errno)) if (from..from + count).contains(&self.calls) => {
                Err(errno.into())
            }
            _ => Ok(()),
        }
    }

    /// A call that writes or syncs.
    fn writing(&mut self) -> io::Result<()> {
        self.call()?;
        self.failing.map_or(Ok(()), |errno| Err(errno.into()))
    }

    /// A call that reads. What the medium has lost is told by `fail_read` and
    /// `bad_blocks`; any other failure says nothing of it.
    fn reading(&mut self) -> io::Result<()> {
        self.reads += 1;
        if self.fail_read == Some(self.reads) {
            return Err(Errno::IO.into());
        }
        self.call().map_err(|_| Errno::NOMEM.into())
    }

    fn settle_names(&mut self) {
        for op in self.name_ops.drain(..) {
            match op {
                NameOp::Add(path, name) => {
                    self.durable_names.insert(path, name);
                }
                NameOp::Remove(path) => {
                    self.durable_names.remove(&path);
                }
                NameOp::Move(from, to) => {
                    if let Some(name) = self.durable_names.remove(&from) {
                        self.durable_names.insert(to, name);
                    }
                }
            }
        }
    }

    /// Lets the next opening have the lock.
    #[cfg(test)]
    pub(super) fn unlock(&mut self) {
        self.locked.clear();
    }

    fn path_of(&self, inode: usize) -> PathBuf {
        let found = self
            .names
            .iter()
            .find(|(_, n)| **n == FileName::File(inode));
        found.map(|(path, _)| path.clone()).unwrap_or_default()
    }
}

//! A simulated disk as the storage of a worker: names, files and locks, and the faults
//! that each call meets.

use std::io;
use std::path::{Path, PathBuf};

use rand::RngExt as _;
use rustix::io::Errno;

use super::super::format::BLOCK;
use super::super::storage::{File, Lock, Storage};
#[cfg(test)]
use super::DiskEvent;
use super::{FileName, Inode, NameOp, SECTOR, SEGMENT, SimulatedDisk, part, place};

impl Storage for SimulatedDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<bool> {
        let mut world = self.world();
        world.call()?;
        if world.names.contains_key(dir) {
            return Ok(false);
        }
        world.names.insert(dir.into(), FileName::Folder);
        world
            .name_ops
            .push(NameOp::Add(dir.into(), FileName::Folder));
        Ok(true)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut world = self.world();
        world.call()?;
        let inside = world.names.keys().filter(|p| p.parent() == Some(dir));
        Ok(inside
            .filter_map(|p| Some(p.file_name()?.to_str()?.to_owned()))
            .collect())
    }

    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn File>> {
        let mut world = self.world();
        if create {
            world.call()?;
        } else {
            world.reading()?;
        }
        let inode = match world.names.get(path) {
            Some(FileName::File(inode)) => *inode,
            Some(FileName::Folder) => return Err(Errno::ISDIR.into()),
            None if create => {
                let inode = world.add(Inode::default());
                world.names.insert(path.into(), FileName::File(inode));
                let added = NameOp::Add(path.into(), FileName::File(inode));
                world.name_ops.push(added);
                inode
            }
            None => return Err(Errno::NOENT.into()),
        };
        Ok(Box::new(SimFile {
            sim: self.clone(),
            inode,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut world = self.world();
        world.call()?;
        let name = world.names.remove(from).ok_or(Errno::NOENT)?;
        world.names.insert(to.into(), name);
        world.name_ops.push(NameOp::Move(from.into(), to.into()));
        Ok(())
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut world = self.world();
        world.call()?;
        let name = *world.names.get(from).ok_or(Errno::NOENT)?;
        world.names.insert(to.into(), name);
        world.name_ops.push(NameOp::Add(to.into(), name));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut world = self.world();
        world.call()?;
        world.names.remove(path).ok_or(Errno::NOENT)?;
        world.name_ops.push(NameOp::Remove(path.into()));
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        let mut world = self.world();
        world.call()?;
        world.settle_names();
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Lock> {
        let mut world = self.world();
        world.call()?;
        if !world.locked.insert(path.into()) {
            return Ok(Lock::Held(Some(4711)));
        }
        Ok(Lock::Taken(Box::new(FileLock(self.clone(), path.into()))))
    }

    fn nonce(&self) -> u64 {
        self.world().rng.random()
    }

    fn segment_bytes(&self) -> u64 {
        self.world().segment_bytes.unwrap_or(SEGMENT)
    }
}

struct FileLock(SimulatedDisk, PathBuf);

impl Drop for FileLock {
    fn drop(&mut self) {
        self.0.world().locked.remove(&self.1);
    }
}

struct SimFile {
    sim: SimulatedDisk,
    inode: usize,
}

impl File for SimFile {
    fn len(&self) -> io::Result<u64> {
        let mut world = self.sim.world();
        world.call()?;
        Ok(world.inode(self.inode).cached.len() as u64)
    }

    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut world = self.sim.world();
        world.reading()?;
        let start = place(offset);
        let bytes = part(&world.inode(self.inode).cached, start, start + len).to_vec();
        let path = world.path_of(self.inode);
        let mut blocks = start / BLOCK..(start + bytes.len()).div_ceil(BLOCK);
        if blocks.any(|block| world.bad_blocks.contains(&(path.clone(), block))) {
            return Err(Errno::IO.into());
        }
        Ok(bytes)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut world = self.sim.world();
        let world = &mut *world;
        let offset = place(offset);
        let mut outcome = world.writing();
        let inode = world.inode(self.inode);
        let len = inode.cached.len();
        let grows = (offset + bytes.len()).saturating_sub(len.max(inode.allocated));
        if outcome.is_ok() && grows > world.free {
            outcome = Err(Errno::NOSPC.into());
        }
        // A failed write may have been made in part, by whole sectors.
        let made = match outcome {
            Ok(()) => bytes,
            Err(_) => {
                let most = bytes.len().min(len.saturating_sub(offset));
                part(bytes, 0, world.rng.random_range(0..=most) / SECTOR * SECTOR)
            }
        };
        if outcome.is_ok() {
            world.free -= grows;
            let path = world.path_of(self.inode);
            for block in offset / BLOCK..(offset + bytes.len()).div_ceil(BLOCK) {
                world.bad_blocks.remove(&(path.clone(), block));
            }
            #[cfg(test)]
            world
                .events
                .push(DiskEvent::Write(path, offset, bytes.to_vec()));
        }
        world.inode(self.inode).write(offset, made);
        outcome
    }

    fn allocate(&self, bytes: u64) -> bool {
        let mut world = self.sim.world();
        if !world.allocates || world.writing().is_err() {
            return false;
        }
        let (free, bytes) = (world.free, place(bytes));
        let inode = world.inode(self.inode);
        let more = bytes.saturating_sub(inode.cached.len().max(inode.allocated));
        if more > free {
            return false;
        }
        inode.allocated = inode.allocated.max(bytes);
        world.free -= more;
        true
    }

    fn sync(&self) -> io::Result<()> {
        let mut world = self.sim.world();
        let world = &mut *world;
        world.syncs += 1;
        let outcome = world.writing();
        let inode = world.inodes.entry(self.inode).or_default();
        match outcome {
            Ok(()) if world.lying => {}
            Ok(()) => inode.sync(),
            // The pages are clean from now on, whatever reached the medium.
            Err(_) => inode.settle(&mut world.rng),
        }
        outcome
    }

    fn file_system(&self) -> Option<u64> {
        self.sim.world().shared_sync.then_some(1)
    }

    fn sync_file_system(&self) -> io::Result<()> {
        let mut world = self.sim.world();
        world.file_system_syncs += 1;
        world.call()?;
        world.inodes.values_mut().for_each(Inode::sync);
        Ok(())
    }
}

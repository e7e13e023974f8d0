//! A real disk with injected faults: failing writes and slow syncs, for the tests of
//! other modules. Only built with the feature `test-hooks`, which only tests enable.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use super::storage::{File, Lock, RealStorage, Storage};
use crate::reactor::simulated;

/// The faults in force. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Faults(Arc<Mutex<FaultState>>);

#[derive(Debug, Default)]
struct FaultState {
    sync_delay: Duration,
    failing: Option<PathBuf>,
    /// How many more writes succeed there.
    writes_left: usize,
}

impl Faults {
    /// Delays every sync by `delay`.
    pub fn delay_syncs(&self, delay: Duration) {
        self.state().sync_delay = delay;
    }

    pub(super) fn sync_delay(&self) -> Duration {
        self.state().sync_delay
    }

    /// Makes writes in this folder fail with "no space left".
    pub fn fill(&self, folder: &Path) {
        self.fill_after(0, folder);
    }

    /// The same after so many more writes and syncs.
    pub fn fill_after(&self, writes: usize, folder: &Path) {
        let mut state = self.state();
        state.failing = Some(folder.to_path_buf());
        state.writes_left = writes;
    }

    /// Ends the failure of writes.
    pub fn heal(&self) {
        self.state().failing = None;
    }

    fn state(&self) -> MutexGuard<'_, FaultState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        let failing = state.failing.as_ref();
        if failing.is_some_and(|folder| path.starts_with(folder)) {
            let left = state.writes_left.checked_sub(1);
            state.writes_left = left.ok_or(io::ErrorKind::StorageFull)?;
        }
        Ok(())
    }
}

impl Storage for Faults {
    fn create_dir(&self, dir: &Path) -> io::Result<bool> {
        RealStorage.create_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealStorage.list(dir)
    }

    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn File>> {
        Ok(Box::new(FaultyFile {
            file: RealStorage.open(path, create)?,
            path: path.to_path_buf(),
            faults: self.clone(),
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealStorage.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealStorage.link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        RealStorage.remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealStorage.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Lock> {
        RealStorage.lock(path)
    }

    fn nonce(&self) -> u64 {
        RealStorage.nonce()
    }
}

struct FaultyFile {
    file: Box<dyn File>,
    path: PathBuf,
    faults: Faults,
}

impl File for FaultyFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.file.read_at(offset, len)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.faults.check(&self.path)?;
        self.file.write_at(offset, bytes)
    }

    fn allocate(&self, bytes: u64) -> bool {
        self.faults.check(&self.path).is_ok() && self.file.allocate(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        // Simulated time passes before the sync.
        if simulated::host().is_none() {
            thread::sleep(self.faults.sync_delay());
        }
        self.faults.check(&self.path)?;
        self.file.sync()
    }

    fn file_system(&self) -> Option<u64> {
        // No shared syncs: a fault concerns one folder only.
        None
    }

    fn sync_file_system(&self) -> io::Result<()> {
        self.file.sync_file_system()
    }
}

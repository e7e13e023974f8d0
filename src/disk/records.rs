//! Small records beside a cluster's state, such as its last failovers: one block each,
//! in numbered slots of a file that the caller names. No vote depends on them, so a damaged
//! record is skipped and a failed write is only reported.
//!
//! The disk thread reads and writes them between its rounds. The bytes are opaque here.

use std::io::{self, ErrorKind};
use std::path::Path;

use futures_channel::oneshot;

use super::directory::at;
use super::format::{BLOCK, record_block, record_in};
use super::storage::{RealStorage, Storage};
use super::worker::Job;
use super::{Completion, DiskError, Worker};

/// The records of one file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Records {
    /// The readable records, by slot.
    pub whole: Vec<Vec<u8>>,
    /// The number of records that were written and cannot be read.
    pub damaged: usize,
}

impl Worker {
    /// Writes a record of less than a block into a slot of a file, in place of the one
    /// before. The file's folder must exist.
    pub fn save_record(&self, file: &Path, slot: usize, record: &[u8]) -> Completion {
        let (done, completion) = oneshot::channel();
        let (storage, path) = (self.storage(), file.to_path_buf());
        let block = record_block(record);
        self.send(Job::Call(Box::new(move || {
            let block = block.ok_or(DiskError::TooLarge {
                what: "a record",
                bytes: BLOCK as u64,
                max: BLOCK as u64,
            });
            let saved = block.and_then(|block| write(&*storage, &path, slot, &block));
            drop(done.send(saved));
        })));
        Completion(completion)
    }

    /// Reads the first `slots` slots of a file; none if it does not exist.
    ///
    /// # Errors
    /// The file exists and cannot be opened.
    pub fn read_records(
        &self,
        file: &Path,
        slots: usize,
    ) -> impl Future<Output = Result<Records, DiskError>> + 'static {
        let (done, read) = oneshot::channel();
        let (storage, path) = (self.storage(), file.to_path_buf());
        self.send(Job::Call(Box::new(move || {
            drop(done.send(read_all(&*storage, &path, slots)));
        })));
        async move { read.await.unwrap_or(Err(DiskError::Stopped)) }
    }
}

/// Reads like [`Worker::read_records`], but blocks the calling thread.
///
/// # Errors
/// The file exists and cannot be opened.
pub fn read_records(file: &Path, slots: usize) -> Result<Records, DiskError> {
    read_all(&RealStorage, file, slots)
}

fn write(storage: &dyn Storage, path: &Path, slot: usize, block: &[u8]) -> Result<(), DiskError> {
    let file = storage.open(path, true).map_err(at(path, "create"))?;
    file.write_at(offset(slot), block)
        .map_err(at(path, "write"))?;
    file.sync().map_err(at(path, "sync"))?;
    // The first write has created the file.
    let dir = path.parent().unwrap_or(path);
    storage.sync_dir(dir).map_err(at(dir, "sync"))
}

fn read_all(storage: &dyn Storage, path: &Path, slots: usize) -> Result<Records, DiskError> {
    let opened = storage.open(path, false);
    if opened.as_ref().err().map(io::Error::kind) == Some(ErrorKind::NotFound) {
        return Ok(Records::default());
    }
    let file = opened.map_err(at(path, "open"))?;
    let len = file.len().map_err(at(path, "open"))?;
    let mut records = Records::default();
    for slot in (0..slots).take_while(|slot| offset(*slot) < len) {
        // An unreadable sector costs its own record only.
        let block = file
            .read_at(offset(slot), BLOCK)
            .unwrap_or_else(|_| vec![1]);
        if block.iter().all(|byte| *byte == 0) {
            continue;
        }
        match record_in(&block) {
            Some(record) => records.whole.push(record.to_vec()),
            None => records.damaged += 1,
        }
    }
    Ok(records)
}

fn offset(slot: usize) -> u64 {
    (slot as u64).saturating_mul(BLOCK as u64)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use futures_lite::future::block_on;

    use super::*;

    #[test]
    fn a_damaged_record_costs_only_itself() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("history");
        let worker = Worker::start().unwrap();
        let read = || block_on(worker.read_records(&path, 4)).unwrap();
        let save = |slot, record: &[u8]| block_on(worker.save_record(&path, slot, record));
        assert_eq!(read(), Records::default());
        for (slot, record) in [(0, "zero"), (3, "three"), (1, "one"), (0, "four")] {
            save(slot, record.as_bytes()).unwrap();
        }
        let whole = ["four", "one", "three"].map(|text| text.as_bytes().to_vec());
        let expected = Records {
            whole: whole.to_vec(),
            damaged: 0,
        };
        assert_eq!(read(), expected);
        assert!(save(2, &vec![b'x'; BLOCK]).is_err());

        let mut bytes = fs::read(&path).unwrap();
        bytes[BLOCK + 9] ^= 1;
        bytes.truncate(3 * BLOCK + 10);
        fs::write(&path, bytes).unwrap();
        let found = read();
        assert_eq!((found.whole, found.damaged), (vec![b"four".to_vec()], 2));
        // A folder in its place is an error and no panic.
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert!(block_on(worker.read_records(&path, 4)).is_err());
        assert!(save(0, b"x").is_err());
    }
}

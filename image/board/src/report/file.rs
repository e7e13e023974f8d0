//! Writes `report.txt`. The image contains the file at its full size. This module overwrites the file's
//! sectors on the device, and never changes the FAT or a directory, so a power cut can damage only the report.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use pg_witness::appliance::remote::REPORT_FILE;

use crate::limits::REPORT_BYTES;
use crate::mounts;

const SECTOR_BYTES: usize = 512;

/// The file is the first on the partition, so it starts within this distance.
const SEARCH_BYTES: u64 = 8 << 20;

/// Replaces the file's text on the boot partition `device`, which need not be mounted.
pub(super) fn save(device: &Path, text: &str) -> io::Result<()> {
    let mut new = Vec::from(text);
    new.resize(REPORT_BYTES, b' ');
    let current = mounts::read_aside(device, |directory| read(&directory.join(REPORT_FILE)))?;
    if current == new {
        return Ok(());
    }
    overwrite(device, &current, &new)
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    if fs::metadata(file)?.len() != REPORT_BYTES as u64 {
        return Err(io::Error::other("the file has been edited"));
    }
    // The cache does not notice a write to the device.
    rustix::fs::fadvise(fs::File::open(file)?, 0, None, rustix::fs::Advice::DontNeed)?;
    fs::read(file)
}

/// Replaces the consecutive sectors of `device` that contain exactly `current`.
fn overwrite(device: &Path, current: &[u8], new: &[u8]) -> io::Result<()> {
    let device = OpenOptions::new().read(true).write(true).open(device)?;
    let mut found = vec![0; current.len()];
    let mut sector = [0; SECTOR_BYTES];
    for offset in (0..SEARCH_BYTES).step_by(SECTOR_BYTES) {
        device.read_exact_at(&mut sector, offset)?;
        if current.starts_with(&sector) {
            device.read_exact_at(&mut found, offset)?;
            if found == current {
                device.write_all_at(new, offset)?;
                return device.sync_data();
            }
        }
    }
    Err(io::Error::other("the file has been moved"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sectors_with_the_whole_file_are_overwritten() {
        let [a, b, other, new] = b"abxn".map(|it| vec![it; SECTOR_BYTES]);
        let sectors = |list: &[&Vec<u8>]| Vec::from_iter(list.iter().copied().flatten().copied());
        let device = tempfile::NamedTempFile::new().unwrap();
        let (current, replacement) = (sectors(&[&a, &b]), sectors(&[&new, &new]));
        // Another file lies between two parts of this one.
        let fragmented = sectors(&[&a, &other, &b]);
        fs::write(&device, &fragmented).unwrap();
        assert!(overwrite(device.path(), &current, &replacement).is_err());
        assert_eq!(fs::read(&device).unwrap(), fragmented);
        fs::write(&device, sectors(&[&a, &other, &a, &b, &other])).unwrap();
        overwrite(device.path(), &current, &replacement).unwrap();
        assert_eq!(
            fs::read(&device).unwrap(),
            sectors(&[&a, &other, &new, &new, &other])
        );
    }
}

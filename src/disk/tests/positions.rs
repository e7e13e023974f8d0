//! The file that keeps the positions of resting sites, on the real file system: S32 (the resting witness).

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_lite::future::block_on;
use pysyncobj::ids::EntryId;
use tempfile::TempDir;

use super::rig::{entry, vote};
use crate::disk::format::BLOCK;
use crate::disk::{Disk, Faults, HardState, Rest, VoterStatus, Worker};
use crate::reactor::Instant;
use crate::util::limits::{DISK_SLOW_TIME, POSITION_INTERVAL};

struct Site {
    dir: PathBuf,
    disk: Disk,
}

fn position(index: u64) -> EntryId {
    entry(index, 1, b"").entry.id
}

fn await_that(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn resting_sites(count: usize, worker: &Worker) -> (TempDir, Vec<Site>) {
    let root = tempfile::tempdir().unwrap();
    let sites = Vec::from_iter((0..count).map(|number| {
        let dir = root.path().join(number.to_string());
        let (disk, _) = Disk::open(&dir, worker).unwrap();
        Site { dir, disk }
    }));
    let added = Vec::from_iter(sites.iter().map(|it| it.disk.add_position()));
    for (site, (key, added)) in sites.iter().zip(added) {
        block_on(added).unwrap();
        let rest = Some(Rest::Resting(key));
        block_on(site.disk.save_hard_state(HardState { rest, ..vote(1, 1) })).unwrap();
    }
    (root, sites)
}

impl Site {
    /// Returns the vote that a start finds after a crash and `damage` to the file.
    fn after_crash(&self, damage: impl FnOnce(&Path)) -> (VoterStatus, Option<Rest>) {
        let copy = tempfile::tempdir().unwrap();
        for file in fs::read_dir(&self.dir).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
        damage(&copy.path().join("positions"));
        let (_, recovered) = Disk::open(copy.path(), &Worker::start().unwrap()).unwrap();
        let state = recovered.hard_state.unwrap();
        (state.voter_status, state.rest)
    }

    fn await_position(&self, index: u64) {
        await_that(|| self.after_crash(|_| {}) == behind(index));
    }
}

fn behind(index: u64) -> (VoterStatus, Option<Rest>) {
    (VoterStatus::Voter, Some(Rest::Behind(position(index))))
}

#[test]
fn sites_share_one_file_and_one_write() {
    let (_root, sites) = resting_sites(5, &Worker::start().unwrap());
    let written = || sites.iter().map(|it| it.disk.stats().bytes_written).sum();
    let (before, began): (u64, _) = (written(), Instant::now());
    for (index, site) in (10..).zip(&sites) {
        site.disk.note_position(position(index));
    }
    for (index, site) in (10..).zip(&sites) {
        site.await_position(index);
        assert_eq!(fs::metadata(site.dir.join("positions")).unwrap().nlink(), 5);
    }
    let writes_max = 1 + began.elapsed().as_secs() / POSITION_INTERVAL.as_secs();
    assert!(written() - before <= writes_max * BLOCK as u64);
}

#[test]
fn start_without_a_valid_position_is_recovering() {
    let worker = Worker::start().unwrap();
    let (_root, sites) = resting_sites(1, &worker);
    for index in [10, 11] {
        sites[0].disk.note_position(position(index));
        sites[0].await_position(index);
    }
    let tear = |blocks: &[usize]| {
        sites[0].after_crash(|path| {
            let file = fs::File::options().write(true).open(path).unwrap();
            for block in blocks {
                file.write_all_at(b"torn", (block * BLOCK + 20) as u64)
                    .unwrap();
            }
        })
    };
    assert_eq!([tear(&[0]), tear(&[1])], [behind(11), behind(10)]);
    let (_other_root, other_run) = resting_sites(1, &Worker::start().unwrap());
    let outdated = other_run[0].dir.join("positions");
    for found in [
        tear(&[0, 1]),
        sites[0].after_crash(|path| fs::remove_file(path).unwrap()),
        sites[0].after_crash(|path| _ = fs::copy(outdated, path).unwrap()),
    ] {
        assert_eq!(found, (VoterStatus::Recovering, None));
    }
}

#[test]
fn failed_write_fails_every_site_of_the_file() {
    let faults = Faults::default();
    let (root, sites) = resting_sites(2, &Worker::start_with(faults.clone()).unwrap());
    faults.fill(root.path());
    sites[0].disk.note_position(position(10));
    await_that(|| sites.iter().all(|it| it.disk.failure().is_some()));
}

#[test]
fn slow_write_of_a_position_is_a_slow_disk() {
    let faults = Faults::default();
    let (_root, sites) = resting_sites(1, &Worker::start_with(faults.clone()).unwrap());
    faults.delay_syncs(DISK_SLOW_TIME * 2);
    sites[0].disk.note_position(position(10));
    await_that(|| sites[0].disk.is_slow());
}

//! The disk room on the real file system, through its public interface: modes, locks,
//! other users, limits, and the disk thread with many clusters.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use futures_lite::future::block_on;

use crate::disk::{Checkpoint, Condition, Disk, DiskError, Worker, set_aside};

use super::rig::{entry, index, vote};
use crate::disk::simulated::SimulatedDisk;
use crate::util::limits::DISK_SEGMENT_BYTES;

/// A folder for one test, removed when the test ends.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("pg-witness-{}-{name}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_life_on_the_real_file_system() {
    let folder = Folder::new("life");
    let dir = folder.0.join("demo");
    fs::create_dir(&dir).unwrap();
    // The files of a Python controller in the same folder.
    let python = [
        "10.0.0.1:5010.journal",
        "10.0.0.1:5010.journal.meta",
        "10.0.0.1:5010.dump",
    ];
    for name in python {
        fs::write(dir.join(name), name).unwrap();
    }
    let worker = Worker::start().unwrap();
    let (disk, recovered) = Disk::open(&dir, &worker).unwrap();
    assert_eq!(recovered.condition, Condition::Fresh);
    let voted = disk.save_hard_state(vote(1, 1));
    let entries = vec![entry(1, 0, b""), entry(2, 1, &[b'a'; 200])];
    let appended = disk.append(entries.clone(), index(1));
    disk.note_commit(index(2));
    block_on(async {
        voted.await.unwrap();
        appended.await.unwrap();
    });
    let stats = disk.stats();
    assert!(stats.syncs >= 2 && stats.commits == 1, "{stats:?}");
    assert!(stats.bytes_written > DISK_SEGMENT_BYTES && stats.sync_max >= stats.sync_last);
    // Only one `Disk` per folder, also within one process, and no state is set aside
    // while it is in use.
    let process = Some(std::process::id());
    let in_use = DiskError::InUse {
        path: dir.clone(),
        process,
    };
    assert_eq!(Disk::open(&dir, &worker).unwrap_err(), in_use);
    assert_eq!(set_aside(&dir, "stale-1").unwrap_err(), in_use);
    block_on(disk.close()).unwrap();

    for name in ["log-a", "log-b", "hard-state", "lock"] {
        assert_eq!(mode(&dir.join(name)), 0o600, "{name}");
    }
    // The space is there, be it written or not.
    for name in ["log-a", "log-b"] {
        assert!(fs::metadata(dir.join(name)).unwrap().blocks() * 512 >= DISK_SEGMENT_BYTES);
    }

    let (disk, recovered) = Disk::open(&dir, &worker).unwrap();
    assert_eq!(recovered.condition, Condition::Intact);
    assert_eq!(recovered.hard_state, Some(vote(1, 1)));
    assert_eq!(recovered.entries, entries);
    assert_eq!(recovered.commit, Some(index(2)));
    // After the drop the next opening waits for the queued operations, then the folder
    // is free.
    drop(disk.append(vec![entry(3, 1, b"late")], index(2)));
    drop(disk);
    let (disk, recovered) = Disk::open(&dir, &worker).unwrap();
    assert_eq!(recovered.entries.len(), 3);
    block_on(disk.close()).unwrap();

    let moved = set_aside(&dir, "stale-1").unwrap();
    assert_eq!(mode(&moved), 0o700);
    assert!(moved.join("log-a").exists() && !dir.join("log-a").exists());
    for name in python {
        assert_eq!(fs::read_to_string(dir.join(name)).unwrap(), name);
    }
    let (_, recovered) = Disk::open(&dir, &worker).unwrap();
    assert_eq!(recovered.condition, Condition::SetAside { folder: moved });
}

/// The child process of the tests below: opens the given folder and prints the result.
#[test]
fn other_process() {
    let Ok(dir) = std::env::var("PG_WITNESS_TEST_DIR") else {
        return;
    };
    let worker = Worker::start().unwrap();
    match Disk::open(Path::new(&dir), &worker) {
        Ok(_) => println!("said: opened"),
        Err(error) => println!("said: {error}"),
    }
}

fn said_by(mut command: Command, dir: &Path) -> String {
    let output = command
        .args(["--exact", "disk::tests::real::other_process", "--nocapture"])
        .env("PG_WITNESS_TEST_DIR", dir)
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let said = text
        .lines()
        .find_map(|line| Some(line.split_once("said: ")?.1));
    said.unwrap_or_else(|| panic!("{text}")).to_owned()
}

/// The command line that runs this program again. For another architecture an emulator
/// comes first (tests/release/packages names it): the kernel does not know of the one that runs
/// us.
fn ourselves(program: PathBuf) -> Vec<OsString> {
    let emulator = std::env::var("PG_WITNESS_TEST_RUNNER").unwrap_or_default();
    let words = emulator.split_whitespace().map(OsString::from);
    words.chain([program.into()]).collect()
}

fn this_program() -> Command {
    program_at(std::env::current_exe().unwrap())
}

fn program_at(program: PathBuf) -> Command {
    let words = ourselves(program);
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);
    command
}

#[test]
fn a_second_process_is_refused() {
    let folder = Folder::new("second");
    let worker = Worker::start().unwrap();
    let (disk, _) = Disk::open(&folder.0, &worker).unwrap();
    let said = said_by(this_program(), &folder.0);
    let expected = format!(
        "{} is in use by process {}",
        folder.0.display(),
        std::process::id()
    );
    assert_eq!(said, expected);
    block_on(disk.close()).unwrap();
    assert_eq!(said_by(this_program(), &folder.0), "opened");
}

#[test]
fn another_users_folder_is_refused() {
    let folder = Folder::new("owner");
    // Other users cannot enter a checkout in root's home. Another process makes the
    // copy: if this one did, a child forked by another test could still have it open,
    // and it would not run.
    let reachable = Folder::new("program");
    fs::set_permissions(&reachable.0, fs::Permissions::from_mode(0o755)).unwrap();
    let program = reachable.0.join("program");
    let mut copy = Command::new("cp");
    copy.args([&std::env::current_exe().unwrap(), &program]);
    assert!(copy.status().unwrap().success());
    let mut command = program_at(program);
    if rustix::process::geteuid().is_root() {
        fs::set_permissions(&folder.0, fs::Permissions::from_mode(0o755)).unwrap();
        command.uid(65534).gid(65534).current_dir("/");
    } else {
        fs::set_permissions(&folder.0, fs::Permissions::from_mode(0o500)).unwrap();
    }
    let said = said_by(command, &folder.0);
    let start = format!("{} is not writable by uid ", folder.0.display());
    assert!(said.starts_with(&start), "{said}");
    fs::set_permissions(&folder.0, fs::Permissions::from_mode(0o700)).unwrap();
}

/// A file size limit counts as a full disk.
#[test]
fn no_space_is_named() {
    let folder = Folder::new("space");
    let mut shell = Command::new("sh");
    // The limit's signal is ignored, so the write fails instead.
    shell.args(["-c", "trap '' XFSZ; ulimit -f 64; exec \"$0\" \"$@\""]);
    shell.args(ourselves(std::env::current_exe().unwrap()));
    let said = said_by(shell, &folder.0);
    assert!(said.starts_with("no space left for "), "{said}");
    assert_eq!(said_by(this_program(), &folder.0), "opened");
}

/// When many clusters wait, one sync of the file system serves them. If it fails, each
/// file is synced by itself.
#[test]
fn many_clusters_share_a_sync() {
    let sim = SimulatedDisk::new(1);
    sim.world().shared_sync = true;
    let worker = Worker::start().unwrap();
    let disks: Vec<_> = (0..20)
        .map(|n| {
            let dir = PathBuf::from(format!("/data/{n}"));
            sim.world().unlock();
            block_on(Disk::open_on(&dir, &worker, sim.storage(), |_| Ok(())))
                .unwrap()
                .0
        })
        .collect();
    let append = |n: u64| {
        // The worker is held until all clusters have queued, so that they share a
        // round.
        let held = sim.world();
        let (syncs, shared) = (held.syncs, held.file_system_syncs);
        let waiting = disks
            .iter()
            .map(|d| d.append(vec![entry(n, 1, b"x")], index(1)));
        let waiting: Vec<_> = waiting.collect();
        drop(held);
        let outcomes: Vec<_> = waiting.into_iter().map(block_on).collect();
        let world = sim.world();
        (
            outcomes,
            world.syncs - syncs,
            world.file_system_syncs - shared,
        )
    };
    // A few may run alone while the others are still queueing.
    let (outcomes, syncs, shared) = append(1);
    assert!(outcomes.iter().all(Result::is_ok));
    assert!(syncs < 8 && shared >= 1, "{syncs} {shared}");
    assert!(disks.iter().all(|d| d.stats().commits == 1));
    // All calls fail from here on.
    let calls = sim.world().calls;
    sim.world().fail = Some((calls + 1, 1_000_000, rustix::io::Errno::IO));
    let (outcomes, ..) = append(2);
    assert!(
        outcomes
            .iter()
            .all(|o| matches!(o, Err(DiskError::Io { .. })))
    );
    // S14: later operations return the first failure. The other cluster works after its
    // disk is opened again.
    sim.world().fail = None;
    let again = block_on(disks[0].append(vec![entry(2, 1, b"x")], index(1)));
    assert!(again.is_err());
    sim.world().unlock();
    let dir = PathBuf::from("/data/0");
    let (disk, recovered) =
        block_on(Disk::open_on(&dir, &worker, sim.storage(), |_| Ok(()))).unwrap();
    assert!(!recovered.entries.is_empty());
    let next = recovered.entries.len() as u64 + 1;
    block_on(disk.append(vec![entry(next, 1, b"x")], index(1))).unwrap();
}

#[test]
fn folders_that_are_opened_at_the_same_time_keep_apart() {
    let folder = Folder::new("several");
    let worker = Worker::start().unwrap();
    let dirs: Vec<PathBuf> = (0..20).map(|n| folder.0.join(format!("{n}"))).collect();
    let open = |dirs: &[&PathBuf]| -> Vec<_> {
        let opening = dirs
            .iter()
            .map(|dir| Disk::open_readable(dir, &worker, |_| Ok(())));
        let opening: Vec<_> = opening.collect();
        opening.into_iter().map(block_on).collect()
    };
    let all: Vec<&PathBuf> = dirs.iter().collect();
    for (term, opened) in (1..).zip(open(&all)) {
        let (disk, recovered) = opened.unwrap();
        assert_eq!(recovered.condition, Condition::Fresh);
        block_on(disk.save_hard_state(vote(term, 1))).unwrap();
    }
    for (term, opened) in (1..).zip(open(&all)) {
        let (_, recovered) = opened.unwrap();
        assert_eq!(recovered.hard_state, Some(vote(term, 1)));
    }
    let twice = open(&[&dirs[0], &dirs[0]]);
    assert_eq!(twice.iter().filter(|opened| opened.is_ok()).count(), 1);
}

/// The later operations wait while another thread begins the segment, and nobody awaits the release.
#[test]
fn operations_keep_their_order_while_many_clusters_begin_segments() {
    let (folder, worker) = (Folder::new("segments"), Worker::start().unwrap());
    let dirs = Vec::from_iter((0..8).map(|number| folder.0.join(number.to_string())));
    let disks = Vec::from_iter(dirs.iter().map(|it| Disk::open(it, &worker).unwrap().0));
    for last in 1..20 {
        for disk in &disks {
            let appended = entry(last, 1, b"a");
            let checkpoint = Checkpoint {
                last: (0, appended.entry.id),
                body: b"state".as_slice().into(),
            };
            drop(disk.append(vec![appended.clone()], index(last)));
            disk.note_commit(index(last));
            drop(disk.checkpoint(checkpoint, vec![appended], index(last)));
        }
    }
    for disk in disks {
        drop(disk.append(vec![entry(20, 1, b"b")], index(19)));
    }
    for dir in dirs {
        let (_, recovered) = Disk::open(&dir, &worker).unwrap();
        assert_eq!(recovered.checkpoint.unwrap().last.1.index, index(19));
        assert_eq!(recovered.entries.last(), Some(&entry(20, 1, b"b")));
    }
}

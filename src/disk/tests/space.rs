//! Space and write costs: the cost of a commit, a full disk, a log without checkpoints,
//! shared syncs.

use std::assert_matches;
use std::path::PathBuf;

use rustix::io::Errno;

use crate::disk::format::BLOCK;
use crate::disk::storage::File;
use crate::disk::worker::sync_files;
use crate::disk::{Checkpoint, CheckpointNeed, DiskError};

use super::rig::{Rig, entry, vote};
use crate::disk::simulated::{DiskEvent, SEGMENT, SimulatedDisk};
use crate::util::limits::DISK_SEGMENT_BYTES;

fn checkpoint(last: u64, body: &[u8]) -> Checkpoint {
    Checkpoint {
        last: (0, entry(last, 1, b"").entry.id),
        body: body.into(),
    }
}

/// A commit of a small entry writes one block and syncs once.
#[test]
fn a_small_commit_is_one_block() {
    let mut rig = Rig::new(1);
    rig.open().unwrap().unwrap();
    for n in 1..=40 {
        rig.sim.world().events.clear();
        let syncs = rig.sim.world().syncs;
        rig.append(vec![entry(n, 1, &[7; 200])], n);
        assert!(rig.settle());
        let world = rig.sim.world();
        let sizes = world.events.iter().map(|e| match e {
            DiskEvent::Write(_, offset, bytes) => (offset % BLOCK, bytes.len()),
            DiskEvent::Mark(_) => unreachable!(),
        });
        let sizes: Vec<_> = sizes.collect();
        assert_eq!(sizes, [(0, BLOCK)], "entry {n}");
        assert_eq!(world.syncs, syncs + 1);
    }
}

/// Without appends nothing is written. Closing writes the commit index.
#[test]
fn an_idle_member_writes_nothing() {
    let mut rig = Rig::new(1);
    rig.open().unwrap().unwrap();
    rig.append(vec![entry(1, 1, b"a"), entry(2, 1, b"b")], 1);
    assert!(rig.settle());
    rig.sim.world().events.clear();
    rig.note_commit(2);
    assert!(rig.settle());
    assert_eq!(rig.sim.world().events.len(), 0);
    rig.close();
    assert!(rig.settle());
    assert_eq!(rig.sim.world().events.len(), 1);
    rig.expect_commit(2);
    rig.open().unwrap().unwrap();
}

/// Operations that wait during a sync share the next one: ten appends, one sync.
#[test]
fn waiting_appends_share_a_sync() {
    let mut rig = Rig::new(1);
    rig.open().unwrap().unwrap();
    let syncs = rig.sim.world().syncs;
    for n in 1..=10 {
        rig.append(vec![entry(n, 1, b"x")], 1);
    }
    rig.save(vote(1, 1));
    rig.save(vote(2, 1));
    rig.append(vec![entry(11, 2, b"x")], 1);
    assert!(rig.one_round());
    // E7: the append behind the votes is not written yet.
    assert_eq!(rig.sim.world().syncs, syncs + 2);
    assert_eq!(rig.acknowledged(), 12);
    assert!(rig.settle());
    assert_eq!(rig.acknowledged(), 13);
}

/// After a failed sync of the whole file system each file is synced by itself, and only
/// files that lost writes fail.
#[test]
fn a_failed_shared_sync_asks_each_file() {
    let sim = SimulatedDisk::new(1);
    sim.world().shared_sync = true;
    let storage = sim.storage();
    let open = |n: u8| storage.open(&PathBuf::from(format!("/{n}")), true).unwrap();
    let files: Vec<_> = (0..8).map(open).collect();
    let files: Vec<&dyn File> = files.iter().map(AsRef::as_ref).collect();
    assert!(sync_files(&files).iter().all(Result::is_ok));
    assert!(sync_files(&files[..7]).iter().all(Result::is_ok));
    let counts = |sim: &SimulatedDisk| {
        let world = sim.world();
        (world.file_system_syncs, world.syncs)
    };
    assert_eq!(counts(&sim), (1, 7));
    // The shared sync fails, and the first of the separate ones.
    let mut world = sim.world();
    world.fail = Some((world.calls + 1, 2, Errno::IO));
    drop(world);
    let failed = sync_files(&files).iter().filter(|o| o.is_err()).count();
    assert_eq!((failed, counts(&sim)), (1, (2, 15)));
}

/// A full disk can still be checkpointed, thanks to the spare segment. S14.
#[test]
fn a_full_disk_is_checkpointed() {
    // The second would have larger segments, if there were room.
    for checkpoint_bytes in [3000, 5000] {
        let mut rig = Rig::new(1);
        rig.open().unwrap().unwrap();
        rig.sim.world().free = 0;
        let mut n = 0;
        for _ in 0..20 {
            while !rig.wants_checkpoint() {
                n += 1;
                rig.append(vec![entry(n, 1, &[1; 300])], n);
                assert!(rig.settle(), "{checkpoint_bytes}: entry {n}");
            }
            let body = vec![2; checkpoint_bytes];
            rig.begin_segment(checkpoint(n, &body), vec![], n, false);
            assert!(rig.settle());
            assert!(!rig.wants_checkpoint());
        }
        rig.sim.power_cut();
        rig.open().unwrap().unwrap();
    }
}

/// Where the file system sets space aside, a start writes little, and zeros as the log grows. The
/// space is there although the disk is full.
#[test]
fn space_that_is_set_aside_is_written_when_it_is_needed() {
    let mut rig = Rig::new(1);
    let segment = 4 * DISK_SEGMENT_BYTES;
    rig.sim.world().segment_bytes = Some(segment);
    rig.sim.world().allocates = true;
    rig.open().unwrap().unwrap();
    let sizes = |rig: &Rig| {
        ["log-a", "log-b"].map(|f| rig.sim.bytes(&Rig::folder().join(f)).unwrap().len())
    };
    let start = DISK_SEGMENT_BYTES + 2 * BLOCK as u64;
    assert!(sizes(&rig).iter().all(|size| *size as u64 <= start));
    rig.sim.world().free = 0;
    let mut n = 0;
    for _ in 0..20 {
        while !rig.wants_checkpoint() {
            n += 1;
            rig.append(vec![entry(n, 1, &[1; 300])], n);
            assert!(rig.settle(), "entry {n}");
        }
        rig.begin_segment(checkpoint(n, &[2; 3000]), vec![], n, false);
        assert!(rig.settle());
    }
    assert!(sizes(&rig).iter().all(|size| *size as u64 <= segment));
    rig.sim.power_cut();
    rig.open().unwrap().unwrap();
}

/// On ext4 a power cut can free what was set aside.
#[test]
fn a_member_starts_although_its_space_was_taken() {
    let mut rig = Rig::new(1);
    rig.sim.world().allocates = true;
    rig.open().unwrap().unwrap();
    rig.append(vec![entry(1, 1, b"a")], 1);
    assert!(rig.settle());
    rig.sim.power_cut();
    rig.sim.take_space();
    rig.open().unwrap().unwrap();
    rig.save(vote(1, 1));
    rig.append(vec![entry(2, 1, b"b")], 1);
    assert!(rig.settle());
}

/// On a full disk, a log without checkpoints fails with a named error and loses
/// nothing. The folder can be opened again and then checkpointed.
#[test]
fn a_full_log_on_a_full_disk_recovers() {
    let mut rig = Rig::new(1);
    rig.open().unwrap().unwrap();
    rig.sim.world().free = 0;
    let mut n = 1;
    rig.append(vec![entry(n, 1, &[1; 300])], n);
    while rig.settle() {
        n += 1;
        rig.append(vec![entry(n, 1, &[1; 300])], n);
    }
    assert_matches!(rig.failure(), Some(DiskError::Full { .. }));
    assert!(n > 30);
    rig.open().unwrap().unwrap();
    let last = rig.latest().last();
    assert!(last >= n - 1);
    assert!(rig.wants_checkpoint());
    rig.begin_segment(checkpoint(last, b"state"), vec![], last, false);
    assert!(rig.settle());
    rig.append(vec![entry(last + 1, 1, &[1; 300])], last);
    assert!(rig.settle());
}

/// S32: a resting witness writes its checkpoint while no commit waits for it.
#[test]
fn early_checkpoint_leaves_room_for_a_failover_and_grows_no_segment() {
    let mut rig = Rig::new(1);
    rig.sim.world().segment_bytes = Some(DISK_SEGMENT_BYTES);
    rig.open().unwrap().unwrap();
    let mut n = 0;
    let mut append_until = |rig: &mut Rig, need| {
        let first = n;
        while !rig.has_need(need) {
            n += 1;
            rig.append(vec![entry(n, 1, &[1; 1000])], n);
            assert!(rig.settle());
        }
        (n, n - first)
    };
    for _ in 0..5 {
        let (last, entries) = append_until(&mut rig, CheckpointNeed::Near);
        assert!((8..16).contains(&entries), "{entries}");
        rig.begin_segment(checkpoint(last, &[2; 6000]), vec![], last, false);
        assert!(rig.settle());
    }
    append_until(&mut rig, CheckpointNeed::Near);
    let (_, entries) = append_until(&mut rig, CheckpointNeed::Due);
    assert!((20..25).contains(&entries), "{entries}");
}

/// A log without checkpoints grows. A checkpoint larger than a segment makes the
/// segments larger.
#[test]
fn segments_grow() {
    let mut rig = Rig::new(1);
    rig.open().unwrap().unwrap();
    for n in 1..=20 {
        rig.append(vec![entry(n, 1, &vec![3; 9000])], n);
        assert!(rig.settle());
    }
    let large = vec![9; 300_000];
    rig.begin_segment(checkpoint(20, &large), vec![], 20, false);
    assert!(rig.settle());
    assert!(!rig.wants_checkpoint());
    let mut n = 20;
    while !rig.wants_checkpoint() {
        n += 1;
        rig.append(vec![entry(n, 1, &vec![3; 9000])], n);
        assert!(rig.settle());
    }
    // The log grows by about the checkpoint's size before the next checkpoint is due.
    assert!((40..70).contains(&n), "{n}");
    rig.sim.power_cut();
    rig.open().unwrap().unwrap();
    let sizes = ["log-a", "log-b"].map(|f| rig.sim.bytes(&Rig::folder().join(f)).unwrap().len());
    assert!(
        sizes
            .iter()
            .all(|s| *s as u64 >= 600_000 && (*s as u64).is_multiple_of(SEGMENT))
    );
}

/// An append beyond the cap of a frame is refused with a named error. S10.
#[test]
fn an_append_has_a_cap() {
    let mut rig = Rig::new(1);
    rig.open().unwrap().unwrap();
    let huge: std::sync::Arc<[u8]> = vec![0; 20 << 20].into();
    let entries = (1..=9).map(|n| {
        let mut stored = entry(n, 1, b"");
        stored.entry.command = std::sync::Arc::clone(&huge);
        stored
    });
    rig.append(entries.collect(), 1);
    assert!(!rig.settle());
    let refused =
        matches!(rig.failure(), Some(DiskError::TooLarge { what, .. }) if *what == "an append");
    assert!(refused);
}

/// S15: a tail larger than one frame still opens a segment and is read back, with a
/// power cut at any point.
#[test]
fn a_long_tail_opens_a_segment_in_several_frames() {
    let large: std::sync::Arc<[u8]> = vec![7; 3 << 20].into();
    for calls in 0..12 {
        let mut rig = Rig::new(calls);
        rig.open().unwrap().unwrap();
        for n in 1..=5 {
            let mut stored = entry(n, 1, b"");
            stored.entry.command = std::sync::Arc::clone(&large);
            rig.append(vec![stored], 1);
            assert!(rig.settle());
        }
        let tail = rig.latest().entries[1..].to_vec();
        let mut world = rig.sim.world();
        world.fail = (calls > 0).then_some((world.calls + calls, 1000, Errno::IO));
        drop(world);
        rig.begin_segment(checkpoint(1, b"state"), tail, 1, false);
        assert!(rig.settle() || calls > 0);
        rig.sim.power_cut();
        rig.sim.world().fail = None;
        rig.open().unwrap().unwrap();
        assert_eq!(rig.latest().last(), 5);
    }
}

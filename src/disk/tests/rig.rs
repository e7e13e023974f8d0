//! Runs the worker's rounds by hand on the simulated disk and checks every recovery
//! against a record of all requested states and of the acknowledgements.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_channel::oneshot;
use pysyncobj::ids::{Entry, EntryId, LogIndex, Term};
use rand::RngExt;
use rand::rngs::SmallRng;

use crate::disk::CheckpointNeed;
use crate::disk::operation::{Op, SharedStatus};
use crate::disk::simulated::SimulatedDisk;
use crate::disk::worker::{Job, OpenClusters, OpenRequest, accept, run_round};
use crate::disk::{
    Checkpoint, Condition, DiskError, HardState, PeerEvidence, Recovered, StoredEntry, VoterStatus,
};

const DIR: &str = "/data/demo";

/// The state that an opening must return.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Image {
    pub hard: Option<HardState>,
    pub checkpoint: Option<Checkpoint>,
    pub entries: Vec<StoredEntry>,
}

impl Image {
    pub(super) fn of(recovered: &Recovered) -> Self {
        Self {
            hard: recovered.hard_state.clone(),
            checkpoint: recovered.checkpoint.clone(),
            entries: recovered.entries.clone(),
        }
    }

    pub(super) fn last(&self) -> u64 {
        let covered = self.checkpoint.as_ref().map_or(0, |c| c.last.1.index.get());
        let last = self.entries.last().map_or(0, |e| e.entry.id.index.get());
        covered.max(last)
    }
}

type Waiting = oneshot::Receiver<Result<(), DiskError>>;

/// One member across several restarts.
pub(super) struct Rig {
    pub sim: SimulatedDisk,
    clusters: OpenClusters,
    life: u64,
    /// Every state requested since the last opening; the first is the recovered one.
    book: Vec<Image>,
    /// Index in `book` of the last acknowledged state.
    acknowledged: usize,
    /// The commit index that must be recovered, and the largest ever recorded.
    commit_sure: u64,
    commit_noted: u64,
    waiting: Vec<(usize, u64, Waiting)>,
    pub condition: Condition,
}

pub(super) fn index(n: u64) -> LogIndex {
    LogIndex::new(n).unwrap()
}

pub(super) fn entry(n: u64, term: u64, command: &[u8]) -> StoredEntry {
    let id = EntryId {
        index: index(n),
        term: Term::new(term).unwrap(),
    };
    StoredEntry {
        epoch: 7,
        entry: Entry {
            id,
            command: command.into(),
        },
    }
}

pub(super) fn vote(term: u64, port: u16) -> HardState {
    HardState {
        rest: None,
        epoch: 1,
        term: Term::new(term).unwrap(),
        voted_for: Some(format!("10.0.0.1:{port}").parse().unwrap()),
        committed: false,
        voter_status: VoterStatus::Voter,
        diverged: None,
        peer_evidence: PeerEvidence::default(),
    }
}

impl Rig {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            sim: SimulatedDisk::new(seed),
            clusters: OpenClusters::default(),
            life: 0,
            book: vec![Image::default()],
            acknowledged: 0,
            commit_sure: 0,
            commit_noted: 0,
            waiting: Vec::new(),
            condition: Condition::Fresh,
        }
    }

    /// Opens the folder and checks the recovered state against `book`. `Ok(Err)`: the
    /// disk could not be opened. `Err`: a broken guarantee.
    pub(super) fn open(&mut self) -> Result<Result<(), DiskError>, String> {
        self.clusters = OpenClusters::default();
        self.life += 1;
        let (done, mut opened) = oneshot::channel();
        let request = OpenRequest {
            id: self.life,
            dir: PathBuf::from(DIR),
            storage: self.sim.storage(),
            readable: |_| Ok(()),
            shared: Arc::new(SharedStatus::default()),
            done,
        };
        accept(&mut self.clusters, Job::Open(request));
        let recovered = match opened.try_recv().unwrap().unwrap() {
            Ok(recovered) => recovered,
            Err(error) => return Ok(Err(error)),
        };
        self.condition = recovered.condition.clone();
        let image = Image::of(&recovered);
        match recovered.condition {
            Condition::Damaged { what, .. } => return Err(format!("damaged: {what}")),
            Condition::SetAside { folder } => {
                return Err(format!("set aside: {}", folder.display()));
            }
            _ => {}
        }
        let expected = self.book.get(self.acknowledged..).unwrap();
        if !expected.contains(&image) {
            return Err(format!(
                "recovered {image:?}\nacknowledged {:?}",
                expected[0]
            ));
        }
        let commit = recovered.commit.map_or(0, LogIndex::get);
        if commit < self.commit_sure || commit > self.commit_noted {
            return Err(format!(
                "commit {commit}, sure {}, noted {}",
                self.commit_sure, self.commit_noted
            ));
        }
        self.book = vec![image];
        self.acknowledged = 0;
        self.waiting.clear();
        (self.commit_sure, self.commit_noted) = (commit, commit);
        Ok(Ok(()))
    }

    /// The last requested state.
    pub(super) fn latest(&self) -> &Image {
        self.book.last().unwrap()
    }

    fn ask(&mut self, op: Op, image: Image) {
        let (done, completion) = oneshot::channel();
        let awaited = !matches!(op, Op::Truncate { .. } | Op::Commit { .. });
        let commit = match &op {
            Op::Append { entries, .. } if entries.is_empty() => 0,
            Op::Append { .. } | Op::Segment { .. } => self.commit_noted,
            _ => 0,
        };
        self.book.push(image);
        if awaited {
            let place = self.book.len() - 1;
            self.waiting.push((place, commit, completion));
        }
        let id = self.life;
        accept(&mut self.clusters, Job::Op { id, op, done });
    }

    pub(super) fn append(&mut self, entries: Vec<StoredEntry>, commit: u64) {
        let mut image = self.latest().clone();
        image.entries.extend(entries.clone());
        self.commit_noted = self.commit_noted.max(commit.min(image.last()));
        let commit = index(commit.max(1));
        let checkpoint = None;
        self.ask(
            Op::Append {
                checkpoint,
                entries,
                commit,
            },
            image,
        );
    }

    pub(super) fn truncate(&mut self, after: u64) {
        let mut image = self.latest().clone();
        image.entries.retain(|e| e.entry.id.index <= index(after));
        self.ask(
            Op::Truncate {
                index: index(after),
            },
            image,
        );
    }

    pub(super) fn save(&mut self, state: HardState) {
        let mut image = self.latest().clone();
        image.hard = Some(state.clone());
        self.ask(Op::Hard { state }, image);
    }

    pub(super) fn note_commit(&mut self, commit: u64) {
        let image = self.latest().clone();
        self.commit_noted = self.commit_noted.max(commit.min(image.last()));
        let commit = index(commit);
        self.ask(Op::Commit { commit }, image);
    }

    pub(super) fn begin_segment(
        &mut self,
        checkpoint: Checkpoint,
        tail: Vec<StoredEntry>,
        commit: u64,
        replaces: bool,
    ) {
        let mut image = self.latest().clone();
        image.checkpoint = Some(checkpoint.clone());
        image.entries = tail.clone();
        self.commit_noted = self.commit_noted.max(commit);
        let commit = index(commit);
        self.ask(
            Op::Segment {
                checkpoint,
                tail,
                commit,
                replaces,
            },
            image,
        );
    }

    pub(super) fn close(&mut self) {
        let image = self.latest().clone();
        self.ask(Op::Close, image);
    }

    /// Runs rounds until the queues are empty. False if the disk failed.
    pub(super) fn settle(&mut self) -> bool {
        while run_round(&mut self.clusters) {}
        self.collect()
    }

    /// Runs one round.
    pub(super) fn one_round(&mut self) -> bool {
        run_round(&mut self.clusters);
        self.collect()
    }

    fn collect(&mut self) -> bool {
        let mut healthy = true;
        let waiting = std::mem::take(&mut self.waiting);
        for (place, commit, mut completion) in waiting {
            match completion.try_recv() {
                Ok(Some(Ok(()))) => {
                    // E7: one that completes covers all before it.
                    self.acknowledged = self.acknowledged.max(place);
                    self.commit_sure = self.commit_sure.max(commit);
                }
                Ok(None) => self.waiting.push((place, commit, completion)),
                Ok(Some(Err(_))) | Err(_) => healthy = false,
            }
        }
        healthy
    }

    /// Number of acknowledged operations since the opening.
    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged
    }

    /// Every state requested since the opening.
    pub(super) fn book(&self) -> &[Image] {
        &self.book
    }

    /// Number of storage calls so far.
    pub(super) fn calls(&self) -> u64 {
        self.sim.world().calls
    }

    /// Simulates the end of the process.
    pub(super) fn forget(&mut self) {
        self.clusters = OpenClusters::default();
    }

    /// Requires the next opening to return this commit index.
    pub(super) fn expect_commit(&mut self, commit: u64) {
        self.commit_sure = commit;
    }

    pub(super) fn wants_checkpoint(&self) -> bool {
        self.has_need(CheckpointNeed::Due)
    }

    pub(super) fn has_need(&self, need: CheckpointNeed) -> bool {
        let cluster = self.clusters.get(self.life).unwrap();
        cluster.shared().wants_checkpoint(need)
    }

    pub(super) fn failure(&self) -> Option<&DiskError> {
        self.clusters.get(self.life)?.failure()
    }

    /// Queues a random operation that an engine could request.
    pub(super) fn something(&mut self, rng: &mut SmallRng) {
        let last = self.latest().last();
        let commit = self.commit_noted;
        let some_commit = rng.random_range(commit..=last.max(commit)).max(1);
        match rng.random_range(0..12) {
            0..=5 => {
                let sizes = [0, 3, 200, 200, 1000, 5000];
                let count = rng.random_range(1..4);
                let entries = (1..=count).map(|n| {
                    let size = sizes[rng.random_range(0..sizes.len())];
                    entry(last + n, rng.random_range(0..9), &vec![rng.random(); size])
                });
                let entries = entries.collect();
                self.append(entries, some_commit);
            }
            6 | 7 => {
                let floor = commit.max(self.covered());
                if floor < last {
                    self.truncate(rng.random_range(floor.max(1)..=last));
                }
            }
            8 | 9 => {
                let term = self.latest().hard.as_ref().map_or(0, |h| h.term.get());
                let mut state = vote(term + rng.random_range(0..3), rng.random_range(1..4));
                state.peer_evidence.saw_data = rng.random_bool(0.5);
                self.save(state);
            }
            10 if last > 0 => self.note_commit(some_commit),
            _ if last > 1 => self.some_checkpoint(rng, some_commit),
            _ => {}
        }
        if self.wants_checkpoint() && rng.random_bool(0.5) && last > 1 {
            self.some_checkpoint(rng, self.commit_noted.max(1));
        }
    }

    fn covered(&self) -> u64 {
        let checkpoint = self.latest().checkpoint.as_ref();
        checkpoint.map_or(0, |c| c.last.1.index.get())
    }

    fn some_checkpoint(&mut self, rng: &mut SmallRng, commit: u64) {
        let body: Vec<u8> = vec![rng.random(); rng.random_range(0..6000)];
        if rng.random_bool(0.3) {
            let last = self.latest().last() + rng.random_range(1..9);
            let id = entry(last, 5, &[]).entry.id;
            let tail = (1..rng.random_range(1..4)).map(|n| entry(last + n, 5, b"t"));
            let checkpoint = Checkpoint {
                last: (2, id),
                body: body.into(),
            };
            let tail = tail.collect();
            self.begin_segment(checkpoint, tail, last, true);
            return;
        }
        let covered = rng.random_range(self.covered().max(1)..=self.latest().last());
        let covered = covered.min(commit).max(self.covered()).max(1);
        let checkpoint = Checkpoint {
            last: (2, entry(covered, 5, &[]).entry.id),
            body: body.into(),
        };
        let entries = self.latest().entries.iter();
        // The tail may overlap the checkpoint.
        let overlap = rng.random_range(0..3);
        let first = covered.saturating_sub(overlap);
        let tail = entries.filter(|e| e.entry.id.index.get() > first).cloned();
        let tail: Vec<_> = tail.collect();
        self.begin_segment(checkpoint, tail, commit.max(covered), false);
    }

    pub(super) fn folder() -> &'static Path {
        Path::new(DIR)
    }
}

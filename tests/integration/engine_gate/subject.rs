//! The follower under test: `raft::follower`, openraft and a real disk.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use event_listener::{Event, EventListener};
use pg_witness::disk::{Disk, Worker};
use pg_witness::raft::checkpoint::CheckpointState;
use pg_witness::raft::engine::Engine;
use pg_witness::raft::follower::AppendVerdict;
use pg_witness::raft::local_state::{LocalState, Shared};
use pg_witness::raft::network::{PeerProgress, Peers};
use pg_witness::raft::types::Members;
use pg_witness::reactor::Instant;
use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex, Term};

pub fn address(n: u64) -> Address {
    format!("10.0.0.{n}:5010").parse().unwrap()
}

pub fn index(i: usize) -> LogIndex {
    LogIndex::new(u64::try_from(i).unwrap()).unwrap()
}

pub fn term(t: u64) -> Term {
    Term::new(t).unwrap()
}

/// Peers that grant every vote and acknowledge every entry.
struct Generous {
    replica: Rc<Cell<Option<Shared>>>,
    changed: Rc<Event>,
}

impl Generous {
    fn replica(&self) -> Option<Shared> {
        let replica = self.replica.take();
        self.replica.set(replica.clone());
        replica
    }
}

impl Peers for Generous {
    fn seen_term(&self, _: &Address) -> Term {
        Term::ZERO
    }
    fn request_vote(&self, _: &Address, _: Term, _: EntryId) {}
    fn granted(&self, _: &Address, _: Term) -> bool {
        true
    }
    fn progress(&self, _: &Address, _: Term) -> PeerProgress {
        let matched = self.replica().map(|r| r.borrow().log.last());
        PeerProgress {
            matched,
            answered: Some(Instant::now()),
            reverted: false,
        }
    }
    fn listen(&self) -> EventListener {
        self.changed.listen()
    }
    fn wake(&self) {
        self.changed.notify(usize::MAX);
    }
}

/// The engine, the state and the disk of the follower under test.
pub struct Subject {
    dir: tempfile::TempDir,
    worker: Rc<Worker>,
    pub replica: Shared,
    pub engine: Engine,
    changed: Rc<Event>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Outcome {
    Ignored,
    Reset,
    Diverged,
    Accepted,
}

pub async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    let limit = async {
        pg_witness::reactor::Timer::after(Duration::from_secs(20)).await;
        panic!("stalled: {what}");
    };
    smol::future::or(future, limit).await
}

async fn open(dir: &std::path::Path, worker: &Worker, changed: &Rc<Event>) -> (Shared, Engine) {
    let members: Members = [1, 2, 3].map(address).into();
    let (disk, recovered) = Disk::open(dir, worker).unwrap();
    let fresh = recovered.checkpoint.is_none();
    let replica = LocalState::new(
        address(1),
        members,
        disk,
        recovered,
        changed.clone(),
        Instant::now(),
    )
    .unwrap();
    let replica: Shared = Rc::new(replica.into());
    if fresh {
        let written = {
            let replica = replica.borrow();
            let (checkpoint, tail) = replica.checkpoint();
            replica.disk.install(checkpoint, tail, LogIndex::FIRST)
        };
        written.await.unwrap();
    }
    let peers = Generous {
        replica: Rc::new(Cell::new(Some(replica.clone()))),
        changed: changed.clone(),
    };
    let engine = Engine::start(replica.clone(), "gate".into(), Rc::new(peers))
        .await
        .unwrap();
    (replica, engine)
}

impl Subject {
    pub async fn new(worker: Rc<Worker>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let changed = Rc::new(Event::new());
        let (replica, engine) = open(dir.path(), &worker, &changed).await;
        Self {
            dir,
            worker,
            replica,
            engine,
            changed,
        }
    }

    pub async fn restart(&mut self) {
        self.engine.stop().await;
        let closed = self.replica.borrow().disk.close();
        closed.await.unwrap();
        let (replica, engine) = open(self.dir.path(), &self.worker, &self.changed).await;
        self.replica = replica;
        self.engine = engine;
    }

    pub fn vote_term(&self) -> u64 {
        self.replica.borrow().vote.term.term.get()
    }

    pub async fn carry_out(
        &mut self,
        from: &Address,
        verdict: AppendVerdict,
        state: Option<CheckpointState>,
    ) -> Step {
        let cut = match &verdict {
            AppendVerdict::Append(append) => self.replica.borrow().truncation_before(Some(append)),
            AppendVerdict::Install(_) => self.replica.borrow().truncation_before(None),
            _ => None,
        };
        if let Some(index) = cut {
            // E10, as the member does; the leader then sends again.
            self.engine.stop().await;
            self.replica.borrow_mut().truncate_after(index);
            self.restart().await;
            return Step::Again(usize::try_from(index.get()).unwrap());
        }
        Step::Done(match verdict {
            AppendVerdict::Ignore(_) => Outcome::Ignored,
            AppendVerdict::Reply(answer) if answer.reset => Outcome::Reset,
            AppendVerdict::Reply(_) => Outcome::Accepted,
            AppendVerdict::Diverged(_) => Outcome::Diverged,
            AppendVerdict::Append(append) => {
                assert!(
                    in_time("append", self.engine.append(from, append))
                        .await
                        .unwrap()
                );
                Outcome::Accepted
            }
            AppendVerdict::Install(install) => {
                let done = self.engine.install(from, install, state.unwrap());
                assert!(in_time("install", done).await.unwrap());
                Outcome::Accepted
            }
        })
    }

    pub async fn settle(&self, commit: usize) {
        in_time("apply", async {
            loop {
                let changed = self.changed.listen();
                if self.replica.borrow().applied >= index(commit) {
                    return;
                }
                changed.await;
            }
        })
        .await;
    }
}

pub enum Step {
    Done(Outcome),
    /// The log was only truncated after this index.
    Again(usize),
}

//! Tests of the openraft wrapper on a simulated disk, in simulated time.

use std::assert_matches;
use std::net::IpAddr;

use event_listener::{Event, EventListener};
use pysyncobj::command;
use pysyncobj::ids::{Entry, EntryId, LogIndex};
use pysyncobj::message::NextNodeIdx;

use super::*;
use crate::disk::{SimulatedDisk, StoredEntry, Worker};
use crate::raft::epoch::EpochTerm;
use crate::raft::local_state::{self, LocalState};
use crate::raft::network::PeerProgress;
use crate::reactor::simulated::nodes::Processes;
use crate::reactor::{self, Instant, Timer};

/// A mock network without connected peers.
#[derive(Default)]
struct NoPeers(Event);

impl Peers for NoPeers {
    fn seen_term(&self, _: &Address) -> Term {
        Term::ZERO
    }

    fn request_vote(&self, _: &Address, _: Term, _: EntryId) {}

    fn granted(&self, _: &Address, _: Term) -> bool {
        false
    }

    fn progress(&self, _: &Address, _: Term) -> PeerProgress {
        PeerProgress::default()
    }

    fn listen(&self) -> EventListener {
        self.0.listen()
    }

    fn wake(&self) {
        self.0.notify(usize::MAX);
    }
}

fn address(port: u16) -> Address {
    format!("10.0.0.1:{port}").parse().unwrap()
}

/// Starts the engine of a new member of a two-member cluster.
async fn start(disk: &SimulatedDisk) -> Rc<Engine> {
    let (worker, work) = Worker::simulated(disk.clone());
    reactor::spawn(work).detach();
    let opened = local_state::open("/data".as_ref(), &worker).await;
    let (disk, recovered) = opened.unwrap();
    let members = Members::from([address(1), address(2)]);
    let changed = Rc::new(Event::new());
    let local = LocalState::new(
        address(1),
        members,
        disk,
        recovered,
        changed,
        Instant::now(),
    );
    let local = Rc::new(local.unwrap().into());
    let engine = Engine::start(local, "demo".into(), Rc::new(NoPeers::default()));
    Rc::new(engine.await.unwrap())
}

const fn epoch(term: Term) -> EpochTerm {
    EpochTerm { epoch: 0, term }
}

/// Returns a vote request for term 1 from a candidate that has only the initial entry.
fn vote_request() -> EngineVote {
    EngineVote {
        candidate: epoch(Term::new(1).unwrap()),
        last: EpochId {
            term: epoch(Term::ZERO),
            index: LogIndex::FIRST,
        },
    }
}

/// Returns a snapshot from the leader of term 2 that ends at index 3.
fn snapshot() -> (EngineInstall, CheckpointState) {
    let id = EntryId {
        index: LogIndex::new(3).unwrap(),
        term: Term::new(2).unwrap(),
    };
    let last = EpochId {
        term: epoch(id.term),
        index: id.index,
    };
    let install = EngineInstall {
        leader: epoch(id.term),
        last,
        reply: NextNodeIdx {
            next: 4,
            reset: false,
            success: true,
        },
    };
    let command = command::noop();
    let state = CheckpointState {
        members: Members::from([address(1), address(2)]),
        data: Vec::new(),
        prev: None,
        last: StoredEntry {
            epoch: 0,
            entry: Entry { id, command },
        },
    };
    (install, state)
}

#[test]
fn snapshot_install_fails_without_panic_when_openraft_shutdown_times_out() {
    // E7, S9 (untrusted input): the vote's fsync outlasts the shutdown timeout.
    let mut nodes = Processes::begin(1);
    let disk = SimulatedDisk::new(1);
    let test = nodes.spawn(IpAddr::from([10, 0, 0, 1]), async move {
        let engine = start(&disk).await;
        disk.set_delay(SHUTDOWN_LIMIT * 2, SHUTDOWN_LIMIT * 2);
        let voting = engine.clone();
        let vote = reactor::spawn(async move { voting.vote(&address(2), vote_request()).await });
        Timer::after(Duration::from_millis(10)).await;
        let installing = engine.clone();
        let installed = reactor::spawn(async move {
            let (install, state) = snapshot();
            installing.install(&address(2), install, state).await
        });
        engine.stop().await;
        assert!(vote.await.unwrap());
        assert!(installed.await.is_err());
    });
    assert!(nodes.run_until(Duration::from_secs(60), || test.is_finished()));
    futures_lite::future::block_on(test);
}

/// S13 (stale logs): a `status` reply just after the start must not report term 0, which peers
/// would take for a forgotten term.
#[test]
fn restarted_engine_reports_its_saved_term_immediately() {
    let mut nodes = Processes::begin(1);
    let disk = SimulatedDisk::new(1);
    let test = nodes.spawn(IpAddr::from([10, 0, 0, 1]), async move {
        let engine = start(&disk).await;
        assert!(engine.vote(&address(2), vote_request()).await.unwrap());
        engine.stop().await;
        let peers = Rc::new(NoPeers::default());
        let next = Engine::start(engine.local.clone(), "demo".into(), peers).await;
        let next = next.unwrap();
        assert_eq!(next.plain_term(), Term::new(1).unwrap());
        next.stop().await;
    });
    assert!(nodes.run_until(Duration::from_secs(60), || test.is_finished()));
    futures_lite::future::block_on(test);
}

#[test]
fn lease_of_a_leader_whose_first_append_is_still_queued_prevents_no_vote() {
    let mut nodes = Processes::begin(1);
    let disk = SimulatedDisk::new(1);
    let test = nodes.spawn(IpAddr::from([10, 0, 0, 1]), async move {
        let (engine, candidate) = (start(&disk).await, address(3));
        let heartbeat = EngineAppend {
            leader: epoch(Term::new(1).unwrap()),
            prev: vote_request().last,
            entries: Vec::new(),
            commit: None,
            reply: snapshot().0.reply,
        };
        let request = EngineVote {
            candidate: epoch(Term::new(2).unwrap()),
            ..vote_request()
        };
        let appended = engine.append(&address(2), heartbeat);
        let both = futures_lite::future::zip(appended, engine.vote(&candidate, request));
        assert_matches!(both.await, (Ok(true), Ok(true)));
        engine.stop().await;
    });
    assert!(nodes.run_until(Duration::from_secs(60), || test.is_finished()));
    futures_lite::future::block_on(test);
}

/// E5: with its own timers, openraft would campaign after 30 s.
#[test]
fn openraft_never_starts_an_election_on_its_own_timer() {
    let mut nodes = Processes::begin(1);
    let disk = SimulatedDisk::new(1);
    let test = nodes.spawn(IpAddr::from([10, 0, 0, 1]), async move {
        let engine = start(&disk).await;
        let term = engine.plain_term();
        Timer::after(Duration::from_secs(3_600)).await;
        assert_eq!(engine.plain_term(), term);
        assert_ne!(engine.role(), Role::Candidate);
        engine.stop().await;
    });
    assert!(nodes.run_until(Duration::from_secs(4_000), || test.is_finished()));
    futures_lite::future::block_on(test);
}

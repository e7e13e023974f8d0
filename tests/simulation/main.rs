//! Runs three or four complete members under simulated time, with writing clients and faults
//! selected by a seed. One such run is called a world. A second of CPU time simulates about a
//! quarter of an hour.
//!
//! Most worlds have two PySyncObj nodes and a witness. Others have three witnesses, or one
//! PySyncObj node and two witnesses. `cast::Kind` lists all kinds, also those that must be
//! asked for by name. Operators change members, make mistakes and correct them.
//!
//! `cargo test --test simulation` runs short worlds of the first seeds in some
//! minutes. `tests/simulation/run` (`simulate.rs`) runs the world of one seed and prints its whole
//! log, or runs worlds for hours of simulated time; see its `--help`. A failure shows the
//! command that repeats it.
//!
//! Equal seeds give equal logs, byte for byte, in debug and release builds: time, random
//! numbers, disk and network come from `reactor::simulated` and `disk::SimulatedDisk`. Any
//! difference between two runs of a seed is a defect; `test_long_runs.py` looks for one between
//! builds.
//!
//! | module | what it does |
//! |---|---|
//! | `trial` | runs one world on a thread of its own |
//! | `world` | injects the faults, ends them, and checks what must hold then |
//! | `faults` | the faults, and which of them may happen now |
//! | `cast` | draws the members |
//! | `node` | a member as the world sees it: a `witness` or a `data_node` |
//! | `pysyncobj` | the model of a PySyncObj node, which `data_node` runs |
//! | `client` | writes, and records what was acknowledged |
//! | `lessee` | a Patroni that uses the store of a pg-witness through `etcd3` |
//! | `contender` | clients of those stores that share keys, and record what they are told |
//! | `gateway` | how both ask a store |
//! | `linearizability` | whether the history of such a key is linearizable |
//! | `patroni` | the primary and the standby of a world with a script, and how long they wait |
//! | `ha` | Patronis that decide who is the primary, where the witness's answer is tried |
//! | `sync_pair` | Patronis in synchronous mode with fast failover, and the rule that no commit is lost |
//! | `oracle` | the rules that must hold |
//! | `positions` | damages the file of a resting witness |
//! | `promises` | compares what a witness finds after a crash with what it had promised |
//! | `incidents` | what PySyncObj nodes did by which acknowledged writes can be lost |
//! | `journal` | the log |
//!
//! PySyncObj itself loses acknowledged writes, in ways that no witness can prevent (H7 to
//! H10, H14, H30 in `src/crates/pysyncobj/PROTOCOL.md`). `data_node` detects each of these incidents
//! where it happens. If written data is missing or differs, or a key has expired too soon,
//! and there was such an incident before, the world ends without a violation. The report
//! names the loss and the incidents. As long as there was none, whoever leads must hold all that
//! was committed in earlier terms. At the end the witnesses are restarted, because they
//! must keep their promises (S1, S2) all the same. Nothing else is excused. Whatever
//! PySyncObj does, a witness
//!
//! * votes once in a term (S1), as does a PySyncObj node that stores its vote;
//! * keeps what it has committed as long as its state is open (S2);
//! * never makes a PySyncObj node remove an entry that the witness, as its leader, holds
//!   (S3), or commit by a part of a snapshot (H30), and none of its messages raises an
//!   exception there (S5, S6);
//! * keeps within its caps (S10);
//! * commits again within ten seconds together with either of them (S18). Only while the
//!   witness has no vote (S2, S7, S13) does this depend on the link between the two, and on
//!   the pauses of the kernel between attempts to connect (H22).

// A test fails by panicking.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing
)]

mod cast;
mod client;
mod contender;
mod conversation;
mod data_node;
mod faults;
mod gateway;
mod ha;
mod incidents;
mod journal;
mod lessee;
mod linearizability;
mod node;
mod oracle;
mod patroni;
mod positions;
mod promises;
mod pysyncobj;
mod pysyncobj_model;
mod registry;
mod scripts;
mod sync_pair;
mod trial;
mod witness;
mod world;

use std::ops::RangeInclusive;
use std::time::Duration;

use cast::Kind;
use faults::Fault;
use trial::Plan;
use world::{Report, Script};

/// The simulated time of a short run, with one round of faults and recovery.
const TIME: Duration = Duration::from_secs(30);

/// The simulated time of a run with several rounds of faults.
const LONG_TIME: Duration = Duration::from_secs(600);

/// One seed for each of the four cases of `Plan::kind`. `tests/run --long` runs a hundred more.
const SEEDS: RangeInclusive<u64> = 1..=4;

fn plan(seed: u64) -> Plan {
    Plan {
        seed,
        time: TIME,
        only: None,
        operators: true,
        asks: true,
        kind: None,
        script: None,
        bug: None,
    }
}

/// Runs a simulation. On failure, panics with the end of the log and the command that replays it.
fn run(plan: &Plan) -> Report {
    match trial::run(plan, false) {
        Ok(report) => report,
        Err(failure) => panic!("{}\n\n{failure}", failure.log),
    }
}

#[test]
fn each_fault_gets_a_cluster_that_supports_it() {
    for fault in Fault::ALL {
        for seed in 1..=12 {
            let only = Some(fault);
            let kind = Plan { only, ..plan(seed) }.kind().unwrap();
            assert!(kind.can_have(fault), "{fault:?}, seed {seed}: {kind:?}");
        }
        assert!(Kind::ThirdDataNode.can_have(fault), "vote: auto, {fault:?}");
    }
}

#[test]
fn random_faults_violate_no_safety_rule() {
    for seed in SEEDS {
        println!("seed {seed}: {:?}", run(&plan(seed)));
    }
}

#[test]
fn the_same_seed_gives_the_same_log() {
    let short = Plan {
        kind: Some(Kind::TwoDataNodes),
        ..plan(1)
    };
    assert_eq!(run(&short), run(&short));
}

/// S19: two Patronis never consider themselves leader at the same time, and the history of each
/// contended key is linearizable.
#[test]
fn the_leader_key_has_one_holder() {
    let plan = Plan {
        time: LONG_TIME,
        kind: Some(Kind::Stores),
        ..plan(1)
    };
    let report = run(&plan);
    println!("{report:?}");
    assert!(report.linearized > 500);
}

/// S19, S29: followers apply entries that their hung disks have not stored.
#[test]
fn the_leader_key_has_one_holder_while_disks_hang() {
    let report = run(&Plan {
        time: LONG_TIME / 3,
        kind: Some(Kind::StallingStores),
        ..plan(1)
    });
    assert!(report.linearized > 100, "{report:?}");
}

/// Simulations for `tests/run --long`.
mod long {
    use super::*;

    /// Runs each operator action in isolation (S7, S13, S17).
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn operator_actions_violate_no_safety_rule() {
        for fault in &Fault::ALL[Fault::USUAL..] {
            let kinds = [Kind::TwoDataNodes, Kind::ThirdDataNode];
            for kind in kinds.into_iter().filter(|kind| kind.can_have(*fault)) {
                let plan = Plan {
                    only: Some(*fault),
                    kind: Some(kind),
                    asks: false,
                    ..plan(1)
                };
                println!("{kind:?}, {fault:?}: {:?}", run(&plan));
            }
        }
    }

    /// With `vote: auto`, the witness leaves and rejoins as the membership changes during faults.
    #[test]
    #[ignore = "long; run tests/run --long"]
    fn auto_vote_follows_membership_changes() {
        let plan = Plan {
            time: LONG_TIME,
            kind: Some(Kind::ThirdDataNode),
            ..plan(1)
        };
        println!("{:?}", run(&plan));
    }
}

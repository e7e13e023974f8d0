//! S1, S7: votes and acknowledgements survive a restart, and a witness with damaged state gives
//! none.

use std::future::ready;
use std::rc::Rc;

use pg_witness::config::{ClusterConfig, Timing};
use pg_witness::driver::Driver;
use pysyncobj::address::Address;
use pysyncobj::ids::EntryId;
use pysyncobj::message::Message;

use crate::members::fake::{Fake, fresh_status, id, noop};
use crate::members::rig::{LIMIT, Rig, Running, addresses, quick, run, until};

/// A witness that votes and never starts an election, and two nodes.
struct World {
    rig: Rig,
    config: ClusterConfig,
    a: Rc<Fake>,
    b: Rc<Fake>,
}

impl World {
    async fn new() -> Self {
        let rig = Rig::new();
        let [w, a, b]: [Address; 3] = addresses();
        let all = [&w, &a, &b];
        let (fake_a, fake_b) = (Fake::listen(&a, &all).await, Fake::listen(&b, &all).await);
        let timing = Timing {
            min_timeout: LIMIT * 2,
            max_timeout: LIMIT * 3,
            ..quick()
        };
        Self {
            config: ClusterConfig {
                timing,
                ..rig.voter(&w, &[&a, &b])
            },
            rig,
            a: fake_a,
            b: fake_b,
        }
    }

    async fn start(&self) -> Running {
        let witness = self.rig.start(self.config.clone()).await;
        for node in [&self.a, &self.b] {
            node.hang_up();
            node.dial(&witness.address).await;
            node.drain();
        }
        witness
    }
}

/// Requests votes in these terms, and returns the first term granted. Requests are handled in
/// order, and are repeated because the witness may not have verified its peers yet.
async fn first_vote(node: &Fake, terms: &[u64], last: EntryId) -> u64 {
    let mut vote = None;
    until("a vote", async || {
        for term in terms {
            node.ask_vote(*term, last);
        }
        vote = node.drain().into_iter().find_map(|message| match message {
            Message::ResponseVote { term } => Some(term.get()),
            _ => None,
        });
        vote.is_some()
    })
    .await;
    vote.unwrap()
}

#[test]
fn vote_survives_a_restart() {
    // S1, H23: at most one vote per term, for any candidate and across restarts.
    run(async {
        let world = World::new().await;
        let witness = world.start().await;
        assert_eq!(first_vote(&world.a, &[5], id(1, 0)).await, 5);
        assert_eq!(first_vote(&world.b, &[5, 6], id(1, 0)).await, 6);
        witness.stop().await;

        let witness = world.start().await;
        assert_eq!(first_vote(&world.a, &[5, 6, 7], id(1, 0)).await, 7);
        // Simulate a power cut by discarding the writes made during shutdown.
        let files = ["hard-state", "log-a", "log-b"].map(|name| world.config.data_dir.join(name));
        let on_disk = files.each_ref().map(|file| std::fs::read(file).unwrap());
        witness.stop().await;
        for (file, bytes) in files.iter().zip(on_disk) {
            std::fs::write(file, bytes).unwrap();
        }

        let witness = world.start().await;
        assert_eq!(first_vote(&world.b, &[7, 100], id(1, 0)).await, 100);
        witness.stop().await;
    });
}

#[test]
fn damaged_log_stops_acknowledgements() {
    // S7: only an operator can discard the votes and acknowledgements in a damaged state. A
    // leftover `bootstrap: new` cannot.
    run(async {
        let world = World::new().await;
        let witness = world.start().await;
        until("success", async || {
            world.a.append(3, id(1, 0), &[noop(2, 3)], 1);
            world.a.answer().await.success
        })
        .await;
        witness.stop().await;

        // The nodes report an existing cluster.
        for node in [&world.a, &world.b] {
            let mut status = fresh_status(&node.address);
            (status.commit_idx, status.log_len) = (2, 2);
            *node.status.borrow_mut() = Some(status);
        }
        for name in ["log-a", "log-b"] {
            let path = world.config.data_dir.join(name);
            let length = std::fs::metadata(&path).unwrap().len();
            std::fs::write(path, vec![0xff; usize::try_from(length).unwrap()]).unwrap();
        }
        let witness = world.start().await;
        for _ in 0..5 {
            world.a.append(3, id(1, 0), &[noop(2, 3)], 1);
            let answer = world.a.answer().await;
            assert!(!answer.reset && !answer.success, "{answer:?}");
        }
        witness.stop().await;
    });
}

#[test]
fn a_voter_does_not_start_with_the_address_of_another_member() {
    // S7: the witness's vote would also count as that of the other member.
    run(async {
        let world = World::new().await;
        world.start().await.stop().await;
        let (me, another) = (&world.config.self_addr, &world.a.address);
        let wrong = ClusterConfig {
            self_addr: another.clone(),
            partner_addrs: vec![world.b.address.clone()],
            ..world.config.clone()
        };
        let refused = Driver::start(wrong, ready(Vec::new()), &world.rig.worker).await;
        let why = refused.err().unwrap().to_string();
        let said = format!(
            "self_addr {another} is another member's address, and the Raft state in data_dir belongs to {me}. Correct self_addr; if it is right "
        );
        assert!(why.starts_with(&said) && why.contains(" reset "), "{why}");

        // With the correct address, the witness votes.
        let witness = world.start().await;
        assert_eq!(first_vote(&world.a, &[5], id(1, 0)).await, 5);
        witness.stop().await;
    });
}

#[test]
fn non_voter_may_take_another_members_address() {
    // S7: a non-voter has acknowledged nothing, so a copied configuration can be corrected.
    run(async {
        let rig = Rig::new();
        let [w, a, b] = addresses();
        let wrong = rig.config(&a, &[&b, &w]);
        rig.start(wrong.clone()).await.stop().await;
        let right = ClusterConfig {
            data_dir: wrong.data_dir,
            ..rig.config(&w, &[&a, &b])
        };
        rig.start(right).await.stop().await;
    });
}

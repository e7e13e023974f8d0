//! Pending members, whose `add` entry has not reached the witness yet.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::config::{ClusterConfig, Election};
use pg_witness::util::limits::{PENDING_MEMBER_QUERIES_MAX, STATUS_TIME_MAX};
use pysyncobj::address::Address;
use pysyncobj::command;
use pysyncobj::ids::Entry;
use pysyncobj::message::{Message, NextNodeIdx};
use pysyncobj::snapshot::Snapshot;
use pysyncobj::utility::PartnerStatus;

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, fresh_status, id, noop, term};
use crate::members::rig::{Rig, Running, addresses, during, run, until};

/// The log message for an accepted pending member.
const ACCEPTED: &str =
    "accepting a connection from an unknown member, which may have been added recently";

/// Answers `status` as a node that lists these partners.
fn lists(fake: &Fake, partners: &[&Address]) {
    let mut status = fresh_status(&fake.address);
    status.raft_term = term(17);
    status.partners = partners
        .iter()
        .map(|address| PartnerStatus {
            address: (*address).clone(),
            connected: true,
            next: None,
            matched: None,
        })
        .collect();
    *fake.status.borrow_mut() = Some(status);
}

/// A witness that followed `a`, which is gone. Its log ends in entry 3 of term 17.
async fn left_behind(rig: &Rig, w: &Address, a: &Address, b: &Address) -> (Running, [Rc<Fake>; 2]) {
    let all = [w, a, b];
    let fakes = [Fake::listen(a, &all).await, Fake::listen(b, &all).await];
    // The witness must not campaign between its vote and the first append.
    let config = ClusterConfig {
        election: Election::Reluctant,
        ..rig.voter(w, &[a, b])
    };
    let witness = rig.start(config).await;
    fakes[0].dial(w).await;
    until("success", async || {
        fakes[0].append(17, id(1, 0), &[noop(2, 17), noop(3, 17)], 3);
        fakes[0].answer().await.success
    })
    .await;
    (witness, fakes)
}

fn is_gone(fake: &Fake) {
    fake.hang_up();
    *fake.status.borrow_mut() = None;
}

fn is_vote(message: &Message) -> bool {
    matches!(message, Message::ResponseVote { .. })
}

/// Dials and starts elections as PySyncObj does, in each term from 18 on, and once
/// elected sends what the witness lacks: entry 4, which adds it.
async fn is_elected_and_followed(newcomer: &Rc<Fake>, dials: Option<&Address>, witness: &Running) {
    let add = added(&newcomer.address);
    let mut t = 18;
    until("a success", async || {
        if !newcomer.is_linked() {
            if let Some(witness) = dials {
                newcomer.dial(witness).await;
            }
            return false;
        }
        newcomer.ask_vote(t, id(4, 17));
        t += 1;
        pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
        for message in newcomer.drain() {
            match message {
                Message::ResponseVote { term } if newcomer.is_linked() => {
                    let t = term.get();
                    newcomer.append(t, id(3, 17), &[add.clone(), noop(5, t)], 3);
                }
                Message::NextNodeIdx(NextNodeIdx { success: true, .. }) => return true,
                _ => {}
            }
        }
        false
    })
    .await;
    assert!(witness.members().await.contains(&newcomer.address));
}

fn added(address: &Address) -> Entry {
    Entry {
        command: command::membership(true, address),
        ..noop(4, 17)
    }
}

#[test]
fn pending_member_is_elected_and_followed() {
    // `c` was added while the witness was cut off; it holds more than `b`, which
    // could not be elected. `a` is gone.
    run(async {
        let rig = Rig::new();
        let [w, a, b, c] = addresses();
        let (witness, [fake_a, _b]) = left_behind(&rig, &w, &a, &b).await;
        is_gone(&fake_a);
        let newcomer = Fake::listen(&c, &[&w, &a, &b, &c]).await;
        lists(&newcomer, &[&w, &a, &b]);
        is_elected_and_followed(&newcomer, Some(&w), &witness).await;
        assert_eq!(witness.logged(ACCEPTED).len(), 1);
    });
}

#[test]
fn pending_member_listed_by_a_peer_is_dialled() {
    run(async {
        let rig = Rig::new();
        let [c, b, w, a] = addresses();
        let (witness, [fake_a, fake_b]) = left_behind(&rig, &w, &a, &b).await;
        let newcomer = Fake::listen(&c, &[&w, &a, &b, &c]).await;
        lists(&newcomer, &[&w, &a, &b]);
        lists(&fake_b, &[&w, &a, &c]);
        is_gone(&fake_a);
        is_elected_and_followed(&newcomer, None, &witness).await;
    });
}

#[test]
fn replacement_listed_by_a_peer_is_followed() {
    // `b` was replaced by `c` while the witness was cut off, and `c` leads.
    run(async {
        let rig = Rig::new();
        let [w, a, b, c] = addresses();
        let (witness, [fake_a, _b]) = left_behind(&rig, &w, &a, &b).await;
        let newcomer = Fake::listen(&c, &[&w, &a, &c]).await;
        lists(&newcomer, &[&w, &a]);
        lists(&fake_a, &[&w, &c]);
        is_elected_and_followed(&newcomer, Some(&w), &witness).await;
        assert_eq!(witness.logged(ACCEPTED).len(), 1);
    });
}

#[test]
fn a_leader_that_its_own_snapshot_does_not_list_is_followed() {
    // The witness has lost its state. `c` leads, and its snapshot is older than its `add`.
    run(async {
        let rig = Rig::new();
        let [c, a, b, w] = addresses();
        let all = [&w, &a, &b, &c];
        let mut fakes = Vec::new();
        for address in [&a, &b, &c] {
            let fake = Fake::listen(address, &all).await;
            let others = all.iter().filter(|other| **other != address);
            lists(&fake, &others.copied().collect::<Vec<_>>());
            let partners = fake.status.borrow().as_ref().unwrap().partners.clone();
            lived(&fake, &c, 5, 6);
            fake.status.borrow_mut().as_mut().unwrap().partners = partners;
            fakes.push(fake);
        }
        let leader = &fakes[2];
        // Until it is dialled it knows no connection to the witness (S24).
        let listed = leader.status.borrow().clone();
        leader.status.borrow_mut().as_mut().unwrap().partners[0].connected = false;
        let witness = rig.start(rig.config(&w, &[&a, &b])).await;
        leader.linked().await;
        leader.status.replace(listed);
        let snapshot = Snapshot {
            data: Vec::new(),
            last: noop(6, 5),
            prev: noop(5, 5),
            members: vec![w.clone(), a.clone(), b.clone()],
        };
        until("the snapshot", async || {
            if leader.is_linked() {
                leader.snapshot(5, 6, &snapshot.encode());
            }
            witness.status().await.is_some_and(|s| s.last_applied == 6)
        })
        .await;
        assert!(!witness.members().await.contains(&c));
        let add = Entry {
            command: command::membership(true, &c),
            ..noop(7, 5)
        };
        until("the add", async || {
            if leader.is_linked() {
                leader.append(5, id(6, 5), &[add.clone(), noop(8, 5)], 7);
            }
            witness.members().await.contains(&c)
        })
        .await;
        assert!(!witness.logged(ACCEPTED).is_empty());
    });
}

#[test]
fn node_of_another_group_is_rejected() {
    // An address of another cluster, in whose list ours is too.
    run(async {
        let rig = Rig::new();
        let [w, a, b, c] = addresses();
        let (witness, [fake_a, _b]) = left_behind(&rig, &w, &a, &b).await;
        is_gone(&fake_a);
        let unknown = Fake::listen(&c, &[&w, &b, &c]).await;
        lists(&unknown, &[&w, &b]);
        unknown.dial(&w).await;
        unknown.ask_vote(90, id(9, 17));
        until("a refusal", async || !unknown.is_linked()).await;
        assert!(unknown.asked.get() > 0);
        assert!(!unknown.drain().iter().any(is_vote));
        assert_eq!(witness.logged("which is not a member").len(), 1);
        assert!(witness.logged(ACCEPTED).is_empty());
    });
}

#[test]
fn queries_to_unknown_addresses_are_capped() {
    // S16: each hello names an unresponsive address, which the witness would dial.
    run(async {
        let rig = Rig::new();
        let [w, a, b, named @ ..] = addresses::<15>();
        let (_witness, [fake_a, _b]) = left_behind(&rig, &w, &a, &b).await;
        is_gone(&fake_a);
        let mut all_unknown = Vec::new();
        for address in &named {
            let unknown = Fake::listen(address, &[]).await;
            *unknown.status.borrow_mut() = None;
            unknown.dial(&w).await;
            all_unknown.push(unknown);
        }
        let asked = || all_unknown.iter().filter(|s| s.asked.get() > 0).count();
        until("questions", async || asked() == PENDING_MEMBER_QUERIES_MAX).await;
        // The limit holds while the first queries are pending.
        during(STATUS_TIME_MAX / 2, async || {
            assert_eq!(asked(), PENDING_MEMBER_QUERIES_MAX);
        })
        .await;
    });
}

#[test]
fn pending_member_waits_while_the_leader_is_reachable() {
    run(async {
        let rig = Rig::new();
        let [w, a, b, c] = addresses();
        let (witness, [fake_a, _b]) = left_behind(&rig, &w, &a, &b).await;
        let newcomer = Fake::listen(&c, &[&w, &a, &b, &c]).await;
        lists(&newcomer, &[&w, &a, &b]);
        newcomer.dial(&w).await;
        newcomer.ask_vote(18, id(4, 17));
        during(Duration::from_secs(3), async || {
            fake_a.append(17, id(3, 17), &[], 3);
            assert!(!newcomer.drain().iter().any(is_vote));
        })
        .await;
        assert!(witness.logged(ACCEPTED).is_empty());
        newcomer.hang_up();
        newcomer.dial(&w).await;
        fake_a.append(17, id(3, 17), &[added(&c)], 3);
        until("a member", async || witness.members().await.contains(&c)).await;
        fake_a.hang_up();
        is_elected_and_followed(&newcomer, Some(&w), &witness).await;
        assert!(witness.logged(ACCEPTED).is_empty());
    });
}

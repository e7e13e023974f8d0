//! S13: the membership, the startup and the votes of a witness that reinitializes its log.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::failover::Reason;
use pg_witness::reactor::{Instant, TcpListener, Timer};
use pysyncobj::command;
use pysyncobj::ids::Entry;
use pysyncobj::message::Message;
use pysyncobj::utility::{NodeState, StatusReply};

use crate::members::amnesia::{history, lived, recovering};
use crate::members::fake::{Fake, id, noop};
use crate::members::hostile::linked;
use crate::members::rig::{Rig, Running, addresses, run, until};

/// Returns a witness that has archived its stale log and is looking for a leader, of which there is
/// none. A fourth member, listed only in the old log, never replies.
async fn begins_anew() -> (Rig, Running, [Rc<Fake>; 2], TcpListener) {
    let (rig, witness, a, b) = recovering().await;
    let [former] = addresses();
    let silent = TcpListener::bind(former.as_str().parse().unwrap()).unwrap();
    // The witness requests the members before and after its start, and stops once it is listed.
    until("two questions", async || a.looked_at.get() == 2).await;
    let mut log = history();
    log.push(Entry {
        command: command::membership(true, &former),
        ..noop(7, 5)
    });
    a.append(5, id(1, 0), &log, 6);
    until("four members", async || witness.members().await.len() == 4).await;

    lived(&a, &a.address, 1, 9);
    if let Some(status) = a.status.borrow_mut().as_mut() {
        (status.leader, status.state) = (None, NodeState::Candidate);
    }
    lived(&b, &a.address, 1, 9);
    until("another question", async || a.looked_at.get() > 2).await;
    (rig, witness, [a, b], silent)
}

#[test]
fn members_come_from_the_first_leader() {
    run(async {
        let (_rig, witness, [a, b], _silent) = begins_anew().await;
        let [new] = addresses();
        for fake in [&a, &b] {
            fake.members.borrow_mut().push(new.clone());
        }
        lived(&a, &a.address, 1, 9);
        until("its members", async || {
            witness.members().await.contains(&new)
        })
        .await;
    });
}

#[test]
fn members_default_to_the_configuration() {
    run(async {
        let (_rig, witness, [a, b], _silent) = begins_anew().await;
        let configured = [&witness.address, &a.address, &b.address].map(Clone::clone);
        until("these members", async || {
            witness.members().await == configured
        })
        .await;
    });
}

#[test]
fn a_witness_that_waits_for_a_leader_can_be_stopped() {
    run(async {
        let (_rig, witness, _nodes, _silent) = begins_anew().await;
        let told = Instant::now();
        witness.stop().await;
        let took = told.elapsed();
        assert!(took < Duration::from_secs(1), "{took:?}");
    });
}

/// S14, S18: each write of the reinitialization fails in turn. Files opened by a failed attempt
/// must not block the next one.
#[test]
fn reinitialization_survives_each_failed_write() {
    run(async {
        let (rig, witness, a, b) = recovering().await;
        let folder = rig.config(&witness.address, &[]).data_dir;
        let is_failing = || witness.member.reason() == Some(Reason::DiskUnusable);
        let has_begun = || {
            let raft = witness.raft();
            raft.last_index == 1 && raft.state.as_str() != "stopped"
        };
        for writes in 0.. {
            for node in [&a, &b] {
                lived(node, &a.address, 5, 6);
            }
            until("the entries", async || {
                a.append(5, id(1, 0), &history(), 6);
                witness.status().await.is_some_and(|s| s.log_len == 6)
            })
            .await;
            rig.faults.fill_after(writes, &folder);
            for node in [&a, &b] {
                lived(node, &a.address, 1, 9);
            }
            until("an attempt", async || is_failing() || has_begun()).await;
            let has_failed = is_failing();
            rig.faults.heal();
            until("the disk", async || !is_failing()).await;
            if !has_failed {
                return;
            }
        }
    });
}

#[test]
fn start_with_a_log_requests_no_member_list() {
    run(async {
        let (rig, witness, a, b) = recovering().await;
        a.append(5, id(1, 0), &history(), 6);
        assert!(!a.answer().await.success);
        witness.stop().await;
        let asked = a.looked_at.get();
        let config = rig.config(&witness.address, &[&a.address, &b.address]);
        let _again = rig.start(config).await;
        assert_eq!(a.looked_at.get(), asked);
    });
}

/// Asks for a vote of term `t` until it comes. `end`: index and term of the candidate's last entry.
async fn votes(candidate: &Fake, t: u64, end: (u64, u64)) {
    until("a vote", async || {
        candidate.ask_vote(t, id(end.0, end.1));
        Timer::after(Duration::from_millis(50)).await;
        let voted = |m: &Message| matches!(m, Message::ResponseVote { term } if term.get() == t);
        candidate.drain().iter().any(voted)
    })
    .await;
}

/// S1, S7, H7: the data nodes restart at term 1. The witness archives its old vote with its log, so
/// that the vote blocks no election.
#[test]
fn witness_votes_after_a_term_reset() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (witness, a, b) = linked(&rig, &here).await;
        votes(&a, 17, (1, 0)).await;
        until("success", async || {
            a.append(17, id(1, 0), &[noop(2, 17), noop(3, 17)], 3);
            a.answer().await.success
        })
        .await;

        for fake in [&a, &b] {
            lived(fake, &a.address, 1, 9);
            fake.hang_up();
            fake.dial(&witness.address).await;
            fake.drain();
        }
        let is_new = |s: &StatusReply| s.commit_idx == 1 && s.log_len == 1;
        let status = witness.shows("a log that begins anew", is_new).await;
        assert!(!status.has_vote);
        let log: Vec<_> = (2..=9).map(|i| noop(i, 1)).collect();
        until("a vote that counts", async || {
            a.append(1, id(1, 0), &log, 9);
            a.append(1, id(9, 1), &[], 9);
            a.append(1, id(9, 1), &[noop(10, 1)], 9);
            a.append(1, id(10, 1), &[], 10);
            witness.member.reason().is_none()
        })
        .await;
        votes(&b, 2, (10, 1)).await;
    });
}

//! S14, E6, E7: failing and slow disks.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::reactor::Instant;
use pysyncobj::address::Address;
use pysyncobj::message::Message;
use pysyncobj::utility::NodeState;

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, id, noop, set, term};
use crate::members::quorum::leading;
use crate::members::rig::{Rig, Running, addresses, during, run, until};

/// Returns a witness that follows `a` in term 1, up to entry 2. Unless `starts_election`, its
/// election timeout is longer than the test.
pub async fn following(
    rig: &Rig,
    [w, a, b]: &[Address; 3],
    starts_election: bool,
) -> (Running, Rc<Fake>, Rc<Fake>) {
    let all = [w, a, b];
    let (leader, other) = (Fake::listen(a, &all).await, Fake::listen(b, &all).await);
    let mut config = rig.voter(w, &[a, b]);
    if !starts_election {
        config.timing.min_timeout = Duration::from_secs(60);
        config.timing.max_timeout = Duration::from_secs(90);
    }
    let witness = rig.start(config).await;
    leader.dial(w).await;
    other.dial(w).await;
    until("success", async || {
        leader.append(1, id(1, 0), &[noop(2, 1)], 2);
        leader.answer().await.success
    })
    .await;
    (witness, leader, other)
}

pub async fn voted(candidate: &Fake) -> u64 {
    candidate
        .next("a vote", |message| match message {
            Message::ResponseVote { term } => Some(term.get()),
            _ => None,
        })
        .await
}

pub fn promised(fake: &Fake) -> bool {
    fake.drain().iter().any(|message| match message {
        Message::NextNodeIdx(reply) => reply.success,
        Message::ResponseVote { .. } => true,
        _ => false,
    })
}

#[test]
fn full_disk_affects_no_connection_or_other_cluster() {
    // S14, E8
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let (witness, a, b) = following(&rig, &here, false).await;
        let (_other, c, _) = following(&rig, &addresses(), false).await;
        let links = (a.links.get(), b.links.get());

        rig.faults.fill(&rig.config(&here[0], &[]).data_dir);
        let mut next = 3;
        a.append(1, id(2, 1), &[noop(3, 1)], 2);
        until("the failure in the log", async || {
            !witness.logged("no vote (disk-unusable)").is_empty()
        })
        .await;
        // The witness serves the connection, but does not vote or acknowledge, even for entries
        // that it has in memory.
        during(Duration::from_secs(2), async || {
            a.append(1, id(3, 1), &[], 3);
            b.ask_vote(next, id(9, 1));
            next += 1;
            assert!(!promised(&a) && !promised(&b));
            assert_eq!(witness.status().await.unwrap().state, NodeState::Follower);
            // The other cluster is unaffected.
            let at = c.plain.commit.get() + 1;
            c.append(1, id(at, 1), &[noop(at + 1, 1)], at);
            assert!(c.answer().await.success);
            c.plain.commit.set(at);
        })
        .await;

        // The witness recovers automatically, with its term and its acknowledged entries.
        rig.faults.heal();
        b.drain();
        until("success", async || {
            a.append(1, id(1, 0), &[noop(2, 1), noop(3, 1), noop(4, 1)], 3);
            pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
            promised(&a)
        })
        .await;
        let status = witness.shows("the entries", |s| s.commit_idx == 3).await;
        assert_eq!(status.raft_term, term(1));
        // The vote is granted only after the leader's heartbeats have stopped.
        until("a vote", async || {
            b.ask_vote(next + 1, id(4, 1));
            pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
            promised(&b)
        })
        .await;
        assert_eq!((a.links.get(), b.links.get()), links);
    });
}

#[test]
fn damaged_hard_state_disables_the_vote() {
    // S7: the configuration still has `bootstrap: new`.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let (witness, a, b) = following(&rig, &here, false).await;
        witness.stop().await;
        let config = rig.voter(&here[0], &[&here[1], &here[2]]);
        let path = config.data_dir.join("hard-state");
        let length = std::fs::metadata(&path).unwrap().len();
        std::fs::write(&path, vec![0x55; usize::try_from(length).unwrap()]).unwrap();

        for fake in [&a, &b] {
            lived(fake, &a.address, 1, 2);
        }
        let witness = rig.start(config).await;
        assert_eq!(witness.logged("cannot be used").len(), 1);
        for fake in [&a, &b] {
            fake.dial(&here[0]).await;
            fake.drain();
        }
        let mut next = 7;
        during(Duration::from_secs(2), async || {
            a.append(1, id(1, 0), &[noop(2, 1)], 2);
            b.ask_vote(next, id(9, 1));
            next += 1;
            assert!(!promised(&a) && !promised(&b));
        })
        .await;
    });
}

#[test]
fn a_follower_waits_for_a_slow_sync() {
    // E6: the witness keeps reading, starts no election, and replies in order.
    run(async {
        let rig = Rig::new();
        let (witness, a, _b) = following(&rig, &addresses(), true).await;
        let before = witness.status().await.unwrap().raft_term;
        a.drain();
        let slow = Duration::from_secs(5);
        rig.faults.delay_syncs(slow);
        let begun = Instant::now();
        let mut sent = 0;
        a.append(1, id(2, 1), &[noop(3, 1)], 2);
        for at in 3..=6 {
            a.append(1, id(at, 1), &[noop(at + 1, 1)], 2);
        }
        while begun.elapsed() < slow - Duration::from_secs(1) {
            a.append(1, id(7, 1), &[], 2);
            sent += 1;
            assert!(!promised(&a), "{:?}", begun.elapsed());
            let status = witness.status().await.unwrap();
            assert_eq!(
                (status.state, status.raft_term),
                (NodeState::Follower, before)
            );
            assert_eq!(
                status.leader.as_ref(),
                Some(&a.address),
                "{:?}",
                begun.elapsed()
            );
            pg_witness::reactor::Timer::after(Duration::from_millis(100)).await;
        }
        // The leader stops sending while the replies still wait for the disk.
        let mut answers = Vec::new();
        while answers.len() < 5 + sent {
            answers.push(a.answer().await);
            let first = begun.elapsed() >= slow;
            assert!(first, "an answer before the sync");
        }
        assert!(answers.iter().all(|answer| answer.success));
        let next: Vec<i64> = answers.iter().map(|answer| answer.next).collect();
        assert_eq!(next[..5], [4, 5, 6, 7, 8]);
        assert!(next[5..].iter().all(|next| *next == 8));
        assert_eq!(witness.status().await.unwrap().raft_term, before);
    });
}

#[test]
fn a_vote_waits_for_its_sync() {
    // S1, E7
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses(), false).await;
        // The witness does not vote while its leader is reachable.
        a.hang_up();
        witness.loses(&a.address).await;
        let slow = Duration::from_secs(2);
        rig.faults.delay_syncs(slow);
        let asked = Instant::now();
        b.ask_vote(5, id(9, 1));
        witness.shows("itself meanwhile", |_| true).await;
        assert!(asked.elapsed() < slow);
        assert_eq!(voted(&b).await, 5);
        assert!(asked.elapsed() >= slow);
        // At most one vote per term, even with a slow disk.
        b.ask_vote(5, id(9, 1));
        b.ask_vote(6, id(9, 1));
        assert_eq!(voted(&b).await, 6);
    });
}

#[test]
fn election_timeout_starts_after_the_fsync() {
    // S1: the election timeout starts when the vote requests are sent, not when the witness starts
    // writing its own vote.
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses(), true).await;
        let before = witness.status().await.unwrap().raft_term;
        let slow = Duration::from_secs(3);
        rig.faults.delay_syncs(slow);
        let begun = Instant::now();
        a.follow();
        b.follow();
        let leads = witness
            .shows("that it leads", |status| status.state == NodeState::Leader)
            .await;
        assert!(begun.elapsed() >= slow);
        assert_eq!(leads.raft_term.get(), before.get() + 1);
    });
}

#[test]
fn followers_commit_despite_a_slow_leader_disk() {
    // S1: only the leader's own acknowledgement waits for its disk.
    run(async {
        let rig = Rig::new();
        let (witness, [a, b]) = leading(&rig, &addresses()).await;
        let client = Fake::client(&witness.address).await;
        client.write(set("x", 60.0)).await;
        let term = witness.status().await.unwrap().raft_term;
        let slow = Duration::from_secs(5);
        rig.faults.delay_syncs(slow);
        let begun = Instant::now();
        client.write(set("y", 60.0)).await;
        client.write(set("z", 60.0)).await;
        assert!(begun.elapsed() < slow, "{:?}", begun.elapsed());
        while begun.elapsed() < slow + Duration::from_secs(1) {
            for fake in [&a, &b] {
                let silence = fake.plain.heard.get().unwrap().elapsed();
                assert!(silence < Duration::from_secs(1), "{silence:?}");
            }
            let status = witness.status().await.unwrap();
            assert_eq!((status.state, status.raft_term), (NodeState::Leader, term));
            pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
        }
        rig.faults.delay_syncs(Duration::ZERO);
        client.write(set("again", 60.0)).await;
    });
}

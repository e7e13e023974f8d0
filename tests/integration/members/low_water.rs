//! S21: the witness briefly defers reading a steady leader's heartbeats, without affecting its
//! peers.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::config::{ClusterConfig, Election, Timing};
use pg_witness::reactor::{Instant, Timer};
use pysyncobj::ids::Entry;
use pysyncobj::message::Message;

use crate::members::fake::{Fake, id, noop, set};
use crate::members::rig::{Rig, Running, addresses, quick, run, until};

/// The time limit for a reply that is not deferred, including a disk write.
const AT_ONCE: Duration = Duration::from_millis(40);

/// Returns a witness that reads heartbeats in batches of three, its leader, and the other node. No
/// heartbeat is pending.
async fn steady(rig: &Rig) -> (Running, Rc<Fake>, Rc<Fake>) {
    let (witness, leader, other) = following(rig, quick()).await;
    let mut answers = Vec::new();
    while !answers.ends_with(&[0, 0, 1]) {
        answers.push(beat(&leader).await);
    }
    (witness, leader, other)
}

/// A witness that acknowledges what its leader sends, the leader, and the other node.
async fn following(rig: &Rig, timing: Timing) -> (Running, Rc<Fake>, Rc<Fake>) {
    let [w, a, b] = addresses();
    let all = [&w, &a, &b];
    let (leader, other) = (Fake::listen(&a, &all).await, Fake::listen(&b, &all).await);
    let config = ClusterConfig {
        election: Election::Reluctant,
        timing,
        ..rig.voter(&w, &[&a, &b])
    };
    let witness = rig.start(config).await;
    leader.dial(&w).await;
    other.dial(&w).await;
    until("success", async || {
        leader.append(1, id(1, 0), &[noop(2, 1)], 2);
        leader.answer().await.success
    })
    .await;
    (witness, leader, other)
}

/// Sends a heartbeat, and returns the number of replies within one heartbeat period.
async fn beat(leader: &Fake) -> usize {
    beat_and_pause(leader, quick().append_entries_period).await
}

async fn beat_and_pause(leader: &Fake, pause: Duration) -> usize {
    leader.append(1, id(2, 1), &[], 2);
    Timer::after(pause).await;
    leader.drain().len()
}

/// Whether the witness votes for the candidate, whose log ends with this entry.
async fn votes(candidate: &Fake, term: u64, last: u64) -> bool {
    candidate.ask_vote(term, id(last, last - 1));
    Timer::after(AT_ONCE).await;
    let answers = candidate.drain();
    answers
        .iter()
        .any(|answer| matches!(answer, Message::ResponseVote { .. }))
}

#[test]
fn heartbeats_are_batched_while_all_members_are_up() {
    run(async {
        let rig = Rig::new();
        let (_witness, leader, other) = steady(&rig).await;
        let mut answers = 0;
        for _ in 0..36 {
            answers += beat(&leader).await;
        }
        // Over these two seconds, each gap between replies stays below `sign_of_life` plus three
        // heartbeats.
        assert!((3..=6).contains(&answers), "{answers}");
        // Without the other node, every commit needs the witness.
        other.hang_up();
        beat(&leader).await;
        for _ in 0..20 {
            assert_eq!(beat(&leader).await, 1);
        }
    });
}

/// PySyncObj sends a heartbeat every 100 ms, and up to 50 ms later (spec 5.2).
#[test]
fn slow_heartbeats_are_still_batched() {
    run(async {
        let rig = Rig::new();
        let (_witness, leader, _other) = steady(&rig).await;
        let pause = quick().min_timeout * 3 / 8;
        let mut answers = 0;
        for _ in 0..30 {
            answers += beat_and_pause(&leader, pause).await;
        }
        assert!((5..=10).contains(&answers), "{answers}");
    });
}

#[test]
fn leader_silence_ends_batching() {
    run(async {
        let rig = Rig::new();
        let (_witness, leader, _other) = steady(&rig).await;
        assert_eq!(beat(&leader).await, 0);
        Timer::after(quick().min_timeout * 2).await;
        leader.drain();
        assert_eq!(beat(&leader).await, 1);
    });
}

#[test]
fn deferred_heartbeats_delay_no_vote() {
    // Varies the number of deferred heartbeats and the time since the last one, after which the
    // connected leader does or does not count as lost.
    for unread in 0..3 {
        for (silence_ms, votes_for_other) in [(235, false), (265, true)] {
            let test = move || {
                run(async move {
                    let rig = Rig::new();
                    let (_witness, leader, other) = steady(&rig).await;
                    for _ in 0..unread {
                        assert_eq!(beat(&leader).await, 0);
                    }
                    let silence = Duration::from_millis(silence_ms);
                    Timer::after(silence - quick().append_entries_period).await;
                    let voted = votes(&other, 2, 2).await;
                    assert_eq!(voted, votes_for_other, "{unread} unread, {silence:?}");
                });
            };
            std::thread::spawn(test).join().unwrap();
        }
    }
}

/// A leader that a vote request has moved to a higher term campaigns immediately (spec 5.2).
#[test]
fn previous_leader_gets_a_vote_immediately() {
    run(async {
        let rig = Rig::new();
        let (_witness, leader, other) = steady(&rig).await;
        assert_eq!(beat(&leader).await, 0);
        assert!(!votes(&other, 2, 1).await);
        assert!(votes(&leader, 3, 2).await);
    });
}

/// S8: a follower maintains its store less often than heartbeats arrive, and a busy leader sends
/// them more than 100 ms apart.
#[test]
fn keys_age_while_heartbeats_are_deferred() {
    run(async {
        let rig = Rig::new();
        let (witness, leader, other) = following(&rig, Timing::default()).await;
        let entry = Entry {
            id: id(3, 1),
            command: set("/service/a/leader", 30.0),
        };
        leader.append(1, id(2, 1), &[entry], 3);
        // The other node is up to date too, so the witness does not wait for it.
        if let Some(status) = other.status.borrow_mut().as_mut() {
            (status.log_len, status.commit_idx, status.last_applied) = (3, 3, 3);
        }
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(20) {
            leader.append(1, id(3, 1), &[], 3);
            Timer::after(Duration::from_millis(150)).await;
        }
        let replica = witness.member.local_state_for_tests();
        let replica = replica.borrow();
        let mut keys = replica.store.lifetimes(Instant::now(), Duration::ZERO);
        let age = keys.next().unwrap().age;
        assert!(age > Duration::from_secs(19), "{age:?}");
    });
}

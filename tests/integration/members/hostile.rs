//! S9, S10: no message from a member crashes the witness or affects its other connections.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pg_witness::config::ClusterConfig;
use pg_witness::reactor;
use pysyncobj::address::Address;
use pysyncobj::ids::{Entry, Term};
use pysyncobj::message::{
    Append, AppendBody, ApplyError, ApplyOutcome, FragmentPart, Message, NextNodeIdx, SnapshotChunk,
};
use pysyncobj::snapshot::Snapshot;
use pysyncobj::utility::{NodeState, UtilityRequest};
use pysyncobj::value::Str;
use pysyncobj::{Value, command};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, id, index, noop, set, term};
use crate::members::quorum::{leading, leading_with};
use crate::members::rig::{LIMIT, Rig, Running, addresses, during, run_on_sockets, until};

/// A witness and the two other members, linked.
pub async fn linked(rig: &Rig, [w, a, b]: &[Address; 3]) -> (Running, Rc<Fake>, Rc<Fake>) {
    let all = [w, a, b];
    let (first, second) = (Fake::listen(a, &all).await, Fake::listen(b, &all).await);
    let witness = rig.start(rig.voter(w, &[a, b])).await;
    first.dial(w).await;
    second.dial(w).await;
    (witness, first, second)
}

#[test]
fn log_with_decreasing_terms_is_stored() {
    // H7, E1: such logs exist, and must be stored, acknowledged and reloaded.
    run_on_sockets(async {
        let rig = Rig::new();
        let here = addresses();
        let (witness, a, b) = linked(&rig, &here).await;
        let entries = [noop(2, 17), noop(3, 17), noop(4, 1), noop(5, 18)];
        until("success", async || {
            a.append(20, id(1, 0), &entries, 3);
            a.answer().await.success
        })
        .await;
        a.append(20, id(5, 18), &[noop(6, 2)], 6);
        assert_eq!(a.answer().await.next, 7);
        witness.shows("the commit", |s| s.commit_idx == 6).await;
        witness.stop().await;
        for fake in [&a, &b] {
            lived(fake, &here[1], 20, 6);
        }
        let witness = rig.start(rig.voter(&here[0], &[&here[1], &here[2]])).await;
        let status = witness.shows("the log", |s| s.log_len == 6).await;
        assert_eq!(status.raft_term, term(20));
        a.dial(&here[0]).await;
        a.drain();
        until("success", async || {
            a.append(20, id(6, 2), &[noop(7, 20)], 7);
            a.answer().await.success
        })
        .await;
    });
}

#[test]
fn second_leader_of_a_term_is_ignored() {
    // S9, H25: the first is followed, the second is left without an answer.
    run_on_sockets(async {
        let rig = Rig::new();
        let (witness, a, b) = linked(&rig, &addresses()).await;
        until("success", async || {
            a.append(5, id(1, 0), &[noop(2, 5)], 2);
            a.answer().await.success
        })
        .await;
        b.append(5, id(1, 0), &[noop(2, 4), noop(3, 5)], 3);
        until("the complaint", async || {
            !witness
                .logged("both claim to be the Raft leader of term 5")
                .is_empty()
        })
        .await;
        a.append(5, id(2, 5), &[noop(3, 5)], 3);
        assert!(a.answer().await.success);
        assert!(
            !b.drain()
                .iter()
                .any(|m| matches!(m, Message::NextNodeIdx(_)))
        );
        assert!(b.is_linked());
    });
}

#[test]
fn conflict_with_committed_entries_quarantines_the_witness() {
    // S2
    run_on_sockets(async {
        let rig = Rig::new();
        let (witness, a, b) = linked(&rig, &addresses()).await;
        until("success", async || {
            a.append(5, id(1, 0), &[noop(2, 5), noop(3, 5)], 3);
            a.answer().await.success
        })
        .await;
        witness.shows("the commit", |s| s.commit_idx == 3).await;
        b.append(6, id(1, 0), &[noop(2, 6), noop(3, 6), noop(4, 6)], 4);
        until("the divergence", async || witness.member.has_diverged()).await;
        during(Duration::from_secs(2), async || {
            b.append(6, id(1, 0), &[noop(2, 6)], 2);
            a.ask_vote(30, id(9, 9));
            let silent = |fake: &Fake| {
                !fake
                    .drain()
                    .iter()
                    .any(|m| matches!(m, Message::ResponseVote { .. } | Message::NextNodeIdx(_)))
            };
            assert!(silent(&a) && silent(&b));
            let status = witness.status().await.unwrap();
            assert_eq!((status.state, status.commit_idx), (NodeState::Follower, 3));
        })
        .await;
        assert_eq!(witness.logged("DIVERGED").len(), 1);
    });
}

#[test]
fn only_a_valid_newer_snapshot_is_installed() {
    // E4, H12
    run_on_sockets(async {
        let rig = Rig::new();
        let (witness, a, _b) = linked(&rig, &addresses()).await;
        let log: Vec<Entry> = (2..=6).map(|i| noop(i, 5)).collect();
        until("success", async || {
            a.append(5, id(1, 0), &log, 6);
            a.answer().await.success
        })
        .await;
        witness.shows("the commit", |s| s.commit_idx == 6).await;
        a.drain();

        let of = |last: u64, t: u64| Snapshot {
            data: Vec::new(),
            last: noop(last, t),
            prev: noop(last - 1, t),
            members: a.members.borrow().clone(),
        };
        // Invalid gzip data, a truncated snapshot, and one below the commit index.
        a.snapshot(5, 6, b"nonsense");
        assert!(a.answer().await.reset);
        let whole = of(9, 5).encode();
        a.snapshot(5, 6, &whole[..whole.len() / 2]);
        assert!(a.answer().await.reset);
        a.snapshot(5, 6, &of(3, 5).encode());
        a.answer().await;
        let status = witness.status().await.unwrap();
        assert_eq!((status.commit_idx, status.log_len), (6, 6));
        // A valid snapshot.
        a.snapshot(5, 9, &whole);
        let answer = a.answer().await;
        assert!(answer.success && answer.next == 10, "{answer:?}");
        witness.shows("the snapshot", |s| s.commit_idx == 9).await;
        a.append(5, id(9, 5), &[noop(10, 5)], 10);
        assert!(a.answer().await.success);
    });
}

#[test]
fn false_acknowledgements_commit_nothing() {
    // S3, H9: a follower acknowledges entries that it was never sent.
    run_on_sockets(async {
        let rig = Rig::new();
        // The witness must not step down while its followers are silent.
        let patient = |mut config: ClusterConfig| {
            config.timing.leader_fallback_timeout = LIMIT;
            config
        };
        let (witness, [a, b]) = leading_with(&rig, &addresses(), patient).await;
        let client = Fake::client(&witness.address).await;
        let committed = client.write(set("x", 60.0)).await.index.get();
        for fake in [&a, &b] {
            fake.plain.answers.set(false);
        }
        client.apply(set("y", 60.0)).await;
        let lie = |next, reset, success| NextNodeIdx {
            next,
            reset,
            success,
        };
        let far = i64::try_from(committed).unwrap() + 1000;
        for reply in [
            lie(far, false, true),
            lie(i64::MAX, false, true),
            lie(i64::MIN, false, true),
            lie(0, false, true),
            lie(-1, true, false),
            lie(far, true, false),
            lie(1, true, true),
        ] {
            if !b.is_linked() {
                b.dial(&witness.address).await;
            }
            b.send(&Message::NextNodeIdx(reply));
            let status = witness.status().await.unwrap();
            assert_eq!(status.commit_idx, committed, "{reply:?}");
        }
        for fake in [&a, &b] {
            fake.plain.answers.set(true);
        }
        // The witness may close their connections at any time because of the missing replies.
        until("the commit", async || {
            for fake in [&a, &b] {
                if !fake.is_linked() {
                    fake.dial(&witness.address).await;
                }
            }
            witness.status().await.unwrap().commit_idx > committed
        })
        .await;
    });
}

#[test]
fn poison_entries_are_refused_or_skipped() {
    // S6, H1, H6: as leader, the witness refuses a poison entry. As follower, it applies one
    // without effect.
    run_on_sockets(async {
        let rig = Rig::new();
        let (witness, [_a, _b]) = leading(&rig, &addresses()).await;
        let client = Fake::client(&witness.address).await;
        let Value::Str(missing) = Value::str("missing") else {
            unreachable!()
        };
        let missing: Str = missing;
        let poisons: [Arc<[u8]>; 5] = [
            command::delete(&missing, &[]),
            Arc::from(&b"\x00\x80\x02garbage"[..]),
            Arc::from(&b"\x00"[..]),
            Arc::from(&b"\x03\x80\x02K\x01."[..]),
            Arc::from(&b"\x02\x80\x02K\x01."[..]),
        ];
        for poison in &poisons {
            let outcome = client.apply(poison.clone()).await;
            let refused = ApplyOutcome::Refused(ApplyError::RequestDenied);
            assert_eq!(outcome, refused, "{poison:?}");
        }
        client.write(set("x", 60.0)).await;

        let (witness, a, _b) = linked(&rig, &addresses()).await;
        let entries: Vec<Entry> = (2..)
            .zip(&poisons)
            .map(|(i, poison)| Entry {
                id: id(i, 3),
                command: poison.clone(),
            })
            .collect();
        until("success", async || {
            a.append(3, id(1, 0), &entries, 6);
            a.answer().await.success
        })
        .await;
        witness.shows("them applied", |s| s.last_applied == 6).await;
        assert!(!witness.logged("stops Patroni's Raft library").is_empty());
        a.append(3, id(6, 3), &[noop(7, 3)], 7);
        assert!(a.answer().await.success);
    });
}

/// Returns a random message, with mostly small terms and indices so that they often coincide.
fn any(rng: &mut SmallRng) -> Message {
    let t = |rng: &mut SmallRng| match rng.random_range(0..200) {
        0 => Term::new(i64::MAX as u64).unwrap(),
        _ => term(rng.random_range(0..30)),
    };
    let at = |rng: &mut SmallRng| match rng.random_range(0..100) {
        0 => i64::MAX as u64 - 2,
        _ => rng.random_range(1..20),
    };
    let data = |rng: &mut SmallRng| {
        let mut data = vec![0; rng.random_range(0..40)];
        rng.fill(&mut data[..]);
        Arc::<[u8]>::from(data)
    };
    let prev = rng
        .random_bool(0.9)
        .then(|| id(at(rng), rng.random_range(0..30)));
    let body = match rng.random_range(0..6) {
        0 => AppendBody::Fragment {
            prev,
            part: [
                FragmentPart::Start,
                FragmentPart::Process,
                FragmentPart::Finish,
            ][rng.random_range(0..3)],
            data: data(rng),
        },
        1 => AppendBody::Snapshot(rng.random_bool(0.8).then(|| SnapshotChunk {
            data: data(rng),
            first: rng.random(),
            last: rng.random(),
        })),
        _ => {
            let first = prev.map_or(2, |prev| prev.index.get() + 1).min(1 << 40);
            let prev = prev.filter(|prev| prev.index.get() + 1 == first);
            let count = rng.random_range(0..5);
            let mut entries: Vec<Entry> = (first..first + count)
                .map(|i| noop(i, rng.random_range(0..30)))
                .collect();
            for entry in &mut entries {
                if rng.random_bool(0.3) {
                    entry.command = data(rng);
                }
            }
            AppendBody::Entries { prev, entries }
        }
    };
    match rng.random_range(0..12) {
        0 => Message::RequestVote {
            term: t(rng),
            last: id(at(rng), rng.random_range(0..30)),
        },
        1 => Message::ResponseVote { term: t(rng) },
        2 => Message::TimeoutNow { term: t(rng) },
        3 => Message::ApplyCommand {
            command: data(rng),
            request_id: rng.random_bool(0.5).then(|| rng.random()),
        },
        4 => Message::ApplyCommandResponse {
            request_id: rng.random_range(0..5),
            outcome: ApplyOutcome::Appended(id(at(rng), 1)),
        },
        5 => Message::NextNodeIdx(NextNodeIdx {
            next: rng.random_range(-2..30),
            reset: rng.random(),
            success: rng.random(),
        }),
        _ => Message::AppendEntries(Append {
            term: t(rng),
            commit: index(at(rng)),
            body,
        }),
    }
}

#[test]
fn arbitrary_messages_cause_no_panic() {
    // S9: no sequence of messages from two members terminates the process.
    let seed: u64 = std::env::var("HOSTILE_SEED").map_or(7, |seed| seed.parse().unwrap());
    for round in 0..4 {
        run_on_sockets(async {
            let rig = Rig::new();
            let (witness, a, b) = linked(&rig, &addresses()).await;
            let mut rng = SmallRng::seed_from_u64(seed + round);
            for step in 0..1500 {
                for fake in [&a, &b] {
                    if !fake.is_linked() {
                        fake.dial(&witness.address).await;
                    }
                    let message = any(&mut rng);
                    if fake.is_linked() {
                        fake.send(&message);
                    }
                    fake.drain();
                }
                if step % 20 == 0 {
                    pg_witness::reactor::Timer::after(Duration::from_millis(5)).await;
                }
                if step % 500 == 0 {
                    witness.ask(UtilityRequest::Members).await.unwrap();
                }
            }
            let status = witness.shows("itself", |_| true).await;
            println!("seed {}: {status:?}", seed + round);
            witness.stop().await;
            // The witness can load the state that it has written.
            let [w, a, b] = [&witness.address, &a.address, &b.address];
            let again = rig.start(rig.config(w, &[a, b])).await;
            again.shows("itself", |_| true).await;
            again.stop().await;
            reactor::spawn(async {}).await;
        });
    }
}

//! S15: if another leader lets the store exceed its quota, the witness keeps running but stops
//! voting until the store shrinks.

use std::sync::Arc;
use std::time::Duration;

use pg_witness::driver::recover;
use pg_witness::util::limits::{KV_BYTES_MAX, MEMBERS_MAX, UNAPPLIED_ENTRIES_MAX};
use pysyncobj::ids::Entry;
use pysyncobj::message::Message;
use pysyncobj::snapshot::Snapshot;
use pysyncobj::{Value, command};

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, id, noop, set_to};
use crate::members::hostile::linked;
use crate::members::rig::{Rig, Running, addresses, run, until};
use crate::members::storage::following;

/// An entry that sets a key to a text of this length.
fn large(i: u64, bytes: usize) -> Entry {
    Entry {
        command: set_to(&format!("/junk/{i}"), Value::str(&"x".repeat(bytes)), 60.0),
        ..noop(i, 5)
    }
}

fn delete_junk(i: u64) -> Entry {
    let Value::Str(key) = Value::str("/junk/") else {
        unreachable!()
    };
    let command: Arc<[u8]> = command::delete(&key, &[("recursive", Value::Bool(true))]);
    Entry {
        command,
        ..noop(i, 5)
    }
}

/// Appends and commits an entry.
async fn store(witness: &Running, leader: &Fake, entry: Entry) {
    let i = entry.id.index.get();
    let before = id(i - 1, if i == 2 { 0 } else { 5 });
    leader.append(5, before, &[entry], i);
    witness.shows("it stored", |s| s.last_applied == i).await;
}

async fn votes(a: &Fake, t: u64) -> bool {
    a.drain();
    a.ask_vote(t, id(1 << 40, t));
    pg_witness::reactor::Timer::after(Duration::from_millis(700)).await;
    a.drain()
        .iter()
        .any(|m| matches!(m, Message::ResponseVote { .. }))
}

#[test]
fn recover_receives_a_full_store_with_its_uncommitted_entries() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (witness, leader, _) = linked(&rig, &here).await;
        for i in 2..7 {
            store(&witness, &leader, large(i, 1_000_000)).await;
        }
        leader.append(5, id(6, 5), &[large(7, 9)], 6);
        until("entry 7", async || witness.raft().last_index == 7).await;
        let [survivor] = addresses();
        let survivor = rig.config(&survivor, &[&here[0]]);
        let found = recover::inspect(&survivor, &[], &rig.worker).await.unwrap();
        assert_eq!(found.source(), Some(&here[0]));
        assert_eq!(
            (found.newest().last(), found.newest().store.len()),
            (id(7, 5), 6)
        );
    });
}

#[test]
fn store_over_its_quota_suspends_the_vote() {
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let (witness, a, b) = linked(&rig, &here).await;
        // A witness without a vote polls the status of its peers.
        for fake in [&a, &b] {
            lived(fake, &a.address, 5, 7);
        }
        for i in 2..8 {
            store(&witness, &a, large(i, 1 << 20)).await;
        }
        until("the alarm", async || {
            !witness.logged("exceeds its quota").is_empty()
        })
        .await;
        assert!(!votes(&b, 20).await);
        witness.stop().await;
        // After a restart, the witness has its store and still does not vote.
        let witness = rig.start(rig.voter(&here[0], &[&here[1], &here[2]])).await;
        a.dial(&here[0]).await;
        b.dial(&here[0]).await;
        witness.shows("what it held", |s| s.last_applied == 7).await;
        assert!(!votes(&b, 21).await);
        until("success", async || {
            a.append(5, id(7, 5), &[delete_junk(8)], 8);
            a.answer().await.success
        })
        .await;
        witness.gets_its_vote().await;
        assert_eq!(witness.raft().counters.keys, 0);
        until("a vote", async || {
            votes(&b, 30).await || votes(&b, 31).await
        })
        .await;
    });
}

#[test]
fn large_entries_are_compacted_once_applied() {
    // One key, written again and again: the store stays small.
    run(async {
        let rig = Rig::new();
        let (witness, a, _b) = linked(&rig, &addresses()).await;
        for i in 2..22 {
            let key = set_to("/junk", Value::str(&"x".repeat(1 << 20)), 60.0);
            let entry = Entry {
                command: key,
                ..noop(i, 5)
            };
            store(&witness, &a, entry).await;
        }
        // Compaction may take a second, so send heartbeats to prevent an election.
        until("a short log", async || {
            a.append(5, id(21, 5), &[], 21);
            witness.status().await.unwrap().log_len < 12
        })
        .await;
        store(&witness, &a, noop(22, 5)).await;
    });
}

#[test]
fn store_over_the_hard_limit_accepts_only_a_snapshot() {
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = linked(&rig, &addresses()).await;
        for fake in [&a, &b] {
            lived(fake, &a.address, 5, 7);
        }
        let third = usize::try_from(KV_BYTES_MAX / 3).unwrap();
        for i in 2..5 {
            store(&witness, &a, large(i, third)).await;
        }
        // The witness refuses the append, requests a snapshot once, and keeps the connection.
        let refusal = async || {
            a.append(5, id(4, 5), &[noop(5, 5)], 5);
            a.next("a refusal", |message| match message {
                Message::NextNodeIdx(reply) if !reply.success => Some(*reply),
                _ => None,
            })
            .await
        };
        let (first, second) = (refusal().await, refusal().await);
        assert!(first.reset && first.next == 5, "{first:?}");
        assert!(!second.reset, "{second:?}");
        assert_eq!(witness.status().await.unwrap().last_applied, 4);
        assert_eq!(witness.logged("stops replicating").len(), 1);
        let snapshot = Snapshot {
            data: Vec::new(),
            last: delete_junk(6),
            prev: noop(5, 5),
            members: witness.members().await,
        };
        a.snapshot(5, 6, &snapshot.encode());
        witness.shows("the snapshot", |s| s.last_applied == 6).await;
        store(&witness, &a, noop(7, 5)).await;
    });
}

/// S10
#[test]
fn entries_that_are_never_committed_are_capped_in_number() {
    run(async {
        let rig = Rig::new();
        let (witness, a, _b) = following(&rig, &addresses(), false).await;
        let (batch, mut end) = (4_096, 2);
        a.drain();
        loop {
            let entries: Vec<Entry> = (end + 1..=end + batch).map(|at| noop(at, 1)).collect();
            a.append(1, id(end, 1), &entries, 2);
            if !a.answer().await.success {
                break;
            }
            end += batch;
            assert!(
                end <= 2 + UNAPPLIED_ENTRIES_MAX as u64,
                "{end} entries are taken"
            );
        }
        assert_eq!(witness.logged("the Raft log is full").len(), 1);
        // The next leader may replace them.
        a.append(2, id(2, 1), &[noop(3, 2)], 3);
        witness
            .shows("its entry", |it| (it.log_len, it.commit_idx) == (3, 3))
            .await;
    });
}

/// S10: each member is dialled, and each membership change stores the full list.
#[test]
fn members_are_capped_in_number() {
    run(async {
        let rig = Rig::new();
        let (witness, a, _b) = following(&rig, &addresses(), false).await;
        let add = |at: u64| Entry {
            command: command::membership(true, &format!("127.255.0.1:{at}").parse().unwrap()),
            ..noop(at, 1)
        };
        let entries: Vec<Entry> = (3..).map(add).take(MEMBERS_MAX).collect();
        a.drain();
        a.append(1, id(2, 1), &entries, 2);
        assert!(!a.answer().await.success);
        assert_eq!(witness.members().await.len(), 3);
    });
}

//! S23: term reservations, and the reporting of a slow disk.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::disk::{Disk, Worker};
use pg_witness::failover::{Assessment, Concern};
use pg_witness::reactor::Instant;
use pg_witness::util::limits::ENGINE_CALLS_MAX;
use pysyncobj::Value;
use pysyncobj::ids::Entry;
use pysyncobj::snapshot::Snapshot;

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, id, noop, set_to};
use crate::members::rig::{Rig, Running, addresses, run, run_on_sockets, until};
use crate::members::storage::{following, promised, voted};

fn shown(witness: &Running) -> Assessment {
    witness.member.assess(&[], Duration::ZERO)
}

#[test]
fn term_reservation_avoids_the_fsync_and_ends_at_shutdown() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (witness, a, b) = following(&rig, &here, false).await;
        let slow = Duration::from_secs(1);
        rig.faults.delay_syncs(slow);
        // The second append is acknowledged after the term reservation, and the third is being
        // written.
        for at in 2..4 {
            a.append(1, id(at, 1), &[noop(at + 1, 1)], 2);
            while a.answer().await.next != (at + 2).cast_signed() {}
        }
        a.append(1, id(4, 1), &[noop(5, 1)], 2);
        witness.shows("the entry", |it| it.log_len == 5).await;
        a.hang_up();
        witness.loses(&a.address).await;

        let asked = Instant::now();
        // A candidate that lacks the entry being written gets no vote.
        b.ask_vote(2, id(4, 1));
        b.ask_vote(3, id(5, 1));
        assert_eq!(voted(&b).await, 3);
        assert!(asked.elapsed() < slow / 10, "{:?}", asked.elapsed());

        witness.stop().await;
        let folder = rig.config(&here[0], &[]).data_dir;
        let (_, found) = Disk::open(&folder, &Worker::start().unwrap()).unwrap();
        let vote = found.hard_state.unwrap();
        assert_eq!(
            (vote.term.get(), vote.voted_for),
            (3, Some(b.address.clone()))
        );
    });
}

#[test]
fn hung_write_is_reported_and_suspends_the_vote() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (witness, a, _b) = following(&rig, &here, false).await;
        let folder = rig.config(&here[0], &[]).data_dir.display().to_string();
        rig.faults.delay_syncs(Duration::from_secs(20));
        a.append(1, id(2, 1), &[noop(3, 1)], 2);
        let heard_until = async |what: &str, is_so: &dyn Fn(&Assessment) -> bool| {
            let look = async || {
                a.append(1, id(3, 1), &[], 2);
                pg_witness::reactor::Timer::after(Duration::from_millis(100)).await;
                is_so(&shown(&witness))
            };
            until(what, look).await;
            shown(&witness)
        };

        let slow = heard_until("a slow disk", &|it| it.raft.disk.slow).await;
        assert!((2_000..4_000).contains(&slow.raft.disk.waiting_ms));
        let note = slow.notes.iter().find(|it| it.is_about(Concern::SlowDisk));
        assert!(note.unwrap().text.contains(&folder), "{note:?}");
        assert_eq!(witness.member.unready(), None);
        witness
            .shows("the slow disk", |it| it.disk_fault.is_some())
            .await;

        let hangs = heard_until("no vote", &|it| !it.raft.votes).await;
        assert_eq!(hangs.raft.reason_code(), Some("disk-hangs"));
        assert!(witness.member.unready().unwrap().contains(&folder));
        witness
            .shows("the hung disk", |it| {
                it.disk_fault.as_deref() == Some("hangs")
            })
            .await;

        rig.faults.delay_syncs(Duration::ZERO);
        heard_until("the vote", &|it| it.raft.votes).await;
        assert_eq!(
            (a.links.get(), shown(&witness).raft.counters.rebuilds),
            (1, 0)
        );
    });
}

/// S1: a committed entry is not acknowledged before it is durable, even on a new connection.
#[test]
fn snapshot_acknowledges_only_durable_entries() {
    fn snapshot(leader: &Fake) {
        let snapshot = Snapshot {
            data: Vec::new(),
            last: noop(4, 1),
            prev: noop(3, 1),
            members: leader.members.borrow().clone(),
        };
        leader.snapshot(1, 4, &snapshot.encode());
    }
    let append: fn(&Fake) = |leader| leader.append(1, id(2, 1), &[noop(3, 1), noop(4, 1)], 4);
    let heartbeat: fn(&Fake) = |leader| leader.append(1, id(4, 1), &[], 4);
    for [first, then] in [[append, snapshot], [snapshot, heartbeat]] {
        // Under simulated time a snapshot is written at once.
        run_on_sockets(async move {
            let (rig, here) = (Rig::new(), addresses());
            let (witness, a, _b) = following(&rig, &here, false).await;
            lived(&a, &a.address, 1, 4);
            let (began, sync) = (Instant::now(), Duration::from_secs(1));
            rig.faults.delay_syncs(sync);
            first(&a);
            witness.shows("the commit", |s| s.commit_idx == 4).await;
            a.hang_up();
            a.dial(&here[0]).await;
            a.drain();
            until("success", async || {
                then(&a);
                a.answer().await.success
            })
            .await;
            assert!(began.elapsed() >= sync, "{:?}", began.elapsed());
        });
    }
}

/// Returns a follower with this `stall_timeout`, and its leader. Both have committed entry 4.
async fn with_stall_timeout(rig: &Rig, seconds: u32) -> (Running, Rc<Fake>) {
    let (witness, leader, _) = following(rig, &addresses(), false).await;
    let put = |index, key: &str, value: &str| Entry {
        id: id(index, 1),
        command: set_to(&format!("/service/main/{key}"), Value::str(value), 600.0),
    };
    let config = format!(r#"{{"pg_witness":{{"stall_timeout":{seconds}}}}}"#);
    let keys = [put(3, "config", &config), put(4, "leader", "pg1")];
    leader.append(1, id(2, 1), &keys, 4);
    while leader.answer().await.next != 5 {}
    until("the keys", async || !shown(&witness).postgresql.is_empty()).await;
    (witness, leader)
}

/// S1, S29
#[test]
fn stall_failover_delays_only_replies_needed_for_a_commit() {
    for stall_timeout in [0, 10] {
        run(async move {
            let rig = Rig::new();
            let (_witness, a) = with_stall_timeout(&rig, stall_timeout).await;
            let (slow, begun) = (Duration::from_secs(4), Instant::now());
            rig.faults.delay_syncs(slow);
            a.append(1, id(4, 1), &[noop(5, 1)], 4);
            a.append(1, id(5, 1), &[noop(6, 1)], 5);
            for expected in [(6, stall_timeout == 0), (7, true)] {
                let reply = a.answer().await;
                assert_eq!((reply.next, reply.success), expected);
                assert_eq!(reply.success, begun.elapsed() >= slow);
            }
        });
    }
}

/// S1, S29
#[test]
fn stall_failover_applies_without_acknowledging_on_a_hung_disk() {
    run(async {
        let rig = Rig::new();
        let (witness, a) = with_stall_timeout(&rig, 10).await;
        rig.faults.delay_syncs(Duration::from_secs(70));
        let limit = 4 + ENGINE_CALLS_MAX as u64;
        for last in 4..limit + 50 {
            a.append(1, id(last, 1), &[noop(last + 1, 1)], last + 1);
            pg_witness::reactor::Timer::after(Duration::from_millis(100)).await;
        }
        assert!(!promised(&a));
        assert_eq!(witness.status().await.unwrap().last_applied, limit);

        rig.faults.delay_syncs(Duration::ZERO);
        until("an acknowledgement", async || {
            a.append(1, id(limit, 1), &[], limit);
            promised(&a)
        })
        .await;
    });
}

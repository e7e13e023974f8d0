//! S2, S15: a diverged or orphaned witness stays quarantined, even after a restart, until a leader
//! has its committed entries.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::failover::Reason;
use pg_witness::util::limits;
use pysyncobj::address::Address;
use pysyncobj::ids::Entry;
use pysyncobj::message::Message;
use pysyncobj::utility::StatusReply;

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, fresh_status, id, noop, set, term};
use crate::members::hostile::linked;
use crate::members::rig::{Rig, Running, addresses, during, run, until};

/// Returns the committed entries 2 and 3 of term 5.
fn ours() -> Vec<Entry> {
    let mut entries = vec![noop(2, 5), noop(3, 5)];
    entries[1].command = set("/service/main/leader", 30.0);
    entries
}

/// A witness that holds [`ours`], committed.
async fn committed(rig: &Rig, here: &[Address; 3]) -> (Running, Rc<Fake>, Rc<Fake>) {
    let (witness, a, b) = linked(rig, here).await;
    until("success", async || {
        a.append(5, id(1, 0), &ours(), 3);
        a.answer().await.success
    })
    .await;
    witness.shows("the commit", |s| s.commit_idx == 3).await;
    (witness, a, b)
}

/// Makes `b`, as leader of term 6, send entries that conflict with the committed ones.
async fn contradict(witness: &Running, b: &Fake) {
    b.append(6, id(1, 0), &[noop(2, 6), noop(3, 6), noop(4, 6)], 4);
    until("the divergence", async || witness.member.has_diverged()).await;
}

/// Runs [`committed`] and [`contradict`], and stops the witness.
async fn contradicted(rig: &Rig, here: &[Address; 3]) -> (Rc<Fake>, Rc<Fake>) {
    let (witness, a, b) = committed(rig, here).await;
    contradict(&witness, &b).await;
    witness.stop().await;
    for fake in [&a, &b] {
        lived(fake, &b.address, 6, 4);
        let mut status = fake.status.borrow_mut();
        status.as_mut().unwrap().version = "0.3.17".into();
        drop(status);
        fake.drain();
    }
    (a, b)
}

async fn start(rig: &Rig, [w, a, b]: &[Address; 3], fakes: [&Rc<Fake>; 2]) -> Running {
    let witness = rig.start(rig.voter(w, &[a, b])).await;
    for fake in fakes {
        fake.dial(w).await;
    }
    witness
}

/// Asserts for several election timeouts that the witness does not vote, campaign or acknowledge.
async fn takes_no_part(a: &Fake, b: &Fake, t: u64) {
    let mut t = t;
    during(Duration::from_secs(3), async || {
        t += 1;
        a.ask_vote(t, id(9, t));
        for message in a.drain().into_iter().chain(b.drain()) {
            let takes_part = match &message {
                Message::ResponseVote { .. } | Message::RequestVote { .. } => true,
                Message::NextNodeIdx(reply) => reply.success,
                _ => false,
            };
            assert!(!takes_part, "{message:?}");
        }
    })
    .await;
}

/// Waits until the witness votes for an up-to-date candidate.
async fn votes(witness: &Running, a: &Fake) {
    let above = witness.status().await.unwrap().raft_term.get() + 1;
    let mut t = above;
    until("a vote", async || {
        t += 1;
        a.ask_vote(t, id(1 << 40, t));
        pg_witness::reactor::Timer::after(Duration::from_millis(100)).await;
        a.drain()
            .iter()
            .any(|m| matches!(m, Message::ResponseVote { .. }))
    })
    .await;
}

#[test]
fn divergence_persists_until_a_leader_has_the_log() {
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let (a, b) = contradicted(&rig, &here).await;
        let witness = start(&rig, &here, [&a, &b]).await;
        takes_no_part(&a, &b, 30).await;
        // A leader of an earlier term does not end the divergence, even with a matching log.
        a.append(5, id(1, 0), &ours(), 3);
        // Neither does a later leader with a conflicting log.
        b.append(80, id(1, 0), &[noop(2, 6), noop(3, 6)], 3);
        b.append(79, id(1, 0), &ours(), 3);
        takes_no_part(&a, &b, 80).await;
        // A leader with a matching log must send it, which ends the divergence.
        a.drain();
        let mut log = ours();
        log.push(noop(4, 90));
        until("the question", async || {
            a.append(90, id(4, 90), &[], 3);
            let reply = a.answer().await;
            reply.reset && !reply.success && reply.next == 2
        })
        .await;
        assert!(witness.member.has_diverged());
        a.append(90, id(1, 0), &log, 4);
        until("the end of it", async || !witness.member.has_diverged()).await;
        assert_eq!(witness.stale_pasts(), 0);
        until("success", async || {
            a.append(90, id(1, 0), &log, 4);
            a.answer().await.success
        })
        .await;
        votes(&witness, &a).await;
        witness.stop().await;
        // The end of the divergence is durable too.
        let witness = start(&rig, &here, [&a, &b]).await;
        votes(&witness, &a).await;
    });
}

/// S13: `b` commits with `a`, so no leader will ever have the witness's committed entries. The
/// witness archives its log automatically, but only after the grace period, and only if the status
/// at `b`'s address confirms the commits. Otherwise the sender may belong to another cluster.
#[test]
fn diverged_log_is_archived_after_the_grace_period() {
    run(async {
        // H7: in the second case, the nodes have lost the term of the conflicting leader.
        for (of, is_b, reconnects) in [
            (6, true, false),
            (5, true, false),
            (6, false, false),
            (6, true, true),
        ] {
            let (rig, here) = (Rig::new(), addresses());
            let (a, b) = contradicted(&rig, &here).await;
            for fake in [&a, &b] {
                fake.status.borrow_mut().as_mut().unwrap().raft_term = term(of);
            }
            let witness = start(&rig, &here, [&a, &b]).await;
            let long = limits::DIVERGED_GRACE_PERIOD.as_secs();
            // The leader appends one entry per second, and sends its whole log.
            for end in 4..2 * long {
                // A pg-witness that leads closes a connection on which it gets no reply.
                if reconnects && end % 10 == 0 {
                    b.hang_up();
                    b.dial(&here[0]).await;
                }
                let log: Vec<_> = (2..=end).map(|i| noop(i, of)).collect();
                b.append(of, id(1, 0), &log, end);
                b.append(of, id(end, of), &[], end);
                if !is_b {
                    b.status.borrow_mut().as_mut().unwrap().commit_idx = 3;
                }
                pg_witness::reactor::Timer::after(Duration::from_secs(1)).await;
                assert!(end >= long || witness.stale_pasts() == 0, "after {end} s");
            }
            assert_eq!(witness.stale_pasts(), usize::from(is_b));
            // The witness needed a new proof before voting.
            assert_eq!(witness.logged("a voter now").len(), usize::from(is_b));
            // Archiving the log must not be reported as a lost leader key.
            assert!(witness.logged("there is no primary").is_empty());
            if is_b {
                votes(&witness, &b).await;
            }
            witness.stop().await;
        }
    });
}

/// S13: while the disk fails, both peers' statuses indicate a stale log. The peers are then
/// upgraded to a release that persists its term, so that evidence no longer holds. The grace period
/// has not expired.
#[test]
fn outdated_status_archives_no_diverged_log() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (witness, a, b) = committed(&rig, &here).await;
        until("success", async || {
            a.append(5, id(3, 5), &[noop(4, 5), noop(5, 5)], 3);
            a.answer().await.success
        })
        .await;
        rig.faults.fill(&rig.config(&here[0], &[]).data_dir);
        contradict(&witness, &b).await;
        witness.loses_its_vote(Reason::DiskUnusable).await;
        for version in ["0.3.15", "0.3.17"] {
            for fake in [&a, &b] {
                lived(fake, &b.address, 1, 4);
                fake.status.borrow_mut().as_mut().unwrap().version = version.into();
            }
            for fake in [&a, &b] {
                // A second request shows that the first reply was processed.
                let asked = fake.asked.get();
                until("two questions", async || fake.asked.get() > asked + 1).await;
            }
        }
        rig.faults.heal();
        witness.loses_its_vote(Reason::Diverged).await;
        during(Duration::from_secs(3), async || {
            assert_eq!(witness.stale_pasts(), 0);
        })
        .await;
    });
}

#[test]
fn divergence_is_persisted_when_the_disk_recovers() {
    // S14: nothing else is written then that would show the failure.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let (witness, a, b) = committed(&rig, &here).await;
        rig.faults.fill(&rig.config(&here[0], &[]).data_dir);
        contradict(&witness, &b).await;
        witness.loses_its_vote(Reason::DiskUnusable).await;
        // The divergence stays set, so that it is not notified a second time.
        assert!(witness.member.has_diverged());
        rig.faults.heal();
        until("the reason in the log", async || {
            !witness.logged("no vote (diverged)").is_empty()
        })
        .await;
        witness.stop().await;
        a.drain();
        b.drain();
        let _witness = start(&rig, &here, [&a, &b]).await;
        takes_no_part(&a, &b, 30).await;
    });
}

#[test]
fn reset_ends_a_divergence() {
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let (a, b) = contradicted(&rig, &here).await;
        let config = rig.config(&here[0], &[&here[1], &here[2]]);
        pg_witness::driver::offline::reset(&config).unwrap();
        let witness = rig.start(config).await;
        a.dial(&here[0]).await;
        b.dial(&here[0]).await;
        until("what the leader sends to be stored", async || {
            b.append(6, id(1, 0), &[noop(2, 6), noop(3, 6), noop(4, 6)], 4);
            witness.status().await.is_some_and(|s| s.commit_idx == 4)
        })
        .await;
        assert!(!witness.member.has_diverged());
    });
}

/// Returns a witness that has [`ours`] and is orphaned, because both peers report an empty log.
async fn orphaned(rig: &Rig, here: &[Address; 3]) -> (Running, Rc<Fake>, Rc<Fake>) {
    let (witness, a, b) = linked(rig, here).await;
    until("success", async || {
        a.append(5, id(1, 0), &ours(), 3);
        a.answer().await.success
    })
    .await;
    for i in 4..9 {
        a.append(5, id(i - 1, 5), &[noop(i, 5)], i);
    }
    witness.shows("the commit", |s| s.commit_idx == 8).await;
    witness.stop().await;
    // Its last answers may be on their way.
    until("the end of the link", async || !a.is_linked()).await;
    for fake in [&a, &b] {
        *fake.status.borrow_mut() = Some(fresh_status(&fake.address));
        fake.drain();
    }
    let witness = start(rig, here, [&a, &b]).await;
    witness.loses_its_vote(Reason::Orphaned).await;
    (witness, a, b)
}

#[test]
fn orphaned_witness_votes_again_when_a_peer_has_the_log() {
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let (witness, a, b) = orphaned(&rig, &here).await;
        takes_no_part(&a, &b, 30).await;
        // The witness keeps polling. `b` regains its log and campaigns.
        lived(&b, &b.address, 5, 8);
        let mut t = 50;
        until("a vote", async || {
            t += 1;
            b.ask_vote(t, id(8, 5));
            pg_witness::reactor::Timer::after(Duration::from_millis(100)).await;
            b.drain()
                .iter()
                .any(|m| matches!(m, Message::ResponseVote { .. }))
        })
        .await;
        assert_eq!(witness.logged("participates again").len(), 1);
    });
}

#[test]
fn orphaned_witness_votes_again_when_a_leader_has_the_log() {
    // Its term is below ours, as after a restart of a peer that forgets terms.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let (witness, a, b) = orphaned(&rig, &here).await;
        takes_no_part(&a, &b, 30).await;
        lived(&a, &a.address, 2, 9);
        lived(&b, &a.address, 2, 9);
        until("the question", async || {
            a.append(2, id(9, 2), &[], 9);
            pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
            a.drain()
                .iter()
                .any(|m| matches!(m, Message::NextNodeIdx(r) if r.reset && r.next == 2))
        })
        .await;
        let mut log = ours();
        log.extend((4..9).map(|i| noop(i, 5)));
        log.push(noop(9, 2));
        a.append(2, id(1, 0), &log, 9);
        until("the end of it", async || {
            witness.logged("participates again").len() == 1
        })
        .await;
        votes(&witness, &b).await;
    });
}

/// Both nodes lost their `.meta` in a power cut: dump and journal are whole.
#[test]
fn lost_meta_files_do_not_orphan_the_witness() {
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let (witness, a, b) = linked(&rig, &here).await;
        let log: Vec<_> = (2..=67).map(|i| noop(i, 5)).collect();
        until("success", async || {
            a.append(5, id(1, 0), &log, 67);
            a.answer().await.success
        })
        .await;
        witness.shows("the commit", |s| s.commit_idx == 67).await;
        witness.stop().await;
        for fake in [&a, &b] {
            *fake.status.borrow_mut() = Some(StatusReply {
                version: "0.3.17".into(),
                commit_idx: 1,
                log_len: 7,
                last_applied: 62,
                raft_term: term(0),
                ..fresh_status(&fake.address)
            });
            fake.drain();
        }
        let witness = start(&rig, &here, [&a, &b]).await;
        a.follow();
        b.follow();
        until("an election", async || a.plain.term.get() > 5).await;
        assert_eq!(witness.member.reason(), None);
    });
}

/// H21: a leader whose log ends before the witness's commit index can never send the requested
/// previous entry.
#[test]
fn leader_without_committed_entries_causes_divergence() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (witness, a, b) = linked(&rig, &here).await;
        until("success", async || {
            a.append(5, id(1, 0), &ours(), 3);
            a.answer().await.success
        })
        .await;
        witness.shows("the commit", |s| s.commit_idx == 3).await;
        // A reply that crosses an earlier append causes no divergence.
        until("success", async || {
            b.append_behind_its_end(6, 3);
            let asked = b.answer().await;
            assert!(asked.reset && asked.next == 4, "{asked:?}");
            b.append(6, id(3, 5), &[noop(4, 6)], 4);
            b.answer().await.success
        })
        .await;
        witness.shows("the commit", |s| s.commit_idx == 4).await;
        assert!(!witness.member.has_diverged());
        until("the divergence", async || {
            b.append_behind_its_end(6, 1);
            b.drain();
            witness.member.has_diverged()
        })
        .await;
        let said = witness.logged("DIVERGED");
        assert!(
            said[0].contains("leads with a log that ends before it"),
            "{said:?}"
        );
        takes_no_part(&a, &b, 7).await;
        witness.stop().await;
    });
}

//! S7, S13: a witness that lost its state neither votes nor acknowledges until that is safe, and a
//! witness with a stale log archives it.

use std::rc::Rc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::ids::Entry;
use pysyncobj::message::Message;
use pysyncobj::utility::NodeState;

use crate::members::fake::{Fake, fresh_status, id, noop, set, term};
use crate::members::hostile::linked;
use crate::members::rig::{Rig, Running, addresses, during, run, until};
use crate::members::storage::following;

/// Sets the status of a node that follows `leader`, or is that leader.
pub fn lived(fake: &Fake, leader: &Address, t: u64, commit: u64) {
    let mut status = fresh_status(&fake.address);
    status.raft_term = term(t);
    status.commit_idx = commit;
    status.log_len = commit;
    status.leader = Some(leader.clone());
    if fake.address == *leader {
        status.state = NodeState::Leader;
    }
    *fake.status.borrow_mut() = Some(status);
}

/// Returns a witness without state and the two nodes of an existing cluster, in which `a` leads
/// term 5 and has committed six entries.
pub async fn recovering() -> (Rig, Running, Rc<Fake>, Rc<Fake>) {
    let rig = Rig::new();
    let [w, a, b] = addresses();
    let all = [&w, &a, &b];
    let (fake_a, fake_b) = (Fake::listen(&a, &all).await, Fake::listen(&b, &all).await);
    lived(&fake_a, &a, 5, 6);
    lived(&fake_b, &a, 5, 6);
    let witness = rig.start(rig.config(&w, &[&a, &b])).await;
    fake_a.dial(&w).await;
    fake_b.dial(&w).await;
    (rig, witness, fake_a, fake_b)
}

pub fn history() -> Vec<pysyncobj::ids::Entry> {
    let mut log: Vec<_> = (2..=4).map(|i| noop(i, 3)).collect();
    log.extend([noop(5, 5), noop(6, 5)]);
    log
}

/// Sends `times` heartbeats, and asserts that none is acknowledged or reset.
async fn no_success(leader: &Fake, t: u64, prev: (u64, u64), commit: u64, times: u32) {
    for _ in 0..times {
        leader.append(t, id(prev.0, prev.1), &[], commit);
        let answer = leader.answer().await;
        assert!(!answer.success && !answer.reset, "{answer:?}");
        pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
    }
}

/// Repeats an append until it is acknowledged, because a newly connected leader must first reply to
/// `status` (S13). Asserts that the witness requests no other entries.
async fn acknowledged(leader: &Fake, t: u64, prev: (u64, u64), entries: &[Entry], commit: u64) {
    let last = entries.last().map_or(prev.0, |entry| entry.id.index.get());
    until("success", async || {
        leader.append(t, id(prev.0, prev.1), entries, commit);
        let answer = leader.answer().await;
        let next = last.cast_signed() + 1;
        assert!(!answer.reset && answer.next == next, "{answer:?}");
        answer.success
    })
    .await;
}

#[test]
fn old_commit_does_not_restore_the_vote() {
    // S7: an earlier commit may have relied on an acknowledgement that the witness has lost. The
    // leader may be stale, and the lost vote may have elected another.
    run(async {
        let (_rig, witness, a, b) = recovering().await;
        a.append(5, id(1, 0), &history(), 6);
        let answer = a.answer().await;
        assert!(
            !answer.success && !answer.reset && answer.next == 7,
            "{answer:?}"
        );
        witness.shows("the entries", |s| s.commit_idx == 6).await;
        no_success(&a, 5, (6, 5), 6, 10).await;

        // The witness also refuses to vote, even for an up-to-date log in a higher term.
        b.ask_vote(6, id(9, 6));
        during(Duration::from_secs(2), async || {
            no_success(&a, 5, (6, 5), 6, 1).await;
            let voted = b
                .drain()
                .into_iter()
                .any(|m| matches!(m, Message::ResponseVote { .. }));
            assert!(!voted);
            assert_eq!(witness.status().await.unwrap().state, NodeState::Follower);
        })
        .await;
    });
}

#[test]
fn heartbeat_between_two_batches_is_not_the_end_of_the_log() {
    // S7: a pg-witness leader sends heartbeats while a batch is in flight. The entries of the next
    // batch were committed long ago, perhaps with the acknowledgements that we have forgotten.
    run(async {
        let (_rig, witness, a, _b) = recovering().await;
        a.append(5, id(1, 0), &history(), 7);
        assert!(!a.answer().await.success);
        a.append(5, id(6, 5), &[], 7);
        assert!(!a.answer().await.success);
        a.append(5, id(6, 5), &[noop(7, 5)], 7);
        assert!(!a.answer().await.success);
        witness.shows("the entries", |s| s.commit_idx == 7).await;
        no_success(&a, 5, (7, 5), 7, 10).await;
    });
}

#[test]
fn commit_without_the_witness_restores_its_vote() {
    // S7: the proof is a new entry of the leader's own term that commits without the witness.
    run(async {
        let (_rig, _witness, a, b) = recovering().await;
        a.append(5, id(1, 0), &history(), 6);
        assert!(!a.answer().await.success);
        a.append(5, id(6, 5), &[], 6);
        assert!(!a.answer().await.success);
        a.append(5, id(6, 5), &[noop(7, 5)], 6);
        let answer = a.answer().await;
        assert!(!answer.success && answer.next == 8, "{answer:?}");
        // Committed: `b` holds it.
        a.append(5, id(7, 5), &[], 7);
        a.answer().await;
        acknowledged(&a, 5, (7, 5), &[noop(8, 5)], 7).await;

        // Following the leader counts as the witness's vote in that term.
        let mut t = 5;
        until("a vote", async || {
            b.ask_vote(t, id(9, 5));
            t += 1;
            pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
            let votes = b.drain().into_iter().filter_map(|m| match m {
                Message::ResponseVote { term } => Some(term.get()),
                _ => None,
            });
            let votes: Vec<u64> = votes.collect();
            assert!(!votes.contains(&5), "a second vote of term 5");
            !votes.is_empty()
        })
        .await;
    });
}

#[test]
fn earlier_term_commit_does_not_restore_the_vote() {
    // S7, Raft 5.4.2: only an entry of the leader's own term counts.
    run(async {
        let (_rig, _witness, a, _b) = recovering().await;
        lived(&a, &a.address, 8, 6);
        let mut log = history();
        a.append(8, id(1, 0), &log, 2);
        assert!(!a.answer().await.success);
        // All new entries are of term 5.
        a.append(8, id(6, 5), &[], 2);
        assert!(!a.answer().await.success);
        let more = [noop(7, 5), noop(8, 5)];
        a.append(8, id(6, 5), &more, 2);
        assert!(!a.answer().await.success);
        log.extend(more);
        no_success(&a, 8, (8, 5), 8, 10).await;
    });
}

#[test]
fn recovering_witness_proposes_a_noop() {
    // S7: an idle cluster may not commit for a long time, and a NO_OP is as good a proof as any
    // write.
    run(async {
        let (_rig, _witness, a, _b) = recovering().await;
        let proposal = |message: &Message| match message {
            Message::ApplyCommand {
                command,
                request_id: None,
            } => {
                assert_eq!(**command, [1]);
                Some(())
            }
            _ => None,
        };
        // The first proposal makes the leader send the missing entries immediately.
        a.next("a proposal", proposal).await;
        a.append(5, id(1, 0), &history(), 6);
        assert!(!a.answer().await.success);
        a.append(5, id(6, 5), &[], 6);
        a.next("another", proposal).await;
        // The second proposal is lost, as in a reconnect.
        until("a third", async || {
            a.append(5, id(6, 5), &[], 6);
            a.drain().iter().any(|it| proposal(it).is_some())
        })
        .await;
    });
}

#[test]
fn stale_leader_gets_no_acknowledgement() {
    // S7: before its disk was replaced, the witness elected and acknowledged `b` in term 6. `a` was
    // paused and still leads term 5. It resumes first, and must not get a quorum.
    run(async {
        let (_rig, witness, a, b) = recovering().await;
        lived(&b, &b.address, 6, 9);
        a.append(5, id(1, 0), &history(), 6);
        assert!(!a.answer().await.success);
        // This entry could commit only with the witness's acknowledgement.
        a.append(5, id(6, 5), &[noop(7, 5)], 6);
        assert!(!a.answer().await.success);
        no_success(&a, 5, (7, 5), 6, 10).await;

        // The real leader comes back: its log replaces the other's.
        b.append(6, id(6, 5), &[noop(7, 6), noop(8, 6), noop(9, 6)], 9);
        let answer = b.answer().await;
        assert!(!answer.success && answer.next == 10, "{answer:?}");
        witness.shows("its entries", |s| s.commit_idx == 9).await;
        a.drain();
        a.append(5, id(7, 5), &[], 7);
        b.append(6, id(9, 6), &[], 9);
        assert!(!b.answer().await.success);
        b.append(6, id(9, 6), &[noop(10, 6)], 9);
        assert!(!b.answer().await.success);
        b.append(6, id(10, 6), &[], 10);
        b.answer().await;
        b.append(6, id(10, 6), &[], 10);
        until("success", async || {
            b.append(6, id(10, 6), &[], 10);
            b.answer().await.success
        })
        .await;
        assert!(
            !a.drain()
                .iter()
                .any(|m| matches!(m, Message::NextNodeIdx(_)))
        );
    });
}

/// Returns a restarted witness with three entries from `a`'s term 17, committed up to `commit`. The
/// nodes now follow `leader`, if any, in term `t`, and have committed 40 entries.
async fn back_from_term_17(
    commit: u64,
    leader: impl Into<Option<usize>>,
    t: u64,
) -> (Rig, Running, [Rc<Fake>; 2]) {
    let rig = Rig::new();
    let [w, a, b] = addresses();
    let all = [&w, &a, &b];
    let fakes = [Fake::listen(&a, &all).await, Fake::listen(&b, &all).await];
    let config = rig.voter(&w, &[&a, &b]);
    let witness = rig.start(config.clone()).await;
    for fake in &fakes {
        fake.dial(&w).await;
    }
    witness.has_heard_all().await;
    let log: Vec<_> = (2..=4).map(|i| noop(i, 17)).collect();
    until("success", async || {
        fakes[0].append(17, id(1, 0), &log, commit);
        fakes[0].answer().await.success
    })
    .await;
    witness.stop().await;
    let leader = leader.into();
    for fake in &fakes {
        lived(fake, [&a, &b][leader.unwrap_or(0)], t, 40);
        if let (None, Some(status)) = (leader, fake.status.borrow_mut().as_mut()) {
            (status.leader, status.state) = (None, NodeState::Candidate);
        }
        fake.drain();
    }
    let witness = rig.start(config).await;
    (rig, witness, fakes)
}

#[test]
fn stale_log_is_archived() {
    // S13, H7: the data nodes (0.3.15 and older) restarted at term 1, and have committed beyond the
    // witness's log.
    run(async {
        let (_rig, witness, [fake_a, fake_b]) = back_from_term_17(4, 0, 1).await;
        let status = witness
            .shows("a log that begins anew", |s| {
                s.commit_idx == 1 && s.log_len == 1
            })
            .await;
        assert_ne!(status.state, NodeState::Leader);
        assert_eq!(witness.stale_pasts(), 1);

        // Recovering, although the configuration says `bootstrap: new`.
        fake_a.dial(&witness.address).await;
        fake_b.dial(&witness.address).await;
        fake_b.ask_vote(3, id(41, 1));
        fake_a.append(1, id(1, 0), &[noop(2, 1)], 2);
        let answer = fake_a.answer().await;
        assert!(!answer.success, "{answer:?}");
        let voted = |m: &Message| matches!(m, Message::ResponseVote { .. });
        assert!(!fake_b.drain().iter().any(voted));
    });
}

#[test]
fn status_from_before_a_reconnect_does_not_verify_the_peer() {
    // S13, H7: the peer may have restarted, and forgotten its term, while its reply travelled.
    run(async {
        let (rig, all) = (Rig::new(), addresses());
        let (witness, a, _b) = linked(&rig, &all).await;
        let reconnect = async || {
            let asked = a.asked.get();
            a.hang_up();
            a.dial(&witness.address).await;
            until("a request for its status", async || a.asked.get() > asked).await;
        };
        a.status_delay.set(Duration::from_secs(1));
        reconnect().await;
        let status = a.status.take();
        reconnect().await;

        let is_vote = |m: &Message| matches!(m, Message::ResponseVote { .. });
        let mut terms = 5..;
        let mut is_elected = || {
            a.ask_vote(terms.next().unwrap(), id(1, 0));
            a.drain().iter().any(is_vote)
        };
        during(Duration::from_secs(2), async || assert!(!is_elected())).await;
        a.status.replace(status);
        until("a vote", async || is_elected()).await;
    });
}

#[test]
fn vote_request_reveals_a_stale_log() {
    // S13, H7: the data nodes lost their terms and have no leader. With its higher last term, the
    // witness would win and overwrite their commits.
    run(async {
        let (_rig, witness, [a, _b]) = back_from_term_17(4, None, 20).await;
        a.dial(&witness.address).await;
        a.ask_vote(21, id(40, 3));
        witness
            .shows("a log that begins anew", |s| {
                s.commit_idx == 1 && s.log_len == 1
            })
            .await;
        assert_eq!(witness.stale_pasts(), 1);
        let asked = |m: &Message| matches!(m, Message::RequestVote { .. });
        assert!(!a.drain().iter().any(asked));
    });
}

#[test]
fn pre_vote_reveals_a_stale_log() {
    // S13, H7: the data nodes find their leader only after they were asked for their status, and
    // it does not reach the witness.
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses(), true).await;
        a.append(5, id(2, 1), &[noop(3, 5)], 3);
        witness.shows("the commit", |s| s.commit_idx == 3).await;
        for fake in [&a, &b] {
            lived(fake, &a.address, 2, 9);
        }
        until("a log that is set aside", async || {
            let asked = |m: &Message| matches!(m, Message::RequestVote { .. });
            assert!(!b.drain().iter().any(asked));
            witness.stale_pasts() == 1
        })
        .await;
    });
}

#[test]
fn recovering_witness_follows_after_a_term_reset() {
    // S7, S13, H7: the witness has followed term 5 and is not yet a voter. Both data nodes restart
    // and lose their terms. The witness must not wait for them to reach term 5 again.
    run(async {
        let (_rig, witness, a, b) = recovering().await;
        a.append(5, id(1, 0), &history(), 6);
        assert!(!a.answer().await.success);
        for fake in [&a, &b] {
            lived(fake, &a.address, 1, 9);
        }
        let status = witness
            .shows("a log that begins anew", |s| {
                s.commit_idx == 1 && s.log_len == 1
            })
            .await;
        assert!(!status.has_vote);

        // A commit without the witness restores its vote.
        a.append(1, id(1, 0), &history(), 6);
        a.append(1, id(6, 5), &[], 6);
        a.append(1, id(6, 5), &[noop(7, 1)], 6);
        until("a success", async || {
            a.append(1, id(7, 1), &[], 7);
            a.answer().await.success
        })
        .await;
        assert_eq!(witness.member.reason(), None);
    });
}

#[test]
fn reinitialized_log_takes_the_leaders_members() {
    // S13: the new group has an additional member, which no log entry records.
    run(async {
        let (_rig, witness, a, b) = recovering().await;
        a.append(5, id(1, 0), &history(), 6);
        assert!(!a.answer().await.success);
        let [another] = addresses();
        for fake in [&a, &b] {
            fake.members.borrow_mut().push(another.clone());
            lived(fake, &a.address, 1, 9);
        }
        witness
            .shows("the members of its leader", |s| {
                s.log_len == 1 && s.partners.iter().any(|p| p.address == another)
            })
            .await;
    });
}

#[test]
fn recovering_witness_discards_a_conflicting_log() {
    // S13, S2, H7: a term reset produced two histories, and the witness stored the losing one. It
    // acknowledged none of it, so it need not withhold its vote.
    run(async {
        let (_rig, witness, a, b) = recovering().await;
        a.append(5, id(1, 0), &history(), 6);
        let status = witness
            .shows("the first history", |s| s.commit_idx == 6)
            .await;
        assert!(!status.has_vote);
        let other = [noop(2, 3), noop(3, 3), noop(4, 4), noop(5, 4), noop(6, 4)];
        lived(&b, &b.address, 7, 6);
        until("a success", async || {
            b.append(7, id(1, 0), &other, 6);
            b.append(7, id(6, 4), &[], 6);
            b.append(7, id(6, 4), &[noop(7, 7)], 6);
            b.append(7, id(7, 7), &[], 7);
            b.drain()
                .iter()
                .any(|m| matches!(m, Message::NextNodeIdx(answer) if answer.success))
        })
        .await;
        assert_eq!(witness.member.reason(), None);
        // Nor was there an alarm meanwhile.
        assert!(witness.logged("DIVERGED").is_empty());
    });
}

#[test]
fn second_leader_of_a_term_reveals_a_stale_log() {
    // S13, H7: after a term reset, `b` was elected in term 17, which `a` had already led. The
    // witness's entries of that term differ from those now committed.
    run(async {
        let (_rig, witness, _fakes) = back_from_term_17(2, 1, 17).await;
        witness
            .shows("a log that begins anew", |s| {
                s.commit_idx == 1 && s.log_len == 1
            })
            .await;
        assert_eq!(witness.stale_pasts(), 1);
    });
}

#[test]
fn equal_index_and_term_do_not_prove_a_match() {
    // H7: different entries can have the same index and term. An uncommitted entry matches only
    // after the leader has sent it.
    run(async {
        let (_rig, witness, [a, b]) = back_from_term_17(2, 0, 17).await;
        a.dial(&witness.address).await;
        b.dial(&witness.address).await;
        a.append(17, id(4, 17), &[], 4);
        let answer = a.answer().await;
        assert!(answer.reset && answer.next == 3, "{answer:?}");
        let others = [3, 4].map(|i| Entry {
            command: set("/k", 5.0),
            ..noop(i, 17)
        });
        acknowledged(&a, 17, (2, 17), &others, 4).await;
        a.append(17, id(4, 17), &[noop(5, 17)], 4);
        let answer = a.answer().await;
        assert!(answer.success && answer.next == 6, "{answer:?}");
        assert_eq!(witness.status().await.unwrap().log_len, 5);
        assert_eq!(witness.stale_pasts(), 0);

        // A new leader, or the same one on a new connection, must send the entry again.
        for node in [&a, &b] {
            lived(node, &b.address, 18, 40);
        }
        b.append(18, id(5, 17), &[], 4);
        let answer = b.answer().await;
        assert!(answer.reset && answer.next == 5, "{answer:?}");
        acknowledged(&b, 18, (4, 17), &[noop(5, 17), noop(6, 18)], 4).await;
        b.hang_up();
        b.dial(&witness.address).await;
        b.append(18, id(6, 18), &[], 4);
        let answer = b.answer().await;
        assert!(answer.reset && answer.next == 5, "{answer:?}");
        // Committed entries need not be resent.
        until("success", async || {
            b.append(18, id(4, 17), &[], 4);
            b.answer().await.success
        })
        .await;
    });
}

#[test]
fn term_reset_at_runtime_archives_the_log() {
    // S13, H7: while the witness runs, both data nodes restart without their terms and commit
    // beyond its log.
    run(async {
        let rig = Rig::new();
        let [w, a, b] = addresses();
        let all = [&w, &a, &b];
        let (fake_a, fake_b) = (Fake::listen(&a, &all).await, Fake::listen(&b, &all).await);
        let witness = rig.start(rig.voter(&w, &[&a, &b])).await;
        fake_a.dial(&w).await;
        fake_b.dial(&w).await;
        witness.has_heard_all().await;
        let log = [noop(2, 16), noop(3, 16), noop(4, 16), noop(5, 17)];
        until("success", async || {
            fake_a.append(17, id(1, 0), &log, 3);
            fake_a.answer().await.success
        })
        .await;

        // A paused leader of term 16 reports a higher commit index. The witness has that entry, so
        // its log is not stale.
        fake_b.append(16, id(4, 16), &[], 4);
        fake_b.drain();
        fake_a.append(17, id(5, 17), &[], 3);
        assert!(fake_a.answer().await.success);
        assert_eq!(witness.stale_pasts(), 0);

        for fake in [&fake_a, &fake_b] {
            fake.hang_up();
            fake.dial(&w).await;
            fake.drain();
        }
        fake_a.append(1, id(5, 17), &[noop(6, 1)], 4);
        // The leader repeats its heartbeat, which is trusted once it has replied to `status`.
        until("a log that begins anew", async || {
            fake_a.append(1, id(6, 1), &[], 6);
            let status = witness.status().await;
            status.is_some_and(|s| s.commit_idx == 1 && s.log_len == 1)
        })
        .await;
    });
}

//! Pre-vote: a witness that has lost contact with the leader queries its peers before it campaigns.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::reactor::Instant;
use pg_witness::util::limits;
use pysyncobj::address::Address;
use pysyncobj::ids::Entry;
use pysyncobj::message::Message;
use pysyncobj::utility::{NodeState, PartnerStatus, StatusReply};

use crate::members::fake::{Fake, fresh_status, id, noop, set, term};
use crate::members::hostile::linked;
use crate::members::rig::{Rig, Running, addresses, during, quick, run, until};

/// The status of a node that knows the witness, and a leader of term `of`.
fn says(node: &Fake, witness: &Running, leader: &Fake, of: u64) -> StatusReply {
    StatusReply {
        raft_term: term(of),
        leader: Some(leader.address.clone()),
        partners: vec![PartnerStatus {
            address: witness.address.clone(),
            connected: true,
            next: None,
            matched: None,
        }],
        ..fresh_status(&node.address)
    }
}

/// Returns a witness that follows `a` in term 1. `b` reports the same leader.
async fn following(rig: &Rig, addresses: &[Address; 3]) -> (Running, Rc<Fake>, Rc<Fake>) {
    let (witness, a, b) = linked(rig, addresses).await;
    // Set this before the witness's election timeout, because no heartbeats are sent.
    *b.status.borrow_mut() = Some(says(&b, &witness, &a, 1));
    // It starts no election while a member is connected that has not answered (S13).
    witness.has_heard_all().await;
    until("success", async || {
        a.append(1, id(1, 0), &[noop(2, 1)], 2);
        a.answer().await.success
    })
    .await;
    (witness, a, b)
}

fn vote_request(message: &Message) -> Option<u64> {
    match message {
        Message::RequestVote { term, .. } => Some(term.get()),
        _ => None,
    }
}

#[test]
fn leader_that_peers_reach_is_not_deposed() {
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses()).await;
        b.drain();
        a.hang_up();
        // Wait for several election timeouts and the grace period, while the leader keeps
        // committing.
        let began = Instant::now();
        let mut asked = b.asked.get();
        let mut questions = 0;
        while questions < 5 || began.elapsed() < limits::UNREACHABLE_LEADER_GRACE_PERIOD {
            until("to be asked", async || b.asked.get() > asked).await;
            asked = b.asked.get();
            questions += 1;
            if let Some(status) = b.status.borrow_mut().as_mut() {
                status.log_len += 1;
                status.commit_idx += 1;
                status.last_applied += 1;
            }
            let said = b.drain();
            assert!(said.iter().all(|m| vote_request(m).is_none()), "{said:?}");
        }
        assert_eq!(witness.status().await.unwrap().raft_term, term(1));
        // Now `b` loses the leader too.
        b.status.borrow_mut().as_mut().unwrap().leader = None;
        assert_eq!(b.next("a vote request", vote_request).await, 2);
    });
}

/// S1, S22: a witness that has lost its state could vote again in the leader's term.
#[test]
fn partition_report_cannot_win_a_vote() {
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses()).await;
        // The witness requests the version on each new connection.
        b.status.borrow_mut().as_mut().unwrap().version = "pg-witness 0.2.0".into();
        b.hang_up();
        b.dial(&witness.address).await;
        a.hang_up();
        assert_eq!(b.next("a vote request", vote_request).await, 0);
    });
}

/// S22
#[test]
fn challenge_asks_the_old_leader_last() {
    for gives_it in [true, false] {
        run(async move {
            let rig = Rig::new();
            let (witness, a, b) = following(&rig, &addresses()).await;
            *a.status.borrow_mut() = Some(StatusReply {
                state: NodeState::Leader,
                ..says(&a, &witness, &a, 1)
            });
            b.status.borrow_mut().as_mut().unwrap().leader = None;
            let cut_line = || {
                a.append(1, id(2, 1), &[], 2);
                b.ask_vote(5, id(2, 1));
            };
            // The witness does not intervene for a standby during its first 70 s.
            during(Duration::from_secs(65), async || cut_line()).await;
            let is_asked = |node: &Fake| node.drain().iter().any(|it| vote_request(it) == Some(6));
            until("a vote request", async || {
                cut_line();
                is_asked(&b)
            })
            .await;
            assert!(!is_asked(&a));
            if gives_it {
                b.send(&Message::ResponseVote { term: term(6) });
                during(quick().min_timeout, async || assert!(!is_asked(&a))).await;
                assert_eq!(witness.status().await.unwrap().state, NodeState::Leader);
            } else {
                assert_eq!(a.next("a vote request", vote_request).await, 6);
            }
        });
    }
}

#[test]
fn status_soon_drops_a_disconnected_leader() {
    run(async {
        let rig = Rig::new();
        let (witness, a, _) = following(&rig, &addresses()).await;
        let named = async || witness.status().await.unwrap().leader;
        let heard = Instant::now();
        assert_eq!(named().await, Some(a.address.clone()));
        a.hang_up();
        until("nobody to be named", async || named().await.is_none()).await;
        let after = heard.elapsed();
        assert!(after < quick().max_timeout, "{after:?}");
    });
}

#[test]
fn unresponsive_peer_blocks_no_election() {
    // The Raft thread of `a` has ended. Its kernel still accepts connections.
    run(async {
        let rig = Rig::new();
        let [a, b, me] = addresses();
        let a = Fake::listen(&a, &[&a, &b, &me]).await;
        let b = Fake::listen(&b, &[&a.address, &b, &me]).await;
        *a.status.borrow_mut() = None;
        let _witness = rig.start(rig.voter(&me, &[&a.address, &b.address])).await;
        a.linked().await;
        b.next("a vote request", vote_request).await;
        assert!(a.drain().iter().all(|m| vote_request(m).is_none()));
    });
}

/// Asserts that the witness redials a peer that reports `state` but sends nothing.
async fn renews_link_to(state: NodeState) {
    let rig = Rig::new();
    // The witness dials. The peer associates it with another connection, which has closed.
    let [a, b, me] = addresses();
    let a = Fake::listen(&a, &[&a, &b, &me]).await;
    let b = Fake::listen(&b, &[&a.address, &b, &me]).await;
    let witness = rig.start(rig.voter(&me, &[&a.address, &b.address])).await;
    a.linked().await;
    b.linked().await;
    let mut status = says(&a, &witness, &a, 1);
    status.leader = status.leader.filter(|_| state == NodeState::Leader);
    status.state = state;
    *a.status.borrow_mut() = Some(status);
    let (links, idle) = (a.links.get(), b.links.get());
    until("another link to it", async || {
        a.status.borrow_mut().as_mut().unwrap().commit_idx += 1;
        a.links.get() > links
    })
    .await;
    assert_eq!(b.links.get(), idle, "a follower may be silent");
}

#[test]
fn silent_leader_is_redialled() {
    run(renews_link_to(NodeState::Leader));
}

#[test]
fn silent_candidate_is_redialled() {
    // Its log may be the only one that can win, and the witness's vote the one it lacks.
    run(renews_link_to(NodeState::Candidate));
}

#[test]
fn grace_period_expires_without_commits() {
    run(async {
        let rig = Rig::new();
        let (_witness, a, b) = following(&rig, &addresses()).await;
        b.drain();
        let began = Instant::now();
        a.hang_up();
        b.next("a vote request", vote_request).await;
        assert!(began.elapsed() >= limits::UNREACHABLE_LEADER_GRACE_PERIOD);
    });
}

#[test]
fn grace_period_expires_despite_alternating_leaders() {
    run(async {
        let rig = Rig::new();
        let here = addresses::<4>();
        let trio = [here[0].clone(), here[1].clone(), here[2].clone()];
        let (_witness, a, b) = following(&rig, &trio).await;
        b.drain();
        let began = Instant::now();
        a.hang_up();
        until("a vote request", async || {
            let leader = &here[if b.asked.get() % 2 == 0 { 1 } else { 3 }];
            b.status.borrow_mut().as_mut().unwrap().leader = Some(leader.clone());
            b.drain().iter().any(|m| vote_request(m).is_some())
        })
        .await;
        assert!(began.elapsed() >= limits::UNREACHABLE_LEADER_GRACE_PERIOD);
    });
}

#[test]
fn earlier_term_leader_gets_no_grace_period() {
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses()).await;
        a.hang_up();
        witness.loses(&a.address).await;
        // An unsuccessful candidate raises the witness's term.
        b.ask_vote(5, id(2, 1));
        let voted =
            |message: &Message| matches!(message, Message::ResponseVote { .. }).then_some(());
        b.next("our vote", voted).await;
        let began = Instant::now();
        assert!(b.next("a vote request", vote_request).await > 5);
        assert!(began.elapsed() < limits::UNREACHABLE_LEADER_GRACE_PERIOD);
    });
}

#[test]
fn rejected_leader_gets_no_grace_period() {
    // E3: after a term reset, a node leads a term in which the witness followed another leader.
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses()).await;
        b.append(5, id(2, 1), &[], 2);
        witness
            .shows("b as its leader", |status| {
                status.leader.as_ref() == Some(&b.address)
            })
            .await;
        b.hang_up();
        *a.status.borrow_mut() = Some(says(&a, &witness, &a, 5));
        let began = Instant::now();
        until("a vote request", async || {
            a.append(5, id(1, 0), &[], 1);
            a.status.borrow_mut().as_mut().unwrap().commit_idx += 1;
            a.drain().iter().any(|m| vote_request(m) > Some(5))
        })
        .await;
        assert!(began.elapsed() < limits::UNREACHABLE_LEADER_GRACE_PERIOD);
    });
}

#[test]
fn leadership_transfer_skips_the_pre_vote() {
    // Spec 5.7
    run(async {
        let rig = Rig::new();
        let (_witness, a, b) = following(&rig, &addresses()).await;
        b.drain();
        let began = Instant::now();
        // The witness obeys `timeout_now` only after a recent heartbeat.
        a.append(1, id(2, 1), &[], 2);
        a.send(&Message::TimeoutNow { term: term(1) });
        assert_eq!(b.next("a vote request", vote_request).await, 2);
        assert!(began.elapsed() < limits::UNREACHABLE_LEADER_GRACE_PERIOD);
    });
}

/// A PySyncObj node that cannot reach the leader raises its term and campaigns. In an idle cluster,
/// its log is up to date.
#[test]
fn vote_is_refused_while_the_leader_is_reachable() {
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses()).await;
        let voted = |message: &Message| matches!(message, Message::ResponseVote { .. });
        let began = Instant::now();
        let mut above = 1;
        while began.elapsed() < Duration::from_secs(3) {
            a.append(1, id(2, 1), &[], 2);
            above += 1;
            b.ask_vote(above, id(2, 1));
            a.answer().await;
            assert!(!b.drain().iter().any(voted), "a vote beside a leader");
            pg_witness::reactor::Timer::after(quick().append_entries_period).await;
        }
        let status = witness.status().await.unwrap();
        assert_eq!(status.leader.as_ref(), Some(&a.address));
        assert_eq!(status.raft_term, term(1));
        // Once the leader has disconnected, the candidate gets the vote.
        a.hang_up();
        until("a vote", async || {
            above += 1;
            b.ask_vote(above, id(2, 1));
            b.drain().iter().any(voted)
        })
        .await;
    });
}

/// The data nodes are partitioned from each other, and one leads. The holder of the leader key has
/// no known address, so the candidate may be the primary's node.
#[test]
fn witness_campaigns_during_a_partial_partition() {
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses()).await;
        let key = Entry {
            id: id(3, 1),
            command: set("/service/main/leader", 30.0),
        };
        a.append(1, id(2, 1), &[key], 3);
        a.answer().await;
        *a.status.borrow_mut() = Some(StatusReply {
            state: NodeState::Leader,
            ..says(&a, &witness, &a, 1)
        });
        let mut above = 1;
        // In the first case a heartbeat was only late, and the candidate reports its leader again.
        for (hears_a, for_s, elected) in [(true, 8, false), (false, 3, true)] {
            *b.status.borrow_mut() = Some(StatusReply {
                leader: hears_a.then(|| a.address.clone()),
                ..says(&b, &witness, &a, 1)
            });
            let (began, mut is_asked) = (Instant::now(), false);
            while !is_asked && began.elapsed() < Duration::from_secs(for_s) {
                a.append(1, id(3, 1), &[], 3);
                above += 1;
                b.ask_vote(above, id(3, 1));
                pg_witness::reactor::Timer::after(quick().append_entries_period).await;
                is_asked = b.drain().iter().any(|said| vote_request(said).is_some());
            }
            assert_eq!(is_asked, elected, "hears the leader: {hears_a}");
        }
    });
}

/// A suspended leader (SIGSTOP) sends nothing, but its connections stay open.
#[test]
fn vote_is_granted_soon_after_the_leader_freezes() {
    run(async {
        let rig = Rig::new();
        let (_witness, a, b) = following(&rig, &addresses()).await;
        let voted = |message: &Message| matches!(message, Message::ResponseVote { .. });
        a.append(1, id(2, 1), &[], 2);
        a.answer().await;
        let heard = Instant::now();
        let mut above = 1;
        until("a vote", async || {
            above += 1;
            b.ask_vote(above, id(2, 1));
            b.drain().iter().any(voted)
        })
        .await;
        assert!(
            heard.elapsed() < Duration::from_secs(2),
            "{:?}",
            heard.elapsed()
        );
        assert!(a.is_linked());
    });
}

//! Scripted reproductions of defects that the randomized simulation has found. A bug in
//! `src/util/bugs.rs` undoes each fix.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::config::VotePolicy;
use pg_witness::failover::Reason;
use pg_witness::reactor::{Instant, TcpListener, within};
use pg_witness::transport::connection::Connection;
use pg_witness::transport::utility_client::ask_for_change;
use pysyncobj::address::Address;
use pysyncobj::message::{ApplyOutcome, Message};
use pysyncobj::utility::{MemberTarget, NodeState, PartnerStatus, UtilityRequest};
use pysyncobj::{Session, Snapshot};

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, id, noop, set};
use crate::members::joining::pair;
use crate::members::quorum::{leading, leading_with};
use crate::members::rig::{Rig, addresses, during, quick, run, until};
use crate::members::storage::{following, promised};

const SECOND: Duration = Duration::from_secs(1);

/// Sends a snapshot that ends with entry 9, as the leader of `term`.
fn send_snapshot(leader: &Fake, term: u64) {
    let snapshot = Snapshot {
        data: Vec::new(),
        last: noop(9, term),
        prev: noop(8, term),
        members: leader.members.borrow().clone(),
    };
    leader.snapshot(term, 9, &snapshot.encode());
}

/// Starts a scripted peer at each of `nodes`.
async fn listen(nodes: &[&Address], members: &[&Address]) -> Vec<Rc<Fake>> {
    let mut peers = Vec::new();
    for node in nodes {
        peers.push(Fake::listen(node, members).await);
    }
    peers
}

/// Sends the first entry of term 1 until the witness acknowledges it.
async fn replicate(leader: &Fake) {
    until("an acknowledgement", async || {
        leader.linked().await;
        leader.append(1, id(1, 0), &[noop(2, 1)], 2);
        promised(leader)
    })
    .await;
}

/// Sets the commit index and the log length in the peer's `status`.
fn report_commit(peer: &Fake, commit: u64) {
    let mut status = peer.status.borrow_mut();
    let status = status.as_mut().unwrap();
    (status.commit_idx, status.last_applied, status.log_len) = (commit, commit, commit);
}

/// H32: the Raft thread of PySyncObj 0.3.11 exits if it replies on a closed connection.
#[test]
fn membership_request_keeps_its_connection_after_the_timeout() {
    run(async {
        let [me, leader] = addresses();
        let listener = TcpListener::bind(leader.as_str().parse().unwrap()).unwrap();
        let request = UtilityRequest::Add(MemberTarget::Address(me));
        let silent_leader = async {
            let (stream, _) = listener.accept().await.unwrap();
            let session = Session::accept(&[], rand::random(), rand::random);
            let connection = Connection::new(stream, session);
            within(5 * SECOND, connection.serve(|_| std::future::ready(()))).await
        };
        let asked = ask_for_change(&leader, &[], request, SECOND);
        let ((), closed) = smol::future::zip(asked, silent_leader).await;
        assert!(closed.is_none(), "{closed:?}");
    });
}

/// S14: the leader waits for a reply, and repeats the snapshot only on a new connection.
#[test]
fn snapshot_that_met_a_full_disk_is_requested_again() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (witness, a, _b) = following(&rig, &here, false).await;
        rig.faults.fill(&rig.config(&here[0], &[]).data_dir);
        a.append(1, id(2, 1), &[noop(3, 1)], 2);
        witness.loses_its_vote(Reason::DiskUnusable).await;
        send_snapshot(&a, 1);
        // Keepalives rule out a connection timeout.
        let keep_alive = async || a.send(&Message::Keepalive);
        during(SECOND, keep_alive).await;

        rig.faults.heal();
        let healed = Instant::now();
        until("a closed connection", async || {
            if a.is_linked() {
                keep_alive().await;
            }
            !a.is_linked()
        })
        .await;
        assert!(healed.elapsed() < 3 * SECOND, "{:?}", healed.elapsed());
    });
}

/// S3: the address of `a` leads to `b`, which must not be rejected as a second leader of its term.
#[test]
fn leader_first_reached_at_another_members_address_is_followed() {
    run(async {
        let (rig, [a, b, w]) = (Rig::new(), addresses());
        let mut config = rig.voter(&w, &[&a, &b]);
        (config.timing.min_timeout, config.timing.max_timeout) = (60 * SECOND, 90 * SECOND);
        let [a, b] = pair(&[w, a, b]).await;
        let _witness = rig.start(config).await;
        replicate(&a).await;

        lived(&b, &b.address, 1, 2);
        a.status.replace(b.status.borrow().clone());
        a.hang_up();
        replicate(&b).await;
    });
}

/// S3: the connection may have reached another member, which would then get each append twice.
#[test]
fn dialled_peer_that_reports_no_connection_is_redialled_before_any_append() {
    run(async {
        let (rig, [a, b, w]) = (Rig::new(), addresses());
        let config = rig.voter(&w, &[&a, &b]);
        let [a, b] = pair(&[w.clone(), a, b]).await;
        a.status.borrow_mut().as_mut().unwrap().partners = vec![PartnerStatus {
            address: w,
            connected: false,
            next: None,
            matched: None,
        }];
        a.follow();
        b.follow();
        let _witness = rig.start(config).await;
        until("an append", async || a.plain.heard.get().is_some()).await;
        assert!(a.links.get() > 1, "an append on the first connection");
    });
}

/// S13, H24: a restarted node has lost its term, and would accept appends of the old one.
#[test]
fn deposed_leader_stops_sending_before_the_new_term_is_durable() {
    run(async {
        let rig = Rig::new();
        let (witness, [a, b]) = leading(&rig, &addresses()).await;
        let client = Fake::client(&witness.address).await;
        client.write(set("x", 60.0)).await;
        rig.faults.delay_syncs(5 * SECOND);
        let last = client.write(set("y", 60.0)).await;

        a.append(last.term.get() + 1, last, &[], last.index.get());
        let in_flight_until = Instant::now() + SECOND / 4;
        during(2 * SECOND, async || {
            let received = b.plain.heard.get().unwrap();
            assert!(received < in_flight_until, "an append of the old term");
        })
        .await;
    });
}

/// S2, S9: two leaders send conflicting snapshots while the disk delays the first.
#[test]
fn second_snapshot_is_compared_with_the_first() {
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = following(&rig, &addresses(), false).await;
        witness.has_heard_all().await;
        report_commit(&a, 9);
        report_commit(&b, 9);
        rig.faults.delay_syncs(SECOND / 2);
        send_snapshot(&a, 2);
        until("the first snapshot", async || {
            !witness.logged("installing a snapshot").is_empty()
        })
        .await;
        send_snapshot(&b, 3);
        until("the second snapshot", async || {
            !witness.logged("leads, term 3").is_empty()
        })
        .await;
        // openraft would panic on the second snapshot once it has installed the first.
        assert_eq!(witness.logged("installing a snapshot").len(), 1);
        witness.loses_its_vote(Reason::Diverged).await;
        assert!(!promised(&b));
    });
}

#[test]
fn witness_outside_the_group_follows_a_leader_that_joined_later() {
    run(async {
        let (rig, [w, a, b, c, d]) = (Rig::new(), addresses());
        let members = [&a, &b, &c];
        let peers = listen(&[&a, &b, &c, &d], &members).await;
        peers.iter().for_each(|peer| lived(peer, &a, 5, 7));
        let mut config = rig.config(&w, &members);
        config.placement.vote = VotePolicy::Auto;
        let _witness = rig.start(config).await;
        peers[0].answer().await;

        for peer in &peers {
            peer.members.replace(vec![a.clone(), b.clone(), d.clone()]);
            lived(peer, &d, 6, 10);
        }
        peers[3].answer().await;
    });
}

#[test]
fn leader_whose_vote_is_not_needed_leaves_time_for_another_election() {
    run(async {
        let (rig, [a, b, c, w]) = (Rig::new(), addresses());
        let peers = listen(&[&a, &b, &c], &[&a, &b, &c, &w]).await;
        peers.iter().for_each(|peer| peer.follow());
        let mut config = rig.voter(&w, &[&a, &b, &c]);
        config.placement.vote = VotePolicy::Auto;
        config.placement.vote_withdraws_after = SECOND;
        let witness = rig.start(config).await;
        let status = witness
            .shows("leadership", |it| it.state == NodeState::Leader)
            .await;
        let term = status.raft_term;
        peers.iter().for_each(|peer| lived(peer, &w, term.get(), 2));

        witness
            .shows("a step-down", |it| it.state != NodeState::Leader)
            .await;
        during(3 * quick().max_timeout, async || {
            assert_eq!(witness.status().await.unwrap().raft_term, term);
        })
        .await;
    });
}

/// S13: the peer followed another leader during the partition, and lost that term in a restart.
#[test]
fn isolated_leader_sends_no_append_to_a_peer_that_committed_more() {
    run(async {
        let rig = Rig::new();
        let (witness, [a, b]) = leading_with(&rig, &addresses(), |mut config| {
            config.timing.leader_fallback_timeout = 30 * SECOND;
            config
        })
        .await;
        witness.has_heard_all().await;
        a.hang_up();
        b.hang_up();
        during(2 * quick().max_timeout, async || {
            assert_eq!(witness.status().await.unwrap().state, NodeState::Leader);
        })
        .await;

        report_commit(&a, 9);
        a.plain.votes.set(false);
        a.plain.heard.set(None);
        a.dial(&witness.address).await;
        until("a step-down", async || {
            let state = witness.status().await.unwrap().state;
            assert!(a.plain.heard.get().is_none(), "an append of the old term");
            state != NodeState::Leader
        })
        .await;
    });
}

/// H3: the reply would name an index that the peer has already applied.
#[test]
fn leader_refuses_commands_of_a_peer_that_committed_beyond_its_log() {
    run(async {
        let rig = Rig::new();
        let (witness, [a, b]) = leading(&rig, &addresses()).await;
        b.write(set("x", 60.0)).await;
        report_commit(&a, 1_000_000);
        a.hang_up();
        a.dial(&witness.address).await;
        let connected = Instant::now();
        until("a refusal", async || {
            assert!(connected.elapsed() < SECOND, "commands are still accepted");
            matches!(a.apply(set("y", 60.0)).await, ApplyOutcome::Refused(_))
        })
        .await;
        b.write(set("z", 60.0)).await;
    });
}

/// S25: no pre-vote takes place, so only the peer's `status` reveals the leader.
#[test]
fn witness_that_reaches_no_quorum_shows_the_leader_that_a_peer_reports() {
    run(async {
        let (rig, [w, a, b, c, d]) = (Rig::new(), addresses());
        let peer = Fake::listen(&b, &[&w, &a, &b, &c, &d]).await;
        lived(&peer, &a, 1, 2);
        let witness = rig.start(rig.voter(&w, &[&a, &b, &c, &d])).await;
        peer.dial(&w).await;
        until("the leader", async || witness.raft().leader.is_some()).await;
    });
}

//! S13: if only the witness has the old log, the cluster was recreated, and the witness must not
//! replicate that log.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::config::ClusterConfig;
use pg_witness::reactor::Instant;
use pg_witness::util::limits;
use pysyncobj::address::Address;
use pysyncobj::message::Message;
use pysyncobj::utility::NodeState;

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, fresh_status, id, noop};
use crate::members::rig::{Rig, Running, addresses, during, run, until};

/// Stops a witness after it has committed up to entry 6 in `a`'s term 3. Returns its configuration
/// and its partners.
async fn remembering(
    w: &Address,
    a: &Address,
    b: &Address,
) -> (Rig, ClusterConfig, Rc<Fake>, Rc<Fake>) {
    let rig = Rig::new();
    let all = [w, a, b];
    let (fake_a, fake_b) = (Fake::listen(a, &all).await, Fake::listen(b, &all).await);
    let config = rig.voter(w, &[a, b]);
    let witness = rig.start(config.clone()).await;
    fake_a.dial(w).await;
    fake_b.dial(w).await;
    witness.has_heard_all().await;
    let log: Vec<_> = (2..=6).map(|i| noop(i, 3)).collect();
    until("success", async || {
        fake_a.append(3, id(1, 0), &log, 6);
        fake_a.answer().await.success
    })
    .await;
    witness
        .shows("what is committed", |s| s.commit_idx == 6)
        .await;
    witness.stop().await;
    (rig, config, fake_a, fake_b)
}

fn asks_for_votes(messages: &[Message]) -> bool {
    let asks = |m: &Message| matches!(m, Message::RequestVote { .. });
    messages.iter().any(asks)
}

/// Asserts for several election timeouts that the witness does not campaign, vote, lead or
/// acknowledge.
async fn keeps_to_itself(witness: &Running, a: &Fake, b: &Fake) {
    during(Duration::from_secs(4), async || {
        b.ask_vote(7, id(9, 6));
        a.append(1, id(1, 0), &[noop(2, 1)], 2);
        for message in a.drain().into_iter().chain(b.drain()) {
            // A reset only asks the leader to resend its log.
            let harmless = match &message {
                Message::Keepalive | Message::Unknown => true,
                Message::NextNodeIdx(reply) => reply.reset && !reply.success,
                _ => false,
            };
            assert!(harmless, "{message:?}");
        }
    })
    .await;
    let status = witness.shows("its own log", |s| s.commit_idx == 6).await;
    assert_eq!(status.state, NodeState::Follower);
}

#[test]
fn witness_stays_out_of_a_recreated_cluster() {
    run(async {
        let [w, a, b] = addresses();
        let (rig, config, fake_a, fake_b) = remembering(&w, &a, &b).await;
        // Both nodes were just recreated, and `b` has not found `a` yet.
        lived(&fake_a, &a, 1, 2);
        *fake_b.status.borrow_mut() = Some(fresh_status(&b));
        fake_a.drain();
        fake_b.drain();
        let witness = rig.start(config.clone()).await;
        fake_a.dial(&w).await;
        fake_b.dial(&w).await;
        // The witness is orphaned once both nodes have replied. Until then `a` may have the log,
        // and an up-to-date candidate gets a vote.
        until("the alarm", async || witness.logged("ORPHANED").len() == 1).await;
        keeps_to_itself(&witness, &fake_a, &fake_b).await;
        // Term 3 of the new cluster is unrelated to the witness's term 3.
        fake_a.append(3, id(1, 0), &[noop(2, 3)], 2);
        assert!(witness.logged("a member voted twice").is_empty());
        witness.stop().await;

        // The witness stays out even after the new cluster's log has outgrown its own.
        for fake in [&fake_a, &fake_b] {
            lived(fake, &a, 3, 40);
            fake.drain();
        }
        let witness = rig.start(config).await;
        fake_a.dial(&w).await;
        fake_b.dial(&w).await;
        keeps_to_itself(&witness, &fake_a, &fake_b).await;
    });
}

#[test]
fn witness_does_not_campaign_while_empty_nodes_connect() {
    run(async {
        let [w, a, b] = addresses();
        let (rig, config, fake_a, fake_b) = remembering(&w, &a, &b).await;
        for (fake, address) in [(&fake_a, &a), (&fake_b, &b)] {
            *fake.status.borrow_mut() = Some(fresh_status(address));
            fake.drain();
        }
        let witness = rig.start(config).await;
        fake_a.dial(&w).await;
        // Several elections would fit in here.
        during(Duration::from_secs(3), async || {
            assert!(!asks_for_votes(&fake_a.drain()));
        })
        .await;
        fake_b.dial(&w).await;
        keeps_to_itself(&witness, &fake_a, &fake_b).await;
    });
}

#[test]
fn witness_campaigns_if_only_one_node_is_empty() {
    // The witness campaigns immediately if the other node has the log, and after a delay if that
    // node is down.
    run(async {
        for other_is_there in [true, false] {
            let [w, a, b] = addresses();
            let (rig, config, fake_a, fake_b) = remembering(&w, &a, &b).await;
            *fake_a.status.borrow_mut() = Some(fresh_status(&a));
            lived(&fake_b, &a, 3, 6);
            fake_a.drain();
            fake_b.drain();
            let _witness = rig.start(config).await;
            fake_a.dial(&w).await;
            if other_is_there {
                fake_b.dial(&w).await;
            }
            until("an election", async || asks_for_votes(&fake_a.drain())).await;
        }
    });
}

#[test]
fn lagging_node_delays_no_campaign() {
    // `b` is down, and `a` has missed the last entries.
    run(async {
        let [w, a, b] = addresses();
        let (rig, config, fake_a, fake_b) = remembering(&w, &a, &b).await;
        *fake_b.status.borrow_mut() = None;
        lived(&fake_a, &a, 3, 4);
        if let Some(status) = fake_a.status.borrow_mut().as_mut() {
            status.leader = None;
            status.state = NodeState::Follower;
        }
        fake_a.drain();
        let _witness = rig.start(config).await;
        let began = Instant::now();
        fake_a.dial(&w).await;
        until("an election", async || asks_for_votes(&fake_a.drain())).await;
        assert!(began.elapsed() < limits::ORPHANED_GRACE_PERIOD / 2);
    });
}

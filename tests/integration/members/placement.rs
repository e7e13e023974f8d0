//! A witness that must not vote: it stores and acknowledges entries, but neither votes nor
//! campaigns.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pg_witness::config::{PlacementConfig, VotePolicy, ZonePolicy};
use pysyncobj::Value;
use pysyncobj::address::Address;
use pysyncobj::message::Message;
use pysyncobj::utility::NodeState;

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, id, noop, set_to};
use crate::members::quorum::leading_as;
use crate::members::rig::{Rig, addresses, during, run, until};

/// Returns the command that writes a Patroni member key with a zone tag.
fn member(name: &str, zone: &str) -> Arc<[u8]> {
    let json = format!(
        "{{\"conn_url\":\"postgres://10.0.0.1:5432/postgres\",\"state\":\"running\",\
         \"tags\":{{\"zone\":\"{zone}\"}}}}"
    );
    set_to(
        &format!("/service/main/members/{name}"),
        Value::str(&json),
        60.0,
    )
}

fn in_zone(zone: &str, zone_policy: ZonePolicy) -> PlacementConfig {
    PlacementConfig {
        zone: Some(zone.into()),
        zone_policy,
        ..PlacementConfig::default()
    }
}

/// Requests votes in increasing terms, and asserts that none is granted.
async fn refuses_its_vote(candidate: &Rc<Fake>, first_term: u64) {
    let mut term = first_term;
    during(Duration::from_secs(2), async || {
        candidate.ask_vote(term, id(1_000, term - 1));
        term += 1;
        let votes = |message: &Message| matches!(message, Message::ResponseVote { .. });
        assert!(!candidate.drain().iter().any(votes), "a vote");
    })
    .await;
}

/// Returns `true` if the messages contain a vote request.
fn starts_election(messages: &[Message]) -> bool {
    let asks = |message: &Message| matches!(message, Message::RequestVote { .. });
    messages.iter().any(asks)
}

#[test]
fn unneeded_witness_connects_read_only() {
    run(async {
        let rig = Rig::new();
        let [me, a, b, c] = addresses();
        let members = [&a, &b, &c];
        let mut fakes = Vec::new();
        for member in members {
            let fake = Fake::listen(member, &members).await;
            lived(&fake, &a, 5, 7);
            fakes.push(fake);
        }
        let mut config = rig.config(&me, &members);
        config.placement.vote = VotePolicy::Auto;
        let _witness = rig.start(config).await;
        // A read-only client proposes no NO_OP first, because no commit depends on its log.
        let answers = |message: &Message| Some(matches!(message, Message::NextNodeIdx(_)));
        assert!(fakes[0].next("a word of the reader", answers).await);
        assert_eq!(fakes[0].links.get(), 0, "it spoke as a member");
        let asked = |fake: &Rc<Fake>| !fake.added.borrow().is_empty();
        assert!(!fakes.iter().any(asked), "it asked to be added");
    });
}

#[test]
fn vote_never_only_acknowledges() {
    run(async {
        let rig = Rig::new();
        let [w, a, b]: [Address; 3] = addresses();
        let all = [&w, &a, &b];
        let (leader, other) = (Fake::listen(&a, &all).await, Fake::listen(&b, &all).await);
        let mut config = rig.voter(&w, &[&a, &b]);
        config.placement.vote = VotePolicy::Never;
        let witness = rig.start(config).await;
        leader.dial(&w).await;
        other.dial(&w).await;
        until("success", async || {
            leader.append(1, id(1, 0), &[noop(2, 1)], 2);
            leader.answer().await.success
        })
        .await;
        refuses_its_vote(&other, 5).await;
        // The leader is silent: many of its timeouts pass.
        during(Duration::from_secs(4), async || {
            assert!(!starts_election(&leader.drain()) && !starts_election(&other.drain()));
        })
        .await;
        assert_eq!(witness.logged("no Raft leader heard; starting"), [""; 0]);
        assert_eq!(
            witness
                .logged("configured never to vote, but is still a member")
                .len(),
            1
        );
        witness.stop().await;
    });
}

#[test]
fn zone_policy_enforce_ends_leadership_and_voting() {
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let placement = in_zone("a", ZonePolicy::Enforce);
        let (witness, [a, b]) = leading_as(&rig, &here, placement).await;
        let client = Fake::client(&witness.address).await;
        // A server in another zone has no effect.
        client.write(member("pg2", "b")).await;
        during(Duration::from_secs(2), async || {
            let status = witness.status().await.unwrap();
            assert_eq!(status.state, NodeState::Leader);
        })
        .await;
        client.write(member("pg1", "a")).await;
        witness
            .shows("that it does not lead", |s| s.state != NodeState::Leader)
            .await;
        let (a_heard, b_heard) = (a.drain(), b.drain());
        drop((a_heard, b_heard));
        during(Duration::from_secs(4), async || {
            for fake in [&a, &b] {
                if !fake.is_linked() {
                    fake.dial(&witness.address).await;
                }
                assert!(!starts_election(&fake.drain()), "it asks for votes");
            }
            let status = witness.status().await.unwrap();
            assert_eq!((status.state, status.leader), (NodeState::Follower, None));
        })
        .await;
        refuses_its_vote(&a, witness.status().await.unwrap().raft_term.get() + 10).await;
        assert_eq!(witness.logged("shares zone a with pg1").len(), 1);
        assert_eq!(witness.logged("no vote (shared-zone)").len(), 1);
        witness.stop().await;
    });
}

#[test]
fn zone_policy_warn_only_logs() {
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let placement = in_zone("a", ZonePolicy::Warn);
        let (witness, _followers) = leading_as(&rig, &here, placement).await;
        let client = Fake::client(&witness.address).await;
        client.write(member("pg1", "a")).await;
        until("the warning", async || {
            !witness.logged("shares zone a with pg1").is_empty()
        })
        .await;
        // Patroni rewrites the key in each cycle, but the warning appears only once.
        client.write(member("pg1", "a")).await;
        client.write(member("pg2", "b")).await;
        during(Duration::from_secs(2), async || {
            let status = witness.status().await.unwrap();
            assert_eq!(status.state, NodeState::Leader);
        })
        .await;
        assert_eq!(witness.logged("shares zone a").len(), 1);
        witness.stop().await;
    });
}

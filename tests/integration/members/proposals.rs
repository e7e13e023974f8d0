//! Client commands and key expiries on a leading witness that cannot append or commit yet.

use std::assert_matches;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pg_witness::config::{ClusterConfig, Timing};
use pg_witness::reactor::{self, Instant, Timer};
use pysyncobj::address::Address;
use pysyncobj::command;
use pysyncobj::ids::Entry;
use pysyncobj::message::{ApplyError, ApplyOutcome};
use pysyncobj::utility::{MemberTarget, StatusReply, UtilityRequest};

use crate::members::fake::{Fake, fresh_status, set};
use crate::members::forming::expires;
use crate::members::quorum::{leading, leading_with};
use crate::members::rig::{Rig, Running, addresses, quick, run, until};

/// Longer than openraft's leader lease, after which it refuses proposals.
const LEASE: Duration = Duration::from_secs(30);

/// Returns a witness that leads two followers, with a long `leader_fallback_timeout`.
async fn leading_for_long(rig: &Rig, addresses: &[Address; 3]) -> (Running, [Rc<Fake>; 2]) {
    let patient = |config| ClusterConfig {
        timing: Timing {
            leader_fallback_timeout: LEASE * 2,
            ..quick()
        },
        ..config
    };
    leading_with(rig, addresses, patient).await
}

/// Stops the followers from replying and voting. `shown` is their leader's status.
fn silence(followers: &[Rc<Fake>; 2], shown: &StatusReply) {
    for follower in followers {
        follower.plain.answers.set(false);
        follower.plain.votes.set(false);
        let mut status = fresh_status(&follower.address);
        // Report a complete log, so that the follower does not appear to have lost state.
        (status.commit_idx, status.log_len) = (shown.commit_idx, 1000);
        status.raft_term = shown.raft_term;
        *follower.status.borrow_mut() = Some(status);
    }
}

/// The followers answer and vote again.
async fn end_silence(followers: &[Rc<Fake>; 2], leader: &Address) {
    for follower in followers {
        follower.plain.answers.set(true);
        follower.plain.votes.set(true);
        if !follower.is_linked() {
            follower.dial(leader).await;
        }
    }
}

#[test]
fn an_expiry_that_the_engine_refused_is_proposed_again() {
    // S8
    run(async {
        let rig = Rig::new();
        let (witness, followers) = leading_for_long(&rig, &addresses()).await;
        let client = Fake::client(&witness.address).await;
        let ttl = LEASE + Duration::from_secs(2);
        client.write(set("leader", ttl.as_secs_f64())).await;
        let written = Instant::now();
        let shown = witness.status().await.unwrap();
        silence(&followers, &shown);
        // Wait until the first proposal of the expiry has been refused.
        pg_witness::reactor::Timer::at(written + ttl + Duration::from_secs(1)).await;
        let expired = || witness.raft().counters.keys_expired;
        assert_eq!(expired(), 0);
        end_silence(&followers, &witness.address).await;
        until("the expiry", async || expired() == 1).await;
        let term = witness.status().await.unwrap().raft_term;
        assert_eq!(term, shown.raft_term);
    });
}

/// Another leader may undo an uncommitted change.
#[test]
fn membership_change_succeeds_only_once_committed() {
    run(async {
        let rig = Rig::new();
        let [w, a, b, added] = addresses();
        let (witness, followers) = leading_for_long(&rig, &[w, a, b]).await;
        let client = Fake::client(&witness.address).await;
        client.write(set("x", 60.0)).await;
        silence(&followers, &witness.status().await.unwrap());
        let outcome = client.apply(command::membership(true, &added)).await;
        assert_matches!(outcome, ApplyOutcome::Appended(_), "{outcome:?}");

        let request = UtilityRequest::Add(MemberTarget::Address(added));
        let reply = witness.ask(request.clone()).await.unwrap();
        assert_eq!(reply.as_str(), Some(request.outcome(false).as_str()));
        end_silence(&followers, &witness.address).await;
        let reply = witness.ask(request.clone()).await.unwrap();
        assert_eq!(reply.as_str(), Some(request.outcome(true).as_str()));
    });
}

/// Silences both followers with entries in flight, and proposes a command, which is then queued.
async fn waiting(
    followers: &[Rc<Fake>; 2],
    client: &Rc<Fake>,
    command: &Arc<[u8]>,
) -> smol::Task<ApplyOutcome> {
    let last = client.write(set("leader", 0.6)).await.index.get();
    until("all answers", async || {
        followers.iter().all(|f| f.plain.commit.get() >= last)
    })
    .await;
    for follower in followers {
        follower.plain.answers.set(false);
    }
    let outcome = client.apply(set("x", 60.0)).await;
    assert_matches!(outcome, ApplyOutcome::Appended(_), "{outcome:?}");
    let (client, command) = (client.clone(), command.clone());
    let proposing = reactor::spawn(async move { client.apply(command).await });
    Timer::after(Duration::from_millis(100)).await;
    assert!(!proposing.is_finished());
    proposing
}

/// Proposals are queued while no follower can accept more entries. An expiry must not overtake the
/// refresh of its key (S8).
#[test]
fn queued_proposals_keep_their_order() {
    run(async {
        let rig = Rig::new();
        let (witness, followers) = leading(&rig, &addresses()).await;
        let client = Fake::client(&witness.address).await;
        let refresh = set("leader", 60.0);
        let refreshing = waiting(&followers, &client, &refresh).await;
        Timer::after(Duration::from_millis(700)).await;
        assert!(!refreshing.is_finished());

        // Without connected followers, the queue is flushed.
        followers.iter().for_each(|follower| follower.hang_up());
        let place =
            |is_it: &dyn Fn(&Entry) -> bool| client.plain.log.borrow().iter().position(is_it);
        until("the expiry", async || {
            place(&|entry| expires(entry, "leader")).is_some()
        })
        .await;
        let refreshed = place(&|entry| entry.command == refresh);
        assert!(refreshed.is_some() && refreshed < place(&|entry| expires(entry, "leader")));
    });
}

/// A queued proposal is in no log, so the client can safely retry it elsewhere.
#[test]
fn queued_proposals_are_refused_after_a_step_down() {
    run(async {
        let rig = Rig::new();
        let (witness, followers) = leading(&rig, &addresses()).await;
        let client = Fake::client(&witness.address).await;
        let proposing = waiting(&followers, &client, &set("y", 60.0)).await;
        let candidate = &followers[0];
        let last = candidate.plain.log.borrow().last().unwrap().id;
        candidate.ask_vote(witness.member.leading_term().unwrap().get() + 1, last);
        let outcome = proposing.await;
        let refused = ApplyOutcome::Refused(ApplyError::NotLeader);
        assert_eq!(outcome, refused);
    });
}

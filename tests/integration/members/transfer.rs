//! Leadership transfer on request, and a member that its group does not list.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use pg_witness::reactor::{self, Instant, Timer};
use pysyncobj::address::Address;
use pysyncobj::message::Message;
use pysyncobj::utility::{MemberTarget, NodeState, UtilityRequest};

use crate::members::fake::{Fake, set};
use crate::members::rig::{Rig, Running, addresses, during, leader_of, quick, run, until};

async fn group(rig: &Rig, addresses: &[Address]) -> Vec<Running> {
    let mut members = Vec::new();
    for me in addresses {
        let partners: Vec<&Address> = addresses.iter().filter(|it| *it != me).collect();
        members.push(rig.start(rig.config(me, &partners)).await);
    }
    for member in &members {
        member.gets_its_vote().await;
    }
    members
}

async fn succeeds(member: &Running, request: UtilityRequest) -> bool {
    let reply = member.ask(request).await.unwrap();
    reply.as_str().unwrap().starts_with("SUCCESS")
}

async fn transfers(from: &Running, to: &Running) -> bool {
    succeeds(from, UtilityRequest::Transfer(Some(to.address.clone()))).await
}

/// Proposes a write to `member` every 2 ms until `stop` is set.
async fn keep_writing(member: Address, stop: Rc<Cell<bool>>) {
    let client = Fake::client(&member).await;
    while !stop.get() {
        let (command, request_id) = (set("k", 60.0), None);
        client.send(&Message::ApplyCommand {
            command,
            request_id,
        });
        Timer::after(Duration::from_millis(2)).await;
    }
    client.hang_up();
}

#[test]
fn each_request_transfers_leadership_during_continuous_writes() {
    for size in [3, 5] {
        run(async move {
            let rig = Rig::new();
            let members = group(&rig, &addresses::<5>()[..size]).await;
            let all: Vec<&Running> = members.iter().collect();
            for round in 0..4 {
                let leader = leader_of(&all).await;
                let stop = Rc::new(Cell::new(false));
                let writer = reactor::spawn(keep_writing(leader.address.clone(), stop.clone()));
                let written = leader.raft().commit_index + 10;
                until("writes", async || leader.raft().commit_index > written).await;
                let mut others = all.iter().filter(|it| it.address != leader.address);
                let target = others.nth(round % (size - 1)).unwrap();
                assert!(transfers(leader, target).await, "{size}: round {round}");
                assert_eq!(target.status().await.unwrap().state, NodeState::Leader);
                stop.set(true);
                writer.await;
            }
        });
    }
}

#[test]
fn transfer_to_a_member_that_lags_fails_and_writes_resume() {
    run(async {
        let (rig, [a, b, c]) = (Rig::new(), addresses());
        let target = Fake::listen(&c, &[&a, &b, &c]).await;
        target.status.borrow_mut().as_mut().unwrap().version = "0.3.17".into();
        target.follow();
        let one = rig.start(rig.voter(&a, &[&b, &c])).await;
        let other = rig.start(rig.voter(&b, &[&a, &c])).await;
        let leader = leader_of(&[&one, &other]).await;
        target.dial(&leader.address).await;
        leader.has_heard_all().await;
        let client = Fake::client(&leader.address).await;
        let before = client.write(set("before", 60.0)).await;
        target.commits("the write", |it| it.id == before).await;
        target.plain.answers.set(false);
        client.write(set("unacknowledged", 60.0)).await;

        let began = Instant::now();
        let request = UtilityRequest::Transfer(Some(c.clone()));
        let (is_transferred, waited) = smol::future::zip(succeeds(leader, request), async {
            Timer::after(quick().min_timeout).await;
            assert_eq!(client.write(set("held", 60.0)).await.term, before.term);
            Instant::now().saturating_duration_since(began)
        })
        .await;
        assert!(!is_transferred);
        let timeout = quick().max_timeout;
        assert!((timeout..timeout * 2).contains(&waited), "{waited:?}");
    });
}

/// Removes the member with the highest address, which dials the others.
async fn without_last(members: &[Running]) -> (&Running, &Running) {
    // A member that has not yet seen itself in the leader's list would ask to be added again.
    during(Duration::from_secs(3), async || {}).await;
    let all: Vec<&Running> = members.iter().collect();
    let last = *all.iter().max_by_key(|it| &it.address).unwrap();
    let first = *all.iter().min_by_key(|it| &it.address).unwrap();
    until("another leader", async || {
        let leader = leader_of(&all).await;
        leader.address == first.address || transfers(leader, first).await
    })
    .await;
    let removal = UtilityRequest::Remove(MemberTarget::Address(last.address.clone()));
    until("the removal", async || {
        succeeds(first, removal.clone()).await
    })
    .await;
    (first, last)
}

#[test]
fn removed_member_shows_its_peers_as_disconnected_and_logs_that_once() {
    run(async {
        let rig = Rig::new();
        let members = group(&rig, &addresses::<3>()).await;
        let (_, removed) = without_last(&members).await;
        let rejections = || removed.logged("rejects the connection").len();
        until("both rejections", async || rejections() == 2).await;
        let connects = removed.logged("connected").len();
        during(Duration::from_secs(12), async || {
            let status = removed.status().await.unwrap();
            assert!(!status.has_quorum && status.partners.iter().all(|it| !it.connected));
            let shown = removed.raft().members;
            assert!(shown.iter().all(|it| it.this || !it.connected));
        })
        .await;
        assert_eq!(removed.logged("connected").len(), connects);
        assert_eq!(rejections(), 2);
    });
}

#[test]
fn member_that_connected_before_it_was_added_can_become_leader() {
    run(async {
        let rig = Rig::new();
        let members = group(&rig, &addresses::<3>()).await;
        let (leader, added) = without_last(&members).await;
        let rejections = || added.logged("rejects the connection").len();
        until("both rejections", async || rejections() == 2).await;
        // The next connections are open, and wait for the entry that adds the member.
        during(Duration::from_secs(1), async || {}).await;
        let addition = UtilityRequest::Add(MemberTarget::Address(added.address.clone()));
        assert!(succeeds(leader, addition).await);
        added.gets_its_vote().await;
        until("the transfer", async || transfers(leader, added).await).await;
        let connected =
            |it: &pysyncobj::utility::StatusReply| it.partners.iter().all(|it| it.connected);
        added.shows("both connections", connected).await;
    });
}

//! S25 (harmless remedies): `adopt` is offered only where it helps, and the step that is offered in
//! its place leads to a vote.

use std::time::Duration;

use pg_witness::config::{Bootstrap, ClusterConfig};
use pg_witness::driver::offline;
use pg_witness::failover::Remedy;
use pysyncobj::address::Address;

use crate::members::rig::{Rig, Running, addresses, during, run, until};

async fn remedy(member: &Running) -> Remedy {
    member.member.refresh_peers(1).await;
    member.raft().remedy.unwrap()
}

async fn offers(member: &Running, command: &str) -> bool {
    let action = remedy(member).await.action;
    action.is_some_and(|action| action.name == command)
}

/// Asserts that no command is offered for 20 s, and returns the advice at the end.
async fn advice_without_command(member: &Running) -> String {
    during(Duration::from_secs(20), async || {
        assert_eq!(remedy(member).await.action, None);
    })
    .await;
    remedy(member).await.advice
}

async fn await_leader(member: &Running) {
    member.shows("a leader", |it| it.leader.is_some()).await;
}

#[test]
fn new_cluster_is_told_to_start_its_second_server() {
    run(async {
        let rig = Rig::new();
        let [a, b, w]: [Address; 3] = addresses();
        let _first = rig.start(rig.config(&a, &[&b, &w])).await;
        let witness = rig.start(rig.config(&w, &[&a, &b])).await;
        let advice = advice_without_command(&witness).await;
        assert!(
            advice.contains(&format!("Start the member at {b}")),
            "{advice}"
        );
        let _second = rig.start(rig.config(&b, &[&a, &w])).await;
        witness.gets_its_vote().await;
    });
}

#[test]
fn cluster_that_is_not_new_is_offered_adopt_even_if_no_member_has_data() {
    run(async {
        let rig = Rig::new();
        let [a, b, w]: [Address; 3] = addresses();
        let _first = rig.start(rig.config(&a, &[&b, &w])).await;
        let joins = ClusterConfig {
            bootstrap: Bootstrap::Join,
            ..rig.config(&w, &[&a, &b])
        };
        let witness = rig.start(joins).await;
        until("adopt", async || offers(&witness, "adopt").await).await;
    });
}

/// Runs a group of `a`, `b` and `old`, and stops all but `a`. Returns `a`, and a witness that has
/// started at `new` and names both ways out.
async fn replace_during_an_outage(rig: &Rig, [a, b, old, new]: &[Address; 4]) -> [Running; 2] {
    let survivor = rig.start(rig.voter(a, &[b, old])).await;
    let second = rig.start(rig.voter(b, &[a, old])).await;
    let former = rig.start(rig.voter(old, &[a, b])).await;
    survivor.shows("a commit", |it| it.commit_idx > 1).await;
    second.stop().await;
    former.stop().await;
    survivor.shows("no leader", |it| it.leader.is_none()).await;
    let witness = rig.start(rig.config(new, &[a, b])).await;
    let advice = advice_without_command(&witness).await;
    assert!(
        advice.contains(&format!("Start the member at {b}")),
        "{advice}"
    );
    assert!(
        advice.contains(&format!("set self_addr to {old}")),
        "{advice}"
    );
    [survivor, witness]
}

#[test]
fn replacement_under_a_new_address_joins_once_the_second_server_is_back() {
    run(async {
        let (rig, all) = (Rig::new(), addresses());
        let [_survivor, witness] = replace_during_an_outage(&rig, &all).await;
        let [a, b, old, _] = &all;
        let _second = rig.start(rig.voter(b, &[a, old])).await;
        until("raft remove", async || {
            offers(&witness, "raft remove").await
        })
        .await;
        let action = remedy(&witness).await.action.unwrap();
        assert_eq!(action.arguments[1], old.as_str());
    });
}

#[test]
fn replacement_that_takes_the_old_address_is_offered_adopt_which_restores_the_quorum() {
    run(async {
        let (rig, all) = (Rig::new(), addresses());
        let [survivor, witness] = replace_during_an_outage(&rig, &all).await;
        let [a, b, old, new] = &all;
        witness.stop().await;
        let moved = ClusterConfig {
            data_dir: rig.config(new, &[]).data_dir,
            ..rig.config(old, &[a, b])
        };
        let witness = rig.start(moved.clone()).await;
        until("adopt", async || offers(&witness, "adopt").await).await;
        witness.stop().await;
        offline::adopt(&moved, &rig.worker).await.unwrap();
        let _witness = rig.start(moved).await;
        await_leader(&survivor).await;
    });
}

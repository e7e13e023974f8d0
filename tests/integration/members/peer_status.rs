//! When a member requests the status of its peers, and what it concludes from their replies.

use std::time::Duration;

use pg_witness::driver::Driver;
use pg_witness::reactor::{self, Timer};
use pg_witness::util::limits;
use pysyncobj::utility::StatusReply;

use crate::members::fake::fresh_status;
use crate::members::quorum::leading;
use crate::members::rig::{Rig, addresses, run, until};
use crate::members::words::{concerns, condition};

#[test]
fn concurrent_refreshes_await_the_pending_status() {
    run(async {
        let rig = Rig::new();
        let (witness, [lost, _other]) = leading(&rig, &addresses()).await;
        until("a status of each", async || {
            let known = condition(&witness).raft.members;
            known.iter().all(|member| member.version.is_some())
        })
        .await;
        // Its machine has lost its power, which closes no connection.
        *lost.status.borrow_mut() = None;
        Timer::after(limits::STATUS_FRESH * 2).await;
        let look = async || {
            witness.member.refresh_peers(1).await;
            condition(&witness).raft.reachable
        };
        assert_eq!(smol::future::zip(look(), look()).await, (2, 2));
    });
}

#[test]
fn silent_peers_of_several_clusters_cost_one_timeout() {
    run(async {
        let rig = Rig::new();
        let mut clusters = Vec::new();
        for _ in 0..limits::REFRESHED_CLUSTERS_MAX {
            clusters.push(leading(&rig, &addresses()).await);
        }
        let members = Vec::from_iter(clusters.iter().map(|(it, _)| it.member.clone()));
        let all_reach = |count| {
            let mut witnesses = clusters.iter().map(|(it, _)| it);
            witnesses.all(|it| condition(it).raft.reachable == count)
        };
        Driver::refresh_clusters(&members).await;
        for (_, [lost, _]) in &clusters {
            *lost.status.borrow_mut() = None;
        }
        Timer::after(limits::STATUS_FRESH * 2).await;
        assert!(all_reach(3));
        let refresh = Driver::refresh_clusters(&members);
        let ended = reactor::within(limits::REFRESH_TIME_MAX * 3 / 2, refresh).await;
        assert!(ended.is_some() && all_reach(2));
    });
}

#[test]
fn peer_is_slow_while_its_replies_are_late() {
    run(async {
        let rig = Rig::new();
        let (witness, [a, _b]) = leading(&rig, &addresses()).await;
        // Columns: the delay of a reply, and whether the peer is then connected and slow.
        for (delay_ms, expected) in [
            (2_100, (false, true)),
            (60_000, (false, false)),
            (0, (true, false)),
        ] {
            a.status_delay.set(Duration::from_millis(delay_ms));
            until("the peer's state", async || {
                witness.member.refresh_peers(1).await;
                let members = condition(&witness).raft.members;
                let peer = members.iter().find(|it| it.address == a.address.as_str());
                peer.map(|it| (it.connected, it.is_slow)) == Some(expected)
            })
            .await;
        }
        witness.stop().await;
    });
}

#[test]
fn disk_fault_that_a_peer_reports_is_in_the_assessment() {
    run(async {
        let rig = Rig::new();
        let (witness, [a, _b]) = leading(&rig, &addresses()).await;
        *a.status.borrow_mut() = Some(StatusReply {
            disk_fault: Some("hangs".into()),
            log_len: 9,
            last_applied: 9,
            ..fresh_status(&a.address)
        });
        until("the note", async || {
            witness.member.refresh_peers(1).await;
            concerns(&witness).contains(&"member-disk")
        })
        .await;
        assert!(!condition(&witness).raft.survives_one_more_loss);
        witness.stop().await;
    });
}

#[test]
fn non_voter_adds_no_redundancy() {
    run(async {
        let rig = Rig::new();
        let (witness, [a, _b]) = leading(&rig, &addresses()).await;
        let says = |has_vote| {
            *a.status.borrow_mut() = Some(StatusReply {
                has_vote,
                log_len: 9,
                last_applied: 9,
                ..fresh_status(&a.address)
            });
        };
        let one_may_fail = || condition(&witness).raft.survives_one_more_loss;
        assert!(one_may_fail());
        says(false);
        until("a vote less", async || {
            witness.member.refresh_peers(1).await;
            !one_may_fail()
        })
        .await;
        says(true);
        // An up-to-date peer is queried again only on demand, for any number of clusters.
        Timer::after(limits::STATUS_FRESH * 2).await;
        assert!(!one_may_fail());
        witness.member.refresh_peers(usize::MAX).await;
        assert!(one_may_fail());
    });
}

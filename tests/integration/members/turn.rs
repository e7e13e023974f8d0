//! S20: one witness of a cluster is updated at a time.

use std::time::Duration;

use pg_witness::driver::Driver;
use pg_witness::reactor::Timer;

use crate::members::rig::{Rig, Running, addresses, leader_of, run};

const TURN: Duration = Duration::from_secs(60);
const LIMIT: Duration = Duration::from_secs(5);

#[test]
fn update_lock_is_exclusive_renewable_and_expires() {
    run(async {
        let (rig, addresses) = (Rig::new(), addresses::<3>());
        let [a, b, c] = &addresses;
        let one = rig.start(rig.voter(a, &[b, c])).await;
        let other = rig.start(rig.voter(b, &[a, c])).await;
        let third = rig.start(rig.voter(c, &[a, b])).await;
        leader_of(&[&one, &other, &third]).await;
        let takes = async |member: &Running| member.member.acquire_update_lock(TURN, LIMIT).await;
        assert!(takes(&one).await);
        assert!(!takes(&other).await);
        Timer::after(TURN * 2 / 3).await;
        assert!(takes(&one).await, "it may begin only now");
        Timer::after(TURN * 2 / 3).await;
        assert!(!takes(&other).await);
        Timer::after(TURN).await;
        assert!(takes(&other).await);
        assert!(!takes(&one).await);
    });
}

#[test]
fn update_locks_of_several_clusters_do_not_deadlock() {
    run(async {
        let (rig, addresses) = (Rig::new(), addresses::<6>());
        let mut clusters = Vec::new();
        for [one, other, third] in addresses.as_chunks::<3>().0 {
            let cluster = [
                rig.start(rig.voter(one, &[other, third])).await,
                rig.start(rig.voter(other, &[one, third])).await,
                rig.start(rig.voter(third, &[one, other])).await,
            ];
            leader_of(&cluster.each_ref()).await;
            clusters.push(cluster);
        }
        // The two witnesses list the clusters in opposite order.
        let member = |cluster: usize, board: usize| clusters[cluster][board].member.clone();
        let (one, other) = ([member(0, 0), member(1, 0)], [member(1, 1), member(0, 1)]);
        let (one, other) = smol::future::zip(
            Driver::acquire_update_locks(&one, TURN, LIMIT),
            Driver::acquire_update_locks(&other, TURN, LIMIT),
        )
        .await;
        assert!(one.is_ok() != other.is_ok(), "{one:?} {other:?}");
    });
}

//! S28 (forced recovery): a member between the group that `recover` created and the one that it replaced.

use std::time::Duration;

use pysyncobj::utility::{PG_WITNESS, StatusReply};

use crate::members::amnesia::{history, lived};
use crate::members::fake::{Fake, fresh_status, id};
use crate::members::rig::{Rig, addresses, during, run, until};

/// A log index in the generation of a first recovery.
const RECOVERED_INDEX: u64 = 100_000_000_000_100;

#[test]
fn empty_member_does_not_copy_the_log_of_a_replaced_leader() {
    run(async {
        let rig = Rig::new();
        let [w, a, b] = addresses();
        let old = Fake::listen(&a, &[&w, &a, &b]).await;
        lived(&old, &a, 5, 6);
        let recovered = Fake::listen(&b, &[&b]).await;
        recovered.status.replace(Some(StatusReply {
            version: PG_WITNESS.into(),
            commit_idx: RECOVERED_INDEX,
            log_len: RECOVERED_INDEX,
            ..fresh_status(&b)
        }));

        let witness = rig.start(rig.config(&w, &[&a, &b])).await;
        let replicate = async || {
            if !old.is_linked() {
                old.dial(&w).await;
            }
            old.append(5, id(1, 0), &history(), 6);
        };
        // The first copy precedes the first status of the recovered member, and is archived.
        until("an archived log", async || {
            replicate().await;
            witness.stale_pasts() > 0
        })
        .await;
        during(Duration::from_secs(20), async || {
            replicate().await;
            assert_eq!((witness.raft().last_index, witness.stale_pasts()), (1, 1));
        })
        .await;
    });
}

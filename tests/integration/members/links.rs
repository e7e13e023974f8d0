//! State that persists across a member's reconnections.

use std::time::Duration;

use pg_witness::util::limits::{ENGINE_CALLS_MAX, REPLIES_WAITING_MAX};
use pysyncobj::command;

use crate::members::fake::{id, noop};
use crate::members::rig::{Rig, addresses, run, until};
use crate::members::storage::following;

#[test]
fn the_status_counts_how_often_a_member_was_connected() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (witness, a, _b) = following(&rig, &here, false).await;
        let made = || {
            let shown = witness.member.assess(&[], Duration::ZERO).raft.members;
            Vec::from_iter(shown.iter().map(|member| member.links_made))
        };
        assert_eq!(made(), [None, Some(1), Some(1)]);
        a.hang_up();
        a.dial(&here[0]).await;
        until("a second link", async || made() == [None, Some(2), Some(1)]).await;
    });
}

/// S10
#[test]
fn engine_calls_stay_capped_across_reconnects() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (witness, a, _b) = following(&rig, &here, false).await;
        let unanswered = || {
            let held = witness.member.held_for_tests();
            let calls = held.iter().find(|(what, ..)| what.starts_with("calls"));
            calls.unwrap().1
        };
        rig.faults.delay_syncs(Duration::from_secs(4));
        a.append(1, id(2, 1), &[noop(3, 1)], 2);
        for _ in 0..4 {
            // openraft delays a reply only for the entries that its append covers.
            for _ in 0..REPLIES_WAITING_MAX - 2 {
                a.append(1, id(2, 1), &[noop(3, 1)], 2);
            }
            // The reply to this command shows that all appends were read.
            a.apply(command::noop()).await;
            a.hang_up();
            a.dial(&here[0]).await;
        }
        assert_eq!(unanswered(), ENGINE_CALLS_MAX);

        until("the disk", async || unanswered() == 0).await;
        a.drain();
        a.append(1, id(2, 1), &[noop(3, 1)], 2);
        assert_eq!(a.answer().await.next, 4);
    });
}

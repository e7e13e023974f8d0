//! S9: no message can raise the term so far that elections become impossible.

use std::time::Duration;

use pg_witness::util::limits::TERM_JUMP_MAX;
use pysyncobj::message::Message;

use crate::members::fake::{Fake, fresh_status, id, noop, term};
use crate::members::hostile::linked;
use crate::members::rig::{Rig, addresses, run, until};

async fn await_vote(node: &Fake, of: u64) {
    until("a vote", async || {
        node.ask_vote(of, id(9, 5));
        pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
        node.drain().iter().any(is_vote)
    })
    .await;
}

fn is_vote(message: &Message) -> bool {
    matches!(message, Message::ResponseVote { .. })
}

#[test]
fn excessive_term_jump_is_refused() {
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = linked(&rig, &addresses()).await;
        for far in [1 << 62, TERM_JUMP_MAX * 2] {
            if !a.is_linked() {
                a.dial(&witness.address).await;
            }
            a.ask_vote(far, id(9, 1));
            until("the link to end", async || !a.is_linked()).await;
        }
        assert!(witness.status().await.unwrap().raft_term < term(TERM_JUMP_MAX));
        await_vote(&b, TERM_JUMP_MAX).await;
    });
}

#[test]
fn a_group_whose_terms_are_far_ahead_is_followed() {
    // S18: the data nodes accept any term, so a faulty peer may have raised theirs.
    run(async {
        let rig = Rig::new();
        let (witness, a, b) = linked(&rig, &addresses()).await;
        let far = 1 << 62;
        for node in [&a, &b] {
            let mut status = fresh_status(&node.address);
            status.raft_term = term(far);
            (status.commit_idx, status.log_len) = (9, 9);
            *node.status.borrow_mut() = Some(status);
            node.hang_up();
            node.dial(&witness.address).await;
        }
        let mut of = far;
        until("a vote", async || {
            of += 1;
            for node in [&a, &b] {
                if !node.is_linked() {
                    node.dial(&witness.address).await;
                }
            }
            a.ask_vote(of, id(9, 1));
            pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
            a.drain().iter().any(is_vote)
        })
        .await;
    });
}

#[test]
fn misidentified_leader_causes_no_second_vote() {
    // S1, S3: `a`'s address reached `b`, which may have received the vote of term 5 under that
    // name. The real `a` must therefore get no vote in that term.
    run(async {
        let rig = Rig::new();
        // The witness dials.
        let [a, b, me] = addresses();
        let a = Fake::listen(&a, &[&a, &b, &me]).await;
        let b = Fake::listen(&b, &[&a.address, &b, &me]).await;
        let mut config = rig.voter(&me, &[&a.address, &b.address]);
        // Prevent the witness from campaigning.
        config.timing.min_timeout *= 20;
        config.timing.max_timeout *= 20;
        let witness = rig.start(config).await;
        a.linked().await;
        b.linked().await;
        until("success", async || {
            a.append(5, id(1, 0), &[noop(2, 5)], 2);
            a.answer().await.success
        })
        .await;
        *a.status.borrow_mut() = Some(fresh_status(&b.address));
        a.hang_up();
        until("the mistake to be seen", async || {
            !witness
                .logged("is not the member that was expected")
                .is_empty()
        })
        .await;
        // The witness closes the connection that reached `b`.
        until("the link to end", async || !a.is_linked()).await;
        *a.status.borrow_mut() = Some(fresh_status(&a.address));
        a.linked().await;
        for _ in 0..20 {
            a.ask_vote(5, id(9, 5));
            pg_witness::reactor::Timer::after(Duration::from_millis(20)).await;
            assert!(!a.drain().iter().any(is_vote));
        }
        await_vote(&a, 6).await;
    });
}

//! S17, H16: a group that does not list the witness has removed it, or has lost its `add`.

use std::rc::Rc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::command;
use pysyncobj::ids::Entry;

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, id, noop};
use crate::members::joining::pair;
use crate::members::rig::{Rig, Running, addresses, during, run, until};

/// A witness that has followed `a` for a while, up to entry 3. Then the group does not list it, and
/// has committed `next`.
async fn unlisted(rig: &Rig, here: &[Address; 3], next: Entry) -> (Running, [Rc<Fake>; 2]) {
    let ([w, a, b], fakes) = (here, pair(here).await);
    let witness = rig.start(rig.voter(w, &[a, b])).await;
    fakes.iter().for_each(|fake| lived(fake, a, 17, 3));
    fakes[0].dial(w).await;
    during(Duration::from_secs(3), async || {
        fakes[0].append(17, id(1, 0), &[noop(2, 17), noop(3, 17)], 3);
    })
    .await;
    assert!(fakes[0].answer().await.next > 3 && fakes[0].looked_at.get() > 0);
    for fake in &fakes {
        fake.members.borrow_mut().retain(|member| member != w);
        lived(fake, a, 17, 4);
        fake.last_entry.replace(Some(next.clone()));
        fake.hang_up();
    }
    (witness, fakes)
}

#[test]
fn removed_witness_rejoins_only_after_a_restart() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let [w, a, b] = &here;
        let command = command::membership(false, w);
        let removal = Entry {
            command,
            ..noop(4, 17)
        };
        let (witness, fakes) = unlisted(&rig, &here, removal).await;
        during(Duration::from_secs(30), async || {
            assert!(fakes.iter().all(|fake| fake.added.borrow().is_empty()));
        })
        .await;
        assert_eq!(witness.logged("has removed this witness").len(), 1);
        until("to say so", async || {
            let why = witness.member.unready();
            why.is_some_and(|why| why.starts_with("no vote (no-member)"))
        })
        .await;
        witness.stop().await;

        // The removal is remembered only in memory, so a restarted witness asks to be added.
        let _again = rig.start(rig.voter(w, &[a, b])).await;
        until("a request", async || fakes[0].added.borrow().contains(w)).await;
    });
}

#[test]
fn lost_committed_addition_is_requested_again() {
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let (_witness, fakes) = unlisted(&rig, &here, noop(4, 17)).await;
        until("a request", async || {
            fakes[0].added.borrow().contains(&here[0])
        })
        .await;
    });
}

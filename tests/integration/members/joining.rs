//! S7, S17: a peer's identity is verified, only a provably new cluster is bootstrapped, and joining
//! does not endanger the quorum.

use std::rc::Rc;
use std::time::Duration;

use pg_witness::config::{Bootstrap, ClusterConfig};
use pg_witness::failover::Reason;
use pysyncobj::address::Address;
use pysyncobj::command;
use pysyncobj::ids::Entry;
use pysyncobj::message::{ApplyOutcome, Message};
use pysyncobj::utility::NodeState;

use crate::members::amnesia::lived;
use crate::members::fake::{Fake, fresh_status, id, noop, set, term};
use crate::members::rig::{Rig, Running, addresses, during, leader_of, run, until};

pub async fn pair(here: &[Address; 3]) -> [Rc<Fake>; 2] {
    let [w, a, b] = here;
    let all = [w, a, b];
    [Fake::listen(a, &all).await, Fake::listen(b, &all).await]
}

/// Requests a vote in each term starting at `from`, and returns the term of the first vote.
async fn first_vote(fake: &Fake, from: u64, last: (u64, u64)) -> u64 {
    let mut t = from;
    let mut given = None;
    until("a vote", async || {
        fake.ask_vote(t, id(last.0, last.1));
        pg_witness::reactor::Timer::after(Duration::from_millis(200)).await;
        given = fake.drain().into_iter().find_map(|m| match m {
            Message::ResponseVote { term } => Some(term.get()),
            _ => None,
        });
        t += 1;
        given.is_some()
    })
    .await;
    given.unwrap()
}

async fn no_vote(fake: &Fake, from: u64, last: (u64, u64), time: Duration) {
    let mut t = from;
    during(time, async || {
        fake.ask_vote(t, id(last.0, last.1));
        t += 1;
        pg_witness::reactor::Timer::after(Duration::from_millis(50)).await;
        let voted = |m: &Message| matches!(m, Message::ResponseVote { .. });
        assert!(!fake.drain().iter().any(voted));
    })
    .await;
}

#[test]
fn status_from_the_wrong_member_is_ignored() {
    // S7: `b`'s address temporarily reaches `a`, and `b` may have entries that `a` lacks.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let [a, b] = pair(&here).await;
        *b.status.borrow_mut() = Some(fresh_status(&a.address));
        let witness = rig.start(rig.config(&here[0], &[&here[1], &here[2]])).await;
        until("a line", async || {
            let said = format!("{} is answered by {}", b.address, a.address);
            witness.logged(&said).len() == 1
        })
        .await;
        a.dial(&here[0]).await;
        no_vote(&a, 3, (1, 0), Duration::from_secs(3)).await;
        assert_eq!(witness.member.reason(), Some(Reason::Recovering));

        *b.status.borrow_mut() = Some(fresh_status(&b.address));
        first_vote(&a, 500, (1, 0)).await;
        assert_eq!(witness.logged("is answered by").len(), 1);
    });
}

#[test]
fn status_from_another_cluster_archives_no_log() {
    // S13: at `a`'s address a node of another, younger cluster answers.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let [a, b] = pair(&here).await;
        let config = rig.voter(&here[0], &[&here[1], &here[2]]);
        let witness = rig.start(config.clone()).await;
        b.dial(&here[0]).await;
        until("success", async || {
            b.append(17, id(1, 0), &[noop(2, 17), noop(3, 17)], 3);
            b.answer().await.success
        })
        .await;
        witness.stop().await;

        let other: Address = "127.0.0.1:1".parse().unwrap();
        lived(&a, &a.address, 1, 40);
        a.status.borrow_mut().as_mut().unwrap().this = Some(other);
        let witness = rig.start(config).await;
        until("a line", async || {
            !witness.logged("is answered by 127.0.0.1:1").is_empty()
        })
        .await;
        // The foreign node also sends appends under that address.
        a.dial(&here[0]).await;
        during(Duration::from_secs(5), async || {
            a.append(1, id(40, 1), &[], 40);
            assert_eq!(witness.stale_pasts(), 0);
        })
        .await;
        assert_eq!(witness.status().await.unwrap().log_len, 3);
    });
}

#[test]
fn one_node_and_the_witness_bootstrap_a_cluster() {
    // S7 b: `b` has never run, but its host is up. The witness must not vote in the reported term.
    run(async {
        let rig = Rig::new();
        let [w, a, b] = addresses();
        let fake = Fake::listen(&a, &[&w, &a, &b]).await;
        let mut status = fresh_status(&a);
        status.raft_term = term(5);
        *fake.status.borrow_mut() = Some(status);
        let config = ClusterConfig {
            bootstrap: Bootstrap::New,
            ..rig.config(&w, &[&a, &b])
        };
        let witness = rig.start(config.clone()).await;
        witness.gets_its_vote().await;
        let said = format!("founded with {a}; {b} refused connections");
        assert_eq!(witness.logged(&said).len(), 1);
        // The engine restarts in that term.
        let raft = witness.raft();
        assert_eq!((raft.counters.rebuilds, raft.term), (1, 5));
        fake.dial(&w).await;
        assert_eq!(first_vote(&fake, 5, (1, 0)).await, 6);
        witness.stop().await;

        let witness = rig.start(config).await;
        // It needs no second proof.
        assert_eq!(witness.member.reason(), None);
        fake.dial(&w).await;
        assert_eq!(first_vote(&fake, 6, (1, 0)).await, 7);
    });
}

#[test]
fn bootstrap_join_waits_for_all_members() {
    run(async {
        let rig = Rig::new();
        let [w, a, b] = addresses();
        let fake = Fake::listen(&a, &[&w, &a, &b]).await;
        let config = ClusterConfig {
            bootstrap: Bootstrap::Join,
            ..rig.config(&w, &[&a, &b])
        };
        let witness = rig.start(config).await;
        fake.dial(&w).await;
        no_vote(&fake, 1, (1, 0), Duration::from_secs(3)).await;
        let _second = Fake::listen(&b, &[&w, &a, &b]).await;
        first_vote(&fake, 500, (1, 0)).await;
        assert_eq!(witness.logged("every member is new").len(), 1);
    });
}

#[test]
fn bootstrap_new_gives_no_vote_in_an_existing_cluster() {
    // S7: the witness's disk was replaced, and the configuration still has `bootstrap: new`. `b`
    // lacks entries that `a` committed with the old witness.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let [a, b] = pair(&here).await;
        lived(&a, &a.address, 5, 600);
        lived(&b, &a.address, 5, 600);
        let config = ClusterConfig {
            bootstrap: Bootstrap::New,
            ..rig.config(&here[0], &[&here[1], &here[2]])
        };
        let witness = rig.start(config).await;
        b.dial(&here[0]).await;
        no_vote(&b, 6, (590, 5), Duration::from_secs(3)).await;
        assert!(!witness.status().await.unwrap().has_vote);
    });
}

#[test]
fn witness_does_not_join_while_a_member_is_down() {
    // S17: the group of `a` and `b` has a third member that is down. After an addition, only two of
    // four members could vote.
    run(async {
        let rig = Rig::new();
        let [expected, w, a, b] = addresses();
        let all = [&expected, &a, &b];
        let (fake_a, fake_b) = (Fake::listen(&a, &all).await, Fake::listen(&b, &all).await);
        lived(&fake_a, &a, 5, 6);
        lived(&fake_b, &a, 5, 6);
        let witness = rig.start(rig.config(&w, &[&a, &b])).await;
        until("a line", async || !witness.logged("not asking").is_empty()).await;
        let lines = witness.logged("not asking to be added");
        let remove = format!("raft remove {a} {expected}");
        assert!(lines[0].contains("set self_addr to it"), "{lines:?}");
        assert!(lines[0].contains(&remove), "{lines:?}");
        assert_eq!(witness.member.reason(), Some(Reason::NoMember));
        assert!(witness.member.unready().unwrap().contains(&remove));
        assert!(witness.member.main_obstacle().unwrap().contains(&remove));
        during(Duration::from_secs(3), async || {
            assert!(fake_a.added.borrow().is_empty() && fake_b.added.borrow().is_empty());
        })
        .await;
        assert_eq!(witness.logged("not asking").len(), 1);

        // The operator removes it.
        for fake in [&fake_a, &fake_b] {
            fake.members
                .borrow_mut()
                .retain(|member| *member != expected);
        }
        until("a request", async || *fake_a.added.borrow() == [w.clone()]).await;
    });
}

#[test]
fn lost_addition_is_requested_again() {
    // S17: `a` had added the witness, and lost that entry in an election. The witness lists itself
    // only because it is configured so.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let [w, a, b] = &here;
        let fakes = pair(&here).await;
        let witness = rig.start(rig.voter(w, &[a, b])).await;
        until("a look", async || fakes[0].looked_at.get() > 0).await;
        fakes[0].dial(w).await;
        until("success", async || {
            fakes[0].append(17, id(1, 0), &[noop(2, 17)], 1);
            fakes[0].answer().await.success
        })
        .await;
        for fake in &fakes {
            fake.members.borrow_mut().retain(|member| member != w);
            lived(fake, a, 17, 3);
        }
        until("a request", async || {
            *fakes[0].added.borrow() == [w.clone()]
        })
        .await;
        drop(witness);
    });
}

#[test]
fn new_member_campaigns_once_a_candidate_has_its_addition() {
    // S18: the leader `a` fails before it reports the commit of entry 4. Only the witness has entry 5.
    run(async {
        let (rig, here) = (Rig::new(), addresses());
        let ([a, b], w) = (pair(&here).await, &here[0]);
        lived(&a, &a.address, 17, 3);
        lived(&b, &a.address, 17, 3);
        let _witness = rig.start(rig.voter(w, &[&a.address, &b.address])).await;
        let change = |index, adds| Entry {
            command: command::membership(adds, w),
            ..noop(index, 17)
        };
        let log = [noop(2, 17), change(3, false), change(4, true), noop(5, 17)];
        a.dial(w).await;
        until("the log is stored", async || {
            a.append(17, id(1, 0), &log, 3);
            a.answer().await.success
        })
        .await;
        a.hang_up();
        a.status.take();
        b.status.borrow_mut().as_mut().unwrap().leader = None;
        b.dial(w).await;

        let mut term = 17;
        let mut campaigns_after_request = async |last| {
            term += 1;
            b.ask_vote(term, last);
            pg_witness::reactor::Timer::after(Duration::from_millis(500)).await;
            let is_request = |it: &Message| matches!(it, Message::RequestVote { .. });
            b.drain().iter().any(is_request)
        };
        // These logs end before the removal, before the addition, and with a different entry 4.
        for last in [id(2, 17), id(3, 17), id(4, 16)] {
            during(Duration::from_secs(10), async || {
                assert!(!campaigns_after_request(last).await, "{last}");
            })
            .await;
        }
        until("a campaign", async || {
            campaigns_after_request(id(4, 17)).await
        })
        .await;
    });
}

#[test]
fn join_waits_until_the_leader_commits() {
    // S17
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let [w, a, b] = &here;
        let all = [a, b];
        let (fake_a, fake_b) = (Fake::listen(a, &all).await, Fake::listen(b, &all).await);
        lived(&fake_a, a, 5, 6);
        lived(&fake_b, a, 5, 6);
        fake_a.status.borrow_mut().as_mut().unwrap().log_len = 9;
        let witness = rig.start(rig.config(w, &[a, b])).await;
        until("a line", async || {
            !witness.logged("cannot commit entries").is_empty()
        })
        .await;
        assert!(fake_a.added.borrow().is_empty());
        fake_a.status.borrow_mut().as_mut().unwrap().commit_idx = 9;
        until("a request", async || !fake_a.added.borrow().is_empty()).await;
    });
}

async fn joins_a_group_of_one(rig: &Rig, first: &Address, second: &Address) -> [Running; 2] {
    let one = rig.start(rig.config(first, &[])).await;
    leader_of(&[&one]).await;
    let client = Fake::client(first).await;
    client.write(set("x", 60.0)).await;
    let joining = pg_witness::reactor::Instant::now();
    let two = rig.start(rig.config(second, &[first])).await;
    until("two members", async || one.members().await.len() == 2).await;
    // Retry after a refusal, as Patroni does.
    let mut last = 0;
    until("a write", async || {
        match client.apply(set("y", 60.0)).await {
            ApplyOutcome::Appended(id) => {
                last = id.index.get();
                true
            }
            ApplyOutcome::Refused(_) => false,
        }
    })
    .await;
    two.shows("the entry", |s| s.commit_idx >= last).await;
    assert!(joining.elapsed() < Duration::from_secs(10));
    assert_eq!(two.logged("it was added to the Raft group").len(), 1);
    [one, two]
}

#[test]
fn single_member_group_admits_a_second() {
    // S7 c: the group cannot commit the `add` before the newcomer acknowledges it.
    run(async {
        let rig = Rig::new();
        let [low, high] = addresses();
        joins_a_group_of_one(&rig, &low, &high).await;
        let rig = Rig::new();
        let [low, high] = addresses();
        joins_a_group_of_one(&rig, &high, &low).await;
    });
}

#[test]
fn outdated_addition_gives_no_vote_after_a_restart() {
    // S7 c: our removal is entry 5 of `a`'s log. `b` was paused and sends the old
    // `add`, entry 3 of an older term.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let [w, a, b] = &here;
        let all = [a, b];
        let (fake_a, fake_b) = (Fake::listen(a, &all).await, Fake::listen(b, &all).await);
        lived(&fake_a, a, 5, 5);
        // The leader does not commit, so the witness does not ask to be added.
        fake_a.status.borrow_mut().as_mut().unwrap().log_len = 7;
        lived(&fake_b, a, 5, 5);
        let config = rig.config(w, &[a, b]);
        let witness = rig.start(config.clone()).await;
        until("a line", async || !witness.logged("not asking").is_empty()).await;
        witness.stop().await;
        let witness = rig.start(config).await;
        fake_b.dial(w).await;
        let add = pysyncobj::ids::Entry {
            command: pysyncobj::command::membership(true, w),
            ..noop(3, 4)
        };
        fake_b.append(4, id(1, 0), &[noop(2, 4), add], 3);
        assert!(!fake_b.answer().await.success);
        no_vote(&fake_b, 6, (9, 6), Duration::from_secs(2)).await;
        assert!(!witness.status().await.unwrap().has_vote);
    });
}

#[test]
fn resumed_old_leader_does_not_make_the_log_stale() {
    // S13: `a` of 0.3.17 leads term 5, has committed up to 4 and is frozen before
    // it can say so. The witness is elected in term 6. Then `a` thaws.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let [a, b] = pair(&here).await;
        for fake in [&a, &b] {
            fake.status.borrow_mut().as_mut().unwrap().version = "0.3.17".into();
        }
        let witness = rig.start(rig.voter(&here[0], &[&here[1], &here[2]])).await;
        a.dial(&here[0]).await;
        b.dial(&here[0]).await;
        until("success", async || {
            a.append(5, id(1, 0), &[noop(2, 5), noop(3, 5), noop(4, 5)], 3);
            a.answer().await.success
        })
        .await;
        witness.shows("the commit", |s| s.commit_idx == 3).await;
        a.hang_up();
        lived(&a, &a.address, 5, 4);
        a.status.borrow_mut().as_mut().unwrap().version = "0.3.17".into();
        *b.plain.log.borrow_mut() = vec![noop(1, 0), noop(2, 5), noop(3, 5)];
        b.plain.answers.set(false);
        b.follow();
        witness
            .shows("itself as leader", |s| s.state == NodeState::Leader)
            .await;
        b.hang_up();
        let asked = a.asked.get();
        a.dial(&here[0]).await;
        until("a question", async || a.asked.get() > asked).await;
        during(Duration::from_secs(1), async || {
            assert_eq!(witness.stale_pasts(), 0);
        })
        .await;
        assert!(witness.status().await.unwrap().log_len >= 4);
    });
}

#[test]
fn configuration_of_another_group_disables_the_vote() {
    // The witness joined the wrong cluster, and its configuration was then corrected. It votes in
    // neither cluster until an operator decides.
    run(async {
        let rig = Rig::new();
        let here = addresses();
        let [a, b] = pair(&here).await;
        let [other] = addresses();
        let config = rig.voter(&here[0], &[&here[1], &here[2]]);
        let mended = ClusterConfig {
            partner_addrs: vec![other.clone()],
            ..config.clone()
        };
        let witness = rig.start(mended).await;
        a.dial(&here[0]).await;
        no_vote(&a, 1, (9, 1), Duration::from_secs(2)).await;
        assert_eq!(witness.member.reason(), Some(Reason::OtherGroup));
        let lines = witness.logged("other-group");
        assert!(lines[0].contains(" reset "), "{lines:?}");
        witness.stop().await;

        // A file that names one member and an unknown node is only warned about.
        let mixed = ClusterConfig {
            partner_addrs: vec![a.address.clone(), other],
            ..config
        };
        let witness = rig.start(mixed).await;
        b.dial(&here[0]).await;
        first_vote(&b, 500, (9, 1)).await;
        assert_eq!(witness.logged("partner_addrs differs").len(), 1);
    });
}

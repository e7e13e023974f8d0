//! S31: a data node's member whose disk refuses writes.

use std::time::Duration;

use pg_witness::api::etcd3::command::{self, Stamp};
use pg_witness::reactor::Instant;
use pg_witness::util::limits::LOG_ENTRIES_MAX;
use pysyncobj::ids::Entry;

use crate::members::etcd3::config_at;
use crate::members::fake::{Fake, id, noop, term};
use crate::members::rig::{Rig, addresses, run, until};

fn put(index: u64, term: u64, value: &str) -> Entry {
    put_at("/key", index, term, value)
}

fn put_at(key: &str, index: u64, term: u64, value: &str) -> Entry {
    Entry {
        command: command::put((key, value), None, None, None, Stamp(1.5)),
        ..noop(index, term)
    }
}

#[test]
fn diskless_member_applies_but_does_not_acknowledge() {
    run(async {
        let (rig, [own, a, b]) = (Rig::new(), addresses());
        let all = [&own, &a, &b];
        let (old, new) = (Fake::listen(&a, &all).await, Fake::listen(&b, &all).await);
        let mut config = rig.voter(&own, &[&a, &b]);
        config.etcd3 = Some(config_at(&own));
        config.timing.min_timeout = Duration::from_secs(60);
        config.timing.max_timeout = config.timing.min_timeout * 2;
        let running = rig.start(config.clone()).await;
        let local = running.member.local_state_for_tests();
        let value = || local.borrow().store.value("/key").map(String::from);
        old.dial(&own).await;
        new.dial(&own).await;
        until("success", async || {
            old.append(1, id(1, 0), &[noop(2, 1)], 2);
            old.answer().await.success
        })
        .await;

        rig.faults.fill(&config.data_dir);
        let entries = [put(3, 1, "committed"), put(4, 1, "uncommitted")];
        old.append(1, id(2, 1), &entries, 2);
        until("the alarm", async || {
            !running.logged("no vote (disk-unusable)").is_empty()
        })
        .await;
        old.append(1, id(2, 1), &entries, 3);
        assert!(!old.answer().await.success);
        assert_eq!(value().as_deref(), Some("committed"));

        // The deposed leader cannot replace the entry of its successor.
        new.append(2, id(3, 1), &[put(4, 2, "new")], 3);
        assert!(!new.answer().await.success);
        old.append(1, id(3, 1), &entries[1..], 3);
        old.apply(pysyncobj::command::noop()).await;
        new.append(2, id(4, 2), &[], 4);
        assert!(!new.answer().await.success);
        assert_eq!(value().as_deref(), Some("new"));

        for prev in (4..2 * LOG_ENTRIES_MAX as u64).step_by(100) {
            let batch = Vec::from_iter((1..=100).map(|it| noop(prev + it, 2)));
            new.append(2, id(prev, 2), &batch, prev + 100);
            assert!(!new.answer().await.success);
        }
        assert_eq!(local.borrow().log.len(), LOG_ENTRIES_MAX);
        let status = running.status().await.unwrap();
        assert_eq!((status.raft_term, status.commit_idx), (term(1), 2));

        rig.faults.heal();
        until("the vote", async || running.member.reason().is_none()).await;
        assert_eq!(value(), None);
        new.append(2, id(4, 2), &[], 4);
        assert!(new.answer().await.reset);
    });
}

#[test]
fn switchover_that_is_followed_from_memory_is_current_and_recorded_once() {
    run(async {
        let (rig, [own, a, b]) = (Rig::new(), addresses());
        let all = [&own, &a, &b];
        let (leader, other) = (Fake::listen(&a, &all).await, Fake::listen(&b, &all).await);
        let mut config = rig.voter(&own, &[&a, &b]);
        config.etcd3 = Some(config_at(&own));
        config.timing.min_timeout = Duration::from_secs(60);
        config.timing.max_timeout = config.timing.min_timeout * 2;
        let running = rig.start(config.clone()).await;
        leader.dial(&own).await;
        other.dial(&own).await;
        let mut log = Vec::new();
        for (index, name) in [(2, "pg1"), (4, "pg2"), (6, "pg3")] {
            let key = format!("/service/main/members/{name}");
            log.push(put_at(
                &key,
                index,
                1,
                r#"{"state":"running","role":"primary"}"#,
            ));
            log.push(put_at("/service/main/leader", index + 1, 1, name));
        }
        let history = || Vec::from_iter(running.member.failovers().into_iter().map(|it| it.to));
        let commit = async |count: usize| {
            leader.append(1, id(1, 0), &log[..count], count as u64 + 1);
            leader.answer().await.success
        };
        until("pg1", async || commit(2).await && history() == ["pg1"]).await;

        rig.faults.fill(&config.data_dir);
        leader.append(1, id(3, 1), &log[2..4], 3);
        until("the alarm", async || {
            !running.logged("no vote (disk-unusable)").is_empty()
        })
        .await;
        until("pg2", async || !commit(4).await && history().len() == 2).await;
        let from_memory = running.raft();

        rig.faults.heal();
        until("the vote", async || running.member.reason().is_none()).await;
        // The store names pg1 again, for long enough that the member checks it.
        let end = Instant::now() + Duration::from_secs(2);
        until("the checks", async || {
            commit(2).await && Instant::now() > end
        })
        .await;
        until("pg3", async || {
            commit(6).await && history().contains(&"pg3".into())
        })
        .await;
        assert_eq!(history(), ["pg1", "pg2", "pg3"]);
        assert!(!from_memory.store_outdated);
    });
}

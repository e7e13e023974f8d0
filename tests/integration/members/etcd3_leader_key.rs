//! Writes of Patroni's leader key: S19 (leases and their keys) for the unconditional puts of Patroni
//! 3.0.2, and S27 (no return of an old primary).

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pg_witness::api::etcd3::command::{self, Stamp};
use pg_witness::api::etcd3::leases::LeaseId;
use pg_witness::api::etcd3::request::{
    Etcd3Request, KeyRange, Operation, Put, Transaction, WriteCondition,
};
use pg_witness::api::etcd3::response::Etcd3Error;
use pg_witness::api::etcd3::service::Etcd3Service;
use pysyncobj::ids::Entry;
use pysyncobj::message::{ApplyError, ApplyOutcome};
use pysyncobj::utility::NodeState;

use crate::members::etcd3::{answer, ask, config, grant, lease};
use crate::members::fake::{Fake, id, noop};
use crate::members::hostile::linked;
use crate::members::quorum::leading;
use crate::members::rig::{Rig, Running, addresses, in_time, run, until};

const KEY: &str = "/service/orders/leader";

fn put(name: &str, lease: LeaseId) -> Etcd3Request {
    Etcd3Request::Put(Put {
        key: KEY.into(),
        value: name.into(),
        lease: Some(lease),
    })
}

/// Returns the nested transaction with which Patroni 3.0.3 and later update the key under a new lease.
fn update(name: &str, lease: LeaseId) -> Etcd3Request {
    let put_if = |condition, otherwise| Transaction {
        condition,
        operation: Operation::Put(Put {
            key: KEY.into(),
            value: name.into(),
            lease: Some(lease),
        }),
        otherwise,
    };
    let creation = Box::new(put_if(WriteCondition::Absent, None));
    Etcd3Request::Transaction(put_if(WriteCondition::Value(name.into()), Some(creation)))
}

/// Returns the commands with which `name` takes the key and gives it up again.
fn tenure(name: &str) -> [Arc<[u8]>; 2] {
    let lease = Some((LeaseId(7), Duration::from_secs(30)));
    [
        command::put((KEY, name), None, lease, None, Stamp(1.5)),
        command::delete(&KeyRange::One(KEY.into()), None),
    ]
}

/// Returns a field of the stored leader key.
fn stored(witness: &Running, field: &str) -> Option<String> {
    let field = witness
        .member
        .view_store(|view| Some(view.store.get(KEY)?.get(field)?.as_str()?.to_owned()));
    field.unwrap()
}

#[test]
fn a_stale_store_refuses_a_put_over_the_new_leader() {
    // The local store still has the writer's own key, or has seen it expire.
    for has_own_key in [true, false] {
        run(async move {
            let rig = Rig::new();
            let (witness, leader, _other) = linked(&rig, &addresses()).await;
            let service = Rc::new(Etcd3Service::new(
                witness.interventions(),
                &config(&witness),
            ));
            let lease = lease(&service, &leader).await;
            let written = |index, key, name| Entry {
                command: command::put((key, name), None, None, None, Stamp(1.5)),
                ..noop(index, 5)
            };
            let key = if has_own_key { KEY } else { "/other" };
            until("success", async || {
                leader.append(5, id(1, 0), &[noop(2, 5), written(3, key, "old")], 3);
                leader.answer().await.success
            })
            .await;
            witness.shows("the key", |s| s.last_applied == 3).await;

            let response = ask(&service, &leader, put("old", lease));
            let mut commands = answer(&leader, &[ApplyOutcome::Appended(id(5, 5))]).await;
            let claim = Entry {
                command: commands.remove(0),
                ..noop(5, 5)
            };
            leader.append(5, id(3, 5), &[written(4, KEY, "new"), claim], 5);
            let error = in_time("a response", response).await.unwrap_err();
            assert_eq!(stored(&witness, "value").as_deref(), Some("new"));
            // Patroni retries this code, and the verdict is not "store-refuses".
            assert!(error.body().ends_with(r#""code":14}"#), "{error:?}");
            assert_eq!(error.cause(), None);
        });
    }
}

#[test]
fn a_put_succeeds_only_on_a_free_or_own_leader_key() {
    run(async {
        let rig = Rig::new();
        let [address] = addresses();
        let witness = rig.start(rig.voter(&address, &[])).await;
        witness
            .shows("that it leads", |s| s.state == NodeState::Leader)
            .await;
        let service = Etcd3Service::new(witness.interventions(), &config(&witness));
        let (first, second) = (grant(&service).await, grant(&service).await);
        let (of_b, unknown) = (grant(&service).await, LeaseId(7));
        let delete = Etcd3Request::Delete(KeyRange::One(KEY.into()));
        let held = Err(Etcd3Error::LeaderKeyHeld);
        let not_found = Err(Etcd3Error::LeaseNotFound);
        // The request, its result, and the lease of the key afterwards.
        for (request, result, lease) in [
            (put("a", unknown), Err(Etcd3Error::Unavailable), None),
            (put("a", first), Ok(()), Some(first)),
            (put("a", second), Ok(()), Some(second)),
            (put("a", unknown), not_found, Some(second)),
            (put("b", of_b), held, Some(second)),
            (put("b", unknown), held, Some(second)),
            (delete, Ok(()), None),
            (put("b", of_b), Ok(()), Some(of_b)),
            (put("a", second), held, Some(of_b)),
        ] {
            let response = service.answer(&request).await;
            assert_eq!(response.map(drop), result, "{request:?}");
            let lease = lease.map(|lease| lease.to_string());
            assert_eq!(stored(&witness, "lease"), lease, "{request:?}");
        }
    });
}

#[test]
fn update_recreates_the_key_only_for_its_last_holder_also_after_a_restart() {
    run(async {
        let rig = Rig::new();
        let [address] = addresses();
        let config_on_disk = rig.voter(&address, &[]);
        for (holders, name, expected) in [
            (&["old"][..], "old", Some("old")),
            (&["old", "new"], "old", None),
            (&[], "old", None),
            (&[], "new", Some("new")),
        ] {
            let witness = rig.start(config_on_disk.clone()).await;
            witness
                .shows("that it leads", |s| s.state == NodeState::Leader)
                .await;
            let service = Etcd3Service::new(witness.interventions(), &config(&witness));
            let lease = grant(&service).await;
            for command in holders.iter().flat_map(|name| tenure(name)) {
                let committed = witness.member.commit(command, Duration::from_secs(5));
                assert_eq!(committed.await.unwrap().changes, 1);
            }
            let response = service.answer(&update(name, lease)).await.unwrap();
            assert_eq!(
                stored(&witness, "value").as_deref(),
                expected,
                "{holders:?}"
            );
            assert_eq!(response.contains("succeeded"), expected.is_some());
            witness.stop().await;
        }
    });
}

#[test]
fn update_is_refused_if_another_member_leads_between_the_check_and_the_write() {
    run(async {
        let rig = Rig::new();
        let (witness, leader, _other) = linked(&rig, &addresses()).await;
        let service = Rc::new(Etcd3Service::new(
            witness.interventions(),
            &config(&witness),
        ));
        let lease = lease(&service, &leader).await;
        let entries = |from: u64, commands: Vec<Arc<[u8]>>| -> Vec<Entry> {
            let entry = |(command, index)| Entry {
                command,
                ..noop(index, 5)
            };
            commands.into_iter().zip(from..).map(entry).collect()
        };
        until("success", async || {
            leader.append(5, id(1, 0), &entries(2, tenure("old").into()), 3);
            leader.answer().await.success
        })
        .await;
        witness.shows("the tenure", |s| s.last_applied == 3).await;

        let response = ask(&service, &leader, update("old", lease));
        let first_branch = answer(&leader, &[ApplyOutcome::Appended(id(4, 5))]).await;
        leader.append(5, id(3, 5), &entries(4, first_branch), 4);
        // The Raft leader has appended the other member's writes, and rejects the creation.
        answer(&leader, &[ApplyOutcome::Refused(ApplyError::RequestDenied)]).await;
        let barrier = answer(&leader, &[ApplyOutcome::Appended(id(7, 5))]).await;
        let commands = tenure("new").into_iter().chain(barrier).collect();
        leader.append(5, id(4, 5), &entries(5, commands), 7);
        let first_branch = answer(&leader, &[ApplyOutcome::Appended(id(8, 5))]).await;
        leader.append(5, id(7, 5), &entries(8, first_branch), 8);

        let response = in_time("a response", response).await.unwrap();
        assert!(!response.contains("succeeded"), "{response}");
        assert_eq!(stored(&witness, "value"), None);
        assert_eq!(
            witness
                .logged("new has been the primary more recently")
                .len(),
            1
        );
    });
}

#[test]
fn raft_leader_rejects_a_creation_that_was_checked_before_another_member_led() {
    run(async {
        let rig = Rig::new();
        let (witness, _followers) = leading(&rig, &addresses()).await;
        let client = Fake::client(&witness.address).await;
        let creation =
            |read_at| command::create((KEY, "old"), None, (read_at, &["sync"]), Stamp(1.5));
        let before = client.write(command::barrier()).await.index;
        let [taken, given_up] = tenure("new");
        client.write(taken).await;
        let after = client.write(given_up).await.index;
        let refused = ApplyOutcome::Refused(ApplyError::RequestDenied);
        assert_eq!(client.apply(creation(before)).await, refused);
        client.write(creation(after)).await;
    });
}

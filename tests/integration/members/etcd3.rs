//! Patroni's etcd3 requests for which a wrong response could demote a healthy primary.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use pg_witness::api::etcd3;
use pg_witness::api::etcd3::command::{self, Stamp};
use pg_witness::api::etcd3::leases::LeaseId;
use pg_witness::api::etcd3::request::{Etcd3Request, KeyRange, Put};
use pg_witness::api::etcd3::response::Etcd3Error;
use pg_witness::api::etcd3::response_memory::hold_response;
use pg_witness::api::etcd3::service::Etcd3Service;
use pg_witness::config::{Bind, Etcd3Config};
use pg_witness::disk::{Disk, HardState, Worker};
use pg_witness::failover::Reason;
use pg_witness::reactor::{self, TcpStream};
use pg_witness::transport::budget::Class;
use pg_witness::transport::budget::memory::Reservation;
use pg_witness::transport::resolve;
use pg_witness::util::limits;
use pg_witness::util::secret::Secret;
use pysyncobj::address::Address;
use pysyncobj::ids::{Entry, Term};
use pysyncobj::message::{ApplyError, ApplyOutcome, Message};
use pysyncobj::utility::NodeState;
use smol::future::{poll_once, zip};

use crate::members::fake::{Fake, id, noop};
use crate::members::hostile::linked;
use crate::members::quorum::leading;
use crate::members::rig::{Rig, Running, addresses, in_time, leader_of, run, until};

pub fn config(witness: &Running) -> Etcd3Config {
    config_at(&witness.address)
}

pub fn config_at(address: &Address) -> Etcd3Config {
    let host = address.host();
    Etcd3Config {
        listen: Bind {
            host: host.into(),
            port: 2379,
        },
        url: format!("http://{host}:2379"),
        login: None,
        tls: None,
        allows_no_password: true,
    }
}

/// Sends a heartbeat from the leader, and then a request to the store.
pub fn ask(
    service: &Rc<Etcd3Service>,
    leader: &Fake,
    request: Etcd3Request,
) -> smol::Task<Result<String, Etcd3Error>> {
    leader.append(5, id(3, 5), &[], 3);
    let service = service.clone();
    reactor::spawn(async move { service.answer(&request).await })
}

/// Sends a heartbeat, which the grant requires, and returns a lease of 30 s.
pub async fn lease(service: &Etcd3Service, leader: &Fake) -> LeaseId {
    leader.append(5, id(1, 0), &[], 1);
    leader.answer().await;
    grant(service).await
}

pub async fn grant(service: &Etcd3Service) -> LeaseId {
    let granted = service.answer(&Etcd3Request::GrantLease { ttl: 30 }).await;
    let granted: serde_json::Value = serde_json::from_str(&granted.unwrap()).unwrap();
    LeaseId(granted["ID"].as_str().unwrap().parse().unwrap())
}

/// Answers commands that the witness forwards, once all of them have come.
pub async fn answer(leader: &Fake, outcomes: &[ApplyOutcome]) -> Vec<Arc<[u8]>> {
    let mut commands = Vec::new();
    let mut requests = Vec::new();
    for _ in outcomes {
        let forwarded = |message: &Message| match message {
            Message::ApplyCommand {
                command,
                request_id: Some(request_id),
            } => Some((command.clone(), *request_id)),
            _ => None,
        };
        let (command, request_id) = leader.next("a command", forwarded).await;
        commands.push(command);
        requests.push(request_id);
    }
    for (request_id, outcome) in requests.into_iter().zip(outcomes.iter().copied()) {
        leader.send(&Message::ApplyCommandResponse {
            request_id,
            outcome,
        });
    }
    commands
}

/// S19: a renewal rewrites all keys of the lease. Patroni gives up its leader key if a renewal or a
/// write under the lease is refused, but retries after a timeout.
#[test]
fn temporary_refusal_keeps_the_lease() {
    run(async {
        let rig = Rig::new();
        let (witness, leader, _other) = linked(&rig, &addresses()).await;
        let service = Etcd3Service::new(witness.interventions(), &config(&witness));
        let service = Rc::new(service);
        let ttl = Duration::from_secs(30);
        let lease = lease(&service, &leader).await;
        let written = |i, key| Entry {
            command: command::put((key, "a"), None, Some((lease, ttl)), None, Stamp(1.5)),
            ..noop(i, 5)
        };
        let keys = [written(2, "/leader"), written(3, "/members/a")];
        until("success", async || {
            leader.append(5, id(1, 0), &keys, 3);
            leader.answer().await.success
        })
        .await;
        witness.shows("the keys", |s| s.last_applied == 3).await;

        let full = ApplyOutcome::Refused(ApplyError::QueueFull);
        let put = |lease| {
            let (key, value) = ("/leader".into(), "a".into());
            Etcd3Request::Put(Put { key, value, lease })
        };
        for (request, commands, refusal) in [
            (Etcd3Request::KeepAlive(lease), 2, Etcd3Error::Unavailable),
            (put(Some(lease)), 1, Etcd3Error::Unavailable),
            (put(None), 1, Etcd3Error::TooManyRequests),
        ] {
            let refused = ask(&service, &leader, request);
            answer(&leader, &vec![full; commands]).await;
            assert_eq!(refused.await, Err(refusal));
        }

        let renewed = ask(&service, &leader, Etcd3Request::KeepAlive(lease));
        let appended = [4, 5].map(|i| ApplyOutcome::Appended(id(i, 5)));
        let commands = answer(&leader, &appended).await.into_iter();
        let entries = commands.zip(4..).map(|(command, i)| Entry {
            command,
            ..noop(i, 5)
        });
        leader.append(5, id(3, 5), &entries.collect::<Vec<_>>(), 5);
        let renewed = in_time("a renewal", renewed).await.unwrap();
        assert!(renewed.contains(r#""TTL":"30""#), "{renewed}");
    });
}

/// After an error Patroni would pause, or turn to the failed host's store, while a failover waits.
#[test]
fn a_renewal_is_repeated_through_a_new_raft_leader() {
    run(async {
        let rig = Rig::new();
        let (witness, old, new) = linked(&rig, &addresses()).await;
        let service = Rc::new(Etcd3Service::new(
            witness.interventions(),
            &config(&witness),
        ));
        let lease = lease(&service, &old).await;
        let leased = Some((lease, Duration::from_secs(30)));
        let key = Entry {
            command: command::put(("/members/a", "a"), None, leased, None, Stamp(1.5)),
            ..noop(2, 5)
        };
        let entries = [key, noop(3, 5)];
        until("success", async || {
            old.append(5, id(1, 0), &entries, 3);
            old.answer().await.success
        })
        .await;
        witness.shows("the key", |s| s.last_applied == 3).await;

        let renewed = ask(&service, &old, Etcd3Request::KeepAlive(lease));
        let is_command = |it: &Message| matches!(it, Message::ApplyCommand { .. }).then_some(());
        old.next("a command", is_command).await;
        new.append(6, id(3, 5), &[], 3);
        let mut commands = answer(&new, &[ApplyOutcome::Appended(id(4, 6))]).await;
        let renewal = Entry {
            command: commands.remove(0),
            ..noop(4, 6)
        };
        new.append(6, id(3, 5), &[renewal], 4);
        let renewed = in_time("a renewal", renewed).await.unwrap();
        assert!(renewed.contains(r#""TTL":"30""#), "{renewed}");
    });
}

/// A member still names its leader for a moment after the connection has closed. Patroni does not
/// repeat a change of the configuration, so it must not fail in that interval.
#[test]
fn write_waits_while_the_raft_leader_is_disconnected() {
    for is_replaced in [true, false] {
        run(async move {
            let (rig, members) = (Rig::new(), addresses());
            let (witness, old, other) = linked(&rig, &members).await;
            let service = Rc::new(Etcd3Service::new(
                witness.interventions(),
                &config(&witness),
            ));
            until("success", async || {
                old.append(5, id(1, 0), &[noop(2, 5), noop(3, 5)], 3);
                old.answer().await.success
            })
            .await;
            old.hang_up();
            witness.loses(&members[1]).await;

            let (key, value, lease) = ("/config".into(), "a".into(), None);
            let put = Etcd3Request::Put(Put { key, value, lease });
            let mut written = pin!(service.answer(&put));
            assert!(witness.status().await.unwrap().leader.is_some());
            assert_eq!(poll_once(&mut written).await, None);

            let (leader, term) = if is_replaced { (other, 6) } else { (old, 5) };
            let commit = async {
                if !is_replaced {
                    leader.dial(&witness.address).await;
                }
                leader.append(term, id(3, 5), &[], 3);
                let mut commands = answer(&leader, &[ApplyOutcome::Appended(id(4, term))]).await;
                let entry = Entry {
                    command: commands.remove(0),
                    ..noop(4, term)
                };
                leader.append(term, id(3, 5), &[entry], 4);
            };
            zip(written, commit).await.0.unwrap();
        });
    }
}

/// S19: Patroni writes its leader key if that has its name, else if it is absent, and gives it up if
/// neither holds.
#[test]
fn transaction_survives_a_write_between_its_conditions() {
    run(async {
        let rig = Rig::new();
        let (witness, leader, _other) = linked(&rig, &addresses()).await;
        let service = Rc::new(Etcd3Service::new(
            witness.interventions(),
            &config(&witness),
        ));
        until("success", async || {
            leader.append(5, id(1, 0), &[noop(2, 5), noop(3, 5)], 3);
            leader.answer().await.success
        })
        .await;
        // The key is `k`, the name `a`.
        let put = r#""success":[{"request_put":{"key":"aw==","value":"YQ=="}}]"#;
        let absent = r#""compare":[{"key":"aw==","target":"CREATE","create_revision":"0"}]"#;
        let own = r#""compare":[{"key":"aw==","target":"VALUE","value":"YQ=="}]"#;
        let body = format!(r#"{{{own},{put},"failure":[{{"request_txn":{{{absent},{put}}}}}]}}"#);
        let request = Etcd3Request::parse("/v3/kv/txn", body.as_bytes()).unwrap();
        let answered = ask(&service, &leader, request);

        let late = command::put(("k", "a"), None, None, None, Stamp(1.5));
        for (prev, before, at) in [(3, None, 4), (4, Some(late), 6), (6, None, 7)] {
            let asked = answer(&leader, &[ApplyOutcome::Appended(id(at, 5))]).await;
            let commands = before.into_iter().chain(asked).zip(prev + 1..);
            let entries = commands.map(|(command, i)| Entry {
                command,
                ..noop(i, 5)
            });
            leader.append(5, id(prev, 5), &entries.collect::<Vec<_>>(), at);
        }
        let body = in_time("an answer", answered).await.unwrap();
        assert!(body.contains(r#""succeeded":true"#), "{body}");
    });
}

/// S15: the leader reports a full store as a full queue. A write under a lease must be retryable
/// (S19).
#[test]
fn full_store_is_reported_to_the_client() {
    run(async {
        let rig = Rig::new();
        let (witness, leader, _other) = linked(&rig, &addresses()).await;
        let service = Etcd3Service::new(witness.interventions(), &config(&witness));
        let service = Rc::new(service);
        let lease = lease(&service, &leader).await;
        until("success", async || {
            leader.append(5, id(1, 0), &[noop(2, 5)], 2);
            leader.answer().await.success
        })
        .await;
        // Stay a few kilobytes below the quota, above which the witness would stop voting.
        let junk = "x".repeat(usize::try_from(limits::KV_BYTES_QUOTA).unwrap() - 4096);
        let junk = Entry {
            command: command::put(("/junk", &junk), None, None, None, Stamp(1.5)),
            ..noop(3, 5)
        };
        leader.append(5, id(2, 5), &[junk], 3);
        witness.shows("the junk", |s| s.last_applied == 3).await;

        let full = ApplyOutcome::Refused(ApplyError::QueueFull);
        for (bytes, lease, refusal) in [
            (1, None, Etcd3Error::TooManyRequests),
            (1, Some(lease), Etcd3Error::Unavailable),
            (8192, None, Etcd3Error::StoreFull { is_retried: false }),
            (
                8192,
                Some(lease),
                Etcd3Error::StoreFull { is_retried: true },
            ),
        ] {
            let (key, value) = ("/members/a".into(), "x".repeat(bytes));
            let put = Etcd3Request::Put(Put { key, value, lease });
            let refused = ask(&service, &leader, put);
            answer(&leader, &[full]).await;
            assert_eq!(refused.await, Err(refusal), "{bytes} bytes");
        }
    });
}

/// After a restart of the witness Patroni still has the old token.
#[test]
fn a_renewal_needs_no_token() {
    run(async {
        let rig = Rig::new();
        let [w] = addresses();
        let witness = rig.start(rig.voter(&w, &[])).await;
        let config = Etcd3Config {
            login: Some(("patroni".into(), Secret::verbatim("secret"))),
            ..config(&witness)
        };
        let service = Etcd3Service::new(witness.interventions(), &config);
        let old = Some(&b"old"[..]);
        let renewal = Etcd3Request::KeepAlive(LeaseId(7));
        assert_eq!(service.admit(&renewal, old), Ok(()));
        let grant = Etcd3Request::GrantLease { ttl: 30 };
        assert_eq!(service.admit(&grant, old), Err(Etcd3Error::InvalidToken));
    });
}

/// Starts a store that requires this password from its clients.
async fn store(
    rig: &Rig,
    own: &Address,
    partners: &[&Address],
    password: &str,
) -> (Running, Etcd3Service) {
    let etcd3 = Etcd3Config {
        login: Some(("patroni".into(), Secret::verbatim(password))),
        ..config_at(own)
    };
    let mut config = rig.config(own, partners);
    config.etcd3 = Some(etcd3.clone());
    let running = rig.start(config).await;
    let service = Etcd3Service::new(running.interventions(), &etcd3);
    (running, service)
}

/// The header of the response to a login, which needs no Raft leader.
async fn cluster_id_and_term(service: &Etcd3Service) -> [serde_json::Value; 2] {
    let (name, password) = ("patroni".into(), "ours".into());
    let login = Etcd3Request::Authenticate { name, password };
    let body = service.answer(&login).await.unwrap();
    let body: serde_json::Value = serde_json::from_str(&body).unwrap();
    ["cluster_id", "raft_term"].map(|field| body["header"][field].clone())
}

async fn reported_term(service: &Etcd3Service) -> u64 {
    let [_, term] = cluster_id_and_term(service).await;
    term.as_str().unwrap().parse().unwrap()
}

/// The URLs of `member/list`.
async fn listed(service: &Etcd3Service) -> Result<Vec<String>, Etcd3Error> {
    let body = service.answer(&Etcd3Request::ListMembers).await?;
    let body: serde_json::Value = serde_json::from_str(&body).unwrap();
    let members = body["members"].as_array().unwrap().iter();
    Ok(members
        .map(|it| it["clientURLs"][0].as_str().unwrap().to_owned())
        .collect())
}

/// Patroni uses only the stores that the first of its `hosts` names, and stays with one that answers.
#[test]
fn leaderless_store_lists_peers_and_is_unavailable() {
    run(async {
        let rig = Rig::new();
        let [a, b, c] = addresses();
        let (at_a, service) = store(&rig, &a, &[&b, &c], "ours").await;
        assert_eq!(listed(&service).await, Err(Etcd3Error::Unavailable));

        let (at_b, _) = store(&rig, &b, &[&a, &c], "ours").await;
        let (at_c, of_c) = store(&rig, &c, &[&a, &b], "another").await;
        leader_of(&[&at_a, &at_b, &at_c]).await;
        let both = Ok(vec![config_at(&a).url, config_at(&b).url]);
        until("both", async || listed(&service).await == both).await;
        assert_eq!(listed(&of_c).await, Ok(vec![config_at(&c).url]));

        at_b.stop().await;
        at_c.stop().await;
        at_a.shows("no leader", |status| status.leader.is_none())
            .await;
        assert_eq!(listed(&service).await, both);
        let grant = service.answer(&Etcd3Request::GrantLease { ttl: 30 }).await;
        assert_eq!(grant, Err(Etcd3Error::Unavailable));
    });
}

/// S19: Patroni rejects every response whose term is lower than an earlier one of that cluster ID.
#[test]
fn reported_term_does_not_decrease_when_a_reservation_is_released() {
    run(async {
        let rig = Rig::new();
        let [a, b, c] = addresses();
        let (at_a, _) = store(&rig, &a, &[&b, &c], "ours").await;
        let (at_b, _) = store(&rig, &b, &[&a, &c], "ours").await;
        let (at_c, _) = store(&rig, &c, &[&a, &b], "ours").await;
        for member in [&at_a, &at_b, &at_c] {
            member.gets_its_vote().await;
        }
        at_c.stop().await;
        let term = leader_of(&[&at_a, &at_b]).await.raft().term;

        // The state that a crash leaves behind while terms are reserved (S23).
        let worker = Worker::start().unwrap();
        let (disk, found) = Disk::open(&rig.config(&c, &[]).data_dir, &worker).unwrap();
        let reservation = HardState {
            term: Term::new(term + 64).unwrap(),
            voted_for: Some(c.clone()),
            ..found.hard_state.unwrap()
        };
        smol::block_on(disk.save_hard_state(reservation)).unwrap();
        smol::block_on(disk.close()).unwrap();

        let (at_c, service) = store(&rig, &c, &[&a, &b], "ours").await;
        let before = reported_term(&service).await;
        until("the leader's term", async || at_c.raft().term == term).await;
        assert!((before..=term).contains(&reported_term(&service).await));
    });
}

/// S19: Patroni forgets the term if the cluster ID changes, and would accept the old leader key.
#[test]
fn isolated_store_reports_the_shared_cluster_id_with_an_older_term() {
    run(async {
        let rig = Rig::new();
        let [a, b, c] = addresses();
        let mut stores = vec![
            store(&rig, &a, &[&b, &c], "ours").await,
            store(&rig, &b, &[&a, &c], "ours").await,
            store(&rig, &c, &[&a, &b], "ours").await,
        ];
        for (member, _) in &stores {
            member.gets_its_vote().await;
        }
        let key = "/service/orders/initialize";
        let put = Etcd3Request::Put(Put {
            key: key.into(),
            value: "7300000000000000001".into(),
            lease: None,
        });
        let read = Etcd3Request::Range {
            keys: KeyRange::One(key.into()),
            linearizable: true,
        };
        until("a write", async || stores[0].1.answer(&put).await.is_ok()).await;
        for (_, service) in &stores {
            until("a read", async || service.answer(&read).await.is_ok()).await;
        }

        let leader = leader_of(&[&stores[0].0, &stores[1].0, &stores[2].0]).await;
        let leader = leader.raft().self_addr;
        let at = stores.iter().position(|it| it.0.raft().self_addr == leader);
        let (old_leader, isolated) = stores.remove(at.unwrap());
        let [id, _] = cluster_id_and_term(&isolated).await;
        let old_term = reported_term(&isolated).await;
        old_leader.stop().await;
        for (_, service) in &stores {
            until("a new term", async || {
                reported_term(service).await > old_term
            })
            .await;
            assert_eq!(cluster_id_and_term(service).await[0], id);
        }
    });
}

/// S19: the reloaded state may be older than the state that a client saw during the rebuild.
#[test]
fn cluster_id_changes_when_the_state_is_reloaded() {
    run(async {
        let rig = Rig::new();
        let [a] = addresses();
        let (at_a, service) = store(&rig, &a, &[], "ours").await;
        leader_of(&[&at_a]).await;
        rig.faults.fill(&rig.config(&a, &[]).data_dir);
        let (key, value, lease) = ("/key".into(), "a".into(), None);
        let put = Etcd3Request::Put(Put { key, value, lease });
        assert!(service.answer(&put).await.is_err());
        at_a.loses_its_vote(Reason::DiskUnusable).await;

        let [during, _] = cluster_id_and_term(&service).await;
        rig.faults.heal();
        at_a.gets_its_vote().await;
        assert_ne!(cluster_id_and_term(&service).await[0], during);
    });
}

/// S19: Patroni may turn to another store at any moment, and gives up its leader key if a write
/// under its new lease is refused.
#[test]
fn lease_covers_writes_through_another_store() {
    run(async {
        let rig = Rig::new();
        let [a, b] = addresses();
        let (at_a, first) = store(&rig, &a, &[&b], "ours").await;
        let (at_b, second) = store(&rig, &b, &[&a], "ours").await;
        leader_of(&[&at_a, &at_b]).await;
        let lease = grant(&first).await;
        let (key, value) = (String::from("/leader"), "a".into());
        let put = Put {
            key: key.clone(),
            value,
            lease: Some(lease),
        };
        second.answer(&Etcd3Request::Put(put)).await.unwrap();

        let lives = async || {
            first
                .answer(&Etcd3Request::KeepAlive(lease))
                .await
                .unwrap()
                .contains("TTL")
        };
        assert!(lives().await);
        second
            .answer(&Etcd3Request::Delete(KeyRange::One(key)))
            .await
            .unwrap();
        assert!(!lives().await);
    });
}

/// Returns a connection to the witness's store, and the task that serves it.
async fn connect(witness: &Running) -> (TcpStream, smol::Task<()>) {
    let serving = etcd3::serve(witness.interventions(), config(witness), None);
    let serving = reactor::spawn(serving);
    let at: Address = format!("{}:2379", witness.address.host()).parse().unwrap();
    until("a store", async || resolve::connect(&at).await.is_ok()).await;
    (resolve::connect(&at).await.unwrap(), serving)
}

/// Reads until the input contains `what`.
async fn reads(stream: &TcpStream, what: &str) {
    in_time(what, async {
        let mut read = String::new();
        while !read.contains(what) {
            let mut part = [0; 1024];
            let count = stream.read(&mut part).await.unwrap();
            assert_ne!(count, 0, "it ends: {read}");
            read += std::str::from_utf8(&part[..count]).unwrap();
        }
    })
    .await;
}

/// Reserves all memory that read-only clients share. Returns `None` if any of it is in use.
fn crowd() -> Option<Vec<Reservation>> {
    let each = [(); 4].map(|()| {
        let mut one = Class::ReadOnly.hold();
        let fits = one.resize(limits::OTHERS_MEMORY_BYTES / 4);
        fits.then_some(one)
    });
    each.into_iter().collect()
}

#[test]
fn request_is_served_when_shared_memory_is_exhausted() {
    // S16
    run(async {
        let rig = Rig::new();
        let [w] = addresses();
        let witness = rig.start(rig.voter(&w, &[])).await;
        let (stream, _serving) = connect(&witness).await;
        let _crowd = crowd().unwrap();
        assert!(!Class::ReadOnly.hold().resize(1));
        let request = b"GET /version HTTP/1.1\r\n\r\n";
        stream.write_all(request).await.unwrap();
        reads(&stream, "200 OK").await;
    });
}

#[test]
fn request_memory_is_freed_after_the_response() {
    // S16: such a connection may be silent for minutes.
    run(async {
        let rig = Rig::new();
        let [w] = addresses();
        let witness = rig.start(rig.voter(&w, &[])).await;
        let (stream, _serving) = connect(&witness).await;
        let length = limits::ETCD3_BODY_BYTES_MAX;
        let head = format!("POST /v3/kv/put HTTP/1.1\r\nContent-Length: {length}\r\n\r\n");
        let request = head + &" ".repeat(length);
        stream.write_all(request.as_bytes()).await.unwrap();
        reads(&stream, "501 Not Implemented").await;
        until("its memory to be free", async || crowd().is_some()).await;
    });
}

#[test]
fn response_over_the_memory_budget_returns_503() {
    // S16
    run(async {
        let rig = Rig::new();
        let [w] = addresses();
        let witness = rig.start(rig.voter(&w, &[])).await;
        witness
            .shows("that it leads", |s| s.state == NodeState::Leader)
            .await;
        let (stream, _serving) = connect(&witness).await;
        let post = async |path: &str, body: &str| {
            let length = body.len();
            let head = format!("POST /v3/kv/{path} HTTP/1.1\r\nContent-Length: {length}\r\n\r\n");
            stream.write_all((head + body).as_bytes()).await.unwrap();
        };
        let value = "YWFh".repeat(limits::ETCD3_MEMORY_BYTES_RESERVED);
        let large = format!(r#"{{"key": "YQ==", "value": "{value}"}}"#);
        post("put", &large).await;
        reads(&stream, "200 OK").await;

        let mut slow_readers = hold_response();
        assert!(slow_readers.resize(limits::ETCD3_RESPONSES_BYTES_MAX));
        post("range", r#"{"key": "YQ=="}"#).await;
        reads(&stream, "503 Service Unavailable").await;
        post("range", r#"{"key": "Yg=="}"#).await;
        reads(&stream, "200 OK").await;
        drop(slow_readers);
        post("range", r#"{"key": "YQ=="}"#).await;
        reads(&stream, "YWFh").await;
    });
}

/// The log indices may have restarted, and Patroni would wait for a revision that is days away.
#[test]
fn watch_is_cancelled_when_the_log_is_reopened() {
    run(async {
        let rig = Rig::new();
        let (witness, followers) = leading(&rig, &addresses()).await;
        let (stream, _serving) = connect(&witness).await;
        let body = r#"{"create_request": {"key": "YQ=="}}"#;
        let length = body.len();
        let request = format!("POST /v3/watch HTTP/1.1\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).await.unwrap();
        reads(&stream, "created").await;

        let answer = |yes| {
            for follower in &followers {
                follower.plain.answers.set(yes);
                follower.plain.votes.set(yes);
            }
        };
        answer(false);
        witness
            .shows("that it does not lead", |s| s.state != NodeState::Leader)
            .await;
        answer(true);
        for follower in &followers {
            if !follower.is_linked() {
                follower.dial(&witness.address).await;
            }
        }
        reads(&stream, "canceled").await;
    });
}

//! S25: the status reports the actual cause, and its remedies are harmless.

use std::net::SocketAddr;
use std::time::Duration;

use pg_witness::config::{Bind, ClusterConfig, Etcd3Config, LoginHost, ProbeConfig};
use pg_witness::driver::offline;
use pg_witness::failover::{Assessment, ConfigurationFindings};
use pg_witness::probe::{Prober, Target};
use pg_witness::reactor::{self, Instant, TcpListener, Timer};
use pg_witness::util::limits::{PROBES_AT_ONCE, REST_API_TIME_MAX};
use pysyncobj::Value;
use pysyncobj::address::Address;
use pysyncobj::utility::{ExtendedStatus, PartnerStatus, UtilityRequest};

use crate::members::fake::{Fake, set, set_to};
use crate::members::quorum::leading_with;
use crate::members::rig::{Rig, Running, addresses, during, run, until};

async fn look(witness: &Running) -> Assessment {
    witness.member.refresh_peers(1).await;
    witness.member.assess(&[], Duration::ZERO)
}

fn has_note(cluster: &Assessment, reason: &str) -> bool {
    cluster
        .notes
        .iter()
        .any(|note| note.reason.is_some_and(|it| it.as_str() == reason))
}

fn socket(address: &Address) -> SocketAddr {
    address.as_str().parse().unwrap()
}

/// The kernel may accept one more connection while a process exits.
#[test]
fn stopped_node_is_not_a_password_mismatch() {
    run(async {
        let rig = Rig::new();
        let [node, w]: [Address; 2] = addresses();
        let listener = TcpListener::bind(socket(&node)).unwrap();
        let witness = rig.start(rig.voter(&w, &[&node])).await;
        let closes = async {
            loop {
                drop(listener.accept().await);
            }
        };
        let is_blamed = async || has_note(&look(&witness).await, "password-mismatch");
        smol::future::or(closes, until("the note", is_blamed)).await;
        drop(listener);
        until("the note to go", async || !is_blamed().await).await;
    });
}

#[test]
fn unlisted_witness_reports_no_password_mismatch() {
    run(async {
        let rig = Rig::new();
        let [a, w]: [Address; 2] = addresses();
        let node = Fake::listen(&a, &[&a]).await;
        node.closes_links.set(true);
        let witness = rig.start(rig.voter(&w, &[&a])).await;
        until("the note", async || {
            has_note(&look(&witness).await, "not-listed")
        })
        .await;
        during(Duration::from_secs(30), async || {
            assert!(!has_note(&look(&witness).await, "password-mismatch"));
        })
        .await;
    });
}

#[test]
fn unreachable_port_is_reported_without_offering_adopt() {
    run(async {
        let rig = Rig::new();
        let [w, a, b]: [Address; 3] = addresses();
        let all = [&w, &a, &b];
        let nodes = [Fake::listen(&a, &all).await, Fake::listen(&b, &all).await];
        for node in &nodes {
            node.status.borrow_mut().as_mut().unwrap().commit_idx = 9;
        }
        let witness = rig.start(rig.config(&w, &[&a, &b])).await;
        during(Duration::from_secs(20), async || {
            let remedy = look(&witness).await.raft.remedy;
            assert_eq!(remedy.and_then(|it| it.action), None);
        })
        .await;
        assert!(has_note(&look(&witness).await, "not-dialled"));
        for node in &nodes {
            node.dial(&w).await;
        }
        until("the note to go", async || {
            !has_note(&look(&witness).await, "not-dialled")
        })
        .await;
    });
}

#[test]
fn store_without_a_patroni_names_the_reverted_file() {
    run(async {
        let (rig, all) = (Rig::new(), addresses());
        let on_a_data_node = |config| ClusterConfig {
            etcd3: Some(Etcd3Config {
                listen: Bind {
                    host: "127.0.0.1".into(),
                    port: 2379,
                },
                url: "http://127.0.0.1:2379".into(),
                login: None,
                tls: None,
                allows_no_password: true,
            }),
            ..config
        };
        let (member, _followers) = leading_with(&rig, &all, on_a_data_node).await;
        let is_reported = async || has_note(&look(&member).await, "store-unused");
        let stays_silent = async || {
            during(Duration::from_secs(40), async || {
                assert!(!is_reported().await)
            })
            .await;
        };
        // A new cluster has no keys yet.
        stays_silent().await;
        let client = Fake::client(&member.address).await;
        client.write(set("/service/orders/config", 3_000.0)).await;
        until("the note", is_reported).await;

        member.member.count_clients(|counts| counts.watches = 1);
        until("the note to go", async || !is_reported().await).await;
        stays_silent().await;
        let before = member.logged("No Patroni is connected").len();
        member.member.count_clients(|counts| counts.watches = 0);
        until("the note", is_reported).await;
        during(Duration::from_secs(40), async || {
            assert!(is_reported().await)
        })
        .await;
        let lines = member.logged("/etc/patroni/config.yml has the section etcd3");
        assert_eq!(lines.len(), before + 1, "{lines:?}");
    });
}

#[test]
fn partitioned_members_are_called_by_their_patroni_names() {
    run(async {
        let (rig, all) = (Rig::new(), addresses());
        let (witness, [a, b]) = leading_with(&rig, &all, |config| config).await;
        let client = Fake::client(&witness.address).await;
        for (name, node, other) in [("pg1", &a, &b), ("pg2", &b, &a)] {
            let json = format!(
                r#"{{"conn_url":"postgres://{}:5432/db"}}"#,
                node.address.host()
            );
            let key = format!("/service/orders/members/{name}");
            client.write(set_to(&key, Value::str(&json), 600.0)).await;
            let partner = |address: &Address, connected| PartnerStatus {
                address: address.clone(),
                connected,
                next: None,
                matched: None,
            };
            node.status.borrow_mut().as_mut().unwrap().partners = vec![
                partner(&witness.address, true),
                partner(&other.address, false),
            ];
        }
        let expected = format!("pg1 ({}) and pg2 ({}) cannot reach", a.address, b.address);
        until(&expected, async || {
            let notes = look(&witness).await.notes;
            notes.iter().any(|note| note.text.starts_with(&expected))
        })
        .await;
    });
}

#[test]
fn shared_partner_is_reported_to_the_peers_unless_it_replies_as_a_member() {
    run(async {
        let (rig, all) = (Rig::new(), addresses());
        let (witness, [a, b]) = leading_with(&rig, &all, |config| config).await;
        witness
            .member
            .set_configuration_findings(ConfigurationFindings {
                shared_partners: vec![a.address.clone(), b.address.clone()],
                ..Default::default()
            });
        for node in [&a, &b] {
            node.status.borrow_mut().as_mut().unwrap().partners = vec![PartnerStatus {
                address: witness.address.clone(),
                connected: true,
                next: None,
                matched: None,
            }];
        }
        let reports = async |expected: &[Address]| {
            look(&witness).await;
            let reply = witness.ask(UtilityRequest::Status).await.unwrap();
            ExtendedStatus::decode(&reply).unwrap().latencies.ambiguous == expected
        };
        until("no report", async || reports(&[]).await).await;
        // The member of another site with the same password lists another port of the witness.
        a.status.borrow_mut().as_mut().unwrap().partners.clear();
        let expected = [a.address.clone()];
        until("the report", async || reports(&expected).await).await;
    });
}

#[test]
fn adopt_refuses_a_running_members_address() {
    run(async {
        let rig = Rig::new();
        let [a, b, w]: [Address; 3] = addresses();
        let all = [&a, &b, &w];
        let _nodes = [Fake::listen(&a, &all).await, Fake::listen(&b, &all).await];
        let copied = offline::ensure_address_is_free(&rig.config(&a, &[&b, &w]), &[]).await;
        assert!(
            copied
                .unwrap_err()
                .to_string()
                .contains("correct self_addr")
        );
        let own = rig.config(&w, &[&a, &b]);
        offline::ensure_address_is_free(&own, &[]).await.unwrap();
    });
}

#[test]
fn probe_abandons_a_hung_or_endless_response() {
    run(async {
        let [hangs, floods, closed]: [Address; 3] = addresses();
        let _hangs = TcpListener::bind(socket(&hangs)).unwrap();
        let listener = TcpListener::bind(socket(&floods)).unwrap();
        let sent = reactor::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await.unwrap();
            let mut sent = 0;
            while sent < 100 << 20 && stream.write_all(&[b' '; 1 << 16]).await.is_ok() {
                sent += 1 << 16;
                Timer::after(Duration::from_millis(1)).await;
            }
            sent
        });
        let prober = Prober::new(&ProbeConfig {
            login_to: vec![LoginHost::Name("localhost".into())],
            ..ProbeConfig::default()
        });
        let target = |(name, api): (&str, &Address)| Target {
            scope: "orders".into(),
            member: name.into(),
            conn_url: format!("postgres://{closed}").into(),
            api_url: Some(format!("http://{api}/patroni").into()),
            defers_login: false,
            has_rewind_slot: false,
        };
        prober.set_targets("orders", [("a", &hangs), ("b", &floods)].map(target).into());
        let began = Instant::now();
        prober.probe_now("orders").await;
        assert!(began.elapsed() < Duration::from_secs(3));
        let reports = prober.reports("orders").into_iter();
        let failures: Vec<_> = reports
            .map(|it| it.report.patroni.unwrap().unwrap_err().to_string())
            .collect();
        assert_eq!(
            failures,
            [
                "connected, but no answer",
                "the response is larger than 65536 bytes"
            ]
        );
        assert!(sent.await < 10 << 20);
    });
}

/// Earlier versions did not probe the REST API, so a firewall may still block its port.
#[test]
fn rest_apis_behind_a_firewall_delay_no_probe() {
    run(async {
        let all: [Address; 4 * PROBES_AT_ONCE + 1] = addresses();
        let (closed, apis) = all.split_first().unwrap();
        let hang = |api| TcpListener::bind(socket(api)).unwrap();
        let _hanging: Vec<_> = apis.iter().map(hang).collect();
        // Disable periodic probes.
        let never = Duration::from_secs(3_600);
        let prober = Prober::new(&ProbeConfig {
            interval: never,
            retry_pause: never,
            login_to: vec![LoginHost::Name("localhost".into())],
            ..ProbeConfig::default()
        });
        let target = |api: &Address| Target {
            scope: "orders".into(),
            member: api.as_str().into(),
            conn_url: format!("postgres://{closed}").into(),
            api_url: Some(format!("http://{api}/patroni").into()),
            defers_login: false,
            has_rewind_slot: false,
        };
        prober.set_targets("orders", apis.iter().map(target).collect());
        prober.probe_now("orders").await;
        let began = Instant::now();
        prober.probe_now("orders").await;
        let took = began.elapsed();
        assert!(took < REST_API_TIME_MAX * 2, "{took:?}");
    });
}

//! S28 (forced recovery): two stores and a witness whose hosts lose their state, move or stay away.
//!
//! These scripts have their own hosts, because two Raft groups may exist at once, which the oracle of
//! the other scripts forbids. This file has the hosts and what clients and operators do on them.
//! `old_members` tests the command, and `advice` the status that leads to it.

mod advice;
mod old_members;

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pg_witness::config::{Bootstrap, ClusterConfig};
use pg_witness::disk::{self, SimulatedDisk, Worker};
use pg_witness::driver::{Driver, recover};
use pg_witness::interventions::Interventions;
use pg_witness::reactor::simulated::network;
use pg_witness::reactor::{self, within};
use pg_witness::status::json;
use pysyncobj::address::Address;
use rand::RngExt as _;
use serde_json::{Value, json};

use super::World;
use super::releases::seconds;
use crate::gateway::Gateway;
use crate::journal;
use crate::oracle::{Violation, ensure};
use crate::witness::Setup;

/// The names of the hosts. The first two are data nodes, and the first has all commits.
const NAMES: [&str; 3] = ["pg1", "pg2", "witness"];
const PATH: &str = "/service/orders/";
const HISTORY: &str = r#"[[1,100,"no recovery target specified"]]"#;

struct Host {
    name: &'static str,
    config: ClusterConfig,
    disk: SimulatedDisk,
    member: Rc<RefCell<Weak<Driver>>>,
}

/// The three hosts, and the dynamic configuration that they stored.
struct Cluster {
    hosts: [Host; 3],
    config: &'static str,
}

impl Host {
    fn ip(&self) -> IpAddr {
        self.config.self_addr.host().parse().unwrap()
    }

    fn member(&self) -> Option<Rc<Driver>> {
        self.member.borrow().upgrade()
    }

    fn value(&self, key: &str) -> Option<String> {
        let state = self.member()?.local_state_for_tests();
        let state = state.borrow();
        let stored = state.store.get(&format!("{PATH}{key}"))?;
        Some(stored.get("value")?.as_str()?.to_owned())
    }

    /// Returns the members according to this host's log.
    fn members(&self) -> Vec<Address> {
        let Some(member) = self.member() else {
            return Vec::new();
        };
        let state = member.local_state_for_tests();
        state.borrow().log.members().iter().cloned().collect()
    }

    fn reason(&self) -> Option<&'static str> {
        Some(self.member()?.reason()?.name())
    }

    /// Returns `true` if the member votes and has a leader.
    fn is_ready(&self) -> bool {
        self.member()
            .is_some_and(|it| it.vote_state().to_string() == "voting")
    }
}

fn encoded(key: &str) -> String {
    STANDARD.encode(format!("{PATH}{key}"))
}

impl World {
    /// Starts a new cluster. Its `sync` key names both servers, although only the first will have all
    /// commits. The order of the addresses, which decides who dials, is random.
    fn start_cluster(&mut self) -> Result<Cluster, Violation> {
        let offset = self.rng.random_range(0..3);
        let address = |n: usize| format!("10.1.0.{}:2222", (n + offset) % 3 + 1);
        let members: [Address; 3] = [0, 1, 2].map(|n| address(n).parse().unwrap());
        let hosts = [0, 1, 2].map(|n| {
            let setup = Setup {
                name: "orders",
                address: &members[n],
                host: None,
                members: &members,
                reluctant: n == 2,
                withdraws_after: None,
                serves_etcd3: n < 2,
            };
            let disk = SimulatedDisk::new(self.rng.random());
            disk.set_delay(Duration::from_micros(500), Duration::from_millis(20));
            Host {
                name: NAMES[n],
                config: ClusterConfig {
                    bootstrap: Bootstrap::Unset,
                    ..setup.config()
                },
                disk,
                member: Rc::default(),
            }
        });
        let config = if self.rng.random() {
            r#"{"ttl":20,"synchronous_mode":true}"#
        } else {
            r#"{"ttl":20}"#
        };
        hosts.iter().for_each(|host| self.start_host(host));
        self.expect(30, "the cluster forms", || hosts.iter().all(Host::is_ready))?;
        let primary = &hosts[0];
        let sync = r#"{"leader":"pg1","sync_standby":"pg2"}"#;
        let is_written = self.put(primary, "initialize", "7311")
            && self.put(primary, "config", config)
            && self.claim(primary, "pg1", 3_600)
            && self.put(primary, "history", HISTORY)
            && self.put(primary, "sync", sync);
        ensure(is_written, || "the keys were not written".into())?;
        self.pass(seconds(2))?;
        Ok(Cluster { hosts, config })
    }

    fn start_host(&mut self, host: &Host) {
        journal::write(&format!(
            "WORLD {} starts as {}",
            host.name, host.config.self_addr
        ));
        network::power_on(host.ip());
        let (config, disk, slot) = (host.config.clone(), host.disk.clone(), host.member.clone());
        let keys = std::future::ready(self.registry.keys().to_vec());
        let process = async move {
            let (worker, work) = Worker::simulated(disk);
            reactor::spawn(work).detach();
            let member = Driver::start(config, keys, &worker).await.unwrap();
            *slot.borrow_mut() = Rc::downgrade(&member);
            member.run().await;
        };
        self.nodes.spawn(host.ip(), process).detach();
    }

    fn stop_host(&mut self, host: &Host, cuts_power: bool) {
        journal::write(&format!("WORLD {} stops", host.name));
        if let Some(member) = host.member.take().upgrade() {
            member.abandon_engine();
        }
        if cuts_power {
            network::power_off(host.ip());
            host.disk.power_cut();
        }
        self.nodes.kill(host.ip());
    }

    /// Waits for a condition, and fails after `limit_s`.
    fn expect(
        &mut self,
        limit_s: u64,
        what: &str,
        is_so: impl Fn() -> bool,
    ) -> Result<(), Violation> {
        self.time_until(seconds(limit_s), |_| is_so())?;
        ensure(is_so(), || format!("S28: not within {limit_s} s: {what}"))
    }

    fn complete<T: 'static>(&mut self, host: &Host, work: impl Future<Output = T> + 'static) -> T {
        let task = self.nodes.spawn(host.ip(), work);
        assert!(self.nodes.run_until(seconds(120), || task.is_finished()));
        smol::block_on(task)
    }

    /// Returns the cluster in the output of `status --json`.
    fn status_of(&mut self, host: &Host) -> Value {
        let member = host.member().unwrap();
        self.complete(host, async move {
            member.refresh_peers(1).await;
            serde_json::from_str(&json::cluster(&member.assess(&[], Duration::ZERO))).unwrap()
        })
    }

    /// Runs a command on the disk of a stopped host.
    fn offline<T: 'static>(
        &mut self,
        host: &Host,
        command: impl AsyncFnOnce(&ClusterConfig, &Worker) -> T + 'static,
    ) -> T {
        let (config, disk) = (host.config.clone(), host.disk.clone());
        network::power_on(host.ip());
        let result = self.complete(host, async move {
            let (worker, work) = Worker::simulated(disk);
            reactor::spawn(work).detach();
            command(&config, &worker).await
        });
        self.nodes.kill(host.ip());
        result
    }

    /// Runs `recover` on a stopped host, and confirms the first server as the primary.
    fn run_recover(&mut self, host: &Host) -> Result<(), recover::Refusal> {
        journal::write(&format!("WORLD recover on {}", host.name));
        let keys = self.registry.keys().to_vec();
        self.offline(host, async move |config, worker| {
            let inspection = recover::inspect(config, &keys, worker).await?;
            recover::recover(config, worker, &inspection, "pg1").await?;
            Ok(())
        })
    }

    fn run_reset(&mut self, host: &Host) {
        self.stop_host(host, false);
        let (worker, _) = Worker::simulated(host.disk.clone());
        disk::set_aside_of(&worker, &host.config.data_dir, "reset").unwrap();
        self.start_host(host);
    }

    /// Sends requests to the store of a host. A witness gets a port for the purpose.
    fn as_client(
        &mut self,
        host: &Host,
        requests: impl AsyncFnOnce(Gateway) -> Option<bool> + 'static,
    ) -> bool {
        let gateway = Gateway::new(Interventions::new(host.member().unwrap()), &Setup::etcd3());
        let result = self.complete(host, within(seconds(5), requests(gateway)));
        result.flatten().unwrap_or(false)
    }

    fn put(&mut self, host: &Host, key: &str, value: &str) -> bool {
        let put = json!({"key": encoded(key), "value": STANDARD.encode(value)});
        self.as_client(host, async |gateway| {
            Some(gateway.ask("/v3/kv/put", put).await.is_ok())
        })
    }

    /// Tries to take the leader key, as a Patroni that ignores all other keys would.
    fn claim(&mut self, host: &Host, name: &str, ttl_s: u64) -> bool {
        let (key, name) = (encoded("leader"), STANDARD.encode(name));
        self.as_client(host, async move |gateway| {
            let lease = gateway.ask("/v3/lease/grant", json!({"TTL": ttl_s})).await;
            let transaction = json!({
                "compare": [{"target": "CREATE", "key": key, "create_revision": "0"}],
                "success": [{"request_put": {"key": key, "value": name, "lease": lease.ok()?["ID"]}}],
            });
            Some(gateway.ask("/v3/kv/txn", transaction).await.ok()?["succeeded"] == true)
        })
    }

    /// Checks on `host` that the standby is refused the free leader key, and the confirmed primary is
    /// not. The primary then clears `failover`, as Patroni does.
    fn promote_confirmed_primary(&mut self, host: &Host) -> Result<(), Violation> {
        ensure(!self.claim(host, "pg2", 20), || {
            "S28: the stale standby has taken the leader key".into()
        })?;
        // A member may be joining, which interrupts writes briefly.
        let mut attempts = 0..3;
        let has_key = attempts
            .any(|_| self.claim(host, "pg1", 20) || host.value("leader").as_deref() == Some("pg1"));
        ensure(has_key && self.put(host, "failover", "{}"), || {
            "S28: the confirmed primary cannot take the leader key".into()
        })
    }
}

impl Cluster {
    fn check_keys(&self, host: &Host) -> Result<(), Violation> {
        let kept = ["config", "history"].map(|key| host.value(key));
        ensure(
            kept == [self.config, HISTORY].map(|it| Some(it.into())),
            || {
                format!(
                    "S28: {} has the configuration and history {kept:?}",
                    host.name
                )
            },
        )
    }
}

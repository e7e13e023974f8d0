//! No dead end: each host is intact, empty, at a new address or absent, and an operator does only
//! what `status` says. That must lead to a quorum of all hosts that are present.

use pg_witness::config::Bootstrap;
use pg_witness::reactor::simulated;
use pg_witness::transport::utility_client::ask;
use pysyncobj::address::Address;
use pysyncobj::utility::{MemberTarget, UtilityRequest};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use serde_json::Value;

use super::super::releases::seconds;
use super::super::{Measured, Rows, World};
use super::{Cluster, Host};
use crate::journal;
use crate::oracle::{Violation, ensure};

/// The most steps that the operator takes.
const STEPS_MAX: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Intact,
    Empty,
    Readdressed,
    Absent,
}

/// The decisions that the operator has taken.
#[derive(Debug, Default)]
struct Decisions {
    steps: Vec<String>,
    has_recovered: bool,
}

impl World {
    pub(in crate::world::script) fn lost_quorum(
        &mut self,
        mut rows: Rows,
    ) -> Result<Measured, Violation> {
        use Fate::{Absent, Empty, Intact, Readdressed};
        let fates = [(); 3].map(|()| rows.pick(&[Intact, Empty, Readdressed, Absent]));
        let mut cluster = self.start_cluster()?;
        let row = self.begin_row(format!("{fates:?}"));
        self.inflict(&mut cluster, fates)?;
        let present: Vec<usize> = (0..3).filter(|n| fates[*n] != Absent).collect();
        let (began, mut decisions) = (simulated::passed(), Decisions::default());
        while !self.has_settled(&cluster, &present)? {
            ensure(decisions.steps.len() < STEPS_MAX, || {
                format!("S28: {row}: the advice does not end: {:?}", decisions.steps)
            })?;
            // Without a data node, only the servers or their backups can help.
            if present == [2] {
                let remedy = self.status_of(&cluster.hosts[2])["failover"]["remedy"].to_string();
                let steps = ["Start the member", "help recovery", "never on the witness"];
                let is_explicit = steps.iter().any(|it| remedy.contains(it));
                ensure(is_explicit, || format!("S28: {row}: {remedy}"))?;
                break;
            }
            self.follow_advice(&mut cluster, &present, &mut decisions)
                .map_err(|error| Violation::always(format!("{} in {row}", error.what)))?;
        }
        let has_state = fates
            .iter()
            .any(|fate| matches!(fate, Intact | Readdressed));
        for host in present
            .iter()
            .map(|n| &cluster.hosts[*n])
            .filter(|it| it.is_ready())
        {
            if has_state {
                cluster.check_keys(host)?;
            }
            if std::mem::take(&mut decisions.has_recovered) {
                self.promote_confirmed_primary(host)?;
            }
        }
        Ok(Measured {
            row: format!("{row}: {}", decisions.steps.join(", ")),
            time: simulated::passed() - began,
            witness_led: 0,
        })
    }

    /// Stops the affected hosts one by one while the others write, and starts those that return. If
    /// an address changes, every configuration does.
    fn inflict(&mut self, cluster: &mut Cluster, fates: [Fate; 3]) -> Result<(), Violation> {
        let restarts_all = fates.contains(&Fate::Readdressed) || self.rng.random();
        let mut stopped: Vec<usize> = (0..3)
            .filter(|n| restarts_all || fates[*n] != Fate::Intact)
            .collect();
        stopped.shuffle(&mut self.rng);
        for n in &stopped {
            self.stop_host(&cluster.hosts[*n], true);
            if let Some(running) = cluster.hosts.iter().find(|it| it.member().is_some()) {
                self.pass(seconds(3))?;
                self.put(running, "status", &n.to_string());
            }
        }
        let address = |n: usize| match fates[n] {
            Fate::Readdressed => format!("10.{}.0.{}:2222", [0, 2, 2][n], 20 + n)
                .parse()
                .unwrap(),
            _ => cluster.hosts[n].config.self_addr.clone(),
        };
        let addresses: [Address; 3] = [0, 1, 2].map(address);
        let pause = self.rng.random_range(0..40);
        self.pass(seconds(pause))?;
        stopped.shuffle(&mut self.rng);
        for n in stopped.into_iter().filter(|n| fates[*n] != Fate::Absent) {
            let host = &mut cluster.hosts[n];
            host.config.self_addr = addresses[n].clone();
            host.config.partner_addrs = addresses
                .iter()
                .filter(|it| **it != addresses[n])
                .cloned()
                .collect();
            if fates[n] == Fate::Empty {
                host.disk.wipe();
                if self.rng.random() {
                    host.config.bootstrap = Bootstrap::Join;
                }
            }
            self.start_host(host);
        }
        Ok(())
    }

    /// Returns `true` once all `present` hosts vote in one group, and that group commits.
    fn has_settled(&mut self, cluster: &Cluster, present: &[usize]) -> Result<bool, Violation> {
        let hosts = || present.iter().map(|n| &cluster.hosts[*n]);
        let is_in_group = |host: &Host| {
            host.is_ready() && hosts().all(|other| host.members().contains(&other.config.self_addr))
        };
        self.pass(seconds(15))?;
        Ok(hosts().all(is_in_group) && hosts().all(|host| self.put(host, "status", "1")))
    }

    /// Takes the step that the status of one host names. Every host that cannot commit must name one.
    fn follow_advice(
        &mut self,
        cluster: &mut Cluster,
        present: &[usize],
        decisions: &mut Decisions,
    ) -> Result<(), Violation> {
        let mut hosts = present.iter().map(|n| &cluster.hosts[*n]);
        let has_quorum = hosts.any(|host| host.is_ready() && self.put(host, "status", "2"));
        let mut verdicts = Vec::new();
        for n in present {
            let host = &cluster.hosts[*n];
            let verdict = self.status_of(host);
            let commands = commands_in(&verdict);
            let verdict = verdict["failover"].clone();
            journal::write(&format!("STATUS {}: {}", host.name, verdict["remedy"]));
            let is_harmless = commands
                .iter()
                .all(|it| !it.starts_with("raft ") && it != "reset");
            ensure(
                has_quorum || (is_harmless && verdict["remedy"].is_string()),
                || {
                    format!(
                        "S28: without a quorum, {} says {verdict} and offers {commands:?}",
                        host.name
                    )
                },
            )?;
            if !has_quorum || !host.is_ready() {
                verdicts.push((*n, verdict));
            }
        }
        if verdicts.is_empty() {
            // A replaced leader may learn of the new group only from the requests for this status.
            decisions.steps.push("status".into());
            return Ok(());
        }
        let (n, verdict) = &verdicts[self.rng.random_range(0..verdicts.len())];
        let step = self.take_step(cluster, *n, verdict, decisions)?;
        decisions
            .steps
            .push(format!("{step} ({})", cluster.hosts[*n].name));
        Ok(())
    }

    /// Does what the `verdict` of host `n` advises for hosts that will not return.
    fn take_step(
        &mut self,
        cluster: &mut Cluster,
        n: usize,
        verdict: &Value,
        decisions: &mut Decisions,
    ) -> Result<String, Violation> {
        let (action, remedy) = (
            &verdict["action"],
            verdict["remedy"].as_str().unwrap_or_default(),
        );
        let argument = |at: usize| action["arguments"][at].as_str()?.parse::<Address>().ok();
        let host_at = |address: &str| {
            let mut hosts = cluster.hosts.iter();
            hosts.position(|it| it.config.self_addr.as_str() == address)
        };
        let name = action["name"].as_str().unwrap_or_default();
        match name {
            "recover" => {
                let host =
                    &cluster.hosts[argument(1).map_or(n, |it| host_at(it.as_str()).unwrap())];
                ensure(host.config.etcd3.is_some(), || {
                    format!("S28: a recovery on the witness: {remedy}")
                })?;
                self.stop_host(host, false);
                let result = self.run_recover(host);
                ensure(result.is_ok(), || {
                    format!("S28: {remedy} ends with {result:?}")
                })?;
                decisions.has_recovered = true;
                self.start_host(host);
            }
            "reset" => self.run_reset(&cluster.hosts[n]),
            "raft remove" => {
                let request = UtilityRequest::Remove(MemberTarget::Address(argument(1).unwrap()));
                let (member, keys) = (argument(0).unwrap(), self.registry.keys().to_vec());
                self.complete(&cluster.hosts[n], async move {
                    ask(&member, &keys, request, seconds(20)).await
                });
            }
            _ if remedy.contains("set bootstrap to join") => {
                self.stop_host(&cluster.hosts[n], false);
                cluster.hosts[n].config.bootstrap = Bootstrap::Join;
                self.start_host(&cluster.hosts[n]);
                return Ok("bootstrap: join".into());
            }
            _ if remedy.starts_with("Restart ") => {
                self.stop_host(&cluster.hosts[n], false);
                self.start_host(&cluster.hosts[n]);
                return Ok("restart".into());
            }
            _ => return Err(Violation::always(format!("S28: a dead end: {remedy}"))),
        }
        Ok(name.into())
    }
}

/// Returns the names of the commands that a status offers anywhere.
fn commands_in(status: &Value) -> Vec<String> {
    match status {
        Value::Object(fields) if fields.contains_key("command") => {
            vec![fields["name"].as_str().unwrap().into()]
        }
        Value::Object(fields) => fields.values().flat_map(commands_in).collect(),
        Value::Array(items) => items.iter().flat_map(commands_in).collect(),
        _ => Vec::new(),
    }
}

//! A complete pg-witness member on a simulated disk.

use std::cell::RefCell;
use std::net::IpAddr;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::time::Duration;

use pg_witness::config::{
    Bind, Bootstrap, ClusterConfig, Commands, Election, Etcd3Config, PlacementConfig,
    RepairRequest, Timing, VotePolicy,
};
use pg_witness::disk::{self, Disk, SimulatedDisk, VoterStatus, Worker};
use pg_witness::driver::{Driver, offline};
use pg_witness::interventions::Interventions;
use pg_witness::probe::Prober;
use pg_witness::reactor::simulated::nodes::Processes;
use pg_witness::reactor::{self, Timer, simulated};
use pysyncobj::Value;
use pysyncobj::address::Address;
use pysyncobj::ids::{EntryId, LogIndex, Term};

use crate::contender::Contender;
use crate::gateway::Gateway;
use crate::incidents::Incidents;
use crate::node::{self, Backup, Node, View};
use crate::registry::Registry;
use crate::{lessee, patroni};

/// The service manager's delay before a restart.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// A pg-witness, as a member of one cluster.
pub struct Witness {
    cluster: Rc<Cluster>,
    disk: SimulatedDisk,
    /// The other clusters that the process serves.
    others: Vec<Rc<Cluster>>,
}

/// A cluster that a process serves.
struct Cluster {
    config: ClusterConfig,
    /// The host, which matches the address unless the address is a duplicate.
    host: IpAddr,
    /// The `self_addr` in the current configuration file.
    self_addr: RefCell<Address>,
    partner_addrs: RefCell<Vec<Address>>,
    member: Rc<RefCell<Weak<Driver>>>,
    registry: Rc<Registry>,
    incidents: Rc<Incidents>,
}

/// How a witness is set up.
pub struct Setup<'a> {
    pub name: &'a str,
    pub address: &'a Address,
    /// The host, if it differs from that of the address.
    pub host: Option<IpAddr>,
    /// All members.
    pub members: &'a [Address],
    /// Whether it starts elections later than data nodes do, or is their equal.
    pub reluctant: bool,
    /// Enables `vote: auto` with this `vote_withdraws_after`.
    pub withdraws_after: Option<Duration>,
    /// Whether a Patroni beside it uses its store.
    pub serves_etcd3: bool,
}

impl Setup<'_> {
    /// Returns the configuration of its `etcd3` port.
    pub fn etcd3() -> Etcd3Config {
        Etcd3Config {
            listen: Bind {
                host: "127.0.0.1".into(),
                port: 2379,
            },
            url: "http://127.0.0.1:2379".into(),
            login: None,
            tls: None,
            allows_no_password: true,
        }
    }

    pub fn config(&self) -> ClusterConfig {
        let (name, me) = (self.name, self.address);
        let partners = self.members.iter().filter(|address| *address != me);
        let vote = match self.withdraws_after {
            Some(_) => VotePolicy::Auto,
            None => PlacementConfig::default().vote,
        };
        let defaults = PlacementConfig::default();
        let after = self
            .withdraws_after
            .unwrap_or(defaults.vote_withdraws_after);
        ClusterConfig {
            name: name.into(),
            self_addr: me.clone(),
            bind_addr: None,
            partner_addrs: partners.cloned().collect(),
            data_dir: format!("/data/{name}").into(),
            password: None,
            password_file: None,
            replaced_password: None,
            seal: None,
            bootstrap: Bootstrap::New,
            election: match self.reluctant {
                true => Election::Reluctant,
                false => Election::Equal,
            },
            timing: Timing::default(),
            placement: PlacementConfig {
                vote,
                vote_withdraws_after: after,
                ..defaults
            },
            allow_from: Vec::new(),
            etcd3: self.serves_etcd3.then(Self::etcd3),
            patroni_config: None,
            repair: RepairRequest::default(),
            commands: Commands::of_a_test(name, me.as_str()),
        }
    }
}

impl Witness {
    /// Creates a witness with its own disk, whose random behavior depends on the seed.
    pub fn new(
        setup: &Setup<'_>,
        registry: Rc<Registry>,
        incidents: Rc<Incidents>,
        seed: u64,
    ) -> Self {
        let disk = SimulatedDisk::new(seed);
        disk.set_delay(Duration::from_micros(500), Duration::from_millis(20));
        Self::on(disk, setup, registry, incidents)
    }

    fn on(
        disk: SimulatedDisk,
        setup: &Setup<'_>,
        registry: Rc<Registry>,
        incidents: Rc<Incidents>,
    ) -> Self {
        let (config, me) = (setup.config(), setup.address);
        let cluster = Cluster {
            host: setup.host.unwrap_or_else(|| me.host().parse().unwrap()),
            self_addr: RefCell::new(config.self_addr.clone()),
            partner_addrs: RefCell::new(config.partner_addrs.clone()),
            config,
            member: Rc::default(),
            registry,
            incidents,
        };
        Self {
            cluster: Rc::new(cluster),
            disk,
            others: Vec::new(),
        }
    }

    /// Adds a cluster to this process. Returns its member, which must not be started separately.
    pub fn serve(
        &mut self,
        setup: &Setup<'_>,
        registry: Rc<Registry>,
        incidents: Rc<Incidents>,
    ) -> Self {
        let other = Self::on(self.disk.clone(), setup, registry, incidents);
        self.others.push(other.cluster.clone());
        other
    }

    /// Makes the witness a voter, as `adopt` does.
    pub fn adopt(&self, nodes: &mut Processes) {
        let (config, disk) = (self.cluster.config.clone(), self.disk.clone());
        let task = nodes.spawn(self.host(), async move {
            let (worker, work) = Worker::simulated(disk);
            reactor::spawn(work).detach();
            offline::adopt(&config, &worker).await.unwrap();
        });
        assert!(nodes.run_until(Duration::from_secs(10), || task.is_finished()));
        nodes.kill(self.host());
    }

    /// Returns a handle to the running member, for the registry.
    pub fn member(&self) -> Rc<RefCell<Weak<Driver>>> {
        self.cluster.member.clone()
    }

    fn clusters(&self) -> impl Iterator<Item = &Rc<Cluster>> {
        std::iter::once(&self.cluster).chain(&self.others)
    }
}

impl Cluster {
    /// Returns the current configuration.
    fn config_now(&self) -> ClusterConfig {
        let self_addr = self.self_addr.borrow().clone();
        let mut partner_addrs = self.partner_addrs.borrow().clone();
        partner_addrs.retain(|partner| *partner != self_addr);
        ClusterConfig {
            bootstrap: Bootstrap::Unset,
            self_addr,
            partner_addrs,
            ..self.config.clone()
        }
    }

    /// Runs the member, and restarts it whenever it stops.
    async fn run(self: Rc<Self>, worker: Worker) {
        let config = self.config_now();
        let host = self.host;
        loop {
            let keys = std::future::ready(self.registry.keys().to_vec());
            match Driver::start(config.clone(), keys, &worker).await {
                Ok(member) => {
                    *self.member.borrow_mut() = Rc::downgrade(&member);
                    if let Some(forgotten) = self.registry.promises.opened(host, &member) {
                        self.incidents.accuse(forgotten);
                    }
                    let runs = member.clone().run();
                    match config.etcd3.clone() {
                        etcd3 if self.registry.pair.hosts.get().is_some() => {
                            let pair = self.registry.pair.run(host, &member, etcd3);
                            smol::future::or(runs, pair).await;
                        }
                        None if self.registry.ha.is_on.get() => {
                            let prober = Rc::new(Prober::default());
                            self.registry
                                .ha
                                .probers
                                .borrow_mut()
                                .insert(host, Rc::downgrade(&prober));
                            smol::future::or(
                                runs,
                                Interventions::new(member.clone()).run((*prober).clone()),
                            )
                            .await;
                        }
                        None => runs.await,
                        Some(_) if self.registry.patronis.are_there() => {
                            member.follow_changes();
                            let write =
                                async |command, limit| member.commit(command, limit).await.is_ok();
                            let patroni = patroni::run(&self.registry.patronis, host, write);
                            smol::future::or(runs, patroni).await;
                        }
                        Some(etcd3) => {
                            smol::future::or(runs, self.run_clients(member.clone(), &etcd3)).await;
                        }
                    }
                    self.registry.promises.sees(host, &member, None);
                }
                Err(error) => log::error!(target: "pg_witness", "{}: {error}", config.name),
            }
            Timer::after(RESTART_PAUSE).await;
        }
    }

    /// Runs the clients of its store: a Patroni, and two contenders if the world has them.
    async fn run_clients(&self, member: Rc<Driver>, config: &Etcd3Config) {
        let gateway = Gateway::new(Interventions::new(member.clone()), config);
        let patroni = async {
            if self.registry.has_stall_failover.get() {
                lessee::enable_stall_failover(&gateway, &member).await;
            }
            lessee::run(&gateway, self.host, &self.registry.leaders, &self.incidents).await;
        };
        let record = &self.registry.record;
        if !record.is_on.get() {
            return patroni.await;
        }
        let names = ['a', 'b'].map(|letter| format!("{}{letter}", self.config.name));
        let [first, second] = names.map(|name| Contender::new(name, &gateway, record).run());
        smol::future::or(patroni, smol::future::or(first, second)).await;
    }
}

/// Advances a position as another resting site would, so that the file of positions is shared (S32).
async fn rest_as_neighbour(worker: Worker) -> Option<()> {
    let opened = Disk::open_readable(Path::new("/data/neighbour"), &worker, |_| Ok(()));
    let (disk, _) = opened.await.ok()?;
    disk.add_position().1.await.ok()?;
    let (mut index, term) = (LogIndex::FIRST, Term::ZERO);
    while disk.failure().is_none() {
        Timer::after(Duration::from_millis(2_070)).await;
        index = index.next();
        disk.note_position(EntryId { index, term });
    }
    None
}

impl Node for Witness {
    fn name(&self) -> &str {
        &self.cluster.config.name
    }

    fn address(&self) -> &Address {
        &self.cluster.config.self_addr
    }

    fn host(&self) -> IpAddr {
        self.cluster.host
    }

    fn start(&self, nodes: &mut Processes) {
        let disk = self.disk.clone();
        let clusters: Vec<Rc<Cluster>> = self.clusters().cloned().collect();
        let has_neighbour = self.cluster.registry.has_resting_neighbour.get()
            && self.cluster.config.etcd3.is_none();
        nodes
            .spawn(self.host(), async move {
                let (worker, work) = Worker::simulated(disk);
                for cluster in clusters {
                    reactor::spawn(cluster.run(worker.clone())).detach();
                }
                if has_neighbour {
                    reactor::spawn(rest_as_neighbour(worker)).detach();
                }
                work.await;
            })
            .detach();
    }

    fn view(&self) -> Option<View> {
        let member = self.cluster.member.borrow().upgrade()?;
        let replica = member.local_state_for_tests();
        let replica = replica.borrow();
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let stored = replica.store.iter();
        Some(View {
            members: replica.log.members().iter().cloned().collect(),
            leads: member.leading_term().map(|term| term.get()),
            votes: replica.voter_status == VoterStatus::Voter && replica.diverged.is_none(),
            recovers: replica.voter_status == VoterStatus::Recovering,
            commit: replica.log.commit().get(),
            applied: replica.applied.get(),
            end: (
                replica.log.last().term.term.get(),
                replica.log.last().index.get(),
            ),
            durable: replica.writes_pending == 0 && replica.disk.waiting().is_zero(),
            store: stored
                .filter_map(|(key, stored)| Some((text(key)?, text(stored.get("value")?)?)))
                .collect(),
            log_len: replica.log.len(),
        })
    }

    fn vote_of(&self, line: &str) -> Option<(u64, String)> {
        let (_, vote) = line.split_once(&format!(" {}: voted for ", self.name()))?;
        let (candidate, rest) = vote.split_once(" in term ")?;
        let term = rest.split_once(' ').map_or(rest, |(term, _)| term);
        Some((term.parse().ok()?, candidate.to_owned()))
    }

    fn leads_of(&self, line: &str) -> Option<u64> {
        let (_, term) = line.split_once(&format!(" {}: this witness leads, term ", self.name()))?;
        term.parse().ok()
    }

    fn opens_state(&self, line: &str) -> bool {
        let told = line.split_once(&format!(" {}: ", self.name()));
        told.is_some_and(|(_, told)| {
            let openings = [
                "Raft state found",
                "no state in",
                "this witness's Raft log is outdated",
                "the Raft state on disk",
            ];
            openings.iter().any(|opening| told.starts_with(opening))
        })
    }

    fn past_left_in(&self, line: &str) -> Option<u64> {
        let again = format!(" {}: reloading the Raft state from disk: ", self.name());
        let (_, shown) = line.split_once(&again)?;
        let (_, term) = shown.split_once(" holds entries of term ")?;
        term.split_once(',')?.0.parse().ok()
    }

    fn votes_again_from(&self, line: &str) -> Option<u64> {
        let (_, proof) = line.split_once(&format!(" {}: ", self.name()))?;
        let proofs = [
            "this witness is a voter now: ",
            "again after an unclean shutdown",
        ];
        proofs.iter().find(|words| proof.contains(**words))?;
        let (_, rest) = proof.split_once("; term ")?;
        rest.split_once('.')
            .map_or(rest, |(term, _)| term)
            .parse()
            .ok()
    }

    fn disk(&self) -> Option<&SimulatedDisk> {
        Some(&self.disk)
    }

    fn backup(&self) -> Backup {
        Backup::Disk(Box::new(self.disk.backup()))
    }

    fn restore(&self, backup: &Backup) {
        if let Backup::Disk(backup) = backup {
            self.disk.restore(backup);
        }
    }

    fn is_told(&self, old: &Address, new: &Address) {
        node::rename(&mut self.cluster.partner_addrs.borrow_mut(), old, new);
    }

    fn takes_itself_for(&self, address: Option<&Address>) {
        let address = address.unwrap_or(self.address()).clone();
        self.cluster.self_addr.replace(address);
    }

    fn reset(&self) {
        let (worker, _) = Worker::simulated(self.disk.clone());
        let folder = &self.cluster.config.data_dir;
        disk::set_aside_of(&worker, folder, "reset").unwrap();
    }

    fn is_adopted(&self, nodes: &mut Processes) {
        let (cluster, disk) = (self.cluster.clone(), self.disk.clone());
        let task = nodes.spawn(self.host(), async move {
            let ((worker, work), config) = (Worker::simulated(disk), cluster.config_now());
            reactor::spawn(work).detach();
            offline::ensure_address_is_free(&config, cluster.registry.keys()).await?;
            offline::adopt(&config, &worker).await
        });
        assert!(nodes.run_until(Duration::from_secs(60), || task.is_finished()));
        nodes.kill(self.host());
    }

    fn dies(&self, power: bool) {
        for cluster in self.clusters() {
            let promises = &cluster.registry.promises;
            if let Some(member) = cluster.member.borrow().upgrade() {
                promises.sees(self.host(), &member, Some(&self.disk));
                member.abandon_engine();
            } else {
                promises.forgets(self.host());
            }
        }
        if power {
            // The host's kernel also stops responding.
            simulated::network::power_off(self.host());
            self.disk.power_cut();
        }
    }
}

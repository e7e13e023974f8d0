//! Two Patroni nodes in synchronous mode that use the stores of their pg-witness, with fast failover
//! enabled, and the rule for them. S26 (fast failover): a primary that holds the leader key has every
//! acknowledged synchronous commit.
//!
//! `patroni` is Patroni's main loop, `dcs` its etcd3 client, and `postgres` the server with its clients.
//! All three run in the simulated process of their host's pg-witness, and use only its store.

mod dcs;
mod patroni;
mod postgres;
mod sessions;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use event_listener::Event;
use pg_witness::config::{Etcd3Config, LoginHost, ProbeConfig};
use pg_witness::driver::Driver;
use pg_witness::interventions::Interventions;
use pg_witness::probe::Prober;
use pg_witness::reactor::simulated;
use pg_witness::util::secret::Secret;
use smol::future::or;

use crate::gateway::Gateway;
use crate::ha::name;
use crate::oracle::{Violation, ensure};
use crate::registry::Registry;
pub use patroni::Step;
use postgres::Postgres;
pub use postgres::{Position, SLOW_REPLAY_TIME};

/// The prefix of the cluster's keys.
const PATH: &str = "/service/orders/";

/// The settings of a pair.
#[derive(Debug, Clone, Copy, Default)]
pub struct Settings {
    pub ttl: Duration,
    pub loop_wait: Duration,
    pub retry_timeout: Duration,
    pub wal_sender_timeout: Duration,
    /// Whether no client commits.
    pub is_idle: bool,
    /// Whether `pre_promote` runs `end-readers`.
    pub has_hook: bool,
    /// Whether the servers have `probe.sync_check`.
    pub has_sync_check: bool,
    /// Whether the probe's login succeeds, which the sync check and the mark need.
    pub has_login: bool,
}

/// The state of one server, and the faults that a script sets there.
#[derive(Debug, Clone, Copy, Default)]
pub struct Server {
    pub postgres: Postgres,
    pub is_patroni_down: bool,
    pub is_postgres_down: bool,
    /// Whether Patroni's REST API accepts requests, and does not respond.
    pub is_rest_api_hung: bool,
    /// Whether its WAL receiver is disconnected and cannot connect.
    pub is_receiver_down: bool,
    /// Whether the standby replays WAL at a quarter of the rate at which the primary commits.
    pub is_replay_slow: bool,
    /// The step before which Patroni stalls until this is changed.
    pub held_at: Option<Step>,
    /// Whether Patroni has reached that step.
    pub is_held: bool,
    /// Whether its disk has ever returned to an older state.
    pub was_reverted: bool,
    /// The longest random stall of Patroni before a step.
    pub stall_max: Duration,
}

/// The state of the PostgreSQL cluster.
#[derive(Default)]
pub struct SyncPair {
    /// The hosts of the servers, if the world has a pair. The first one creates the cluster.
    pub hosts: Cell<Option<[IpAddr; 2]>>,
    pub settings: Cell<Settings>,
    /// The number of acknowledged commits.
    pub commits: Cell<u64>,
    /// The number of leader keys that were deleted early or handed over.
    pub releases: Cell<u64>,
    /// The number of those that were handed over.
    pub handovers: Cell<u64>,
    /// The number of releases that were begun, and defeated or not confirmed.
    pub defeats: Cell<u64>,
    /// The number of a standby's member keys that were deleted early.
    pub removals: Cell<u64>,
    servers: RefCell<BTreeMap<IpAddr, Server>>,
    changed: Event,
    /// For each timeline from 1 on, the position at which it began.
    forks: RefCell<Vec<Position>>,
    /// For each timeline, its last acknowledged commit, and the time of its first one.
    acknowledged: RefCell<BTreeMap<u32, (Position, Duration)>>,
    /// The latest state of the leader key that any store has applied, with the term and index of that state.
    holder: RefCell<((u64, u64), Option<String>)>,
    probers: RefCell<BTreeMap<IpAddr, Weak<Prober>>>,
}

impl SyncPair {
    pub fn server(&self, host: IpAddr) -> Server {
        *self.server_mut(host)
    }

    fn server_mut(&self, host: IpAddr) -> RefMut<'_, Server> {
        RefMut::map(self.servers.borrow_mut(), |all| {
            all.entry(host).or_default()
        })
    }

    /// Changes a server, and wakes the tasks that wait for a change.
    pub fn change(&self, host: IpAddr, change: impl FnOnce(&mut Server)) {
        change(&mut self.server_mut(host));
        self.changed.notify(usize::MAX);
    }

    /// Returns the disk of a server that is off to a snapshot that ends at `end`.
    pub fn revert(&self, host: IpAddr, end: Position) {
        self.change(host, |it| (it.postgres.end, it.was_reverted) = (end, true));
    }

    async fn until(&self, host: IpAddr, holds: impl Fn(Server) -> bool) {
        while !holds(self.server(host)) {
            self.changed.listen().await;
        }
    }

    /// Runs a process whenever `is_down` is false, and ends it whenever that becomes true.
    async fn supervise(&self, host: IpAddr, is_down: fn(Server) -> bool, process: impl AsyncFn()) {
        loop {
            self.until(host, |it| !is_down(it)).await;
            or(self.until(host, is_down), process()).await;
        }
    }

    fn other(&self, host: IpAddr) -> IpAddr {
        let hosts = self.hosts.get().unwrap();
        hosts[usize::from(hosts[0] == host)]
    }

    /// Returns the host whose Patroni holds the leader key.
    pub fn holder(&self) -> Option<IpAddr> {
        let mut hosts = self.hosts.get()?.into_iter();
        hosts.find(|host| self.holder.borrow().1 == Some(name(*host)))
    }

    /// Returns the time of the first commit that this host has acknowledged since its last promotion.
    pub fn first_commit(&self, host: IpAddr) -> Option<Duration> {
        let postgres = Some(self.server(host).postgres).filter(|it| it.is_primary)?;
        Some(self.acknowledged.borrow().get(&postgres.end.timeline)?.1)
    }

    pub fn prober(&self, host: IpAddr) -> Option<Rc<Prober>> {
        self.probers.borrow().get(&host)?.upgrade()
    }

    fn acknowledge(&self, commit: Position) {
        let mut acknowledged = self.acknowledged.borrow_mut();
        let none = (
            commit.on(self.forks.borrow()[commit.index()]),
            simulated::passed(),
        );
        let last = acknowledged.get(&commit.timeline).unwrap_or(&none);
        if commit.commits > last.0.commits {
            self.commits
                .update(|it| it + commit.commits - last.0.commits);
            let first = last.1;
            acknowledged.insert(commit.timeline, (commit, first));
        }
    }

    /// Returns `true` if the WAL that ends at `end` contains `commit`.
    fn contains(&self, mut end: Position, commit: Position) -> bool {
        while end.timeline > commit.timeline {
            end = self.forks.borrow()[end.index()];
        }
        end.timeline == commit.timeline && end.commits >= commit.commits
    }

    /// Counts the releases in new lines of the log, and checks S26 and S33.
    pub fn watch(&self, lines: &[String], registry: &Registry) -> Result<(), Violation> {
        let Some(hosts) = self.hosts.get() else {
            return Ok(());
        };
        let count = |text| lines.iter().filter(|line| line.contains(text)).count() as u64;
        let handovers = count("fast failover: handed");
        self.handovers.update(|it| it + handovers);
        self.releases
            .update(|it| it + handovers + count("fast failover: released"));
        let defeats = count("keeps the leader key for now") + count("may still take effect");
        self.defeats.update(|it| it + defeats);
        self.removals
            .update(|it| it + count("deleted the member key of the standby"));
        let is_intact = hosts.iter().all(|it| !self.server(*it).was_reverted);
        ensure(
            !is_intact || count("mark: a server may not lead") == 0,
            || "S33: a server with an intact disk was refused".into(),
        )?;
        for member in hosts.into_iter().filter_map(|host| registry.witness(host)) {
            let local = member.local_state_for_tests();
            let applied = local.borrow().log.id_at(local.borrow().applied);
            let applied = applied.map_or((0, 0), |it| (it.term.term.get(), it.index.get()));
            if applied > self.holder.borrow().0 {
                self.holder
                    .replace((applied, stored(&member, "leader").map(|it| it.0)));
            }
        }
        let is_primary = |host: &IpAddr| self.server(*host).postgres.is_primary;
        let Some(primary) = self.holder().filter(is_primary) else {
            return Ok(());
        };
        let end = self.server(primary).postgres.end;
        for (commit, _) in self.acknowledged.borrow().values() {
            ensure(self.contains(end, *commit), || {
                let primary = name(primary);
                format!(
                    "S26: {primary} is the primary at {end}, and lacks the acknowledged {commit}"
                )
            })?;
        }
        Ok(())
    }

    /// Runs everything beside the Raft member of one host, as long as that runs. The witness has no
    /// `etcd3`.
    pub async fn run(
        self: &Rc<Self>,
        host: IpAddr,
        member: &Rc<Driver>,
        etcd3: Option<Etcd3Config>,
    ) {
        let interventions = Interventions::new(member.clone());
        let gateway = etcd3.map(|it| Gateway::new(interventions.clone(), &it));
        let sync_check = gateway.is_some() && self.settings.get().has_sync_check;
        let prober = Rc::new(Prober::new(&ProbeConfig {
            sync_check,
            password: Secret::new("password").filter(|_| sync_check),
            login_to: vec![LoginHost::Network("0.0.0.0/0".parse().unwrap())],
            ..ProbeConfig::default()
        }));
        self.probers
            .borrow_mut()
            .insert(host, Rc::downgrade(&prober));
        let probes = interventions.run((*prober).clone());
        let Some(gateway) = gateway else {
            return probes.await;
        };
        // After a crash, Patroni starts PostgreSQL as a standby.
        let _crash = OnDrop(|| self.server_mut(host).postgres.demote());
        let postgres = async || postgres::run(self, host).await;
        let patroni = async || patroni::run(self, host, member, &gateway).await;
        let postgres = self.supervise(host, |it| it.is_postgres_down, postgres);
        let patroni = self.supervise(host, |it| it.is_patroni_down, patroni);
        or(probes, or(postgres, patroni)).await;
    }
}

/// Returns the value of one of the cluster's keys in a member's store, and the index of its last write.
pub fn stored(member: &Driver, key: &str) -> Option<(String, i64)> {
    let replica = member.local_state_for_tests();
    let replica = replica.borrow();
    let stored = replica.store.get(&format!("{PATH}{key}"))?;
    let value = stored.get("value")?.as_str()?;
    Some((value.to_owned(), stored.get("index")?.as_int()?))
}

/// Calls a function when a simulated process ends.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

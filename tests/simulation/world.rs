//! One simulation run, called a world: members, hosts, network links, a client, and faults selected
//! by a seed. Every few minutes all faults end and the recovery is checked.
//!
//! The members are random too, most often two PySyncObj nodes and a witness. `damage` injects the
//! faults, `peace` checks the recovery, and `operator` performs operator actions. `answer` tests
//! the failover verdict. `second` is another cluster in the witness process. A `script` injects one
//! fault and checks rules during it.

mod answer;
mod damage;
mod operator;
mod peace;
mod script;
mod second;

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use pg_witness::reactor::simulated::nodes::Processes;
use pg_witness::reactor::simulated::{self, network};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::cast::{Cast, Kind};
use crate::client::{self, Addresses, History, Reader};
use crate::faults::{Fault, Faults};
use crate::incidents::Incidents;
use crate::journal;
use crate::node::{Backup, Node, View};
use crate::oracle::{Oracle, Violation};
use crate::registry::Registry;
use crate::trial::Plan;
use operator::Operator;
pub use script::Script;
use second::Second;

/// The length of a period of faults, in seconds.
const FAULTY_S: std::ops::Range<u64> = 30..150;

/// The longest interval between the oracle's checks.
const WATCH: Duration = Duration::from_millis(500);

/// A world. The fields are together because a fault may concern all of them.
pub struct World {
    plan: Plan,
    kind: Kind,
    /// The generator for faults, which is independent of the members' random numbers.
    rng: SmallRng,
    nodes: Processes,
    members: Vec<Box<dyn Node>>,
    addresses: Addresses,
    /// The data node that is added and removed.
    third: Option<usize>,
    /// Whether all members listed the witnesses from the start.
    listed: bool,
    operator: Operator,
    faults: Faults,
    history: Rc<History>,
    registry: Rc<Registry>,
    incidents: Rc<Incidents>,
    oracle: Oracle,
    /// A backup of each member, with the term of its last entry.
    backups: Vec<Option<(Backup, u64)>>,
    second: Option<Second>,
    measured: Vec<Measured>,
}

/// The results of a run that violated no rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The digest of its log.
    pub digest: String,
    pub acknowledged: u64,
    /// Operations of contenders that were found linearizable.
    pub linearized: u64,
    pub faults: u64,
    /// The longest time from healing to a commit.
    pub slowest_recovery: Duration,
    /// The simulated time of the run.
    pub time: Duration,
    /// The data loss by PySyncObj that ended the run, with its cause.
    pub lost_by_pysyncobj: Option<String>,
    pub measured: Vec<Measured>,
}

/// The measurement of a script or of a verdict test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Measured {
    /// A description of the scenario.
    pub row: String,
    /// The duration that the script measures.
    pub time: Duration,
    /// How often the witness took the lead during the fault.
    pub witness_led: usize,
}

impl World {
    /// Creates random members, which start in random order.
    fn begin(plan: Plan) -> Self {
        let mut rng = SmallRng::seed_from_u64(plan.seed);
        let mut nodes = Processes::begin(plan.seed);
        let mut operator = Operator::new(&plan);
        let adopted = plan.script.is_some() || !operator.does(Fault::FirstStart);
        let cast = Cast::draw(&plan, adopted, &mut rng, &mut nodes);
        let mut world = Self {
            second: None,
            measured: Vec::new(),
            operator,
            addresses: cast.addresses(),
            listed: cast.listed,
            backups: cast.members.iter().map(|_| None).collect(),
            faults: Faults::new(cast.members.len(), cast.third),
            third: cast.third,
            kind: cast.kind,
            plan,
            rng,
            nodes,
            members: cast.members,
            history: cast.history,
            registry: cast.registry,
            incidents: cast.incidents,
            oracle: Oracle::default(),
        };
        if world.plan.script.is_none() {
            let has_neighbour = world.kind == Kind::Stores && world.plan.seed % 4 == 3;
            world.registry.has_resting_neighbour.set(has_neighbour);
            world.start_client();
            world.start_patronis();
            world.registry.record.is_on.set(true);
        }
        let second = cast.second;
        world.second = second.map(|cast| Second::begin(*cast, &mut world.nodes));
        world
    }

    /// Starts a new writing client with an empty log.
    fn start_client(&mut self) {
        let (history, registry) = (self.history.clone(), self.registry.clone());
        let reader = Rc::new(Reader::new(history, registry, self.incidents.clone()));
        let client = client::run(reader, self.addresses.clone());
        self.nodes.spawn(client_host(), client).detach();
    }

    /// Enables Patronis with leader election. The first data node has the primary.
    fn start_patronis(&mut self) {
        let has_them = self.plan.asks && !self.is_witness(0);
        self.registry.ha.is_on.set(has_them);
        self.registry
            .patronis
            .primary
            .set(Some(self.members[0].host()));
    }

    /// Runs a simulation, and returns its report or the violation.
    pub fn run(plan: Plan) -> Result<Report, Violation> {
        let mut world = Self::begin(plan);
        let mut slowest = Duration::ZERO;

        let ended = match world.plan.script {
            Some(script) => world.play(script).map(|it| world.measured.push(it)),
            None => world.pass_all(&mut slowest),
        };
        let lost_by_pysyncobj = world.excused(ended)?;
        if lost_by_pysyncobj.is_some() {
            let restarted = world.restart_witnesses();
            world.excused(restarted)?;
        }
        Ok(Report {
            digest: journal::digest(),
            acknowledged: world.history.acknowledged.get(),
            linearized: world.registry.record.checked.get(),
            faults: world.faults.counted(),
            slowest_recovery: slowest,
            time: simulated::passed(),
            lost_by_pysyncobj,
            measured: world.measured,
        })
    }

    /// Converts a violation that a PySyncObj incident excuses into a description of the loss.
    fn excused(&self, ended: Result<(), Violation>) -> Result<Option<String>, Violation> {
        let Err(violation) = ended else {
            return Ok(None);
        };
        let excuse = violation.excuse.clone();
        match excuse.or_else(|| self.incidents.told()) {
            Some(told) if violation.may_be_loss => {
                Ok(Some(format!("{}, after {told}", violation.what)))
            }
            _ => Err(violation),
        }
    }

    fn pass_all(&mut self, slowest: &mut Duration) -> Result<(), Violation> {
        while simulated::passed() < self.plan.time {
            let time = Duration::from_secs(self.rng.random_range(FAULTY_S));
            self.inject_faults(simulated::passed() + time)?;
            self.try_answer("amid faults")?;
            *slowest = self.heal()?.max(*slowest);
            self.finish_changes()?;
            self.settle()?;
            self.registry.record.check()?;
            self.change_members()?;
            self.renew_witness()?;
            self.replace_cluster()?;
            self.try_answer("after a calm")?;
        }
        Ok(())
    }

    /// Advances time while checking the invariants.
    fn pass(&mut self, time: Duration) -> Result<(), Violation> {
        let end = simulated::passed() + time;
        while simulated::passed() < end {
            let rest = end.saturating_sub(simulated::passed());
            self.nodes.run_for(rest.min(WATCH));
            self.look()?;
        }
        Ok(())
    }

    /// Advances time until a condition holds or `limit` has passed. Returns the elapsed time.
    fn time_until(
        &mut self,
        limit: Duration,
        is_so: impl Fn(&Self) -> bool,
    ) -> Result<Duration, Violation> {
        let began = simulated::passed();
        while !is_so(self) && simulated::passed() <= began + limit {
            self.pass(Duration::from_millis(50))?;
        }
        Ok(simulated::passed() - began)
    }

    fn look(&mut self) -> Result<(), Violation> {
        if let Some(panic) = journal::take_panic() {
            return Err(Violation::always(format!("S9: {panic}")));
        }
        if let Some(violation) = self.incidents.violation() {
            return Err(violation);
        }
        let news = journal::news();
        self.oracle.read(&news, &self.members, &self.incidents)?;
        self.registry.pair.watch(&news, &self.registry)?;
        if let Some(second) = &mut self.second {
            second.look(&news)?;
        }
        for (n, member) in self.members.iter().enumerate() {
            let Some(view) = member.view() else { continue };
            self.faults.sees(n, &view);
            let (member, registry) = (member.as_ref(), &self.registry);
            self.oracle
                .watch_member(member, &view, registry, &self.incidents)?;
        }
        self.oracle
            .watch(&self.views(), &self.history, &self.incidents)
    }

    fn views(&self) -> Vec<View> {
        self.members
            .iter()
            .filter_map(|member| member.view())
            .collect()
    }

    fn start(&mut self, n: usize) {
        let member = &self.members[n];
        if self.faults.is_down(n) && self.faults.absent() != Some(n) {
            journal::write(&format!("WORLD {} starts", member.name()));
            network::power_on(member.host());
            member.start(&mut self.nodes);
            self.faults.starts(n);
        }
    }

    fn stop(&mut self, n: usize, power: bool) {
        let member = &self.members[n];
        member.dies(power);
        self.nodes.kill(member.host());
        self.faults.stops(n);
    }

    /// Restarts nodes whose Raft thread has died of an exception (H3), as an operator would.
    fn revive(&mut self) {
        for n in 0..self.members.len() {
            if self.members[n].is_dead() {
                self.stop(n, false);
                self.start(n);
            }
        }
    }
}

fn client_host() -> IpAddr {
    IpAddr::from([10, 0, 0, 9])
}

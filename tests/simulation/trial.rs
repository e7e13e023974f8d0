//! Runs one simulation on its own thread, and reports how to replay a failure.

use std::any::Any;
use std::fmt::{self, Debug, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use pg_witness::reactor::simulated;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use crate::cast::Kind;
use crate::faults::Fault;
use crate::journal;
use crate::world::{Report, Script, World};

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    /// The minimum simulated time. The run continues until the cluster has settled.
    pub time: Duration,
    /// The only fault to inject, or `None` for all.
    pub only: Option<Fault>,
    /// Enables operator actions: membership changes and mistakes.
    pub operators: bool,
    /// Whether its data nodes have Patronis, and the witness is asked whether a failover would work.
    pub asks: bool,
    /// The composition of the cluster, or `None` for a random one.
    pub kind: Option<Kind>,
    /// The scripted scenario, or `None` for random faults.
    pub script: Option<Script>,
    /// The bug of `src/util/bugs.rs` that is planted in this process.
    pub bug: Option<String>,
}

/// A run that violated a rule.
#[derive(Debug)]
pub struct Failure {
    plan: Plan,
    /// Which rule was broken, and how.
    pub what: String,
    /// The last lines of its log.
    #[allow(dead_code)] // `simulate` shows all of it or none.
    pub log: String,
    /// The simulated time of the failure.
    pub after: Duration,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let drawn = || Kind::draw(&mut SmallRng::seed_from_u64(self.plan.seed));
        let kind = name_of(&self.plan.kind().unwrap_or_else(drawn));
        let Plan { seed, .. } = self.plan;
        let after_s = self.after.as_secs();
        writeln!(f, "seed {seed}, {kind}, after {after_s} s: {}", self.what)?;
        write!(f, "    {}", self.plan.command())
    }
}

impl Plan {
    /// Returns the cluster's composition, or `None` if it is random. With operators, some seeds
    /// select a third data node, bad links, or nodes that restart without the witness. With a
    /// single fault, the composition must support that fault.
    pub fn kind(&self) -> Option<Kind> {
        if matches!(
            self.script,
            Some(
                Script::StoreLeaderDies
                    | Script::Batches
                    | Script::ForcedRecovery
                    | Script::LostQuorum
            )
        ) {
            return Some(Kind::Stores);
        }
        if self.script.is_some() {
            let stores = self.has_sync_pair().then_some(Kind::Stores);
            return stores.or(self.kind).or(Some(Kind::TwoDataNodes));
        }
        let mut rng = SmallRng::seed_from_u64(self.seed);
        self.kind.or_else(|| match (self.only, self.seed % 10) {
            (Some(fault), _) => Some(Kind::draw_for(fault, &mut rng)),
            (None, 0 | 1) if self.operators => Some(Kind::ThirdDataNode),
            (None, 2) if self.operators => Some(Kind::BadLines),
            (None, 3) if self.operators => Some(Kind::ForgetfulNodes),
            (None, _) => None,
        })
    }

    /// Returns `true` if the third of three stores is a witness, which serves no `etcd3`.
    pub fn has_plain_witness(&self) -> bool {
        use Script::*;
        match self.script {
            Some(CutLine | FlappingLine | Batches) => true,
            // Only such a witness gets batches (S32).
            None | Some(UplinkFails | WitnessReturns | Twin) => self.seed % 2 == 1,
            Some(_) => self.has_sync_pair(),
        }
    }

    /// Returns `true` if its script is played by two stores with a `sync_pair`, and a witness.
    pub fn has_sync_pair(&self) -> bool {
        use Script::*;
        matches!(
            self.script,
            Some(
                PrimaryFails
                    | PrimaryBlips
                    | PrimaryFalters
                    | ReplayLags
                    | MarkedPrimaryFalters
                    | ServerReturns
                    | RestingWitnessCrashes
                    | IntactServerReturns
                    | StandbyFails
                    | SyncCheckFails
                    | PrimaryIsHealthy
                    | PrimaryCannotConnect
                    | ReleaseRace
                    | OldPrimary
                    | ThinLine
                    | HandBack
                    | FlappingPair
                    | Script::StoreWithoutDisk
            )
        )
    }

    /// The command that runs this world again with its whole log.
    fn command(&self) -> String {
        let mut command = format!(
            "tests/simulation/run --seed {} --seconds {}",
            self.seed,
            self.time.as_secs()
        );
        if let Some(only) = &self.only {
            let _ = write!(command, " --fault {}", name_of(only));
        }
        if !self.operators {
            command.push_str(" --no-operators");
        }
        if !self.asks {
            command.push_str(" --no-answers");
        }
        if let Some(kind) = &self.kind {
            let _ = write!(command, " --kind {}", name_of(kind));
        }
        if let Some(script) = &self.script {
            let _ = write!(command, " --script {}", name_of(script));
        }
        if let Some(bug) = &self.bug {
            let _ = write!(command, " --bug {bug}");
        }
        command
    }
}

/// How the command line names a kind or a fault: `Line(CutOneWay)` is `line-cut-one-way`.
pub fn name_of(one: &impl Debug) -> String {
    let mut name = String::new();
    for letter in format!("{one:?}").chars() {
        match letter {
            '(' | ')' => {}
            'A'..='Z' if !name.is_empty() => {
                name.push('-');
                name.push(letter.to_ascii_lowercase());
            }
            letter => name.push(letter.to_ascii_lowercase()),
        }
    }
    name
}

/// Runs a simulation on a new thread, so that no thread-local state is shared. If `shown`, its log
/// is printed immediately.
pub fn run(plan: &Plan, shown: bool) -> Result<Report, Box<Failure>> {
    std::thread::scope(|scope| {
        let world = scope.spawn(|| {
            journal::begin(shown);
            let held = catch_unwind(AssertUnwindSafe(|| World::run(plan.clone())));
            let what = match held {
                Ok(Ok(report)) => return Ok(report),
                Ok(Err(violation)) => violation.what,
                Err(panic) => format!("panicked: {}", message_of(panic.as_ref())),
            };
            Err(Box::new(Failure {
                plan: plan.clone(),
                what,
                log: journal::end(),
                after: simulated::passed(),
            }))
        });
        world.join().unwrap()
    })
}

fn message_of(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("without a message")
}

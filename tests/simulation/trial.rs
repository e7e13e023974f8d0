//! Runs the world of a plan on a thread of its own, and says how to repeat one that
//! failed. `main` runs a few, `simulate` as many as it is told to.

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

/// What makes a world.
#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    /// How much time passes in it, at least: it ends when all is well.
    pub time: Duration,
    /// The only fault of it; none: all of them.
    pub only: Option<Fault>,
    /// Whether operators do something too: change members, and make mistakes.
    pub operators: bool,
    /// Whether its data nodes have Patronis, and the witness is asked whether a failover would work.
    pub asks: bool,
    /// Who its members are; none: it is drawn.
    pub kind: Option<Kind>,
    /// What happens in it; none: faults are drawn.
    pub script: Option<Script>,
    /// The bug of `src/util/bugs.rs` that is planted in this process.
    pub bug: Option<String>,
}

/// A world that did not hold.
#[derive(Debug)]
pub struct Failure {
    plan: Plan,
    /// Which rule was broken, and how.
    pub what: String,
    /// The last lines of its log.
    #[allow(dead_code)] // `simulate` shows all of it or none.
    pub log: String,
    /// After how much of its time.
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
    /// Who its members are, if that is not drawn with the rest. Where operators act, a third data
    /// node comes and goes in some worlds, lines are bad in others, and in others both data nodes
    /// restart without the witness. A single fault must be able to happen.
    pub fn kind(&self) -> Option<Kind> {
        if matches!(
            self.script,
            Some(Script::StoreLeaderDies | Script::ForcedRecovery | Script::LostQuorum)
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

    /// Returns `true` if its script is played by two stores with a `sync_pair`, and a witness.
    pub fn has_sync_pair(&self) -> bool {
        use Script::*;
        matches!(
            self.script,
            Some(
                PrimaryFails
                    | PrimaryFalters
                    | PrimaryIsHealthy
                    | PrimaryCannotConnect
                    | ReleaseRace
                    | OldPrimary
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

/// Runs a world on a thread of its own, so that nothing of another is left in it.
/// `shown`: its log is printed as it comes.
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

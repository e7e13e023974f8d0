//! `tests/simulation/run`: replays one simulation with its full log, or runs many.

// A simulation fails by panicking.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing
)]

mod cast;
mod client;
mod contender;
mod data_node;
mod faults;
mod gateway;
mod ha;
mod incidents;
mod journal;
mod lessee;
mod linearizability;
mod node;
mod oracle;
mod patroni;
mod positions;
mod promises;
mod pysyncobj;
mod registry;
mod sync_pair;
mod trial;
mod witness;
mod world;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use cast::Kind;
use faults::Fault;
use lexopt::{Arg, Parser, ValueExt as _};
use trial::{Failure, Plan, name_of};
use world::{Measured, Report, Script};

const HELP: &str = "\
Runs whole members under simulated time, with faults drawn from a seed. Equal seeds give
equal logs.

    tests/simulation/run --seed 7                     one world, with its whole log
    tests/simulation/run --hours 100                  worlds for 100 simulated hours; lists all violations
    tests/simulation/run --hours 10 --bug vote-twice  how soon that bug of src/util/bugs.rs is found

--seed N       the world's seed; with --hours the first one (default 1)
--hours N      simulated time of all worlds together
--seconds N    simulated time of each world (default 600)
--fault NAME   no other fault; the members are of a kind that can have it
--kind NAME    no other members
--script NAME  one fault, and rules that hold during it; with --hours, a table of what it cost.
               cut-line can be played with --fault slow-disk, and by the kinds stores, new-witness
               and controller, which has a PySyncObj node in the witness's place
--no-operators nobody changes members or makes mistakes
--no-answers   nobody asks the witness whether a failover would work
--against-controller
               with --hours and --script cut-line, also fails if the primary waits longer than
               with the kind controller
--bug NAME     plants a bug of src/util/bugs.rs; with --hours, ends when it is found
--jobs N       so many worlds at a time (default 1)

Exit status: 0 if all worlds held, or if the bug was found; else 1.
";

/// The command-line options.
struct Options {
    plan: Plan,
    /// The total simulated time. `None` selects a single run with its log.
    time: Option<Duration>,
    jobs: usize,
    /// Repeats the runs with a PySyncObj node as the witness, and compares the results.
    against_controller: bool,
}

/// The random difference allowed between the worst runs of two implementations: one election
/// timeout.
const CHANCE: Duration = Duration::from_millis(1_400);

impl Options {
    fn parse(mut parser: Parser) -> Result<Option<Self>, lexopt::Error> {
        let mut options = Self {
            plan: Plan {
                seed: 1,
                time: Duration::from_secs(600),
                only: None,
                operators: true,
                asks: true,
                kind: None,
                script: None,
                bug: None,
            },
            time: None,
            jobs: 1,
            against_controller: false,
        };
        let mut seeded = false;
        while let Some(arg) = parser.next()? {
            match arg {
                Arg::Long("help") | Arg::Short('h') => return Ok(None),
                Arg::Long("seed") => {
                    options.plan.seed = parser.value()?.parse()?;
                    seeded = true;
                }
                Arg::Long("seconds") => {
                    options.plan.time = Duration::from_secs(parser.value()?.parse()?);
                }
                Arg::Long("hours") => {
                    let seconds = 3_600.0 * parser.value()?.parse::<f64>()?;
                    options.time = Some(
                        Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())?,
                    );
                }
                Arg::Long("fault") => {
                    options.plan.only = Some(named(&parser.value()?.string()?, &Fault::ALL)?);
                }
                Arg::Long("no-operators") => options.plan.operators = false,
                Arg::Long("no-answers") => options.plan.asks = false,
                Arg::Long("kind") => {
                    options.plan.kind = Some(named(&parser.value()?.string()?, &Kind::ALL)?);
                }
                Arg::Long("script") => {
                    options.plan.script = Some(named(&parser.value()?.string()?, &Script::ALL)?);
                }
                Arg::Long("bug") => {
                    let bug = parser.value()?.string()?;
                    if !pg_witness::util::bugs::plant(&bug) {
                        return Err(format!("src/util/bugs.rs has no bug {bug:?}").into());
                    }
                    options.plan.bug = Some(bug);
                }
                Arg::Long("against-controller") => options.against_controller = true,
                Arg::Long("jobs") => options.jobs = parser.value()?.parse()?,
                other => return Err(other.unexpected()),
            }
        }
        if options.plan.kind == Some(Kind::Controller) && options.plan.script.is_none() {
            Err("--kind controller needs --script cut-line".into())
        } else if options.against_controller
            && (options.time.is_none() || options.plan.script != Some(Script::CutLine))
        {
            Err("--against-controller needs --hours and --script cut-line".into())
        } else if seeded || options.time.is_some() {
            Ok(Some(options))
        } else {
            Err("--seed or --hours is missing".into())
        }
    }
}

/// The one of `all` that has this name.
fn named<T: Debug + Copy>(name: &str, all: &[T]) -> Result<T, String> {
    let found = all.iter().find(|one| name_of(one) == name);
    found.copied().ok_or_else(|| {
        let names: Vec<String> = all.iter().map(|one| name_of(one)).collect();
        format!("{name:?} is none of {}", names.join(", "))
    })
}

fn main() -> ExitCode {
    let options = match Options::parse(Parser::from_env()) {
        Ok(Some(options)) => options,
        Ok(None) => {
            print!("{HELP}");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("{error}; see tests/simulation/run --help");
            return ExitCode::from(2);
        }
    };
    let holds = match options.time {
        Some(time) if options.against_controller => compare_with_controller(&options, time),
        None => replay(&options.plan),
        Some(time) => {
            let total = run_many(&options.plan, time, options.jobs);
            total.failures.is_empty() == options.plan.bug.is_none()
        }
    };
    if holds {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Runs one simulation and prints its log. Returns `true` if no rule was violated.
fn replay(plan: &Plan) -> bool {
    match trial::run(plan, true) {
        Ok(report) => println!("seed {}: {report:?}", plan.seed),
        Err(failure) => {
            println!("\n{failure}");
            return false;
        }
    }
    true
}

/// Runs simulations until their total reaches `time`, or a planted bug is found.
fn run_many(plan: &Plan, time: Duration, jobs: usize) -> Total {
    let began = cpu_time();
    let total = Mutex::new(Total {
        next_seed: plan.seed,
        ..Total::default()
    });
    let next_seed = || {
        let mut total = total.lock().unwrap();
        let found = plan.bug.is_some() && !total.failures.is_empty();
        let ended = found || total.passed >= time;
        total.next_seed += 1;
        (!ended).then(|| total.next_seed - 1)
    };
    let run = || {
        while let Some(seed) = next_seed() {
            let plan = Plan {
                seed,
                ..plan.clone()
            };
            let ended = trial::run(&plan, false);
            total.lock().unwrap().add(seed, ended);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(run);
        }
    });
    let total = total.into_inner().unwrap();
    total.print(cpu_time() - began);
    total
}

/// Returns `true` if no rule is violated, and the primary waits no longer in any row than with a
/// PySyncObj node as the witness.
fn compare_with_controller(options: &Options, time: Duration) -> bool {
    let controller = Plan {
        kind: Some(Kind::Controller),
        ..options.plan.clone()
    };
    let [ours, theirs] =
        [&options.plan, &controller].map(|plan| run_many(plan, time, options.jobs));
    let worst = |runs: &[Measured]| runs.iter().map(|run| run.time).max();
    let mut passed = ours.failures.is_empty();
    for (row, theirs) in &theirs.rows {
        let ours = ours.rows.get(row).and_then(|ours| worst(ours));
        if ours > worst(theirs).map(|theirs| theirs + CHANCE) {
            println!("S22: {row}: the primary waits longer than with the controller");
            passed = false;
        }
    }
    passed
}

/// The CPU time of this process.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(
        time.tv_sec.try_into().unwrap(),
        time.tv_nsec.try_into().unwrap(),
    )
}

/// The combined results of many runs.
#[derive(Default)]
struct Total {
    next_seed: u64,
    worlds: u64,
    passed: Duration,
    faults: u64,
    acknowledged: u64,
    linearized: u64,
    slowest: Duration,
    lost_by_pysyncobj: u64,
    failures: Vec<Failure>,
    /// The measurements, by row.
    rows: BTreeMap<String, Vec<Measured>>,
}

impl Total {
    fn add(&mut self, seed: u64, ended: Result<Report, Box<Failure>>) {
        self.worlds += 1;
        let report = match ended {
            Ok(report) => report,
            Err(failure) => {
                println!("{failure}");
                self.passed += failure.after;
                self.failures.push(*failure);
                return;
            }
        };
        self.passed += report.time;
        self.faults += report.faults;
        self.acknowledged += report.acknowledged;
        self.linearized += report.linearized;
        self.slowest = self.slowest.max(report.slowest_recovery);
        for measured in report.measured {
            self.rows
                .entry(measured.row.clone())
                .or_default()
                .push(measured);
        }
        if let Some(lost) = &report.lost_by_pysyncobj {
            self.lost_by_pysyncobj += 1;
            println!("seed {seed}: PySyncObj lost: {lost}");
        }
    }

    fn print(&self, cpu: Duration) {
        let hours = self.passed.as_secs_f64() / 3_600.0;
        let speed = self.passed.as_secs_f64() / cpu.as_secs_f64();
        println!(
            "{} worlds, {hours:.1} simulated hours, {speed:.0} of them an hour of CPU time; {} \
             faults, {} acknowledged writes, slowest recovery {:?}, {} worlds ended by a loss of \
             PySyncObj's own",
            self.worlds, self.faults, self.acknowledged, self.slowest, self.lost_by_pysyncobj
        );
        if self.linearized > 0 {
            println!("{} operations in linearizable histories", self.linearized);
        }
        for (row, worlds) in &self.rows {
            println!("{row}: {}", summary(worlds));
        }
        println!("{} violations", self.failures.len());
        for failure in &self.failures {
            println!("{failure}");
        }
    }
}

/// Summarizes the measurements of one row.
fn summary(worlds: &[Measured]) -> String {
    let mut times: Vec<Duration> = worlds.iter().map(|world| world.time).collect();
    times.sort();
    let [median, worst] =
        [times[times.len() / 2], times[times.len() - 1]].map(|it| it.as_secs_f64());
    let led = worlds.iter().filter(|world| world.witness_led > 0).count();
    format!(
        "{} times, median {median:.1} s, worst {worst:.1} s; the witness took the lead in {led}",
        worlds.len()
    )
}

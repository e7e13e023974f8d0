//! `tests/simulation/run`: the worlds of `main.rs`, one with its whole log or many for hours.

// The worlds fail by panicking.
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
mod promises;
mod pysyncobj;
mod registry;
mod sync_pair;
mod trial;
mod witness;
mod world;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::process::{Command, ExitCode};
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
    tests/simulation/run --all-bugs --jobs 2          whether each bug is found within ten hours
    tests/simulation/run --all-scripts --jobs 2       each script for twenty hours, and whether a cut line
                                                      costs more than with a PySyncObj node as the witness
    tests/simulation/run --compare                    whether builds with and without optimizations give
                                                      equal logs

--seed N       the world's seed; with --hours the first one (default 1)
--hours N      simulated time of all worlds together
--seconds N    simulated time of each world (default 600)
--fault NAME   no other fault; the members are of a kind that can have it
--kind NAME    no other members
--script NAME  one fault, and rules that hold during it; with --hours, a table of what it cost.
               cut-line can be played with --fault slow-disk, and by the kinds stores, new-witness
               and controller, which has a PySyncObj node in the witness's place
--no-operators nobody changes members or makes mistakes, as in the worlds of once_violated
--no-answers   nobody asks the witness whether a failover would work, as in those too
--no-contenders
               in the kind stores, no clients whose histories must be linearizable, as in those too
--bug NAME     plants a bug of src/util/bugs.rs; with --hours, ends when it is found
--jobs N       so many worlds at a time (default 1)

Exit status: 0 if all worlds held, or if the bug, or each of all, was found; else 1.
";

/// What the command line asks for.
struct Options {
    plan: Plan,
    /// Worlds until so much time has passed; none: one world, with its log.
    time: Option<Duration>,
    jobs: usize,
    /// Searches for all bugs, one after the other.
    all_bugs: bool,
    /// Plays all scripts, one after the other.
    all_scripts: bool,
}

/// How long a bug is searched for, unless `--hours` is given.
const BUG_TIME: Duration = Duration::from_secs(10 * 3_600);

/// How long a script is played, unless `--hours` is given.
const SCRIPT_TIME: Duration = Duration::from_secs(20 * 3_600);

/// By how much the worst worlds of two equal programs may differ: one election timeout.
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
                contenders: true,
                kind: None,
                script: None,
                bug: None,
            },
            time: None,
            jobs: 1,
            all_bugs: false,
            all_scripts: false,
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
                Arg::Long("no-contenders") => options.plan.contenders = false,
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
                Arg::Long("all-bugs") => options.all_bugs = true,
                Arg::Long("all-scripts") => options.all_scripts = true,
                Arg::Long("jobs") => options.jobs = parser.value()?.parse()?,
                other => return Err(other.unexpected()),
            }
        }
        if options.plan.kind == Some(Kind::Controller) && options.plan.script.is_none() {
            Err("--kind controller needs --script cut-line".into())
        } else if seeded || options.time.is_some() || options.all_bugs || options.all_scripts {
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
        _ if options.all_bugs => find_all_bugs(&options),
        _ if options.all_scripts => play_all_scripts(&options),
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

/// Runs one world and prints its log. Whether it held.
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

/// Runs worlds until so much time has passed in them, or a planted bug is found.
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

/// Plays each script, and the cut line with other members too. Whether all held, and no row of the cut
/// line was worse than with a PySyncObj node in the witness's place.
fn play_all_scripts(options: &Options) -> bool {
    let play = |script, kind, only| {
        println!("\n== {script:?}, kind {kind:?}, fault {only:?}");
        let plan = Plan {
            script: Some(script),
            kind,
            only,
            ..options.plan.clone()
        };
        run_many(&plan, options.time.unwrap_or(SCRIPT_TIME), options.jobs)
    };
    let mut totals = Vec::from(Script::ALL.map(|script| play(script, None, None)));
    totals.push(play(Script::CutLine, None, Some(Fault::SlowDisk)));
    totals.extend([Kind::Stores, Kind::NewWitness].map(|it| play(Script::CutLine, Some(it), None)));
    let mut held: Vec<_> = totals.iter().map(|it| it.failures.is_empty()).collect();

    let worst = |worlds: &[Measured]| worlds.iter().map(|world| world.time).max();
    for (row, theirs) in &play(Script::CutLine, Some(Kind::Controller), None).rows {
        let ours = totals[0].rows.get(row).and_then(|ours| worst(ours));
        let is_worse = ours > worst(theirs).map(|theirs| theirs + CHANCE);
        if is_worse {
            println!("S22: {row}: the primary waits longer than with the controller");
        }
        held.push(!is_worse);
    }
    print_result(&held)
}

/// Ends as cargo does, for `tests/suite.py`. Whether all held.
fn print_result(held: &[bool]) -> bool {
    let passed = held.iter().filter(|held| **held).count();
    let failed = held.len() - passed;
    let word = if failed == 0 { "ok" } else { "FAILED" };
    println!("test result: {word}. {passed} passed; {failed} failed; 0 ignored");
    passed > 0 && failed == 0
}

/// Searches for each bug in a process of its own, as no more than one can be planted. Whether all were
/// found.
fn find_all_bugs(options: &Options) -> bool {
    let hours = options.time.unwrap_or(BUG_TIME).as_secs_f64() / 3_600.0;
    let numbers = [hours.to_string(), options.jobs.to_string()];
    let (mut found, mut missing) = (Vec::new(), Vec::new());
    for (bug, option) in pg_witness::util::bugs::to_be_found() {
        println!("\n== {bug}");
        let mut search = Command::new(std::env::current_exe().unwrap());
        search.args(["--bug", bug, "--hours", &numbers[0], "--jobs", &numbers[1]]);
        search.args(option.into_iter().flatten());
        // Waiting for answers would take hours from the faults.
        search.arg("--no-answers");
        let is_found = search.status().unwrap().success();
        found.push(is_found);
        missing.extend((!is_found).then_some(bug));
    }
    println!("\nnot found: {missing:?}");
    print_result(&found)
}

/// The CPU time of this process.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(
        time.tv_sec.try_into().unwrap(),
        time.tv_nsec.try_into().unwrap(),
    )
}

/// What many worlds came to.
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
    /// What was measured, by row.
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

/// What the worlds of one row have measured.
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

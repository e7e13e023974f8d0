//! Measures many clusters in one process: the cost of each, and the effect of an attacked or
//! damaged cluster on the others.
//!
//! `cargo bench --bench many [-- CLUSTERS]` runs the program (`PG_WITNESS_BIN`, or as cargo
//! builds it) with that many members (default 100, at most 1,000), and is itself their peers: two
//! plain nodes per cluster, of which one leads and writes. It prints one JSON line per case:
//!
//! * how long it takes from the start of the process until all members vote;
//! * how long a write takes until the witness has acknowledged it, and how long until it has
//!   answered a vote request, both without the other node: one after the other, the longest of
//!   10,000 votes included, and for the last of all clusters at once;
//! * memory, open files, and processor time when idle, of the witness process;
//! * the processor time of a program that does nothing but answer the same heartbeats (`floor.rs`):
//!   each of them, and three at once, as the witness does while nothing is written (S21).
//!
//! The cases:
//!
//! * `one`: a process with a single cluster;
//! * `undisturbed`: a process with all but two clusters;
//! * `disturbed`: the two as well. The folder of one was damaged before the start,
//!   and the address of the other is fed with garbage all the time. The figures are
//!   those of the others, to be held against `undisturbed`.

// A benchmark fails by panicking.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_precision_loss
)]

mod floor;
mod pair;

use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command};
use std::rc::Rc;
use std::time::{Duration, Instant};

use pair::{Group, Pair};
use pg_witness::reactor::{self, Timer};
use pysyncobj::address::Address;
use rustix::process::{Resource, getrlimit, setrlimit};
use smol::io::AsyncWriteExt;
use smol::net::TcpStream;

/// How long the idle measurement takes.
const IDLE: Duration = Duration::from_secs(10);
/// The delay before the idle measurement, because the minimal follower decodes its first twenty
/// heartbeats.
const SETTLING: Duration = Duration::from_secs(4);
/// Writes and elections measured one after the other, in all clusters together.
const WRITES: usize = 2_000;
const VOTES: usize = 10_000;
/// The cluster that has a process to itself.
const ALONE: usize = 3_000;
/// The number of the first cluster in the case `undisturbed`.
const UNDISTURBED: usize = 1_500;
/// The number of attacked or damaged clusters in the case `disturbed`.
const VICTIMS: usize = 2;
/// The heartbeat batch sizes of the minimal follower.
const TOGETHER: [usize; 2] = [1, 3];
/// The offset of the minimal follower's cluster numbers, to be multiplied by the batch size.
const ONLY_ANSWERED: usize = 4_000;
/// The argument that runs this binary as the minimal follower.
const FLOOR: &str = "floor";

fn main() {
    let arguments = std::env::args().skip(1);
    let mut arguments = arguments.filter(|arg| arg != "--bench").peekable();
    if arguments.next_if_eq(FLOOR).is_some() {
        let together = arguments.next().unwrap().parse().unwrap();
        floor::accept(arguments.map(|address| address.parse().unwrap()), together);
    }
    let clusters = arguments.next();
    let clusters = clusters.map_or(100, |clusters| clusters.parse().unwrap());
    // Each cluster needs three sockets in this process.
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
    measure(clusters.clamp(3, 1_000));
}

fn measure(clusters: usize) {
    // Each case needs new addresses, because the earlier peers stay bound.
    for (name, range) in [
        ("one", ALONE..ALONE + 1),
        ("undisturbed", UNDISTURBED + VICTIMS..UNDISTURBED + clusters),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let witness = Witness::start(&range, folder.path());
        let mut seen = reactor::block_on(drive(&witness, &range, 0));
        drop(witness);
        let floors = TOGETHER.map(|together| reactor::block_on(floor_cpu(&range, together)));
        seen.floor_cpu = Some(floors);
        seen.print(name, range.len());
    }

    let folder = tempfile::tempdir().unwrap();
    let all = 0..clusters;
    // Damage one cluster's state before the measured process starts.
    let first = Witness::start(&all, folder.path());
    let state = folder.path().join("c1/hard-state");
    while std::fs::metadata(&state).map_or(0, |found| found.len()) == 0 {
        std::thread::sleep(Duration::from_millis(10));
    }
    drop(first);
    for file in ["c1/hard-state", "c1/log-a", "c1/log-b"] {
        std::fs::write(folder.path().join(file), vec![0x55; 4096]).unwrap();
    }
    let witness = Witness::start(&all, folder.path());
    reactor::block_on(drive(&witness, &all, VICTIMS)).print("disturbed", clusters);
}

/// The members of a cluster.
fn group(cluster: usize) -> Group {
    let address = |node: usize| -> Address {
        let (high, low) = (64 + cluster / 250, cluster % 250);
        format!("127.{high}.{low}.{}:5010", 100 + node)
            .parse()
            .unwrap()
    };
    Group {
        witness: address(0),
        nodes: [address(1), address(2)],
        key: None,
    }
}

/// The measured process, which is killed when this is dropped.
struct Witness {
    child: Child,
    started: Instant,
}

impl Drop for Witness {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Witness {
    fn start(clusters: &Range<usize>, folder: &Path) -> Self {
        let clusters = clusters.clone().map(|cluster| {
            let Group { witness, nodes, .. } = group(cluster);
            serde_json::json!({
                "name": format!("c{cluster}"), "self_addr": witness.as_str(),
                "bind_addr": witness.as_str(), "partner_addrs": nodes.map(|node| node.to_string()),
            })
        });
        let config = serde_json::json!({
            "data_dir": folder, "http": { "listen": "off" }, "log": { "level": "error" },
            "clusters": clusters.collect::<Vec<_>>(),
        });
        let file = folder.join("config.json");
        std::fs::write(&file, config.to_string()).unwrap();
        let program = std::env::var("PG_WITNESS_BIN");
        let program = program.unwrap_or_else(|_| env!("CARGO_BIN_EXE_pg-witness").into());
        Self::spawn(Command::new(program).arg("run").arg(file))
    }

    /// Starts the minimal follower in place of the witness.
    fn floor(clusters: &Range<usize>, together: usize) -> Self {
        let addresses = clusters.clone().map(|cluster| group(cluster).witness);
        let mut program = Command::new(std::env::current_exe().unwrap());
        program.args([FLOOR, &together.to_string()]);
        Self::spawn(program.args(addresses.map(|address| address.to_string())))
    }

    fn spawn(command: &mut Command) -> Self {
        let started = Instant::now();
        let child = command.spawn().unwrap();
        Self { child, started }
    }

    fn proc(&self, name: &str) -> String {
        format!("/proc/{}/{name}", self.child.id())
    }

    fn rss_kib(&self) -> u64 {
        let status = std::fs::read_to_string(self.proc("status")).unwrap();
        let line = status.lines().find(|l| l.starts_with("VmRSS:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    }

    fn descriptors(&self) -> usize {
        std::fs::read_dir(self.proc("fd")).unwrap().count()
    }

    /// Processor time so far, by the scheduler's own count.
    fn cpu(&self) -> Duration {
        let mut ns = 0;
        for task in std::fs::read_dir(self.proc("task")).unwrap() {
            let path = task.unwrap().path().join("schedstat");
            let text = std::fs::read_to_string(path).unwrap_or_default();
            ns += text.split(' ').next().map_or(0, |n| n.parse().unwrap_or(0));
        }
        Duration::from_nanos(ns)
    }
}

/// The measurements of one case.
struct Seen {
    start: Duration,
    /// The sorted latencies from a write to its acknowledgement.
    writes: Vec<Duration>,
    all_written: Duration,
    /// The sorted latencies from a vote request to the vote.
    votes: Vec<Duration>,
    all_voted: Duration,
    idle_cpu: f64,
    /// The idle CPU use of the minimal follower, for each batch size in `TOGETHER`.
    floor_cpu: Option<[f64; 2]>,
    descriptors: usize,
    rss_idle_kib: u64,
    rss_end_kib: u64,
}

impl Seen {
    fn print(&self, case: &str, clusters: usize) {
        let ms = |time: Duration| (time.as_secs_f64() * 1e5).round() / 100.0;
        let part = |list: &[Duration], part: usize| {
            let at = (list.len() * part / 100).min(list.len() - 1);
            ms(list[at])
        };
        let percent = |cpu: f64| (cpu * 1e4).round() / 100.0;
        let figures = serde_json::json!({
            "bench": "many", "case": case, "clusters": clusters,
            "start_ms": ms(self.start),
            "write_ms_p50": part(&self.writes, 50), "write_ms_p99": part(&self.writes, 99),
            "write_ms_all": ms(self.all_written),
            "vote_ms_p50": part(&self.votes, 50), "vote_ms_p99": part(&self.votes, 99),
            "vote_ms_max": part(&self.votes, 100), "vote_ms_all": ms(self.all_voted),
            "idle_cpu_percent": percent(self.idle_cpu),
            "floor_cpu_percent": self.floor_cpu.map(|floors| floors.map(percent)),
            "descriptors": self.descriptors,
            "rss_idle_kib": self.rss_idle_kib, "rss_end_kib": self.rss_end_kib,
        });
        println!("{figures}");
    }
}

/// The peers of these clusters, once the witness votes in all but the first `victims`.
async fn start_pairs(clusters: &Range<usize>, victims: usize) -> Vec<Rc<Pair>> {
    let starting = clusters.clone().map(|cluster| {
        let is_measured = cluster >= clusters.start + victims;
        reactor::spawn(async move {
            let pair = Pair::start(group(cluster)).await;
            reactor::spawn(pair.clone().beat()).detach();
            if is_measured {
                pair.voter().await;
            }
            pair
        })
    });
    let mut pairs = Vec::new();
    for pair in starting.collect::<Vec<_>>() {
        pairs.push(pair.await);
    }
    pairs
}

/// The part of a core that a process takes while its peers are idle.
async fn idle_cpu(process: &Witness) -> f64 {
    Timer::after(SETTLING).await;
    let (before, begun) = (process.cpu(), Instant::now());
    Timer::after(IDLE).await;
    (process.cpu() - before).as_secs_f64() / begun.elapsed().as_secs_f64()
}

/// Returns the idle CPU use of the minimal follower for these clusters and this batch size.
async fn floor_cpu(clusters: &Range<usize>, together: usize) -> f64 {
    let first = clusters.start + ONLY_ANSWERED * together;
    let clusters = first..first + clusters.len();
    let process = Witness::floor(&clusters, together);
    start_pairs(&clusters, 0).await;
    idle_cpu(&process).await
}

/// Measures all clusters except the first `victims`, of which one receives garbage and one has
/// damaged state.
async fn drive(witness: &Witness, clusters: &Range<usize>, victims: usize) -> Seen {
    if victims > 0 {
        reactor::spawn(pester(group(0).witness)).detach();
    }
    let mut pairs = start_pairs(clusters, victims).await;
    let start = witness.started.elapsed();
    let pairs = pairs.split_off(victims);
    let idle_cpu = idle_cpu(witness).await;
    let (rss_idle_kib, descriptors) = (witness.rss_kib(), witness.descriptors());

    for pair in &pairs {
        pair.lose_other();
    }
    let mut writes = Vec::new();
    for pair in pairs.iter().cycle().take(WRITES) {
        writes.push(pair.write().await);
    }
    let mut votes = Vec::new();
    for pair in pairs.iter().cycle().take(VOTES) {
        votes.push(pair.elect().await);
    }
    writes.sort();
    votes.sort();
    // All clusters act at once, as after a network outage.
    let all_written = at_once(&pairs, async |pair| pair.write().await).await;
    let all_voted = at_once(&pairs, async |pair| pair.elect().await).await;
    Seen {
        start,
        writes,
        all_written,
        votes,
        all_voted,
        idle_cpu,
        floor_cpu: None,
        descriptors,
        rss_idle_kib,
        rss_end_kib: witness.rss_kib(),
    }
}

/// How long the slowest takes when all clusters do it at the same time.
async fn at_once(
    pairs: &[Rc<Pair>],
    work: impl AsyncFn(Rc<Pair>) -> Duration + Copy + 'static,
) -> Duration {
    let tasks = pairs.iter().cloned();
    let tasks = tasks.map(|pair| reactor::spawn(async move { work(pair).await }));
    let mut slowest = Duration::ZERO;
    for task in tasks.collect::<Vec<_>>() {
        slowest = slowest.max(task.await);
    }
    slowest
}

/// Keeps sending garbage, truncated hellos and empty connections.
async fn pester(target: Address) {
    loop {
        if let Ok(mut stream) = TcpStream::connect((target.host(), target.port())).await {
            let _ = stream.write_all(&[0, 0, 0, 40]).await;
            let _ = stream.write_all(&[0xa5; 40]).await;
        }
        Timer::after(Duration::from_millis(5)).await;
    }
}

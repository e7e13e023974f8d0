//! Counts a follower's instructions per heartbeat and per write. Unlike times, the counts do not
//! depend on the host's load. `tests/release/packages/test_instructions.py` runs it.
//!
//!     instructions PROGRAM
//!
//! runs the program under valgrind, twice for each figure, and is itself the two other nodes of its
//! cluster. The difference between few and many events is what the events cost. The heartbeats that
//! the program receives while it starts, of which there are more on a busy machine, are counted too.

// A benchmark fails by panicking.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod pair;

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use pair::{Group, Pair};
use pg_witness::reactor;
use pysyncobj::Key;

const PASSWORD: &str = "secret";

/// The number of events in the short run. The long run has four times as many.
const EVENTS: i64 = 250;

#[derive(Clone, Copy)]
enum Work {
    Heartbeat,
    Write,
}

/// One run of the program, from its start to its end.
struct Run {
    instructions: i64,
    /// How many messages of the leader it has answered.
    answers: i64,
}

fn main() {
    let program = std::env::args().nth(1).expect("instructions PROGRAM");
    let mut figures = serde_json::Map::new();
    // Instructions of a heartbeat, as measured last.
    let mut heartbeat = 0;
    // Each run needs new addresses, because the nodes of the previous run still listen.
    let mut runs = 1..=u8::MAX;
    for (name, work, password) in [
        ("heartbeat without a password", Work::Heartbeat, None),
        ("heartbeat", Work::Heartbeat, Some(PASSWORD)),
        ("write", Work::Write, Some(PASSWORD)),
    ] {
        let mut run = |events| {
            let group = group(runs.next().unwrap(), password);
            run(&program, group, password, work, events)
        };
        let (more, less) = (run(4 * EVENTS), run(EVENTS));
        let instructions = more.instructions - less.instructions;
        let answers = more.answers - less.answers;
        let cost = match work {
            Work::Heartbeat => {
                heartbeat = instructions / answers;
                heartbeat
            }
            Work::Write => (instructions - (answers - 3 * EVENTS) * heartbeat) / (3 * EVENTS),
        };
        figures.insert(name.into(), cost.into());
    }
    println!("{}", serde_json::to_string_pretty(&figures).unwrap());
}

fn group(run: u8, password: Option<&str>) -> Group {
    let address = |node| format!("127.63.{run}.{node}:5010").parse().unwrap();
    Group {
        witness: address(1),
        nodes: [address(2), address(3)],
        key: password.map(|password| Arc::new(Key::derive(password.as_bytes()))),
    }
}

fn run(program: &str, group: Group, password: Option<&str>, work: Work, events: i64) -> Run {
    let folder = tempfile::tempdir().unwrap();
    let config = write_config(folder.path(), &group, password);
    let mut child = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(program)
        .arg("run")
        .arg(config)
        .stderr(Stdio::piped())
        .spawn()
        .expect("valgrind cannot be started");
    let drive = std::thread::spawn(move || reactor::block_on(drive(group, work, events)));
    let driven = drive.join();
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    let said = std::io::read_to_string(child.stderr.take().unwrap()).unwrap();
    child.wait().unwrap();
    let answers = driven.unwrap_or_else(|_| panic!("{said}"));
    let line = said
        .lines()
        .find_map(|line| line.split_once("Collected : "));
    let (_, count) = line.unwrap_or_else(|| panic!("{said}"));
    Run {
        instructions: count.trim().parse().unwrap(),
        answers,
    }
}

fn write_config(folder: &Path, group: &Group, password: Option<&str>) -> std::path::PathBuf {
    let config = serde_json::json!({
        "data_dir": folder, "http": { "listen": "off" }, "log": { "level": "info" },
        "clusters": [{
            "name": "main", "self_addr": group.witness.as_str(), "bind_addr": group.witness.as_str(),
            "partner_addrs": group.nodes.clone().map(|node| node.to_string()),
            "password": password, "allow_from": ["127.0.0.0/8"],
        }],
    });
    let file = folder.join("config.json");
    std::fs::write(&file, config.to_string()).unwrap();
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&file, private).unwrap();
    file
}

/// Returns how many of its messages the program has answered.
async fn drive(group: Group, work: Work, events: i64) -> i64 {
    let pair = Pair::start(group).await;
    let beats = reactor::spawn(pair.clone().beat());
    pair.voter().await;
    beats.cancel().await;
    pair.lose_other();
    for _ in 0..events {
        match work {
            Work::Heartbeat => pair.heartbeat().await,
            Work::Write => drop(pair.write().await),
        }
    }
    pair.answers().cast_signed()
}

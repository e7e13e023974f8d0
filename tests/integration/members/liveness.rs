//! The watchdog checks progress, not health. It must restart a witness whose engine has stalled,
//! but not one that is in the middle of a failover.

use std::io::Read as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use pg_witness::driver::liveness::ProgressWatch;
use pg_witness::failover::Reason;
use pg_witness::reactor::Instant;
use pg_witness::util::limits;

use crate::members::fake::{id, noop};
use crate::members::rig::{Rig, addresses, run, until};
use crate::members::storage::following;

#[test]
fn watchdog_reports_only_a_stalled_engine() {
    run(async {
        let rig = Rig::new();
        let (stopped, ..) = following(&rig, &addresses(), false).await;
        // S7: this witness has no state, and no peer from which to recover it.
        let [alone, nobody] = addresses();
        let alone = rig.start(rig.config(&alone, &[&nobody])).await;
        // S14: this witness has a full disk, and cannot rebuild its engine.
        let here = addresses();
        let (diskless, leader, _other) = following(&rig, &here, false).await;
        rig.faults.fill(&rig.config(&here[0], &[]).data_dir);
        leader.append(1, id(2, 1), &[noop(3, 1)], 2);
        diskless.loses_its_vote(Reason::DiskUnusable).await;

        let watch = ProgressWatch::default();
        for witness in [&stopped, &alone, &diskless] {
            watch.watch(witness.member.cluster_progress());
        }
        stopped.member.stop_engine_tasks();
        for _ in 0..2 {
            watch.pass(limits::ENGINE_SILENCE_MAX);
            until("life in all but one", async || {
                watch.stalled() == [stopped.member.name.clone()]
            })
            .await;
        }
    });
}

/// pg-witness under a service manager that this test plays.
struct Managed {
    socket: UnixDatagram,
    child: Child,
}

/// The service manager's watchdog timeout.
const WATCHDOG: Duration = Duration::from_secs(4);

/// The prefix of a watchdog notification, which the status text follows.
const SIGN_OF_LIFE: &str = "WATCHDOG=1\nSTATUS=";

impl Managed {
    fn start(folder: &Path, stop_engines_after_ms: Option<u64>) -> Self {
        let path = folder.join("notify");
        let _ = std::fs::remove_file(&path);
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(WATCHDOG)).unwrap();
        let [me, partner] = addresses();
        let mut command = Command::new(env!("CARGO_BIN_EXE_pg-witness"));
        command
            .env("NOTIFY_SOCKET", &path)
            .env("WATCHDOG_USEC", WATCHDOG.as_micros().to_string())
            .env("PATRONI_RAFT_SELF_ADDR", me.to_string())
            .env("PATRONI_RAFT_BIND_ADDR", me.to_string())
            .env("PATRONI_RAFT_PARTNER_ADDRS", partner.to_string())
            .env("PATRONI_RAFT_DATA_DIR", folder.join("data"))
            .stderr(Stdio::piped());
        if let Some(after) = stop_engines_after_ms {
            command.env("PG_WITNESS_STOP_ENGINES_AFTER_MS", after.to_string());
        }
        let child = command.spawn().unwrap();
        Self { socket, child }
    }

    /// Returns the next notification, or `None` after the watchdog timeout.
    fn hears(&self) -> Option<String> {
        let mut buffer = [0; 200];
        let length = self.socket.recv(&mut buffer).ok()?;
        Some(String::from_utf8(buffer[..length].to_vec()).unwrap())
    }

    /// Counts the notifications until the watchdog timeout expires.
    fn signs_of_life(&self) -> usize {
        std::iter::from_fn(|| self.hears())
            .inspect(|news| assert!(news.starts_with(SIGN_OF_LIFE), "{news}"))
            .count()
    }
}

impl Drop for Managed {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn stalled_engine_makes_the_process_exit() {
    let folder = tempfile::tempdir().unwrap();
    let mut hung = Managed::start(folder.path(), Some(1_000));
    let began = Instant::now();
    assert_eq!(hung.hears().as_deref(), Some("READY=1"));
    // Notifications come twice per timeout until the engine counts as stalled.
    let signs = hung.signs_of_life();
    assert!((8..=18).contains(&signs), "{signs} signs of life");
    assert!(began.elapsed() > limits::ENGINE_SILENCE_MAX);

    // If no service manager kills the process, it exits on its own.
    let status = hung.child.wait().unwrap();
    assert_eq!(status.code(), Some(1));
    let mut said = String::new();
    hung.child
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut said)
        .unwrap();
    assert!(
        said.contains("Raft processing has made no progress for 20 s in cluster "),
        "{said}"
    );

    let again = Managed::start(folder.path(), None);
    assert_eq!(again.hears().as_deref(), Some("READY=1"));
    for _ in 0..3 {
        let news = again.hears().unwrap();
        assert!(news.starts_with(SIGN_OF_LIFE), "{news}");
    }
}

//! Finds the program with which this host's server makes progress towards streaming.

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// The startup process also exists while it waits for WAL, so its state is sampled.
const SAMPLES: usize = 5;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the work in progress, as the subject of a sentence. It needs the rights of the server's account.
pub(super) fn in_progress() -> Option<&'static str> {
    // The processes of containers belong to other servers.
    let network = |process: &Path| fs::read_link(process.join("ns/net")).ok();
    let own = network(Path::new("/proc/self"))?;
    let processes = fs::read_dir("/proc").ok()?.flatten().map(|it| it.path());
    let mut processes = processes.filter(|it| network(it).as_ref() == Some(&own));
    processes.find_map(|process| {
        let command = fs::read_to_string(process.join("cmdline")).ok()?;
        let mut words = command.split('\0');
        let first = words.next()?;
        match first.rsplit('/').next()? {
            "pg_rewind" => Some("A rewind"),
            "pg_basebackup" => Some("A copy of the database"),
            "postgres" if words.any(|it| it == "--single") => Some("Crash recovery"),
            _ => (first.starts_with("postgres: ")
                && first.contains(": startup")
                && is_busy(&process))
            .then_some("Recovery"),
        }
    })
}

/// Returns `true` if the process mostly runs or waits for a disk.
fn is_busy(process: &Path) -> bool {
    let busy = (0..SAMPLES).filter(|_| {
        thread::sleep(SAMPLE_INTERVAL);
        let stat = fs::read_to_string(process.join("stat")).unwrap_or_default();
        stat.contains(") R ") || stat.contains(") D ")
    });
    busy.count() > SAMPLES / 2
}

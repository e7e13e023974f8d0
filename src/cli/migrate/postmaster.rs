//! Checks that a restarted Patroni will recognize the running PostgreSQL.
//!
//! Patroni compares the start time in `postmaster.pid` with that of the process, which the kernel
//! derives from the current time. If they differ, Patroni regards the server as crashed.

use std::fs;
use std::path::Path;

use crate::cli::check_config::check::CheckResult;

/// The largest difference that Patroni accepts.
const TOLERANCE_MS: u64 = 3000;

/// The unit of the times in `/proc/PID/stat` on every supported architecture.
const TICK_MS: u64 = 10;

/// Returns a failed check if the postmaster of `data_dir` runs and would not be recognized.
pub(super) fn unrecognized(data_dir: &Path) -> Option<CheckResult> {
    let read = |path: &Path| fs::read_to_string(path).ok();
    let lock_file = read(&data_dir.join("postmaster.pid"))?;
    let pid: u32 = lock_file.lines().next()?.parse().ok()?;
    let process = Path::new("/proc").join(pid.to_string());
    // After a crash, or outside PostgreSQL's container, that number belongs to another process.
    if fs::read_link(process.join("cwd")).ok()? != fs::canonicalize(data_dir).ok()? {
        return None;
    }
    let (process, system) = (read(&process.join("stat"))?, read(Path::new("/proc/stat"))?);
    let difference_ms = start_difference_ms(&lock_file, &process, &system)?;
    (difference_ms > TOLERANCE_MS).then(|| {
        CheckResult::bad(format!(
            "PostgreSQL: a restarted Patroni would not recognize it, because its start time \
             differs from postmaster.pid by {} s, as after a change of the clock; restart \
             PostgreSQL first, with patronictl restart or, if Patroni is stopped, pg_ctl restart",
            difference_ms.div_ceil(1000)
        ))
    })
}

/// Compares the start times, given the text of `postmaster.pid`, `/proc/PID/stat` and `/proc/stat`.
fn start_difference_ms(lock_file: &str, process: &str, system: &str) -> Option<u64> {
    let number = |text: Option<&str>| text?.parse::<u64>().ok();
    let recorded_s = number(lock_file.lines().nth(2))?;
    let boot_s = number(system.lines().find_map(|line| line.strip_prefix("btime ")))?;
    // The second field is the command's name in parentheses, which may contain spaces.
    let ticks = number(process.rsplit_once(") ")?.1.split(' ').nth(19))?;
    let boot_ms = boot_s.checked_mul(1000)?;
    let actual_ms = boot_ms.checked_add(ticks.checked_mul(TICK_MS)?)?;
    Some(actual_ms.abs_diff(recorded_s.checked_mul(1000)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_times_are_compared_in_both_directions() {
        let process = format!("7 (post) gres) S {}250 0", "0 ".repeat(18));
        for (recorded, expected) in [("1002", Some(500)), ("1006", Some(3500)), ("x", None)] {
            let lock_file = format!("7\n/data\n{recorded}\n5432\n");
            let difference = start_difference_ms(&lock_file, &process, "cpu 1 2\nbtime 1000\n");
            assert_eq!(difference, expected);
        }
    }

    #[test]
    fn lock_file_without_its_postmaster_is_no_obstacle() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(unrecognized(directory.path()), None);
        for pid in [std::process::id(), u32::MAX] {
            let lock_file = format!("{pid}\n/data\n1000\n");
            fs::write(directory.path().join("postmaster.pid"), lock_file).unwrap();
            assert_eq!(unrecognized(directory.path()), None);
        }
    }
}

//! Runs a command of the witness's binary to its end, for an operator who has no shell.

use std::fs::{self, File};
use std::io;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

/// The file that receives the output. A pipe would need a thread to read it.
const OUTPUT: &str = "/run/appliance/output";

const TIME_MAX: Duration = Duration::from_secs(60);

/// Returns the command's last line, or as an error the line that says why it failed. Calls
/// `meanwhile` while it waits.
pub(super) fn run(command: &mut Command, meanwhile: &mut dyn FnMut()) -> Result<String, String> {
    let succeeded =
        wait(command, meanwhile).map_err(|error| format!("the command failed: {error}"))?;
    let output = fs::read_to_string(OUTPUT).unwrap_or_default();
    let _ = fs::remove_file(OUTPUT);
    let last = output.lines().next_back().unwrap_or_default();
    if succeeded {
        return Ok(last.into());
    }
    // `check-config` marks each failed check.
    let failed = output
        .lines()
        .find_map(|line| line.strip_prefix("failed  "));
    let why = failed.unwrap_or(last.trim_start_matches("pg-witness: "));
    Err(why.trim_end_matches('.').into())
}

fn wait(command: &mut Command, meanwhile: &mut dyn FnMut()) -> io::Result<bool> {
    let output = File::create(OUTPUT)?;
    let mut child = command.stderr(output.try_clone()?).stdout(output).spawn()?;
    let deadline = Instant::now() + TIME_MAX;
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait()? {
            return Ok(status.success());
        }
        meanwhile();
        thread::sleep(Duration::from_millis(50));
    }
    // The main loop collects the process.
    child.kill()?;
    Err(io::ErrorKind::TimedOut.into())
}

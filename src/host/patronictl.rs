//! Runs `patronictl` with the configuration of this host's Patroni, and other commands that take input.

use std::io::Write as _;
use std::process::{Command, Stdio};

use super::{Document, retry};
use crate::config::DEFAULT_PATRONI_FILE;

/// The limit for one command, in the notation of `timeout`.
const COMMAND_TIME: &str = "30";

/// Returns the dynamic configuration.
pub fn dynamic() -> Result<Document, String> {
    let output = run(DEFAULT_PATRONI_FILE, &["show-config"], "")?;
    Ok(Document::parse("the dynamic configuration", &output)?)
}

/// Merges YAML into the dynamic configuration. An attempt fails if another member has just changed that too.
pub fn apply(change: &str) -> Result<(), String> {
    let words = ["edit-config", "--force", "--quiet", "--apply", "-"];
    retry(|| run(DEFAULT_PATRONI_FILE, &words, change).map(drop))
}

/// Edits the dynamic configuration, and sends only the keys that differ. Returns `true` if there are any.
pub fn edit(change: impl Fn(&mut Document) -> Result<(), String>) -> Result<bool, String> {
    let before = dynamic()?;
    let mut after = before.clone();
    change(&mut after)?;
    let patch = after.patch_from(&before);
    patch.map_or(Ok(false), |it| apply(&it).map(|()| true))
}

/// Returns the output of `patronictl` with the configuration in `file`.
pub fn run(file: &str, words: &[&str], input: &str) -> Result<String, String> {
    let mut command = Command::new("timeout");
    command.args(["--foreground", COMMAND_TIME, "patronictl", "-c", file]);
    output(command.args(words), input)
        .map_err(|why| format!("patronictl {} has failed: {why}", words.join(" ")))
}

/// Returns the command's output, or else its errors.
pub fn output(command: &mut Command, input: &str) -> Result<String, String> {
    let name = command.get_program().to_owned();
    let failed = |error| format!("cannot run {}: {error}", name.display());
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    // A command that has not read its input reports its own error.
    let _ = child
        .stdin
        .take()
        .map(|mut it| it.write_all(input.as_bytes()));
    let output = child.wait_with_output().map_err(failed)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy_owned(output.stdout));
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let errors = errors.trim();
    Err(match errors.rsplit_once('\n') {
        _ if errors.is_empty() => output.status.to_string(),
        Some((_, last)) if errors.contains("Traceback") => last.into(),
        _ => errors.into(),
    })
}

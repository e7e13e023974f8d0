//! `pg-witness wrap-postgres`: installs the script through which Patroni starts PostgreSQL. Its checks
//! must never keep a server from starting that has run without them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use super::failure::Failure;
use super::output::{print, replace_file};
use crate::config::PatroniAccess;

const SCRIPT: &str = include_str!("postgres.sh");
const WRAPPER: &str = "/etc/patroni/postgres";

/// Lists the addresses and tablespaces without which PostgreSQL may start.
const NOT_REQUIRED: &str = "/etc/patroni/not-required";

/// `file` is Patroni's configuration.
pub(super) fn main(file: &Path) -> Result<(), Failure> {
    let patroni = PatroniAccess::read(file)?;
    // Once the checks are installed, a missing item is a fault, and no property of the server.
    if fs::read(WRAPPER).is_ok_and(|it| it == SCRIPT.as_bytes()) {
        return Ok(());
    }
    let missing = missing_items(file, &patroni)
        .map_err(|error| Failure::Failed(format!("cannot run the checks of {WRAPPER}: {error}")))?;
    if !missing.is_empty() {
        let listed = fs::read_to_string(NOT_REQUIRED).unwrap_or_default();
        let lines = listed.lines().chain(missing.lines());
        let text = String::from_iter(lines.flat_map(|it| [it, "\n"]));
        install(NOT_REQUIRED, &text, 0o644)?;
    }
    for item in missing.lines() {
        print(&format!(
            "Note: PostgreSQL runs although this host lacks the {item}, so {NOT_REQUIRED} exempts it. \
             See pg-witness help the-wrapper-of-postgres.\n"
        ));
    }
    install(WRAPPER, SCRIPT, 0o755)
}

/// Returns a line for each item for whose lack the script would refuse a running server.
fn missing_items(file: &Path, patroni: &PatroniAccess) -> io::Result<String> {
    let Ok(lock_file) = fs::metadata(patroni.data_dir.join("postmaster.pid")) else {
        return Ok(String::new());
    };
    // On NFS, only the server's account may be able to read a tablespace.
    let output = Command::new("/bin/sh")
        .args(["-c", SCRIPT, WRAPPER, "--trial", "-D"])
        .arg(&patroni.data_dir)
        .arg(format!("--listen_addresses={}", patroni.listen_addresses))
        .stdin(File::open(file)?)
        .current_dir("/")
        .uid(lock_file.uid())
        .gid(lock_file.gid())
        .output()?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into()),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr))),
    }
}

fn install(path: &str, text: &str, mode: u32) -> Result<(), Failure> {
    replace_file(Path::new(path), text.as_bytes(), mode)
        .map_err(|error| Failure::Failed(format!("cannot write {path}: {error}")))
}

#[cfg(test)]
mod tests;

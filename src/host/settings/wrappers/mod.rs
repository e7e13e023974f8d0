//! The scripts through which Patroni runs `postgres`, `pg_basebackup` and `pg_rewind`. Their checks must never
//! keep a server from starting that has run without them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use sha2::{Digest as _, Sha256};

use super::{Outcome, Report, edit};
use crate::config::PatroniAccess;
use crate::host::file;
use crate::host::paths::{NOT_REQUIRED, PATRONI_DIRECTORY, POSTGRES_WRAPPER as WRAPPER};

const SCRIPT: &str = include_str!("postgres.sh");

/// Each wrapper with its tool. Patroni's other connections and the standby's must keep their short timeouts, so neither
/// the kernel's settings nor a variable in Patroni's unit would do. libpq reads the end of each file as a service file.
const COPY_WRAPPERS: [(&str, &str); 2] = [
    ("pg_basebackup", include_str!("pg_basebackup.in")),
    ("pg_rewind", include_str!("pg_rewind.in")),
];

/// The start of the SHA-256 of each such wrapper in version 0.10.0. Any other text is the operator's.
const RELEASED: [[u8; 8]; 2] = [
    0xb0f3_9d59_7fdd_4ab8_u64.to_be_bytes(),
    0xdd26_6d2f_2fe3_087a_u64.to_be_bytes(),
];

/// Patroni appends a wrapper's path to `bin_dir`, and the wrapper finds the real binary by removing it again. A start of
/// PostgreSQL therefore needs neither pg-witness nor a valid configuration file, and follows a change of `bin_dir`.
const FROM_BIN_DIR: &str = "../../../../../../../../../..";

/// `file` is Patroni's configuration.
pub(super) fn install(
    file: &Path,
    patroni: &PatroniAccess,
    report: &mut Report,
) -> Result<(), String> {
    for (tool, text) in COPY_WRAPPERS {
        let path = format!("{PATRONI_DIRECTORY}/{tool}");
        let is_ours = |it: &[u8]| {
            it == text.as_bytes()
                || RELEASED
                    .iter()
                    .any(|hash| Sha256::digest(it).starts_with(hash))
        };
        if fs::read(&path).is_ok_and(|it| !is_ours(&it)) {
            report.push(Outcome::Kept(format!(
                "your own {path}. To get the current wrapper, remove that file, and run this again."
            )));
        } else if file::update(&path, text.as_bytes(), 0o755)? {
            report.push(Outcome::Changed(format!("{path} is the current wrapper.")));
        }
    }
    install_postgres(file, patroni, report)?;
    let searched = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin";
    if !std::env::split_paths(&searched).any(|it| it.join("ip").exists()) {
        let text = "until you install the command ip, PostgreSQL can start without its address, and stay unreachable.";
        report.push(Outcome::Note(text.into()));
    }
    Ok(())
}

/// Installs only the wrapper of `postgres`.
pub fn install_postgres(
    file: &Path,
    patroni: &PatroniAccess,
    report: &mut Report,
) -> Result<(), String> {
    // Once the checks are installed, a missing item is a fault, and no property of the server.
    if fs::read(WRAPPER).is_ok_and(|it| it == SCRIPT.as_bytes()) {
        return Ok(());
    }
    let missing = missing_items(file, patroni)
        .map_err(|error| format!("cannot run the checks of {WRAPPER}: {error}"))?;
    if !missing.is_empty() {
        let listed = fs::read_to_string(NOT_REQUIRED).unwrap_or_default();
        let lines = listed.lines().chain(missing.lines());
        let text = String::from_iter(lines.flat_map(|it| [it, "\n"]));
        file::update(NOT_REQUIRED, text.as_bytes(), 0o644)?;
    }
    report.extend(missing.lines().map(|item| {
        Outcome::Note(format!(
            "PostgreSQL runs although this host lacks the {item}, so {NOT_REQUIRED} exempts it. \
             See pg-witness help the-wrapper-of-postgres."
        ))
    }));
    file::update(WRAPPER, SCRIPT.as_bytes(), 0o755)?;
    report.push(Outcome::Changed(format!(
        "{WRAPPER} is the current wrapper."
    )));
    Ok(())
}

/// Adds the wrappers to `bin_name` in Patroni's file.
pub(super) fn name(file: &Path, report: &mut Report) -> Result<(), String> {
    let has_changed = edit(file, |patroni| {
        for tool in ["postgres", "pg_rewind", "pg_basebackup"] {
            let key = format!("postgresql.bin_name.{tool}");
            let wrapper = format!("{FROM_BIN_DIR}{PATRONI_DIRECTORY}/{tool}");
            if patroni.get(&key).is_some_and(|it| *it != wrapper) {
                report.push(Outcome::Kept(format!("your value of {key}.")));
            } else {
                patroni.set(&key, wrapper)?;
            }
        }
        Ok(())
    })?;
    let text = format!("bin_name in {} names the wrappers.", file.display());
    report.extend(has_changed.then_some(Outcome::Changed(text)));
    Ok(())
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
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy_owned(
            output.stderr,
        )));
    }
    Ok(String::from_utf8_lossy_owned(output.stdout))
}

#[cfg(test)]
mod tests;

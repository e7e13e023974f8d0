//! `pg-witness install-commit-guard`: installs the module of `src/crates/commit-guard`, which the wrapper of
//! postgres preloads at each start. A server that is already running gets it in each new session.
//!
//! A session that cannot load one of its libraries is refused. So the module is never deleted or rewritten in
//! place, a session tries it first, and only a file of this host names it.

use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

use self::rule::{Server, TESTED_VERSIONS};
use super::failure::Failure;
use super::local_psql;
use super::output::{print, replace_file};
use crate::config::PatroniAccess;

mod rule;

/// The shared object, which is empty if the guard does not support this processor.
const OBJECT: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/commit-guard.so"));

const DIRECTORY: &str = "/etc/patroni";

/// The installed copy. No package owns it, so it outlasts a downgrade or a removal.
pub(super) const MODULE: &str = "/etc/patroni/commit-guard.so";

/// Sets `session_preload_libraries` for a server that has started without the guard. The wrapper empties it.
pub(super) const SESSION_FILE: &str = "/etc/patroni/commit-guard.conf";

const PREAMBLE: &str = "SET search_path = pg_catalog; SET statement_timeout = '30s'";
const RELOAD_POLLS: u32 = 50;
const RELOAD_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// `file` is Patroni's configuration. A server that cannot load the guard is no failure, because the scripts
/// must still install that server. The status reports it.
pub(super) fn main(file: &Path) -> Result<(), Failure> {
    let patroni = PatroniAccess::read(file)?;
    let result = if OBJECT.is_empty() {
        Err("it supports only x86-64 and aarch64".into())
    } else {
        // The writing reports any fault of the directory.
        if fs::create_dir(DIRECTORY).is_ok() {
            let _ = fs::set_permissions(DIRECTORY, Permissions::from_mode(0o755));
        }
        let has_changed = write(Path::new(MODULE), OBJECT, 0o644).map_err(Failure::Failed)?;
        if has_changed {
            print(&format!("Changed: {MODULE} is the current commit guard.\n"));
        }
        // Without this file, PostgreSQL is not running.
        let lock_file = fs::metadata(patroni.data_dir.join("postmaster.pid"));
        lock_file.map_or(Ok(()), |it| load_in_new_sessions(&patroni, &it))
    };
    if let Err(why) = result {
        print(&format!(
            "Note: the commit guard does not protect this server, because {why}. See pg-witness help the-commit-guard.\n"
        ));
    }
    Ok(())
}

/// `account` is a file of the account that runs PostgreSQL.
fn load_in_new_sessions(patroni: &PatroniAccess, account: &Metadata) -> Result<(), String> {
    let sql = |statement: &str| run_sql(patroni, account, statement);
    let inspect = || Server::parse(&sql(rule::QUERY)?).ok_or("psql's output is invalid".to_owned());
    let (server, session_file) = (inspect()?, Path::new(SESSION_FILE));
    let is_loaded_by_sessions = fs::metadata(session_file).is_ok_and(|it| it.len() > 0);
    if server.has_guard && !is_loaded_by_sessions {
        note_logical_replication(&server);
        return Ok(());
    }
    if !TESTED_VERSIONS.contains(&server.version) {
        return Err(format!("it is untested with version {}", server.version));
    }
    let base_file = server.base_file(&read(&server.config_file)?);
    if let Some(file) = server.overriding_file(&base_file) {
        // The file can have a copy of a former list, whose libraries may be removed.
        if is_loaded_by_sessions {
            write(session_file, b"", 0o644)?;
        }
        return Err(needs_restart(&file.to_string_lossy()));
    }
    sql(&format!("LOAD '{MODULE}'"))?;
    let has_new_list = write(session_file, server.session_settings().as_bytes(), 0o644)?;
    chown(session_file, Some(account.uid()), Some(account.gid()))
        .and_then(|()| become_owner_of(account))
        .map_err(|error| format!("cannot hand {SESSION_FILE} to the server's account: {error}"))?;
    let base_file = base_file.canonicalize().unwrap_or(base_file);
    let mode = fs::metadata(&base_file).map_or(0o600, |it| it.mode());
    let has_new_line = write(&base_file, &server.with_include(&read(&base_file)?), mode)?;
    if !server.has_guard || has_new_list || has_new_line {
        sql("SELECT pg_reload_conf()")?;
        if await_guard(inspect)? {
            print(
                "Changed: new sessions have the commit guard. Open ones get it when they reconnect.\n",
            );
        } else if !server.has_role_list {
            return Err(
                "a reload has not loaded it. PostgreSQL's log shows any error in its files".into(),
            );
        }
    }
    if server.has_role_list {
        return Err(needs_restart("ALTER ROLE or ALTER DATABASE"));
    }
    note_logical_replication(&server);
    Ok(())
}

/// WAL senders and subscriptions have only the guard that the server has started with.
fn note_logical_replication(server: &Server) {
    if !server.guards_logical_replication {
        print(
            "Note: logical replication does not wait for the standby until PostgreSQL restarts with this commit \
             guard. If the cluster uses it, run pg-witness maintain at a time of your choice.\n",
        );
    }
}

/// Returns `true` as soon as a new session has the guard.
fn await_guard(inspect: impl Fn() -> Result<Server, String>) -> Result<bool, String> {
    for _ in 0..RELOAD_POLLS {
        if inspect()?.has_guard {
            return Ok(true);
        }
        thread::sleep(RELOAD_POLL_INTERVAL);
    }
    Ok(false)
}

fn needs_restart(source: &str) -> String {
    format!(
        "{source} sets session_preload_libraries. The wrapper of postgres loads the guard at the next start, \
         so run pg-witness maintain at a time of your choice"
    )
}

/// Gives up root, which must not follow a link that the server's account can create.
fn become_owner_of(file: &Metadata) -> io::Result<()> {
    if geteuid().is_root() {
        set_thread_groups(&[])?;
        set_thread_gid(Gid::from_raw(file.gid()))?;
        set_thread_uid(Uid::from_raw(file.uid()))?;
    }
    Ok(())
}

/// Runs `statement` in a new session, and returns its fields, each followed by a zero byte.
fn run_sql(patroni: &PatroniAccess, account: &Metadata, statement: &str) -> Result<String, String> {
    let mut psql = local_psql::command(patroni)?;
    psql.args([
        "-At0z",
        "-v",
        "ON_ERROR_STOP=1",
        "-c",
        PREAMBLE,
        "-c",
        statement,
    ])
    .env("PGCONNECT_TIMEOUT", "10")
    .stdin(Stdio::null())
    .current_dir("/");
    if geteuid().is_root() {
        psql.uid(account.uid()).gid(account.gid());
    }
    let output = psql.output();
    let output =
        output.map_err(|error| format!("cannot run {}: {error}", psql.get_program().display()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into());
    }
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("psql has failed: {}", error.trim()))
}

fn read(file: &Path) -> Result<Vec<u8>, String> {
    fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

/// Returns `true` if the file has changed.
fn write(file: &Path, content: &[u8], mode: u32) -> Result<bool, String> {
    if fs::read(file).is_ok_and(|it| it == content) {
        return Ok(false);
    }
    let written = replace_file(file, content, mode).map(|()| true);
    written.map_err(|error| format!("cannot write {}: {error}", file.display()))
}

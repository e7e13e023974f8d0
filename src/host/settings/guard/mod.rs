//! Installs the module of `src/crates/commit-guard`, which the wrapper of postgres preloads at each start. A
//! server that is already running gets it in each new session.
//!
//! A session that cannot load one of its libraries is refused. So the module is never deleted or rewritten in
//! place, a session tries it first, and only a file of this host names it.

use std::fs::{self, Metadata};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

use self::rule::{Server, TESTED_VERSIONS};
use super::{Outcome, Report};
use crate::config::PatroniAccess;
use crate::host::file::update;
use crate::host::paths::{GUARD_MODULE as MODULE, GUARD_SESSION_FILE as SESSION_FILE};
use crate::host::psql;

mod rule;

/// The shared object, which is empty if the guard does not support this processor.
const OBJECT: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/commit-guard.so"));

const RELOAD_POLLS: u32 = 50;
const RELOAD_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A server that cannot load the guard is no failure, because the scripts must still install that server. The
/// status reports it.
pub(super) fn install(patroni: &PatroniAccess, report: &mut Report) -> Result<(), String> {
    let result = if OBJECT.is_empty() {
        Err("it supports only x86-64 and aarch64".into())
    } else {
        if update(MODULE, OBJECT, 0o644)? {
            report.push(Outcome::Changed(format!(
                "{MODULE} is the current commit guard."
            )));
        }
        // Without this file, PostgreSQL is not running.
        let Ok(lock_file) = fs::metadata(patroni.data_dir.join("postmaster.pid")) else {
            return Ok(());
        };
        // Only this thread gives up root, which the later steps need.
        let load = || load_in_new_sessions(patroni, &lock_file, report);
        let joined = thread::scope(|scope| scope.spawn(load).join());
        joined.unwrap_or(Err("its installation has failed".into()))
    };
    report.extend(result.err().map(|why| {
        Outcome::Note(format!(
            "the commit guard does not protect this server, because {why}. See pg-witness help the-commit-guard."
        ))
    }));
    Ok(())
}

/// `account` is a file of the account that runs PostgreSQL.
fn load_in_new_sessions(
    patroni: &PatroniAccess,
    account: &Metadata,
    report: &mut Report,
) -> Result<(), String> {
    let sql = |statement: &str| psql::query(patroni, statement);
    let inspect = || Server::parse(&sql(rule::QUERY)?).ok_or("psql's output is invalid".to_owned());
    let (server, session_file) = (inspect()?, Path::new(SESSION_FILE));
    let is_loaded_by_sessions = fs::metadata(session_file).is_ok_and(|it| it.len() > 0);
    if server.has_guard && !is_loaded_by_sessions {
        report.extend(logical_replication_note(&server));
        return Ok(());
    }
    if !TESTED_VERSIONS.contains(&server.version) {
        return Err(format!("it is untested with version {}", server.version));
    }
    let base_file = server.base_file(&read(&server.config_file)?);
    if let Some(file) = server.overriding_file(&base_file) {
        // The file can have a copy of a former list, whose libraries may be removed.
        if is_loaded_by_sessions {
            update(session_file, b"", 0o644)?;
        }
        return Err(needs_restart(&file.to_string_lossy()));
    }
    sql(&format!("LOAD '{MODULE}'"))?;
    let has_new_list = update(session_file, server.session_settings().as_bytes(), 0o644)?;
    chown(session_file, Some(account.uid()), Some(account.gid()))
        .and_then(|()| become_owner_of(account))
        .map_err(|error| format!("cannot hand {SESSION_FILE} to the server's account: {error}"))?;
    let base_file = base_file.canonicalize().unwrap_or(base_file);
    let mode = fs::metadata(&base_file).map_or(0o600, |it| it.mode() & 0o777);
    let has_new_line = update(&base_file, &server.with_include(&read(&base_file)?), mode)?;
    if !server.has_guard || has_new_list || has_new_line {
        sql("SELECT pg_reload_conf()")?;
        if await_guard(inspect)? {
            let text = "new sessions have the commit guard. Open ones get it when they reconnect.";
            report.push(Outcome::Changed(text.into()));
        } else if !server.has_role_list {
            return Err(
                "a reload has not loaded it. PostgreSQL's log shows any error in its files".into(),
            );
        }
    }
    if server.has_role_list {
        return Err(needs_restart("ALTER ROLE or ALTER DATABASE"));
    }
    report.extend(logical_replication_note(&server));
    Ok(())
}

/// WAL senders and subscriptions have only the guard that the server has started with.
fn logical_replication_note(server: &Server) -> Option<Outcome> {
    let text = "logical replication does not wait for the standby until PostgreSQL restarts with this commit \
                guard. If the cluster uses it, run pg-witness maintain at a time of your choice.";
    (!server.guards_logical_replication).then(|| Outcome::Note(text.into()))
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

fn read(file: &Path) -> Result<Vec<u8>, String> {
    fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

//! Recognizes a standby that Patroni cannot bring back without a new copy of the database.
//!
//! Patroni reports neither a failed rewind nor missing WAL, so both are inferred. The remedy deletes a
//! data directory, and therefore names the log message that confirms the cause.

use super::{reverted, write_check};
use crate::failover::{Diagnosis, Level, Note, Remedy, Scope, Server, Topic, Verdict};
use crate::patroni::State;
use crate::util::format::{bytes, ms};

/// Returns the cause, in words that follow the server's name, and the command.
pub fn obstacle(scope: &Scope, server: &Server) -> Option<Diagnosis> {
    let primary = scope.primary_member()?;
    let has_source = primary.is_running() && !primary.stale && !scope.config.paused;
    if !has_source || server.stale || reverted::may_have_only_copy(scope, server) {
        return None;
    }
    let name = &server.name;
    let action = scope.patronictl().reinit(&name.to_string());
    let has_lost_source = has_lost_source(scope, server);
    let is_rewinding =
        server.key.state == State::Stopped && server.wal.failing_to_start_ms.is_none();
    if has_lost_source && is_rewinding {
        let source = &primary.name;
        let cause =
            format!("has not run since {source} restarted, which may have interrupted its rewind");
        let advice = format!(
            "Check Patroni's log on {name}. If pg_rewind began after the restart of {source}, wait for it. One that began before cannot complete, and the data directory needs a new copy. In that case, run on a server"
        );
        return Some(Diagnosis::new(cause, Remedy::running(&advice, action)));
    }
    let (cause, message) = if has_lost_source || is_not_rewound(scope, server) {
        let cause = "has not been rewound after the failover, and cannot follow the primary";
        (cause.into(), r#""Failed to rewind" or "forked off""#)
    } else {
        let lag = bytes(unretained_lag(scope, server)?);
        let cause = format!(
            "does not replicate and lags by {lag}, so it may need WAL that the primary has removed"
        );
        (cause, r#""has already been removed""#)
    };
    let advice = format!(
        "Check the logs of Patroni and PostgreSQL on {name}. A rejected login, for example after a change of a password, or an invalid configuration needs no new copy: see pg-witness help changing-a-password. While pg_rewind is in progress, wait for it. Otherwise, if they say {message}, replace its data directory by a new copy. Run on a server"
    );
    Some(Diagnosis::new(cause, Remedy::running(&advice, action)))
}

/// Returns a note for each such standby that the verdict does not report, such as a third server.
pub fn notes(scope: &Scope, verdict: &Verdict) -> impl Iterator<Item = Note> {
    scope.replicas().filter_map(|server| {
        let why = obstacle(scope, server).filter(|it| it.remedy() != verdict.remedy.as_ref());
        let why = why.filter(|_| write_check::disk_diagnosis(scope, server).is_none())?;
        let note = Note::new(Level::Warning, format!("{} {}.", server.name, why.cause()));
        Some(
            note.about(Topic::CannotRejoin)
                .with_remedy(why.remedy().cloned()),
        )
    })
}

/// A rewind fails if its source restarts. After a power cut, it does not even notice that for hours.
fn has_lost_source(scope: &Scope, server: &Server) -> bool {
    server.wal.has_lost_source
        && scope.previous_primary.as_ref() == Some(&server.name)
        && is_lasting(scope, scope.primary_since_ms.or(Some(u64::MAX)))
}

/// Patroni keeps a server stopped during a rewind. If that fails, it starts the server as it is, and
/// PostgreSQL either exits or stays on the old timeline.
fn is_not_rewound(scope: &Scope, server: &Server) -> bool {
    // Only a timeline that began with a failover shows that the cluster has given up the server's WAL.
    let failover = scope.failovers.last().filter(|it| it.from.is_some());
    let Some(promoted) = failover.and_then(|it| it.timeline) else {
        return false;
    };
    if scope.diverged_at(server).is_some() {
        return server.key.timeline < Some(promoted) && is_lasting(scope, server.unreplicated_ms);
    }
    scope.previous_primary.as_ref() == Some(&server.name)
        && scope.timeline() == Some(promoted)
        && is_lasting(scope, server.wal.failing_to_start_ms)
}

/// Returns the lag of a stalled standby that does not stream, if it exceeds `wal_keep_size`.
fn unretained_lag(scope: &Scope, server: &Server) -> Option<u64> {
    let kept_bytes = u64::try_from(scope.settings.wal_keep_mb).ok()? << 20;
    let is_stalled = server.is_running()
        && server.key.replicates != Some(true)
        && scope.diverged_at(server).is_none()
        && is_lasting(scope, Some(server.wal.stalled_ms()));
    server
        .wal
        .lag_bytes
        .filter(|lag| is_stalled && *lag > kept_bytes)
}

/// Returns `true` if a state has lasted for a `ttl` under the present primary.
fn is_lasting(scope: &Scope, time_ms: Option<u64>) -> bool {
    time_ms.min(scope.primary_since_ms.or(time_ms)) > Some(ms(scope.config.ttl()))
}

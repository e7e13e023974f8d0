//! Interprets the sync check: whether commits on the primary wait as the `sync` key says.

use std::time::Duration;

use crate::failover::writes::Basis;
use crate::failover::{
    Diagnosis, Facts, Level, Note, Remedy, Scope, Server, SyncState, Topic, Writes, WritesReason,
};
use crate::util::format::quotation;

/// The time in which the check normally confirms a standby that the `sync` key has just named.
const CONFIRMATION_TIME: Duration = Duration::from_secs(10);

/// Returns `true` during that time. Nothing then suggests that the standby lacks commits.
pub fn is_confirming(scope: &Scope, standby: &Server) -> bool {
    scope.sync_state() == Some(SyncState::Pending)
        && standby.is_in_sync()
        && scope
            .sync_in_force()
            .is_some_and(|it| it.age < CONFIRMATION_TIME)
}

/// Returns the fault of a standby for which commits are not yet proven to wait.
pub fn pending(scope: &Scope, standby: &Server) -> Option<Diagnosis> {
    scope
        .sync_state()
        .filter(|it| it.doubts_standby() && standby.could_be_in_sync())?;
    let primary = &scope.sync_in_force()?.leader;
    if is_confirming(scope, standby) {
        return Some(Diagnosis::new(
            "is being confirmed as synchronous",
            "Wait a few seconds",
        ));
    }
    let meanwhile = if standby.is_in_sync() {
        ""
    } else {
        ", and there is no failover or switchover meanwhile"
    };
    if let Some(why) = &scope.sync_check.as_ref()?.detail {
        return Some(Diagnosis::new(
            format!(
                "is not yet confirmed as synchronous: the sync check fails on {primary} ({}){meanwhile}",
                quotation(why)
            ),
            repair(why),
        ));
    }
    Some(Diagnosis::new(
        format!(
            "is not yet confirmed as synchronous: commits on {primary} have not been seen to wait for it{meanwhile}"
        ),
        format!(
            "Wait for {} to catch up, and for any checkpoint on {primary} to end; see pg-witness help sync-check",
            standby.name
        ),
    ))
}

/// Returns the remedy for the check's `error`, which may come from another member as text.
pub fn repair(error: &str) -> String {
    let step = [
        ("probe.allow", "Add the servers' addresses to probe.allow"),
        ("pg_hba.conf", "Admit the check's role in pg_hba.conf"),
        ("SQLSTATE 28P01", "Correct the password of the check's role"),
        ("SQLSTATE 28000", "Let the check's role log in"),
        ("SQLSTATE 42501", "Grant the missing privilege"),
        ("SQLSTATE 53300", "Free four connections for the check"),
        (
            "shares no cipher suite",
            "Let PostgreSQL use P-256 or P-384 in ssl_ecdh_curve and its key, and its default ssl_ciphers",
        ),
    ]
    .into_iter()
    .find_map(|(words, step)| error.contains(words).then_some(step));
    let step = step.unwrap_or("If this lasts, correct that error");
    format!("{step}; see pg-witness help repairing-the-sync-check")
}

/// Returns the answer if commits wait for a standby that Patroni has removed.
pub fn outage(scope: &Scope, primary: &Server) -> Option<Writes> {
    scope
        .sync_state()
        .filter(|it| *it == SyncState::StillWaits)?;
    let why = format!(
        "Commits on {} still wait for the removed standby. PostgreSQL's checkpointer releases them, which \
         a busy checkpoint delays.",
        primary.name
    );
    Some(Writes {
        basis: Basis::Observed,
        ..Writes::no(WritesReason::CommitsWaitForCheckpoint, &why)
    })
}

/// Returns the note about a check that cannot run although the primary does.
pub fn note(scope: &Scope) -> Option<Note> {
    scope.sync_state().filter(|it| *it == SyncState::Unusable)?;
    let primary = scope
        .primary_member()
        .filter(|it| it.is_running() && !it.stale)?;
    let why = scope
        .sync_check
        .as_ref()?
        .detail
        .as_deref()
        .unwrap_or_default();
    let text = format!(
        "The sync check cannot run on {} ({}), so it cannot confirm a standby.",
        primary.name,
        quotation(why)
    );
    let note = Note::new(Level::Warning, text).about(Topic::SyncCheckUnusable);
    Some(note.with_remedy(Remedy::from(repair(why))))
}

/// Returns the advice for a cluster that could use the check. The witness knows only whether any member runs it.
pub fn advice(facts: &Facts, scope: &Scope) -> Option<Note> {
    let is_off = if facts.raft.etcd3.is_some() {
        !facts.requires_sync_check
    } else {
        facts.raft.serves_etcd3() && scope.sync_check.is_none()
    };
    let is_usable = scope
        .primary_member()?
        .key
        .release?
        .corrects_standby_names()
        && scope.replicas().any(|it| scope.has_every_commit(it));
    (is_off && is_usable).then(|| {
        let text = "Without the sync check, a failover can lose commits if the standby became \
                    synchronous during a busy checkpoint.";
        let remedy = Remedy::from("Set it up on both servers: see pg-witness help sync-check");
        Note::new(Level::Advice, text)
            .about(Topic::NoSyncCheck)
            .with_remedy(remedy)
    })
}

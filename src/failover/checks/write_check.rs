//! Interprets the write check: whether the primary accepts writes, and whether a standby's disk works.

use crate::failover::protections::login_advice;
use crate::failover::remedy::revive_postmaster;
use crate::failover::writes::Basis;
use crate::failover::{
    Diagnosis, Level, Note, Raft, Remedy, Scope, ScopeAssessment, Server, SyncState, Topic, Writes,
    WritesReason,
};
use crate::patroni::Name;
use crate::probe::write_check::WriteState;
use crate::util::format::{ms, quotation};

/// Returns the server's error or wait event in parentheses, with a leading space, or nothing.
fn detail(server: &Server) -> String {
    let conclusion = server.write_checks.conclusion();
    let detail = conclusion.and_then(|it| it.report.detail.as_ref());
    detail
        .map(|it| format!(" ({})", quotation(it)))
        .unwrap_or_default()
}

/// Returns the fault of the server's disk that the write check has found, in words that follow its name.
pub fn disk_diagnosis(scope: &Scope, server: &Server) -> Option<Diagnosis> {
    let name = &server.name;
    let repair = format!("Check the kernel log on {name}, and repair its storage");
    let (fault, advice) = match server.write_checks.state()? {
        WriteState::DiskStalled => ("a disk that does not respond", repair),
        WriteState::DiskError => ("a disk that rejects writes", repair),
        WriteState::DiskFull => {
            let is_full = |it: &&Server| it.write_checks.state() == Some(WriteState::DiskFull);
            let full = scope.members.iter().filter(is_full).map(|it| &it.name);
            let full = Name::join(full, " and ");
            let advice =
                format!("Free space for PostgreSQL on {full}, but delete nothing in pg_wal");
            ("a full disk", advice)
        }
        _ => return None,
    };
    let cause = format!("has {fault}{}", detail(server));
    Some(Diagnosis::new(cause, advice))
}

/// Returns the remedy for a primary with a full disk, if its successor can still write a file.
fn switch_over(scope: &Scope, primary: &Name, successor: &Server) -> Option<Remedy> {
    let has_space = successor.write_checks.state() == Some(WriteState::Standby);
    (has_space && !scope.config.paused).then(|| {
        let name = &successor.name;
        let advice = format!(
            "Switch over to {name}, which is in sync and can write. Then free space on {primary}, but delete \
             nothing in pg_wal. Run on a server"
        );
        let (from, to) = (primary.shown(), name.shown());
        Remedy::running(&advice, scope.patronictl().switch_over(&from, &to))
    })
}

/// Returns the answer if the check of `primary` commits.
pub fn success(primary: &Server) -> Option<Writes> {
    let name = &primary.name;
    let (reason, exception) = if primary.is_full() {
        (WritesReason::PrimaryFull, ", but new sessions are refused")
    } else {
        (WritesReason::Primary, "")
    };
    primary.write_checks.commits().then(|| Writes {
        reason,
        basis: Basis::Observed,
        sentence: format!("Yes, on {name}. The write check commits{exception}."),
        ..Writes::on(name)
    })
}

/// Returns the remedy for a server without a free connection slot.
pub fn free_connections(name: &Name) -> Remedy {
    format!(
        "Connect to {name} as a superuser, who has reserved slots, and end idle sessions with \
         pg_terminate_backend(). Then reduce the applications' pools"
    )
    .into()
}

/// Returns the answer if the check of `primary` has not committed. `successor`: a standby that would
/// take over with every commit.
pub fn outage(
    raft: &Raft,
    scope: &Scope,
    primary: &Server,
    successor: Option<&Server>,
) -> Option<Writes> {
    let (name, detail) = (&primary.name, detail(primary));
    // A switchover would wait for a checkpoint and a shutdown, which cannot complete.
    let or_fail_over = |advice: &str| match successor {
        Some(_) => Remedy::from(format!("{advice}. To fail over instead, power off {name}")),
        None => advice.into(),
    };
    let state = primary.write_checks.state()?;
    let (reason, why, remedy) = match state {
        WriteState::Commits | WriteState::Standby | WriteState::Untested => return None,
        WriteState::ConnectionsExhausted if primary.write_checks.commits() => return None,
        WriteState::WaitsForStandby if has_no_standby_for_long(scope) => (
            WritesReason::CommitsWait,
            format!("Commits on {name} wait for a standby, although Patroni has removed it."),
            Remedy::running(
                &format!(
                    "Reload Patroni on {name}, which does not repeat a failed write of postgresql.conf. If commits \
                     still wait then, undo any ALTER SYSTEM of synchronous_standby_names. Run on a server"
                ),
                scope.patronictl().reload(&name.shown()),
            ),
        ),
        WriteState::WaitsForStandby => {
            let why = format!("Commits on {name} wait for a standby.");
            return Some(Writes {
                basis: Basis::Observed,
                ..Writes::no(WritesReason::CommitsWait, &why)
            });
        }
        WriteState::Waiting => {
            let why = format!("The write check on {name} is waiting{detail}.");
            return Some(Writes::unknown(WritesReason::CheckWaits, &why));
        }
        WriteState::Failed => {
            let why = format!("The write check on {name} fails with an unexpected error{detail}.");
            return Some(Writes::unknown(WritesReason::CheckFails, &why));
        }
        // The standby has the same settings and transaction ids, so a failover would not help.
        WriteState::RefusesWrites => (
            WritesReason::ReadOnly,
            format!("{name} refuses writes{detail}."),
            format!(
                "Unless that is intended, reset the setting on {name}. To end a wraparound, first end the old \
                 transactions in pg_prepared_xacts and pg_stat_activity, and drop any slot with an old xmin in \
                 pg_replication_slots. Then run VACUUM in each database"
            )
            .into(),
        ),
        WriteState::DiskStalled | WriteState::DiskError | WriteState::DiskFull => {
            let fault = disk_diagnosis(scope, primary)?;
            let repair = fault.remedy()?;
            let (reason, remedy) = match state {
                WriteState::DiskFull => {
                    let switchover = successor.and_then(|it| switch_over(scope, name, it));
                    (WritesReason::DiskFull, switchover.unwrap_or(repair.clone()))
                }
                WriteState::DiskError => (WritesReason::DiskError, or_fail_over(&repair.advice)),
                _ => (WritesReason::DiskStalled, or_fail_over(&repair.advice)),
            };
            (reason, format!("{name} {}.", fault.cause()), remedy)
        }
        WriteState::Crashed => (
            WritesReason::PrimaryNotRunning,
            format!("PostgreSQL on {name} has crashed, and accepts no connections yet."),
            or_fail_over(&format!(
                "Check PostgreSQL's log on {name}: a read-only or full disk prevents a restart"
            )),
        ),
        WriteState::ConnectionsExhausted => (
            WritesReason::PrimaryFull,
            format!("{name} has no free connection slot. Open sessions may still commit."),
            free_connections(name),
        ),
        WriteState::Unresponsive => (
            WritesReason::PrimaryRefuses,
            format!(
                "{name} has a postmaster that does not respond. Open sessions may still commit."
            ),
            revive_postmaster(raft, scope, name),
        ),
    };
    // Patroni reacts to these faults late or not at all, so there is no failover to wait for.
    Some(Writes {
        basis: Basis::Observed,
        level: Some(Level::Alarm),
        remedy: Some(remedy),
        ..Writes::no(reason, &why)
    })
}

/// Returns `true` if Patroni has had a `ttl` in which to empty `synchronous_standby_names`, and has not.
fn has_no_standby_for_long(scope: &Scope) -> bool {
    let ttl = scope.config.ttl();
    let is_absent = |it: &Server| it.unreplicated_ms.unwrap_or(0).max(it.last_seen_ms) > ms(ttl);
    let sync = scope.sync_in_force();
    sync.is_some_and(|it| it.standbys.is_empty() && it.age > ttl)
        && scope.replicas().all(is_absent)
        && !scope.is_strict()
        && scope.sync_state() != Some(SyncState::StillWaits)
}

/// Returns the note with the remedy for an outage, or about a check that cannot run.
pub fn note(assessed: &ScopeAssessment) -> Option<Note> {
    let primary = assessed.scope.primary_member()?;
    if let Some(remedy) = &assessed.writes.remedy {
        let text = format!("The write check fails on {}.", primary.name);
        let note = Note::new(Level::Alarm, text).about(Topic::WriteCheckFails);
        return Some(note.with_remedy(remedy.clone()));
    }
    let name = &primary.name;
    let mut reports = primary.write_checks.0.iter();
    let (text, advice) = if is_rejected(&assessed.scope, primary) {
        (
            format!("The write check cannot run on {name}{}.", detail(primary)),
            login_advice(&detail(primary)),
        )
    } else {
        let error = quotation(reports.find_map(|it| it.report.observer_error.as_ref())?);
        (
            format!("The write check cannot see what a commit on {name} waits for ({error})."),
            "Let its role execute pg_stat_get_activity",
        )
    };
    let note = Note::new(Level::Warning, text).about(Topic::WriteCheckUnusable);
    Some(note.with_remedy(Remedy::from(format!(
        "{advice}; see pg-witness help write-check"
    ))))
}

/// Returns `true` if the server runs, and the check cannot use it.
fn is_rejected(scope: &Scope, primary: &Server) -> bool {
    primary.write_checks.state() == Some(WriteState::Untested)
        && primary.accepts_connections()
        && primary.is_running()
        && !scope.config.standby_cluster
}

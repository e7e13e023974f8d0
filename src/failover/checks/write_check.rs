//! Interprets the write check: whether the primary accepts writes, and whether a standby's disk works.

use crate::failover::protections::login_advice;
use crate::failover::writes::Basis;
use crate::failover::{
    Level, Note, Remedy, Scope, ScopeAssessment, Server, Topic, Writes, WritesReason,
};
use crate::probe::write_check::WriteState;

/// Returns the server's error or wait event in parentheses, with a leading space, or nothing.
fn detail(server: &Server) -> String {
    let conclusion = server.write_checks.conclusion();
    let detail = conclusion.and_then(|it| it.report.detail.as_ref());
    detail.map(|it| format!(" ({it})")).unwrap_or_default()
}

/// A fault of a server's disk.
pub struct WriteFault {
    reason: WritesReason,
    /// The words that follow the server's name.
    pub predicate: String,
    pub advice: String,
}

/// Returns the fault of the server's disk, if the write check has found one.
pub fn disk_fault(server: &Server) -> Option<WriteFault> {
    let name = &server.name;
    let repair = format!("Check the kernel log on {name}, and repair its storage");
    let (reason, fault, advice) = match server.write_checks.state()? {
        WriteState::DiskStalled => (
            WritesReason::DiskStalled,
            "a disk that does not respond",
            repair,
        ),
        WriteState::DiskError => (
            WritesReason::DiskError,
            "a disk that rejects writes",
            repair,
        ),
        WriteState::DiskFull => (
            WritesReason::DiskFull,
            "a full disk",
            format!("Free space for PostgreSQL on {name}, but delete nothing in pg_wal"),
        ),
        _ => return None,
    };
    Some(WriteFault {
        reason,
        predicate: format!("has {fault}{}", detail(server)),
        advice,
    })
}

/// Returns the answer if the check of `primary` commits.
pub fn success(primary: &Server) -> Option<Writes> {
    (primary.write_checks.state()? == WriteState::Commits).then(|| Writes {
        basis: Basis::Observed,
        sentence: format!("Yes, on {}. The write check commits.", primary.name),
        ..Writes::on(&primary.name)
    })
}

/// Returns the answer if the check of `primary` has not committed. `can_fail_over`: whether a standby
/// would take over with every commit.
pub fn outage(primary: &Server, can_fail_over: bool) -> Option<Writes> {
    let (name, detail) = (&primary.name, detail(primary));
    // A switchover would wait for a checkpoint and a shutdown, which cannot complete.
    let or_fail_over = |advice: String| {
        if can_fail_over {
            format!("{advice}. To fail over instead, power off {name}")
        } else {
            advice
        }
    };
    let (reason, why, advice) = match primary.write_checks.state()? {
        WriteState::Commits | WriteState::Standby | WriteState::Untested => return None,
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
                "Unless that is intended, reset the setting on {name}; to end a wraparound, run VACUUM \
                 in the database that the error names"
            ),
        ),
        WriteState::DiskStalled | WriteState::DiskError | WriteState::DiskFull => {
            let fault = disk_fault(primary)?;
            // The standby's disk is probably as full.
            let advice = if fault.reason == WritesReason::DiskFull {
                fault.advice
            } else {
                or_fail_over(fault.advice)
            };
            (fault.reason, format!("{name} {}.", fault.predicate), advice)
        }
        WriteState::Crashed => (
            WritesReason::PrimaryNotRunning,
            format!("PostgreSQL on {name} has crashed, and accepts no connections yet."),
            or_fail_over(format!(
                "Check PostgreSQL's log on {name}: a read-only or full disk prevents a restart"
            )),
        ),
        WriteState::ConnectionsExhausted => (
            WritesReason::PrimaryFull,
            format!("{name} has no free connection slot. Open sessions may still commit."),
            format!(
                "Connect to {name} as a superuser, who has reserved slots, and end idle sessions \
                 with pg_terminate_backend()"
            ),
        ),
        WriteState::Unresponsive => (
            WritesReason::PrimaryRefuses,
            format!(
                "{name} has a postmaster that does not respond. Open sessions may still commit."
            ),
            or_fail_over(format!(
                "Check the postmaster process on {name}, and send it SIGCONT if it is stopped"
            )),
        ),
    };
    // Patroni reacts to these faults late or not at all, so there is no failover to wait for.
    Some(Writes {
        basis: Basis::Observed,
        level: Some(Level::Alarm),
        remedy: Some(Remedy::new(&advice, None)),
        ..Writes::no(reason, &why)
    })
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
        let error = reports.find_map(|it| it.report.observer_error.as_ref())?;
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

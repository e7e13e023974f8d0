//! The check "liveness": whether a standby's postmaster responds. A postmaster that is stopped or
//! blocked cannot be promoted, although its other processes keep replicating and answering Patroni.

use crate::failover::checks::{CheckFinding, write_check};
use crate::failover::remedy::revive_postmaster;
use crate::failover::{CheckName, Diagnosis, Raft, Remedy, Scope, Server, Symptom};
use crate::probe::ProbeAnswer;

const NAME: CheckName = CheckName::Liveness;

pub fn check(raft: &Raft, scope: &Scope, member: &Server) -> CheckFinding {
    let name = &member.name;
    if let Some(fault) = write_check::disk_diagnosis(scope, member) {
        return CheckFinding::failed(NAME, name, fault);
    }
    let subject = format!("PostgreSQL on {name}");
    let Some(probe) = member
        .probe_within(u64::MAX)
        .filter(|it| it.answer.is_some())
    else {
        return CheckFinding::not_checked(NAME, &subject, "not probed");
    };
    let finding = if let Some(fault) = diagnosis(raft, scope, member) {
        CheckFinding::failed(NAME, name, fault)
    } else if probe.is_full() || member.is_full() {
        // The sessions outlast a promotion, but may have ended by then.
        let subject = format!("whether clients could connect to {name}");
        CheckFinding::not_checked(NAME, &subject, "all connections are in use")
    } else if member.accepts_connections() {
        CheckFinding::passed(NAME, name, "responds to the probe")
    } else {
        // A firewall may close the port to this host alone.
        CheckFinding::not_checked(NAME, &subject, &probe.outcome())
    };
    finding.aged(member.probe_age_ms())
}

/// Returns [`fault`] with its remedy.
pub fn diagnosis(raft: &Raft, scope: &Scope, member: &Server) -> Option<Diagnosis> {
    let (name, cause) = (&member.name, fault(member)?);
    let restart = |advice: &str| Remedy::running(advice, scope.patronictl().restart(&name.shown()));
    if member.has(Symptom::NotListening) {
        let advice = format!(
            "Restart PostgreSQL on {name}, which binds its addresses only when it starts. Run on a server"
        );
        return Some(Diagnosis::new(cause, restart(&advice)));
    }
    let probe = member.failed_probe()?;
    let remedy = match &probe.answer {
        _ if probe.is_unresponsive => revive_postmaster(raft, scope, name),
        // A system error or an internal error, unlike a start, a shutdown or a lack of resources.
        Some(ProbeAnswer::NotAccepting(error))
            if ["58", "XX"].iter().any(|it| error.sqlstate.starts_with(it)) =>
        {
            let advice = format!(
                "Restart PostgreSQL on {name}, where each new session fails ({}). If the error returns, \
                 see pg-witness help the-primary-accepts-no-writes. Run on a server",
                error.message
            );
            restart(&advice)
        }
        _ => format!(
            "Check PostgreSQL's log on {name}. A start or crash recovery ends by itself, and a smart \
             shutdown when its last session does. Otherwise restart PostgreSQL there"
        )
        .into(),
    };
    Some(Diagnosis::new(cause, remedy))
}

/// Describes a fault of the postmaster that repeated probes have shown, and that no firewall explains.
pub fn fault(member: &Server) -> Option<String> {
    if member.has(Symptom::NotListening) {
        return Some("does not listen on its address".into());
    }
    let probe = member.failed_probe()?;
    if probe.is_unresponsive {
        return Some("has a postmaster that does not respond".into());
    }
    let refuses = matches!(
        probe.answer.as_ref()?,
        ProbeAnswer::StartingUp(_) | ProbeAnswer::ShuttingDown(_) | ProbeAnswer::NotAccepting(_)
    );
    let answer = probe.outcome();
    refuses.then(|| format!("does not accept connections ({answer})"))
}

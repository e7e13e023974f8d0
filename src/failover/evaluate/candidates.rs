//! Runs the checks that concern a single standby, and decides which standbys are ready.

use crate::failover::checks::{
    CheckFinding, commits, eligibility, held, liveness, rejoining, replication, write_check,
};
use crate::failover::standbys::{Candidacy, Standby, Standbys};
use crate::failover::{CheckName, CheckState, Diagnosis, Raft, Scope, Server};

/// Returns the candidacy of each standby, in the order of [`Scope::replicas`].
pub(super) fn consider(raft: &Raft, scope: &Scope) -> Vec<Candidacy> {
    let alone = |server: &Server| {
        let findings = vec![
            eligibility::check(raft, scope, server),
            liveness::check(raft, scope, server),
            replication::receive(raft, scope, server),
            replication::replay(scope, server),
            commits::durability(scope, server),
        ];
        let mut candidacy = conclude(findings);
        candidacy.fault = candidacy.fault.map(|it| cause(scope, server, it));
        candidacy
    };
    let candidacies: Vec<_> = scope.replicas().map(alone).collect();
    let standbys = Standbys::new(scope, &candidacies);
    let displaced = |standby: Standby<'_>| {
        let (rival, finding) = eligibility::rival(scope, standbys, standby)?;
        let mut findings = standby.candidacy.findings.clone();
        *findings.first_mut()? = finding;
        Some(Candidacy {
            is_promoted: rival.candidacy.is_promoted,
            ..conclude(findings)
        })
    };
    let together = |it: Standby<'_>| displaced(it).unwrap_or_else(|| it.candidacy.clone());
    let mut all: Vec<_> = standbys.iter().map(together).collect();
    let is_deposed = scope.primary().is_some() || scope.early_releases > 0;
    for (server, candidacy) in scope.replicas().zip(&mut all) {
        let is_silent = server.is_probed() && !server.responds();
        if candidacy.ready && server.key.says_primary() && (is_deposed || is_silent) {
            *candidacy = undemoted(scope, server, candidacy);
        }
    }
    all
}

/// Returns the fault to report for a standby whose checks have found `checked`. The first that applies wins:
///
/// 1. A hold, which keeps the server from starting.
/// 2. A fault of its disk, which is repaired before a new copy is made.
/// 3. A `ttl` without streaming, for which its own log has the cause.
/// 4. The first check that has not passed, in the order of [`consider`].
///
/// Before any fault of a standby come those of this host and of the Raft group (`evaluate::of_group`), a
/// second primary or none (`takeover::unsettled`), and an outage of the primary (`primary_fault`).
fn cause(scope: &Scope, server: &Server, checked: Diagnosis) -> Diagnosis {
    if let Some(hold) = held::obstacle(scope, server) {
        return hold;
    }
    let disk = write_check::disk_diagnosis(scope, server).filter(|_| !server.stale);
    match (disk, rejoining::obstacle(scope, server)) {
        // The write check repeats an error of the disk until PostgreSQL runs again.
        (Some(disk), Some(_)) => {
            let repair = disk.remedy().map(ToString::to_string).unwrap_or_default();
            let advice = format!(
                "{repair}. If {} does not rejoin then, {}",
                server.name,
                server.read_errors()
            );
            Diagnosis::new(disk.cause(), advice)
        }
        (Some(disk), None) => disk,
        (None, Some(stuck)) => stuck.within(|it| format!("{}, and {it}", checked.cause())),
        (None, None) => checked,
    }
}

/// Returns the candidacy of a primary that has lost the leader key. After an early release, its member
/// key and its last probe precede its failure, so that its checks still pass.
fn undemoted(scope: &Scope, server: &Server, checked: &Candidacy) -> Candidacy {
    let name = &server.name;
    let advice = if server.patroni_within(server.key.age_ms).is_some() {
        format!("Check Patroni's log on {name}, and its network")
    } else {
        format!("Start Patroni on {name}; if it is running, check its log and its network")
    };
    let fault = Diagnosis::new(
        "has lost the leader key, and has not returned as a standby",
        advice,
    );
    let failed = CheckFinding::failed(CheckName::Eligibility, name, fault);
    let others = checked.findings.iter().skip(1).cloned();
    Candidacy {
        // If the server is running after all, it may take a free key again.
        unknown: scope.primary().is_none(),
        ..conclude([failed].into_iter().chain(others).collect())
    }
}

fn conclude(findings: Vec<CheckFinding>) -> Candidacy {
    let mut candidacy = Candidacy {
        findings,
        ..Candidacy::default()
    };
    let obstacle = candidacy.obstacle();
    let unknown = obstacle.is_some_and(|it| !it.has_failed());
    // Patroni sees neither a gap in the WAL nor that replication has become asynchronous.
    let loses_commits =
        |it: &CheckFinding| matches!(it.check.name, CheckName::Receive | CheckName::Durability);
    let mut others = candidacy.findings.iter().filter(|it| !loses_commits(it));
    let is_promoted = !unknown && !others.any(CheckFinding::has_failed);
    candidacy.fault = obstacle.map(|it| match it.check.state {
        CheckState::Failed => it.diagnosis.clone(),
        _ => (it.diagnosis)
            .within(|cause| format!("is not confirmed as ready: cannot check {cause}")),
    });
    candidacy.ready = candidacy.fault.is_none();
    (candidacy.unknown, candidacy.is_promoted) = (unknown, is_promoted);
    candidacy
}

/// Returns why no standby is ready, as a clause. The remedy is that of the most promising standby.
pub(super) fn nobody(standbys: Standbys<'_>) -> Diagnosis {
    let described = |standby: Standby<'_>| {
        let why = standby.candidacy.why().unwrap_or("is not ready");
        format!("{} {why}", standby.server.name)
    };
    let all: Vec<String> = standbys.iter().map(described).collect();
    let Some(fault) = standbys
        .principal()
        .and_then(|it| it.candidacy.fault.as_ref())
    else {
        return Diagnosis::new("there is no standby", "Start Patroni on a second server");
    };
    fault.within(|_| match all.as_slice() {
        [only] => format!("the standby {only}"),
        _ => format!("no standby is ready: {}", all.join("; ")),
    })
}

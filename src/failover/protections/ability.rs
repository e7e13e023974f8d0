//! Decides whether each protection can act now, and names the remedy if it cannot.

use std::time::{Duration, UNIX_EPOCH};

use super::{Ability, Protection, commit_guard};
use crate::failover::arming::{ArmingState, shared};
use crate::failover::checks::sync_check;
use crate::failover::observations::symptoms;
use crate::failover::{
    Diagnosis, Facts, FailoverAnswer, Findings, Raft, Remedy, Scope, ScopeAssessment, Server,
    SyncState,
};
use crate::patroni::State;
use crate::patroni::settings::SynchronousCommit;
use crate::probe::printable_if_any;
use crate::probe::write_check::{WriteReport, WriteState};
use crate::util::format::quotation;

/// The beginning of the obstacle that an upgrade of Patroni removes.
const OLD_PATRONI: &str = "the servers need Patroni 3.3.7, or 4.0.6 or later";
const UPGRADE_PATRONI: &str =
    "Upgrade Patroni, the standby first: see pg-witness help upgrading/patroni";

pub(super) fn of_each(facts: &Facts, assessed: &ScopeAssessment) -> [(Protection, Ability); 6] {
    let (raft, wall) = (&facts.raft, UNIX_EPOCH + Duration::from_secs(facts.clock_s));
    let (scope, fast, stall) = (
        &assessed.scope,
        &assessed.fast_failover,
        &assessed.stall_failover,
    );
    // Stall failover also needs the check of the standby, which can recover later than that of the primary.
    let refusal = scope.members.iter().find_map(|server| {
        let mut results = server.write_checks.0.iter();
        results.find_map(|it| of_untested(server, &it.report))
    });
    let stall_failover = refusal
        .filter(|_| stall.reason == ArmingState::NoWriteCheck)
        .unwrap_or_else(|| of_arming(raft, assessed, stall.reason, &stall.obstacle));
    let is_steady = assessed.failover.answer == FailoverAnswer::Yes
        && assessed.writes.level.is_none()
        && !scope.keys.requested.iter().any(|it| it.is_due(wall))
        && !scope.sync_state().is_some_and(SyncState::doubts_standby)
        && scope
            .members
            .iter()
            .all(|it| it.key.state != State::CreatingReplica);
    [
        (
            Protection::FastFailover,
            of_arming(raft, assessed, fast.reason, &fast.obstacle),
        ),
        (Protection::StallFailover, stall_failover),
        (
            Protection::Mark,
            scope
                .mark
                .failure
                .as_deref()
                .map_or(Ability::Able, of_failed_mark),
        ),
        (Protection::SyncCheck, of_sync_check(assessed)),
        (Protection::WriteCheck, of_write_check(scope)),
        (Protection::CommitGuard, commit_guard::ability(assessed)),
    ]
    .map(|(it, ability)| {
        (
            it,
            if is_steady {
                ability
            } else {
                Ability::Undecided
            },
        )
    })
}

fn of_arming(raft: &Raft, assessed: &ScopeAssessment, state: ArmingState, why: &str) -> Ability {
    use ArmingState as S;
    let scope = &assessed.scope;
    let is_known = shared::is_on_standby(raft, scope)
        || shared::of_standby(raft, scope).is_some_and(|it| {
            let mut states = it.fast_failover.iter().chain(&it.stall_failover);
            states.any(|(found, _)| *found == state)
        });
    let advice = match state {
        S::Armed | S::Off => return Ability::Able,
        S::Switchover => {
            let advice =
                "Cancel the schedule, and request the switchover when it is due. Run on a server";
            let remedy = Remedy::running(advice, scope.patronictl().cancel_switchover());
            return Ability::Unable(Diagnosis::new(why, remedy));
        }
        S::Paused | S::NoPrimary | S::Settling | S::Repeated => {
            return Ability::Undecided;
        }
        _ if state.is_observed_locally() && !is_known => return Ability::Undecided,
        S::Invalid => "Correct the setting with patronictl edit-config",
        S::SeveralClusters => "Give each cluster its own Raft group",
        S::NotTwoServers => {
            "Run any further replica without Patroni: see pg-witness help a-replica-without-patroni"
        }
        S::OldPatroni => UPGRADE_PATRONI,
        S::Asynchronous | S::NoSynchronousStandby => {
            "Turn synchronous_mode and synchronous_commit on"
        }
        S::UnknownHosts => "Use each server's own address in Patroni's connect_address",
        S::NoWriteCheck => {
            "Set up the write check on both servers: see pg-witness help write-check"
        }
        S::Unconfirmed | S::Checks | S::NotEligible => {
            "Correct the check that has not passed; the status on the standby lists it with -v"
        }
        S::NeedsEtcd3 | S::Citus | S::StandbyCluster => {
            "See the requirements in pg-witness help fast-failover"
        }
    };
    let [fast, stall] = [
        assessed.fast_failover.reason,
        assessed.stall_failover.reason,
    ];
    let action = scope.patronictl().turn_off(fast == state, stall == state);
    let advice = format!("{advice}. To accept this state instead, run on a server");
    Ability::Unable(Diagnosis::new(why, Remedy::running(&advice, action)))
}

fn of_sync_check(assessed: &ScopeAssessment) -> Ability {
    let own = assessed.findings.sync_check_obstacle.as_deref();
    let mut shared = assessed.scope.shared.iter();
    let shared = shared.find_map(|(_, it)| it.sync_check_obstacle.as_deref().map(quotation));
    own.or(shared.as_deref())
        .map_or(Ability::Able, unable_check)
}

fn of_failed_mark(error: &str) -> Ability {
    unable_check(&format!(
        "the probe's role cannot commit on the primary: {}",
        quotation(error)
    ))
}

fn of_write_check(scope: &Scope) -> Ability {
    let primary = scope
        .primary_member()
        .filter(|_| !scope.config.standby_cluster);
    let Some((server, found)) = primary.and_then(|it| Some((it, it.write_checks.conclusion()?)))
    else {
        return Ability::Able;
    };
    match found.report.state {
        // The server may yet refuse the login.
        WriteState::Waiting | WriteState::Unresponsive => Ability::Undecided,
        _ => of_untested(server, &found.report).unwrap_or(Ability::Able),
    }
}

fn of_untested(server: &Server, report: &WriteReport) -> Option<Ability> {
    let (name, error) = (
        &server.name,
        quotation(report.detail.as_deref().unwrap_or_default()),
    );
    (report.state == WriteState::Untested)
        .then(|| unable_check(&format!("the check fails on {name}: {error}")))
}

fn unable_check(why: &str) -> Ability {
    let advice = if why.contains(OLD_PATRONI) {
        UPGRADE_PATRONI.into()
    } else {
        sync_check::repair(why)
    };
    let advice =
        format!("{advice}. To accept this state instead, turn the check off in the section probe");
    Ability::Unable(Diagnosis::new(why, advice))
}

/// Returns the remedy for a check's `error`, which may come from another member as text.
pub(in crate::failover) fn login_advice(error: &str) -> &'static str {
    if error.contains("probe.allow") {
        "Add the servers' addresses to probe.allow"
    } else {
        "Check the role, its password and pg_hba.conf"
    }
}

/// Returns what this member has found, and the others cannot see.
pub(in crate::failover) fn findings(facts: &Facts, assessed: &ScopeAssessment) -> Findings {
    let (raft, scope) = (&facts.raft, &assessed.scope);
    if raft.etcd3.is_none() || raft.store_outdated {
        return Findings::default();
    }
    let arming = |is_enabled: bool, state, why: &str| {
        (is_enabled && shared::is_on_standby(raft, scope))
            .then(|| (state, printable_if_any(why).unwrap_or_default()))
    };
    let (fast, stall) = (&assessed.fast_failover, &assessed.stall_failover);
    let writer = scope.sync_in_force().and_then(|sync| {
        scope
            .members
            .iter()
            .find(|it| sync.leader.is_like(&it.name))
    });
    let is_asynchronous = |it: &&Server| {
        it.are_settings_probed && it.settings.synchronous_commit == SynchronousCommit::None
    };
    let obstacle = sync_check_obstacle(raft, scope).filter(|_| facts.requires_sync_check);
    Findings {
        fast_failover: arming(fast.enabled, fast.reason, &fast.obstacle),
        stall_failover: arming(stall.enabled, stall.reason, &stall.obstacle),
        sync_check_obstacle: obstacle.as_deref().and_then(printable_if_any),
        asynchronous_primary: writer.filter(is_asynchronous).map(|it| it.name.clone()),
        symptoms: symptoms::of_this_host(raft, scope),
        unguarded: commit_guard::unguarded(scope),
        audit: scope.audit.clone(),
    }
}

/// The check runs only after a change of `sync`, so the probe's login stands in for it until then. This
/// member needs that login on its own server, whenever that is the primary.
fn sync_check_obstacle(raft: &Raft, scope: &Scope) -> Option<String> {
    let (_, primary) = scope.sync_in_force().zip(scope.primary_member())?;
    let this = raft.members.iter().find(|it| it.this)?;
    let own = scope
        .members
        .iter()
        .find(|it| this.is_on(it))
        .unwrap_or(primary);
    if own
        .key
        .release
        .is_some_and(|it| !it.corrects_standby_names())
    {
        return Some(format!("{OLD_PATRONI}, on {}", own.name));
    }
    let probe = own.probe.as_ref().filter(|_| own.accepts_connections());
    let rejection = probe.and_then(|it| Some((own, it.login_failure.as_deref()?)));
    let result = scope
        .sync_check
        .as_ref()
        .filter(|it| it.state == SyncState::Unusable);
    let (server, error) = rejection.or_else(|| Some((primary, result?.detail.as_deref()?)))?;
    Some(format!(
        "the check fails on {}: {}",
        server.name,
        quotation(error)
    ))
}

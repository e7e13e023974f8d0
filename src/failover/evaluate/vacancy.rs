//! The verdict while no primary renews the leader key.

use std::time::Duration;

use super::candidates::nobody;
use super::refused;
use crate::failover::checks::eligibility::{is_listed, local_bar, may_race};
use crate::failover::checks::{mark, write_check};
use crate::failover::standbys::{Standby, Standbys};
use crate::failover::{CheckName, Diagnosis, Remedy, Scope, Server, Verdict, VerdictReason};
use crate::patroni::{Name, State};
use crate::util::format::{bytes, lsn, ms, seconds};

const PAUSED: &str = "Patroni is paused, so there is no automatic failover.";

/// The leader key is absent or late.
pub(super) struct Vacancy {
    /// Whether a server still holds the key.
    pub(super) is_held: bool,
    /// The observation, without a full stop.
    pub(super) cause: String,
    /// The event that must precede a takeover, in words that follow the cause.
    before: String,
}

/// Returns the holder of the leader key, if it renews the key.
pub(super) fn key_holder(scope: &Scope) -> Result<&Name, Vacancy> {
    let Some((primary, key)) = scope.primary().zip(scope.keys.leader_key) else {
        return Err(Vacancy {
            is_held: false,
            cause: if unobserved_primary(scope).is_some() {
                "No server holds the leader key".into()
            } else {
                "There is no primary".into()
            },
            before: String::new(),
        });
    };
    if Duration::from_millis(key.age_ms) > scope.config.refresh_time() {
        let age = seconds(key.age_ms);
        let left = key.expires_in_ms.map(seconds);
        return Err(Vacancy {
            is_held: true,
            cause: format!("{primary} has not refreshed its leader key for {age}"),
            before: left.map_or("; it never expires".into(), |it| {
                format!("; it expires in {it}")
            }),
        });
    }
    Ok(primary)
}

/// Returns the age below which a probe of a silent server began after its key had become late. An
/// older probe may have preceded its failure.
pub(super) fn silent_ms(scope: &Scope, server: &Server) -> u64 {
    server
        .last_seen_ms
        .saturating_sub(ms(scope.config.refresh_time()))
}

/// Returns the primary that `failsafe_mode` keeps running although it cannot write to the DCS.
fn failsafe_primary(scope: &Scope) -> Option<&Server> {
    let mut former = scope.members.iter().filter(|it| it.key.says_primary());
    let primary = former.find(|server| {
        let probe = server.probe_within(silent_ms(scope, server));
        probe.is_some_and(|probe| match &probe.rest_api {
            Some(answer) => answer.is_primary,
            None => server.responds(),
        })
    });
    primary.filter(|_| scope.config.failsafe_mode && !scope.config.paused)
}

/// Returns the former primary if it may run without the leader key, and this host cannot probe it.
fn unobserved_primary(scope: &Scope) -> Option<&Server> {
    let mut former = scope.members.iter().filter(|it| it.key.says_primary());
    former.find(|it| scope.config.failsafe_mode && !it.is_probed())
}

impl Vacancy {
    pub(super) fn verdict(self, scope: &Scope, standbys: Standbys<'_>) -> Verdict {
        let request = blocking_request(scope, standbys, &self.cause);
        let verdict = self.outlook(scope, standbys);
        match (request, verdict.reason) {
            (Some(why), VerdictReason::NoPrimary) => verdict.explained_by(&why),
            _ => verdict,
        }
    }

    fn outlook(self, scope: &Scope, standbys: Standbys<'_>) -> Verdict {
        let Self {
            is_held,
            cause,
            before,
        } = self;
        let reason = if is_held {
            VerdictReason::PrimarySilent
        } else {
            VerdictReason::NoPrimary
        };
        if let Some(primary) = failsafe_primary(scope) {
            return without_dcs(scope, primary);
        }
        if scope.config.paused {
            return paused_without_primary(scope, standbys, &cause);
        }
        if let Some(verdict) = awaited_primary(scope, &cause) {
            return verdict;
        }
        let names = standbys.ready_names();
        let (but, then) = if before.is_empty() {
            (", and", ";")
        } else {
            (", but", ", then")
        };
        let followed = followed_without_key(scope);
        let refused = refused::verdict(scope, &cause);
        if names.is_empty() {
            if let Some(verdict) = refused.or(followed) {
                return verdict;
            }
            let (why, last_resort) = recovery(scope, standbys, &format!("{cause}{before}{but}"));
            let offering = |verdict| Verdict {
                last_resort: last_resort.clone(),
                ..verdict
            };
            let no = offering(Verdict::no(reason, &why));
            if standbys.any(|it| it.unknown || it.is_promoted) {
                return offering(Verdict::not_now(reason, &why)).if_overdue(no);
            }
            return no;
        }
        let overdue = if let Some(verdict) = refused {
            verdict
        } else if let Some(former) = unobserved_primary(scope) {
            let name = &former.name;
            let why = format!(
                "{cause}, and {names} does not take over. failsafe_mode may keep {name} the primary, \
                 which this host cannot probe."
            );
            let advice = format!("Check the status on {names}");
            Verdict::unknown(VerdictReason::FailsafePrimary, &Diagnosis::new(why, advice))
        } else if let Some(verdict) = followed {
            verdict
        } else {
            let why = format!("{cause}, and {names} does not take over.");
            let advice = format!(
                "Check Patroni's log on {names}: a watchdog or a pre_promote script may stop it"
            );
            Verdict::no(VerdictReason::NoTakeover, &Diagnosis::new(why, advice))
        };
        let why = format!("{cause}{before}{then} {names} can take over.");
        Verdict::not_now(reason, &Diagnosis::without_remedy(why)).if_overdue(overdue)
    }
}

/// Without a primary, Patroni treats a scheduled switchover as due. Every other server then leaves the
/// leader key to the candidate, which does not take it unless it is in sync.
fn blocking_request(scope: &Scope, standbys: Standbys<'_>, cause: &str) -> Option<Diagnosis> {
    let request = scope.keys.requested.as_ref();
    let named = request
        .filter(|it| it.scheduled_at.is_some())?
        .to
        .as_ref()?;
    let racing = || {
        standbys
            .iter()
            .map(|it| it.server)
            .filter(|it| may_race(it))
    };
    racing().find(|it| it.name == *named && !is_listed(scope, it))?;
    let other = &racing().find(|it| is_listed(scope, it))?.name;
    let why = format!(
        "{cause}. A switchover to {named} is scheduled, so {other} does not take over, and {named} is not in sync."
    );
    let action = scope.patronictl().cancel_switchover();
    let remedy = Remedy::running("Cancel the switchover. Run on a server", action);
    Some(Diagnosis::new(why, remedy))
}

/// Returns the verdict while the DCS keeps the leader key for the server that `recover` has chosen.
fn awaited_primary(scope: &Scope, cause: &str) -> Option<Verdict> {
    let name = scope.keys.awaited_primary.as_ref()?;
    let why = format!("{cause}, and recover allows only {name} to become one.");
    let no = |why: &Diagnosis| Verdict::no(VerdictReason::NoPrimary, why);
    let otherwise = "To choose another server, run patronictl failover --candidate NAME";
    let Some(server) = scope
        .members
        .iter()
        .find(|it| it.name == *name && !it.stale)
    else {
        let advice = format!("Start Patroni on {name}, and follow the status there. {otherwise}");
        return Some(no(&Diagnosis::new(why, advice)));
    };
    let fault = local_bar(scope, server).map(|it| it.within(|it| format!("{why} {name} {it}.")));
    let advice = format!("Check Patroni's log on {name}. {otherwise}");
    let overdue = no(&fault.unwrap_or_else(|| Diagnosis::new(&why, advice)));
    Some(if server.key.nofailover {
        overdue
    } else {
        Verdict::not_now(VerdictReason::NoPrimary, &Diagnosis::without_remedy(why))
            .if_overdue(overdue)
    })
}

/// Returns the verdict if a standby shows that `failsafe_mode` keeps a primary that this host cannot
/// reach. A forced failover would then cause split brain.
fn followed_without_key(scope: &Scope) -> Option<Verdict> {
    let follows = |it: &&Server| {
        let by_rest_api = it.rest_api().map(|it| it.is_failsafe_active);
        !it.stale
            && !it.key.says_primary()
            && by_rest_api.unwrap_or(it.key.replicates == Some(true))
    };
    let may_be_kept = scope.config.failsafe_mode && scope.primary().is_none();
    let name = &scope.replicas().find(follows).filter(|_| may_be_kept)?.name;
    let why = format!(
        "No server holds the leader key, but {name} still follows a primary, which failsafe_mode may keep running."
    );
    let advice = "Check pg-witness on that primary, and the network to it";
    Some(Verdict::unknown(
        VerdictReason::FailsafePrimary,
        &Diagnosis::new(why, advice),
    ))
}

fn without_dcs(scope: &Scope, primary: &Server) -> Verdict {
    let (name, age) = (&primary.name, seconds(primary.last_seen_ms));
    let cause = format!(
        "{name} has not written to the DCS for {age}, and failsafe_mode keeps it the primary."
    );
    let disk = write_check::disk_diagnosis(scope, primary);
    let advice = match disk.as_ref().and_then(Diagnosis::remedy) {
        Some(repair) => format!("{repair}. To fail over instead, power off {name}"),
        None if primary.rest_api().is_some() => format!(
            "Start pg-witness on {name}; if it is running, check the network to its Raft port"
        ),
        None => format!(
            "Start pg-witness and Patroni on {name}; if they are running, check the network to its Raft port"
        ),
    };
    let mut standbys = scope.members.iter().filter(|it| it.name != *name);
    if standbys.all(|it| it.gone) {
        let why = format!("{cause} No standby writes to the DCS either, so nobody takes over.");
        return Verdict::no(VerdictReason::FailsafePrimary, &Diagnosis::new(why, advice));
    }
    let why = format!("{cause} Its replication cannot be checked.");
    Verdict::unknown(VerdictReason::FailsafePrimary, &Diagnosis::new(why, advice))
}

fn was_primary(scope: &Scope, server: &Server) -> bool {
    server.key.says_primary() || scope.is_former_primary(server)
}

/// Returns the server that was the last primary, which has every commit.
fn former_primary(scope: &Scope) -> Option<&Server> {
    let by_role = |it: &&Server| was_primary(scope, it);
    // A Patroni that has restarted reports the role of a standby.
    let by_sync_key = |it: &&Server| {
        scope
            .sync_in_force()
            .is_some_and(|sync| sync.leader.is_like(&it.name))
    };
    let servers = || scope.members.iter();
    servers()
        .find(by_role)
        .or_else(|| servers().find(by_sync_key))
}

/// Returns `true` if the Patroni of the former primary has reported since it lost that role.
fn has_returned(former: &Server) -> bool {
    !(former.stale || former.key.says_primary() && former.is_running())
}

/// Returns the step that makes a former primary lead again, if its Patroni is running.
fn repair(scope: &Scope, former: &Server) -> Remedy {
    let fault = write_check::disk_diagnosis(scope, former).or_else(|| local_bar(scope, former));
    let name = &former.name;
    let unknown = || {
        format!("Check Patroni's log on {name}, the former primary, for why it does not take over")
    };
    fault
        .and_then(|it| it.remedy().cloned())
        .unwrap_or_else(|| unknown().into())
}

/// The operator can wait for the former primary, or force a failover and accept the loss. While that primary
/// is absent and has the only copy of commits, the failover is returned apart, as the last resort.
fn recovery(scope: &Scope, standbys: Standbys<'_>, vacancy: &str) -> (Diagnosis, Option<Remedy>) {
    let unready = nobody(standbys);
    let cause = format!("{vacancy} {}.", unready.cause());
    let former = former_primary(scope);
    let repair = former
        .filter(|it| has_returned(it))
        .map(|it| repair(scope, it));
    let by_sync_key = scope.sync_in_force().map(|it| &it.leader);
    let restart = match (&repair, former.map(|it| &it.name).or(by_sync_key)) {
        (Some(repair), _) => repair.advice.clone(),
        (None, Some(name)) => {
            format!("Start Patroni on {name}, the last primary, to avoid data loss")
        }
        (None, None) => "Start the last primary, to avoid data loss".into(),
    };
    if let Some(repair) = repair.as_ref().filter(|it| it.action.is_some()) {
        return (Diagnosis::new(cause, repair.clone()), None);
    }
    // Patroni refuses a forced failover while the leader key is held. It must not be offered while the
    // former primary may still be running, or if the promotion would hang.
    let can_be_forced = |standby: &Standby<'_>| {
        let mut failed = standby
            .candidacy
            .findings
            .iter()
            .filter(|it| it.has_failed());
        let hangs =
            failed.any(|it| matches!(it.check.name, CheckName::Replay | CheckName::Liveness));
        may_race(standby.server) && !hangs
    };
    let may_run = |it: &Server| was_primary(scope, it) && it.responds();
    let is_vacant = scope.primary().is_none() && !former.is_some_and(may_run);
    let forced = standbys
        .iter()
        .filter(can_be_forced)
        .map(|it| it.server)
        .max_by_key(|it| it.key.lsn);
    let Some(standby) = forced.filter(|_| is_vacant) else {
        let principal = standbys
            .principal()
            .filter(|it| former.is_none_or(|former| former.name != it.server.name));
        // A standby that lacks commits cannot catch up before the former primary is repaired.
        let principal =
            principal.filter(|it| repair.is_none() || scope.has_every_commit(it.server));
        let other = principal
            .and(unready.remedy())
            .filter(|it| it.advice != restart);
        let other = other.map(|it| it.after(&restart));
        return (
            Diagnosis::new(cause, other.unwrap_or_else(|| restart.into())),
            None,
        );
    };
    let loss = match scope
        .keys
        .lsn
        .zip(scope.diverged_at(standby).or(standby.key.lsn))
    {
        Some((end, own)) if end > own => {
            let (lost, own, end) = (bytes(end - own), lsn(own), lsn(end));
            format!("at least {lost} of WAL (from {own} to {end})")
        }
        _ => "the commits after the primary's last report".into(),
    };
    let name = &standby.name;
    let action = refused::forced_failover(scope, standby);
    if scope.has_every_commit(standby) && !mark::is_behind(scope, standby) {
        let advice = format!(
            "Commits waited for {name}, so no loss of a synchronous commit is expected. To promote {name} and discard {loss}, run on {name}"
        );
        return (
            Diagnosis::new(cause, Remedy::running(&advice, action)),
            None,
        );
    }
    let forced = Remedy::running(
        &format!("To promote {name} instead and lose {loss}, run on {name}"),
        action,
    );
    match repair {
        Some(_) => (Diagnosis::new(cause, forced.after(&restart)), None),
        None => (Diagnosis::new(cause, restart), Some(forced)),
    }
}

pub(super) fn paused() -> Verdict {
    let advice = "When the maintenance is over, end the pause with patronictl resume";
    Verdict::no(VerdictReason::Paused, &Diagnosis::new(PAUSED, advice))
}

/// During maintenance a primary may run without Patroni. To resume would then cause split brain.
fn paused_without_primary(scope: &Scope, standbys: Standbys<'_>, cause: &str) -> Verdict {
    let start = "Start Patroni on the primary before you end the pause";
    let may_be_primary = |server: &&Server| server.key.says_primary() || scope.is_primary(server);
    let mut primaries = scope.members.iter().filter(may_be_primary);
    if primaries.any(|server| server.responds()) {
        let why = format!("{PAUSED} The primary may be running without Patroni.");
        return Verdict::no(VerdictReason::Paused, &Diagnosis::new(why, start));
    }
    let follower = scope
        .replicas()
        .find(|it| *it.state() == State::Streaming && !it.stale);
    let is_managed =
        former_primary(scope).is_some_and(has_returned) && scope.members.iter().all(|it| !it.stale);
    let resume = |advice: &str| Remedy::running(advice, scope.patronictl().resume());
    let remedy = match follower.map(|it| &it.name) {
        None if is_managed => resume(
            "Patroni starts no server during a pause. When the maintenance is over, run on a server",
        ),
        _ if !standbys.any(|it| it.is_promoted) => start.into(),
        // A standby notices the loss of the primary's host only after a timeout, but it may also be right.
        Some(name) => format!(
            "{name} still reports that it streams, so the primary may be running. {start}. Only if its host is \
             powered off, end the pause now with patronictl resume"
        )
        .into(),
        None => resume("If the primary is really down, run on a server"),
    };
    let why = format!("{cause}, and Patroni is paused: nobody takes over.");
    Verdict::no(VerdictReason::Paused, &Diagnosis::new(why, remedy))
}

//! The checks "commits" and "durability": whether commits would complete after a failover, and which
//! earlier commits it would lose.

use super::standby::namesake;
use super::{CheckFinding, mark, sync_check};
use crate::failover::standbys::Standbys;
use crate::failover::{
    CheckName, CheckState, Diagnosis, Remedy, Scope, Server, Verdict, VerdictReason,
};
use crate::patroni::SyncMode;
use crate::patroni::settings::SynchronousCommit;
use crate::util::format::{bytes, ms, seconds};

/// Returns `true` if commits on `primary` with only these standbys would wait, because of a
/// `synchronous_standby_names` that Patroni does not manage.
pub fn wait_for_named_standby<'a>(
    scope: &Scope,
    primary: &Server,
    standbys: impl Iterator<Item = &'a Server>,
) -> bool {
    let settings = &primary.settings;
    if scope.config.synchronous_mode != SyncMode::Off
        || scope.config.standby_cluster
        || settings.synchronous_commit == SynchronousCommit::None
    {
        return false;
    }
    let mut running = standbys.filter(|it| it.is_running() && !it.stale);
    match &settings.standby_names {
        Some(names) => !names.are_met_by(running.map(|it| it.name.raw())),
        None if primary.are_settings_probed => false,
        // The setting is in the current primary's own files, which its standbys usually share.
        None => scope.replicas().any(is_named) && running.next().is_none(),
    }
}

fn is_named(standby: &Server) -> bool {
    standby.wal.sender.is_waited_for_by_setting
}

/// Returns the verdict if commits would wait after the failover of `primary`.
pub fn objection(scope: &Scope, standbys: Standbys<'_>, primary: &str) -> Option<Verdict> {
    let ready = || standbys.ready();
    let others = |new: &Server| {
        let new = new.name.clone();
        scope.replicas().filter(move |it| it.name != new)
    };
    let waits = format!(
        "If {primary} fails now, {} is promoted without a standby, and all writes wait.",
        standbys.ready_names()
    );
    ready().next()?;
    if let Some(new) = ready().find(|it| it.settings.is_read_only && !scope.config.standby_cluster)
    {
        let why = format!(
            "default_transaction_read_only is on. If {primary} fails now, {} is promoted and rejects writes.",
            new.name
        );
        let remedy = if scope.config.postgresql.is_read_only {
            Remedy::running(
                "Unless that is intended, run on a server",
                scope.patronictl().end_read_only(),
            )
        } else {
            local_setting(&new.name)
        };
        return Some(Verdict::no(
            VerdictReason::ReadOnly,
            &Diagnosis::new(why, remedy),
        ));
    }
    if scope.is_strict() && !ready().any(|new| others(new).any(Server::could_be_in_sync)) {
        let why = format!("With synchronous_mode_strict each commit needs a standby. {waits}");
        let advice = "Add a third server. If commits may complete without a standby, run on a server instead";
        let remedy = Remedy::running(advice, scope.patronictl().end_strict_mode());
        return Some(Verdict::no(
            VerdictReason::StrictWithoutStandby,
            &Diagnosis::new(why, remedy),
        ));
    }
    ready().find(|new| wait_for_named_standby(scope, new, others(new)))?;
    let why = format!(
        "synchronous_standby_names is set without synchronous_mode, so each commit needs a standby. {waits}"
    );
    Some(Verdict::no(
        VerdictReason::StandbyNamesWithoutStandby,
        &Diagnosis::new(why, standby_names_remedy(scope)),
    ))
}

/// Returns the remedy for a setting that a server does not have from the dynamic configuration.
pub fn local_setting(server: impl std::fmt::Display) -> Remedy {
    let advice = format!(
        "Unless that is intended, remove the setting on {server}, where pg_settings.sourcefile shows its file. It can be in postgresql.auto.conf, in Patroni's file, or in postgresql.base.conf and the files that it includes"
    );
    Remedy::new(&advice, None)
}

fn standby_names_remedy(scope: &Scope) -> Remedy {
    let advice = if scope.config.postgresql.standby_names.is_some() {
        "To let Patroni manage the setting, run on a server"
    } else {
        "Remove the setting from each server's own configuration and from postgresql.auto.conf; to \
         let Patroni manage it, run on a server"
    };
    Remedy::running(advice, scope.patronictl().begin_synchronous_mode())
}

/// Returns the check "commits" if [`objection`] has found nothing.
pub fn would_complete(scope: &Scope, candidate: &Server) -> CheckFinding {
    let why = match scope.config.synchronous_mode {
        _ if scope.is_strict() => "would have another standby for its commits",
        SyncMode::Off => "would commit without a standby",
        _ => "would commit without a standby, once Patroni has updated synchronous_standby_names",
    };
    CheckFinding::passed(CheckName::Commits, &candidate.name, why).aged(ms(scope.config.age))
}

pub fn durability(scope: &Scope, member: &Server) -> CheckFinding {
    const NAME: CheckName = CheckName::Durability;
    let name = &member.name;
    if let Some(fault) = mark::obstacle(scope, member) {
        return CheckFinding::failed(NAME, name, fault).aged(member.last_seen_ms);
    }
    let primary = scope.primary_member();
    let probe_age_ms = primary.map_or(0, Server::probe_age_ms);
    let waits = scope.settings.synchronous_commit != SynchronousCommit::None;
    let doubt = namesake(member).or_else(|| sync_check::pending(scope, member));
    if let Some(fault) = doubt.filter(|_| waits && member.is_in_sync()) {
        return CheckFinding::failed(NAME, name, fault).aged(probe_age_ms);
    }
    if waits && member.wal.sender.contradicts_sync_key {
        let why = "is named in the sync key, but the primary does not wait for it";
        let advice = format!(
            "Restart Patroni on {name}, so that the primary sets synchronous_standby_names again, and \
             check that postgresql.auto.conf on the primary does not override it"
        );
        return CheckFinding::failed(NAME, name, Diagnosis::new(why, advice)).aged(probe_age_ms);
    }
    if !scope.has_every_commit(member) {
        let Some(risk) = member.wal.at_risk else {
            let subject = format!("how much WAL {name} lacks");
            return CheckFinding::not_checked(NAME, &subject, "a position is unknown");
        };
        let observation = format!(
            "Commits do not wait for {name}: up to {} of reported WAL, and the commits of the last {}, are at risk.",
            bytes(risk.bytes),
            seconds(risk.ms.saturating_add(999)),
        );
        return CheckFinding::new(NAME, CheckState::Passed, observation).aged(member.last_seen_ms);
    }
    if member.wal.sender.is_waited_for {
        let why = "is expected to have every synchronous commit: the sync key and the primary list it as synchronous";
        return CheckFinding::passed(NAME, name, why).aged(probe_age_ms);
    }
    let cause = match primary {
        Some(primary) if primary.rest_api().is_none() => primary.rest_api_failure(),
        _ => "the primary has not confirmed it yet".into(),
    };
    CheckFinding::not_checked(NAME, &format!("whether commits wait for {name}"), &cause)
}

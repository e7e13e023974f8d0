//! The verdict while the leader key is free, and a server is refused it for lack of the mark.

use crate::config::RemedyAction;
use crate::failover::checks::eligibility::{is_listed, may_race};
use crate::failover::checks::mark;
use crate::failover::{Diagnosis, MarkAbsence, Remedy, Scope, Server, Verdict, VerdictReason};
use crate::patroni::Name;
use crate::patroni::release::{PatroniRelease, has};

/// Returns the command that promotes a server whatever it lacks.
pub(super) fn forced_failover(scope: &Scope, server: &Server) -> RemedyAction {
    if is_listed(scope, server) || has(server.key.release, PatroniRelease::FORCED_FAILOVER) {
        scope.patronictl().force_failover(&server.name.shown())
    } else {
        scope.patronictl().end_synchronous_mode()
    }
}

/// Returns the verdict if a server is refused. `vacancy` is the observation, without a full stop.
pub(super) fn verdict(scope: &Scope, vacancy: &str) -> Option<Verdict> {
    let with = |absence| {
        let servers = scope.members.iter();
        Vec::from_iter(servers.filter(move |it| mark::absence(scope, it) == Some(absence)))
    };
    if let Some(server) = with(MarkAbsence::Replaying).iter().find(|it| !it.stale) {
        let name = &server.name;
        let why = format!(
            "{vacancy}. {name} is replaying its WAL, and has not reached the latest acknowledged commits."
        );
        let advice = format!("Wait for {name} to finish its replay");
        return Some(Verdict::not_now(
            VerdictReason::NoPrimary,
            &Diagnosis::new(why, advice),
        ));
    }
    let lacking = Some(with(MarkAbsence::Lacks)).filter(|it| !it.is_empty())?;
    let why = format!(
        "{vacancy}. {} may not lead for lack of acknowledged commits, as after the restore of a snapshot.",
        Name::join(lacking.iter().map(|it| &it.name), " and ")
    );
    let no =
        |remedy: Remedy| Verdict::no(VerdictReason::LacksCommits, &Diagnosis::new(&why, remedy));
    let forced = most_complete(scope, &lacking).map(|server| {
        let name = &server.name;
        let advice = format!("To promote {name} and lose those commits, run on {name}");
        Remedy::running(&advice, forced_failover(scope, server))
    });
    let Some(needed) = needed_server(scope, &lacking) else {
        let remedy = forced.unwrap_or_else(|| "Start Patroni on each server".into());
        return Some(no(
            remedy.after("If a newer copy of either disk exists, return to it")
        ));
    };
    let remedy = match scope
        .members
        .iter()
        .find(|it| it.name.is_like(&needed) && !it.stale)
    {
        Some(server) if may_race(server) => {
            let advice = format!(
                "{needed} is not known to lack them. If it does not take over, run on {needed}"
            );
            return Some(no(Remedy::running(&advice, forced_failover(scope, server))));
        }
        Some(server) => format!(
            "Wait for {needed}, which should have them. If it does not take over, {}",
            server.read_errors()
        ),
        None => format!("Start pg-witness and Patroni on {needed}, which should have them"),
    };
    Some(Verdict {
        last_resort: forced,
        ..no(remedy.into())
    })
}

/// Returns a server that may have the commits, preferably one that the `sync` key names.
fn needed_server(scope: &Scope, lacking: &[&Server]) -> Option<Name> {
    let named = scope.sync_in_force().into_iter();
    let named = named.flat_map(|it| [&it.leader].into_iter().chain(&it.standbys));
    let others = scope.members.iter().filter(|it| !it.key.nofailover);
    let mut all = named.chain(others.map(|it| &it.name));
    let is_lacking = |name: &Name| {
        lacking.iter().any(|it| it.name.is_like(name))
            || scope.mark.absence(name) == Some(MarkAbsence::Lacks)
    };
    all.find(|it| !is_lacking(it)).cloned()
}

/// Returns the server whose promotion loses least. Crash recovery raises the WAL position of a former
/// primary, so the transaction IDs decide where they are known.
fn most_complete<'a>(scope: &Scope, lacking: &[&'a Server]) -> Option<&'a Server> {
    let next_xid = |server: &Server| scope.mark.refusal(&server.name)?.next_xid;
    let racing = lacking.iter().copied().filter(|it| may_race(it));
    racing.max_by_key(|it| (next_xid(it), it.key.lsn))
}

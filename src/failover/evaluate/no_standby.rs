//! The verdict while a primary is established and no standby is ready.

use std::time::Duration;

use super::candidates::nobody;
use crate::failover::checks::{eligibility, rejoining, replication, standby, sync_check};
use crate::failover::standbys::{Candidacy, Standby, Standbys};
use crate::failover::{
    CheckName, Diagnosis, FailoverAnswer, Scope, Server, Verdict, VerdictReason,
};
use crate::util::bugs::{Bug, planted};
use crate::util::format::{capital, seconds};
use crate::util::limits::FAILED_OVER_TIME;

/// Returns the verdict after a failover or switchover. For [`FAILED_OVER_TIME`] a missing standby is no
/// fault. Later the failover is still the reason while no other server is back.
pub(super) fn failed_over(scope: &Scope, standbys: Standbys<'_>, primary: &str) -> Option<Verdict> {
    let (since, former) = scope
        .primary_since_ms
        .zip(scope.previous_primary.as_ref())?;
    let is_recent = Duration::from_millis(since) <= FAILED_OVER_TIME;
    let is_back = |it: Standby<'_>| !it.server.gone || it.candidacy.unknown;
    if !is_recent && standbys.iter().any(is_back) {
        return None;
    }
    // A former primary that rejoins is rewound and catches up within the time of a failover.
    let is_broken = |server: &Server| {
        let stalled = server
            .wal
            .stalled_ms()
            .max(server.unreplicated_ms.unwrap_or(0));
        server.is_running()
            && !server.stale
            && Duration::from_millis(stalled.min(since)) > scope.config.failover_time()
    };
    // A long rewind is no fault yet.
    let fails_to_start = |it: &Server| {
        it.wal.failing_to_start_ms.is_some() && rejoining::obstacle(scope, it).is_some()
    };
    if scope
        .replicas()
        .any(|it| is_broken(it) || fails_to_start(it))
    {
        return None;
    }
    let unreturned = || Diagnosis::new("has not returned", format!("Start Patroni on {former}"));
    let fault = standbys.candidacy(former).and_then(|it| it.fault.clone());
    let risk = if standbys.any(|it| it.is_promoted) && !is_confirming(scope, standbys) {
        " Another failover now would lose writes."
    } else {
        ""
    };
    let why = fault.unwrap_or_else(unreturned).within(|cause| {
        let since = seconds(since);
        format!("{primary} has been the primary for {since}, and has no ready standby. {former} {cause}.{risk}")
    });
    let verdict = if is_recent {
        Verdict::not_now
    } else {
        Verdict::no
    };
    Some(verdict(VerdictReason::FailedOver, &why))
}

/// Returns the verdict in any other case. `no_quorum`: the objection of the check "quorum".
pub(super) fn no_candidate(
    scope: &Scope,
    standbys: Standbys<'_>,
    primary: &str,
    no_quorum: Option<&Verdict>,
) -> Verdict {
    use VerdictReason::{
        CandidateUnknown, NoCandidate, ReplayStalled, SyncStandbyStalled, WritesLost,
    };
    let so = |effect: &str| nobody(standbys).within(|cause| format!("{}.{effect}", capital(cause)));
    let hangs = |it: &Candidacy| {
        it.obstacle()
            .is_some_and(|it| it.check.name == CheckName::Replay)
    };
    let too_soon = scope
        .expires_too_soon
        .as_ref()
        .filter(|_| !planted(Bug::VerdictIgnoresEarlyExpiry));
    if standbys.any(|it| it.unknown) {
        let certain = no_quorum.filter(|it| it.answer != FailoverAnswer::Unknown);
        let unknown = || Verdict::unknown(CandidateUnknown, &so(""));
        certain.cloned().unwrap_or_else(unknown)
    } else if let Some(name) = too_soon.filter(|it| Some(*it) != scope.primary()) {
        let why = standby::early_expiry(name).within(|cause| format!("{}.", capital(cause)));
        Verdict::unknown(CandidateUnknown, &why)
    } else if is_confirming(scope, standbys) {
        Verdict::unknown(CandidateUnknown, &so(""))
    } else if standbys.iter().any(|it| is_stalled_in_sync(scope, it)) {
        let effect = " Commits wait for it, so no loss is expected, but its promotion hangs if its WAL receiver does.";
        Verdict::unknown(SyncStandbyStalled, &so(effect))
    } else if standbys.any(|it| it.is_promoted) {
        Verdict::no(
            WritesLost,
            &so(&format!(
                " If {primary} fails now, its latest writes are lost."
            )),
        )
    } else if standbys.any(hangs) {
        let effect = replication::effect_of_stalled_replay(scope);
        Verdict::no(
            ReplayStalled,
            &so(&format!(" If {primary} fails now, {effect}.")),
        )
    } else {
        let is_intermittent = |it: &Server| !it.stale && eligibility::lags_at_times(scope, it);
        let when = if scope.replicas().any(is_intermittent) {
            "during such a lag"
        } else {
            "now"
        };
        Verdict::no(
            NoCandidate,
            &so(&format!(" If {primary} fails {when}, nobody takes over.")),
        )
    }
}

/// Returns `true` if a standby that has just rejoined lacks only the proof of the sync check.
fn is_confirming(scope: &Scope, standbys: Standbys<'_>) -> bool {
    standbys.iter().any(|it| {
        let obstacle = it.candidacy.obstacle();
        obstacle.is_some_and(|it| it.check.name == CheckName::Durability)
            && standby::namesake(it.server).is_none()
            && sync_check::is_confirming(scope, it.server)
    })
}

/// Commits wait for such a standby, so none is lost. The fault may be in the primary or in the network,
/// and a failover would then end it.
fn is_stalled_in_sync(scope: &Scope, standby: Standby<'_>) -> bool {
    let obstacle = standby.candidacy.obstacle();
    obstacle.is_some_and(|it| it.check.name == CheckName::Receive)
        && standby.candidacy.is_promoted
        && scope.has_every_commit(standby.server)
        && standby::older_timeline(scope, standby.server).is_none()
}

//! The check "eligibility": whether Patroni would promote a standby. These are the rules of
//! `is_healthiest_node` in Patroni's `ha.py`, for the release that the standby runs.
//! `tests/integration/patroni_differential.rs` compares them with that code.

use super::standby::{Silence, namesake, not_streaming, older_timeline, silence};
use super::{CheckFinding, mark, server, sync_check};
use crate::failover::standbys::{Standby, Standbys};
use crate::failover::{CheckName, Diagnosis, Raft, Remedy, Scope, Server, SyncState};
use crate::patroni::SyncMode;
use crate::patroni::release::{PatroniRelease, has};
use crate::util::format::{bytes, ms, setting_size};

const NAME: CheckName = CheckName::Eligibility;

pub fn check(raft: &Raft, scope: &Scope, member: &Server) -> CheckFinding {
    let name = &member.name;
    let subject = format!("whether Patroni would promote {name}");
    if raft.store_outdated {
        return CheckFinding::not_checked(
            NAME,
            &subject,
            "the local copy of the DCS is not current",
        );
    }
    let finding = if let Some(silence) = silence(raft, scope, member) {
        match silence {
            Silence::Absent(fault) => CheckFinding::failed(NAME, name, fault),
            Silence::Unheard(obstacle) => CheckFinding::prevented(NAME, &subject, &obstacle),
        }
    } else if let Some(fault) = local_bar(scope, member)
        .or_else(|| mark::obstacle(scope, member))
        .or_else(|| election_bar(scope, member))
    {
        CheckFinding::failed(NAME, name, fault)
    } else if member.rest_api().is_none() {
        let subject = format!("the watchdog of {name}");
        CheckFinding::not_checked(NAME, &subject, &member.rest_api_failure())
    } else {
        let release = member.key.release.map(|it| format!(" {it}"));
        let release = release.unwrap_or_default();
        CheckFinding::passed(
            NAME,
            name,
            &format!("is eligible for promotion by Patroni{release}"),
        )
    };
    finding.aged(member.last_seen_ms)
}

/// Returns the obstacle in the server itself, if there is one.
pub fn local_bar(scope: &Scope, member: &Server) -> Option<Diagnosis> {
    let name = &member.name;
    if member.key.is_unreadable {
        return Some(Diagnosis::new(
            "has a member key that is not valid JSON",
            format!("Check Patroni's log on {name}"),
        ));
    }
    server::not_running(member).or_else(|| {
        member.key.nofailover.then(|| {
            Diagnosis::new(
                "is excluded from promotion by the tag nofailover or failover_priority",
                Remedy::running(
                    &format!("If {name} should take over, remove the tag. Run on {name}"),
                    scope.patronictl().allow_promotion(&name.shown()),
                ),
            )
        })
    })
}

/// Returns the rule of the leader race that excludes the server, if there is one.
fn election_bar(scope: &Scope, member: &Server) -> Option<Diagnosis> {
    let (name, config) = (&member.name, &scope.config);
    // While a switchover is requested, Patroni checks less.
    let request = scope.keys.requested.as_ref();
    let needs_sync = request.map_or(config.synchronous_mode == SyncMode::On, |it| {
        it.from.is_some()
    });
    // In quorum mode too, an unlisted standby cannot win without the vote of the failed primary.
    let is_pending = scope.sync_state() == Some(SyncState::Pending);
    if (needs_sync || is_pending) && !is_listed(scope, member) {
        return Some(not_in_sync(scope, member));
    }
    if request.is_some_and(|request| request.to.as_ref() == Some(name)) {
        return None;
    }
    if request.is_none() && member.watchdog_failed() {
        return Some(Diagnosis::new(
            "cannot use the watchdog that it requires",
            format!("Let Patroni on {name} use its watchdog device, or change watchdog.mode there"),
        ));
    }
    let failsafe = &scope.keys.failsafe_members;
    if request.is_none() && config.failsafe_mode && !failsafe.is_empty() && !failsafe.contains(name)
    {
        return Some(Diagnosis::new(
            "is not yet listed in the failsafe key, which failsafe_mode requires for a promotion",
            "Wait one loop_wait; if this lasts, check Patroni's log on the primary",
        ));
    }
    if config.check_timeline && !config.standby_cluster {
        if member.key.timeline.is_none() {
            return Some(not_streaming(
                member,
                "reports no timeline, which check_timeline requires",
            ));
        }
        if let Some(fault) = older_timeline(scope, member) {
            return Some(fault);
        }
    }
    if lacks_quorum(scope, member) {
        return Some(Diagnosis::new(
            "cannot be promoted alone, because in quorum mode another standby may have newer commits",
            "Start the other synchronous standbys",
        ));
    }
    request.is_none().then(|| excessive_lag(scope, member))?
}

/// Patroni sets the tag `nosync` itself before it stops a synchronous standby.
fn not_in_sync(scope: &Scope, member: &Server) -> Diagnosis {
    let name = &member.name;
    let is_recent = |age_ms: u64| age_ms <= ms(scope.config.failover_time());
    if let Some(fault) = namesake(member).or_else(|| sync_check::pending(scope, member)) {
        fault
    } else if !member.key.nosync {
        not_streaming(
            member,
            "is not in sync, which synchronous_mode requires for a promotion",
        )
    } else if member.wal.nosync_ms.is_some_and(is_recent) {
        Diagnosis::new(
            "is not in sync: its Patroni has just set the tag nosync, as it does before it stops PostgreSQL",
            member.unless_maintained(format!(
                "If {name} was stopped, start Patroni there; after a restart it rejoins automatically"
            )),
        )
    } else {
        Diagnosis::new(
            "is not in sync, because the tag nosync or sync_priority excludes it",
            format!("Remove the tag nosync or raise sync_priority on {name}, and reload Patroni"),
        )
    }
}

fn excessive_lag(scope: &Scope, member: &Server) -> Option<Diagnosis> {
    if scope.config.maximum_lag_is_negative {
        return Some(Diagnosis::new(
            "is promoted only if it is ahead of the primary's last report, because \
             maximum_lag_on_failover is negative",
            "Set maximum_lag_on_failover to a number of bytes",
        ));
    }
    let (name, limit) = (&member.name, scope.config.maximum_lag_on_failover);
    let (lags, lag) = if lags_at_times(scope, member) {
        ("repeatedly lags", member.wal.recurring_lag_bytes)
    } else {
        ("lags", member.wal.lag_bytes.filter(|lag| *lag > limit)?)
    };
    let (lag, limit) = (bytes(lag), setting_size(limit));
    let cause = format!("{lags} by {lag}, more than maximum_lag_on_failover ({limit})");
    Some(if scope.has_every_commit(member) {
        let advice = format!(
            "Commits wait for {name}, so raise maximum_lag_on_failover: see pg-witness help settings-for-production"
        );
        Diagnosis::new(cause, advice)
    } else {
        not_streaming(member, cause)
    })
}

/// Returns `true` if the standby is within `maximum_lag_on_failover` now, and keeps exceeding it for
/// short times.
pub fn lags_at_times(scope: &Scope, member: &Server) -> bool {
    let limit = scope.config.maximum_lag_on_failover;
    member.wal.recurring_lag_bytes > limit && member.wal.lag_bytes <= Some(limit)
}

/// Returns `true` unless a `sync` key is in force that does not name the server.
pub fn is_listed(scope: &Scope, member: &Server) -> bool {
    let sync = scope.sync_in_force();
    sync.is_none_or(|sync| sync.names(&member.name))
}

/// Returns `true` if the server could take part in the leader race.
pub fn may_race(member: &Server) -> bool {
    member.is_running() && !(member.stale || member.key.nofailover || member.watchdog_failed())
}

/// Returns the standbys with which Patroni compares a candidate.
fn contenders(scope: &Scope) -> impl Iterator<Item = &Server> {
    scope
        .replicas()
        .filter(|other| is_listed(scope, other) && may_race(other))
}

/// With quorum commit, one more than `quorum` of the standbys in sync must be compared.
fn lacks_quorum(scope: &Scope, member: &Server) -> bool {
    let counts = scope.config.counts_quorum && has(member.key.release, PatroniRelease::QUORUM_MODE);
    let Some(sync) = scope.keys.sync.as_ref().filter(|_| counts) else {
        return false;
    };
    let others =
        contenders(scope).filter(|other| other.name != member.name && sync.names(&other.name));
    others.count() as u64 + u64::from(sync.names(&member.name)) <= sync.quorum
}

/// Returns another standby that is not ready and may win the leader race against this ready one.
pub fn rival<'a>(
    scope: &Scope,
    standbys: Standbys<'a>,
    standby: Standby<'_>,
) -> Option<(Standby<'a>, CheckFinding)> {
    let member = standby.server;
    let named = scope.keys.requested.as_ref().and_then(|it| it.to.as_ref());
    if !standby.candidacy.ready || named == Some(&member.name) {
        return None;
    }
    let gives_way = |other: Standby<'a>, how: &str| {
        let fault = other.candidacy.fault.as_ref()?;
        let name = &other.server.name;
        let fault =
            fault.within(|cause| format!("may lose the promotion to {name}, which {how}{cause}"));
        let finding = CheckFinding::failed(NAME, &member.name, fault);
        Some((other, finding.aged(other.server.last_seen_ms)))
    };
    let failed = || {
        let racing = standbys.iter().filter(|it| may_race(it.server));
        racing.filter(|it| !it.candidacy.ready && !it.candidacy.unknown)
    };
    if let Some(other) = failed().find(|other| named == Some(&other.server.name)) {
        return gives_way(other, "is named in the switchover and ");
    }
    let mut contenders = failed().filter(|it| is_listed(scope, it.server));
    contenders.find_map(|other| {
        // Such a standby receives as much as any other, and Patroni does not see its fault.
        let obstacle = other.candidacy.obstacle()?;
        if obstacle.check.name == CheckName::Replay {
            let may_win = other.server.key.failover_priority >= member.key.failover_priority;
            return gives_way(other, "").filter(|_| may_win);
        }
        let rank = |server: &Server| (server.key.lsn, server.key.failover_priority);
        let may_win = rank(other.server) > rank(member);
        gives_way(other, "is ahead or has a higher priority, and ").filter(|_| may_win)
    })
}

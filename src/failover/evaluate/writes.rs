//! Decides whether a PostgreSQL cluster accepts writes now. The leader key does not decide it: its
//! holder may not be promoted yet, and `failsafe_mode` keeps a primary running without it.

use super::vacancy::{key_holder, silent_ms};
use crate::failover::checks::{commits, disowned, liveness, replication, sync_check, write_check};
use crate::failover::standbys::Standbys;
use crate::failover::{
    Raft, RaftMember, Replaying, Scope, Seen, Server, Symptom, Writes, WritesReason,
};
use crate::patroni::Name;
use crate::patroni::settings::SynchronousCommit;
use crate::util::format::{ms, seconds, sentence_case};
use crate::util::limits::REPLAY_STALL_TIME;

/// Returns the answer. Its `since_ms` is the age of the last sign that writes were accepted, if known.
pub(super) fn evaluate(raft: &Raft, scope: &Scope, standbys: Standbys<'_>) -> Writes {
    if scope.keys.abandoned {
        return Writes::default();
    }
    if scope.config.standby_cluster {
        return of_standby_cluster(raft, scope);
    }
    let is_current = is_current(raft);
    let successor = standbys.ready().find(|it| scope.has_every_commit(it));
    let holder = scope.primary_member().filter(|_| is_current);
    let tested = holder.and_then(|it| write_check::outage(raft, scope, it, successor));
    if let Some(fault) = tested.as_ref().filter(|it| it.remedy.is_some()) {
        return fault.clone();
    }
    let roles = scope.members.iter();
    let roles: Vec<_> = roles
        .map(|it| (it, is_primary(scope, it, is_current)))
        .collect();
    let with = |seen: Seen| {
        let found = roles.iter().filter(move |(_, role)| *role == seen);
        found.map(|(server, _)| *server)
    };
    // A primary that has lost the leader key may be unable to shut down, and an outdated store may
    // still name it.
    let fault = |server: &Server| {
        write_check::outage(raft, scope, server, None)
            .filter(|it| !raft.is_isolated() && it.remedy.is_some())
    };
    let rank = |it: &&Server| (fault(it).is_none(), scope.is_primary(it));
    if let Some(primary) = with(Seen::Yes).max_by_key(rank) {
        if is_current && scope.is_superseded_primary(primary) {
            let name = &primary.name;
            let why = format!("{name} is on an old timeline, so its commits wait or will be lost.");
            return Writes::no(WritesReason::NoPrimary, &why);
        }
        let is_managed = is_current && scope.is_primary(primary) && !primary.stale;
        let blocked = fault(primary).or_else(|| refusal(primary));
        let blocked =
            blocked.or_else(|| is_managed.then(|| commit_wait(scope, standbys, primary))?);
        let blocked = blocked.or(tested.filter(|_| is_managed));
        // The disk of the primary's member is only a hint, which a commit disproves.
        let success = write_check::success(primary);
        let blocked =
            blocked.or_else(|| failed_disk(raft, scope, primary).filter(|_| success.is_none()));
        let yes = success.unwrap_or_else(|| Writes::on(&primary.name));
        let age_ms = if is_managed {
            primary.last_seen_ms
        } else {
            primary.probe_age_ms()
        };
        return blocked.unwrap_or(yes.since(age_ms));
    }
    if let Some(name) = raft.rival_primary(&scope.path) {
        return Writes::on(name);
    }
    let lacks_quorum = raft.is_data_node_without_quorum();
    if lacks_quorum && !roles.is_empty() && with(Seen::Unknown).all(is_unreachable) {
        let why = "From here, no primary is reachable, and this host has no quorum to choose one.";
        return Writes {
            since_ms: scope.members.iter().map(|it| it.last_seen_ms).min(),
            ..Writes::no(WritesReason::NoQuorum, why)
        };
    }
    let doubtful = with(Seen::Unknown).next().map(|it| &it.name);
    let unnamed = scope.primary().filter(|_| scope.primary_member().is_none());
    if let Some(name) = doubtful.or(unnamed) {
        let why = format!("This host cannot observe whether {name} is a primary.");
        return Writes::unknown(WritesReason::NotObserved, &why);
    }
    if !is_current && scope.members.is_empty() {
        return Writes::unknown(WritesReason::NotObserved, "No server is known.");
    }
    outage(scope, is_current)
}

/// Returns `true` if the local store receives Patroni's writes.
fn is_current(raft: &Raft) -> bool {
    !raft.store_outdated && !raft.is_isolated() && !raft.is_data_node_without_quorum()
}

/// Returns the servers that are observed as primaries.
pub(super) fn primaries<'a>(raft: &Raft, scope: &'a Scope) -> impl Iterator<Item = &'a Name> {
    let is_current = is_current(raft);
    let servers = scope.members.iter();
    let servers = servers.filter(move |it| is_primary(scope, it, is_current) == Seen::Yes);
    servers.map(|it| &it.name)
}

/// Returns `true` if the probes show that no client on this host can have a session on the server.
fn is_unreachable(server: &Server) -> bool {
    let probe = server.failed_probe();
    probe.is_some_and(|it| it.has_result() && !it.is_full())
}

/// A standby cluster is read-only by design. Its outage is that it receives no writes from its source.
fn of_standby_cluster(raft: &Raft, scope: &Scope) -> Writes {
    let leader = scope.primary_member().filter(|_| !raft.store_outdated);
    let lost = leader.and_then(|it| Some((&it.name, it.unreplicated_ms?)));
    match lost.filter(|_| scope.config.streams_from_source) {
        Some((name, lost_ms)) if lost_ms > ms(scope.config.failover_time()) => {
            let why = format!(
                "This is a standby cluster, and its leader {name} does not stream from the source. \
                 Check PostgreSQL's log on {name}."
            );
            Writes::no(WritesReason::SourceLost, &why)
        }
        _ => {
            let why = "This is a standby cluster, which is read-only.";
            Writes {
                level: None,
                ..Writes::no(WritesReason::StandbyCluster, why)
            }
        }
    }
}

/// Returns whether a server runs as a primary.
fn is_primary(scope: &Scope, server: &Server, is_current: bool) -> Seen {
    if server.key.is_unreadable {
        return probed_role(server, u64::MAX).map_or(Seen::Unknown, Seen::from);
    }
    if disowned::is_confirmed(scope, server) {
        let in_recovery = server.probe.as_ref().and_then(|it| it.in_recovery);
        return in_recovery.map_or(Seen::Unknown, |it| Seen::from(!it));
    }
    if is_current && !server.stale {
        let by_key = server.key.says_primary() && server.is_running();
        // A probe from before the promotion does not contradict the key.
        let held = scope.primary_since_ms.unwrap_or(u64::MAX);
        let probed = probed_role(server, held.saturating_sub(ms(scope.config.refresh_time())));
        return match probed {
            Some(false) if by_key => Seen::Unknown,
            _ => by_key.into(),
        };
    }
    let within = if is_current {
        silent_ms(scope, server)
    } else {
        u64::MAX
    };
    if let Some(is_primary) = probed_role(server, within) {
        return is_primary.into();
    }
    if !is_current {
        return Seen::Unknown;
    }
    // Without the DCS, Patroni demotes a primary before its key expires, unless one of these is set.
    let may_outlive_key = scope.config.failsafe_mode || scope.config.paused;
    let was_primary = server.key.says_primary() || scope.is_primary(server);
    let may_run = if server.is_probed() {
        server.responds()
    } else {
        scope.is_primary(server) || may_outlive_key
    };
    if was_primary && may_run {
        Seen::Unknown
    } else {
        Seen::No
    }
}

/// Returns whether a probe younger than `within_ms` found a primary, by its login or by Patroni.
fn probed_role(server: &Server, within_ms: u64) -> Option<bool> {
    let probe = server.probe_within(within_ms)?;
    let patroni = probe
        .rest_api
        .as_ref()
        .filter(|it| it.is_running || it.is_stopped);
    let by_login = probe.in_recovery.map(|in_recovery| !in_recovery);
    by_login.or(patroni.map(|it| it.is_primary))
}

/// Describes a cluster in which no server is a primary.
fn outage(scope: &Scope, is_current: bool) -> Writes {
    let former = scope
        .members
        .iter()
        .filter(|it| it.key.says_primary() && it.stale);
    let last_sign = former.map(|it| it.last_seen_ms).min();
    let writes = match (key_holder(scope), scope.primary_member()) {
        _ if !is_current => Writes::no(WritesReason::NoPrimary, "No server is a primary."),
        (Ok(name), Some(holder)) if holder.awaits_promotion() => {
            let why = format!("{name} holds the leader key, but its promotion has not completed.");
            Writes::no(WritesReason::Promoting, &why)
        }
        (Ok(name), _) => {
            let why = format!(
                "{name} holds the leader key, but its PostgreSQL is not running as a primary."
            );
            Writes::no(WritesReason::PrimaryNotRunning, &why)
        }
        (Err(vacancy), _) => {
            let reason = if vacancy.is_held {
                WritesReason::PrimarySilent
            } else {
                WritesReason::NoPrimary
            };
            Writes::no(reason, &format!("{}.", vacancy.cause))
        }
    };
    Writes {
        since_ms: last_sign,
        ..writes
    }
}

/// Returns the answer if the primary refuses clients or their writes.
fn refusal(primary: &Server) -> Option<Writes> {
    let name = &primary.name;
    if let Some(fault) = liveness::fault(primary) {
        let why = if primary.has(Symptom::NotListening) {
            format!("{name} {fault}.")
        } else {
            format!("{name} {fault}. Open sessions may still commit.")
        };
        return Some(Writes::no(WritesReason::PrimaryRefuses, &why));
    }
    if primary.settings.is_read_only {
        return Some(Writes::no(
            WritesReason::ReadOnly,
            "default_transaction_read_only is on.",
        ));
    }
    let why = format!("All connections of PostgreSQL on {name} are in use.");
    (primary.is_full() && !primary.write_checks.commits())
        .then(|| Writes::unknown(WritesReason::PrimaryFull, &why))
}

/// Returns the answer if the member on the primary's host cannot write to its own disk.
fn failed_disk(raft: &Raft, scope: &Scope, primary: &Server) -> Option<Writes> {
    let members = raft.members_of(scope, primary).into_iter();
    let members = members.filter_map(|at| raft.members.get(at));
    let disk = members
        .filter(|it| it.is_on(primary))
        .find_map(RaftMember::disk_diagnosis)?;
    let why = format!(
        "{}, and PostgreSQL may use the same storage. Writes were not tested.",
        sentence_case(disk.cause())
    );
    Some(Writes::unknown(WritesReason::PrimaryDisk, &why))
}

/// Returns the answer if commits on the primary wait for a standby, or may.
fn commit_wait(scope: &Scope, standbys: Standbys<'_>, primary: &Server) -> Option<Writes> {
    if let Some(outage) = sync_check::outage(scope, primary) {
        return Some(outage);
    }
    let name = &primary.name;
    let waits = |what: &str| {
        Writes::no(
            WritesReason::CommitsWait,
            &format!("Commits on {name} wait for {what}."),
        )
    };
    let is_receiving = |it: &&Server| {
        replication::receive_stall_ms(it).is_none() && !replication::is_disconnected(scope, it)
    };
    if commits::wait_for_named_standby(scope, primary, scope.replicas().filter(is_receiving)) {
        return Some(waits("a standby (synchronous_standby_names)"));
    }
    let synchronous = || scope.replicas().filter(|it| scope.has_every_commit(it));
    let may_confirm = |it: &Server| {
        it.could_be_in_sync() || standbys.candidacy(&it.name).is_some_and(|it| it.unknown)
    };
    if scope.is_strict()
        && scope.replicas().all(|it| it.wal.sender.namesake.is_none())
        && synchronous().next().is_none()
        && !scope.replicas().filter(is_receiving).any(may_confirm)
    {
        return Some(waits("a standby (synchronous_mode_strict)"));
    }
    // In quorum mode, `quorum` of the standbys may be missing.
    let spare = usize::try_from(scope.sync_in_force()?.quorum).unwrap_or(usize::MAX);
    let mut stalled = synchronous().filter_map(|it| Some((it, stall_ms(scope, it)?)));
    if let Some((standby, stalled_ms)) = stalled.nth(spare) {
        let what = format!(
            "{}, which has confirmed no commit for {}",
            standby.name,
            seconds(stalled_ms)
        );
        return Some(waits(&what).since(stalled_ms));
    }
    let silent = synchronous().filter(|it| it.stale).nth(spare)?;
    let why = format!(
        "Commits on {name} may wait for {}, which has stopped reporting.",
        silent.name
    );
    Some(Writes::unknown(WritesReason::StandbySilent, &why))
}

/// Returns for how long a synchronous standby has confirmed no commit, if that is a stall.
fn stall_ms(scope: &Scope, standby: &Server) -> Option<u64> {
    let needs_replay = scope.settings.synchronous_commit == SynchronousCommit::Replay;
    let replay = match standby.wal.replaying {
        Replaying::Measured {
            lag_ms,
            stalled_ms,
            is_paused,
            ..
        } if needs_replay => Some(if is_paused { lag_ms } else { stalled_ms }),
        _ => None,
    };
    let replay = replay.filter(|it| *it >= ms(REPLAY_STALL_TIME));
    replication::receive_stall_ms(standby).or(replay)
}

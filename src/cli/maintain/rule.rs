//! Decides when the clusters can spare this host, and when it has returned to them. Pure. Each error
//! is the reason to wait, as a sentence.

use std::time::Duration;

use super::backlog::Backlog;
use super::recent::RecentStatuses;
use crate::cli::query::report::{ClusterReport, ServerReport, ServerState};
use crate::config::PatroniServer;
use crate::util::format::bytes;

/// The time without a quorum after which a cluster counts as down. It outlasts a Raft election, and the
/// start of a member.
const DOWN_AFTER: Duration = Duration::from_secs(15);

/// The time for which a witness that votes again waits for a Yes.
const REDUNDANCY_TIME: Duration = Duration::from_secs(60);

/// The longest lasting lag of replay that a switchover accepts. Writes stop for about as long.
const LASTING_LAG_TIME_MAX: Duration = Duration::from_secs(10);

/// The most WAL that a switchover accepts behind a reader. Its age says nothing about the time of its replay.
const HELD_BYTES_MAX: u64 = 16 << 20;

/// The time after which a lag would have shown, besides two of Patroni's loops. Before Patroni 4.1, only
/// the probe measures replay, every ten seconds.
const REPLAY_OBSERVATION_TIME: Duration = Duration::from_secs(12);

/// The next step of a host that the clusters can spare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// This host has the primary, and the standby of that name takes over.
    SwitchOver(String),
    Leave,
}

/// Returns the next step. `server` is the Patroni that will be stopped, if any.
pub(super) fn next_step(
    clusters: &[ClusterReport],
    recent: &RecentStatuses,
    server: Option<&PatroniServer>,
) -> Result<Step, String> {
    let step = match server {
        Some(server) => step_of_server(clusters, recent, server)?,
        None => Step::Leave,
    };
    check_quorums(clusters, recent)?;
    Ok(step)
}

/// Fails if a cluster would lose its quorum without this host. One that is down is no obstacle, so
/// that a site without power does not block the updates of its witness. A shorter lack of a quorum is an
/// obstacle, because it hides the lock of another host.
pub(super) fn check_quorums(
    clusters: &[ClusterReport],
    recent: &RecentStatuses,
) -> Result<(), String> {
    clusters.iter().try_for_each(|cluster| {
        let ClusterReport { name, vote, .. } = cluster;
        if vote.has_quorum && vote.votes && !vote.has_spare {
            Err(format!("{name} would lose its quorum without this host."))
        } else if !vote.has_quorum && recent.without_quorum(cluster) < Some(DOWN_AFTER) {
            Err(format!("{name} has no quorum, but may regain it soon."))
        } else {
            Ok(())
        }
    })
}

/// Fails until this host serves `cluster` as it did `before`. `server` is the Patroni that was stopped.
///
/// Where the host is only the witness, a fault of the site is no failure of its maintenance. It thus
/// waits only briefly for a Yes, and for a site whose servers have all become unreachable.
pub(super) fn check_return(
    before: &[ClusterReport],
    clusters: &[ClusterReport],
    cluster: &ClusterReport,
    recent: &RecentStatuses,
    server: Option<&PatroniServer>,
) -> Result<(), String> {
    let name = &cluster.name;
    if let Some(server) = server
        && own_cluster(before, server).is_none_or(|(it, _)| it.name == *name)
    {
        running_server(clusters, server)?;
    }
    match before.iter().find(|it| it.name == *name) {
        _ if recent.isolated(cluster) >= Some(DOWN_AFTER) => Ok(()),
        Some(before) if before.has_vote() && !cluster.has_vote() => {
            Err(format!("This host does not vote in a quorum of {name}."))
        }
        Some(before)
            if before.check_redundancy().is_ok()
                && recent.with_vote(cluster) < Some(REDUNDANCY_TIME) =>
        {
            cluster.check_redundancy()
        }
        _ => Ok(()),
    }
}

/// Returns a server on this host that is not `server`. Nothing would hand over its role.
pub(super) fn other_local_server<'a>(
    clusters: &'a [ClusterReport],
    server: Option<&PatroniServer>,
) -> Option<&'a ServerReport> {
    let mut all = clusters.iter().flat_map(|it| &it.servers);
    all.find(|it| it.is_local && server.is_none_or(|server| !it.is(server)))
}

fn step_of_server(
    clusters: &[ClusterReport],
    recent: &RecentStatuses,
    server: &PatroniServer,
) -> Result<Step, String> {
    let (cluster, own) = running_server(clusters, server)?;
    let name = &cluster.name;
    if own.has_switchover {
        return Err(format!("A switchover of {name} is requested or scheduled."));
    }
    if own.state != ServerState::Primary {
        return Ok(Step::Leave);
    }
    // Only a member that has a login knows which server the alarm concerns.
    let is_unattributed =
        cluster.has_library_alarm && !cluster.servers.iter().any(|it| it.has_library_error);
    let standbys = cluster.servers.iter().filter(|it| it.scope == own.scope);
    let candidates = standbys.filter(|it| it.state == ServerState::Candidate);
    let candidates = candidates.filter(|it| !it.has_library_error && !is_unattributed);
    let steps = candidates.map(|it| {
        check_damage(cluster, it)?;
        check_replay(cluster, recent, it)?;
        check_backlogs(recent).map(|()| Step::SwitchOver(it.name.clone()))
    });
    match steps.min_by_key(Result::is_err) {
        Some(step) => step,
        None if cluster.has_library_alarm => Err(format!(
            "{name} has the alarm library-unloadable. Run pg-witness maintain on the standby first."
        )),
        None => Err(format!("No standby of {name} can take over.")),
    }
}

/// Fails if the standby's packages may be half-installed, or its data is damaged.
fn check_damage(cluster: &ClusterReport, standby: &ServerReport) -> Result<(), String> {
    let name = &standby.name;
    let is_incomplete = cluster.incomplete_updates.contains(name);
    if is_incomplete && cluster.maintained.as_ref() == Some(name) {
        Err(format!("The update of {name} is still running."))
    } else if is_incomplete {
        Err(format!(
            "The last update of {name} has not completed. Repeat it there first."
        ))
    } else if cluster.damaged.contains(name) {
        Err(format!("{name} has the alarm checksum-failures."))
    } else {
        Ok(())
    }
}

/// Fails unless the standby would be promoted soon. Writes stop until it has replayed all WAL, however
/// little that is. A lag that stays unknown is no obstacle, because waiting would not end it.
fn check_replay(
    cluster: &ClusterReport,
    recent: &RecentStatuses,
    standby: &ServerReport,
) -> Result<(), String> {
    let needed = REPLAY_OBSERVATION_TIME.saturating_add(standby.loop_wait.saturating_mul(2));
    let name = &standby.name;
    if let Some((lag, trend)) = standby.replay.zip(recent.replay(cluster, standby)) {
        // The verdict is No if replay stands still for long, except behind a reader that the promotion ends.
        let is_held = trend.stands_still() && lag.bytes < HELD_BYTES_MAX;
        if trend.may_shrink() || lag.time > LASTING_LAG_TIME_MAX && !is_held {
            return Err(format!(
                "{name} must replay {} of WAL, which would prolong the switchover.",
                bytes(lag.bytes)
            ));
        }
    }
    if recent.is_idle(standby) || recent.has_watched(cluster, standby, needed) {
        Ok(())
    } else {
        Err(format!("The lag of replay on {name} is not known yet."))
    }
}

/// Fails while a backlog of the primary shrinks.
fn check_backlogs(recent: &RecentStatuses) -> Result<(), String> {
    let Some((backlog, trend)) = recent.backlogs().find(|(_, it)| it.may_shrink()) else {
        return Ok(());
    };
    let size = bytes(trend.bytes());
    Err(match backlog {
        Backlog::Archive => {
            format!("The archive lacks {size} of WAL, which would delay this server's return.")
        }
        Backlog::Consumer(slot) => format!(
            "The consumer of the slot {slot} lags by {size} of WAL, which could prolong the switchover."
        ),
    })
}

/// Returns `true` if `server` holds the leader key.
pub(super) fn is_primary(clusters: &[ClusterReport], server: &PatroniServer) -> bool {
    let own = own_cluster(clusters, server).and_then(|(_, own)| own);
    own.is_some_and(|it| it.state == ServerState::Primary)
}

/// Returns `server` and its cluster, if the server runs and the cluster is redundant.
fn running_server<'a>(
    clusters: &'a [ClusterReport],
    server: &PatroniServer,
) -> Result<(&'a ClusterReport, &'a ServerReport), String> {
    let not_running = || format!("Patroni does not report that {} runs.", server.name);
    let (cluster, own) = own_cluster(clusters, server).ok_or_else(not_running)?;
    cluster.check_redundancy()?;
    let own = own.filter(|it| it.state != ServerState::Down);
    Ok((cluster, own.ok_or_else(not_running)?))
}

/// Returns the cluster of `server`, and that server unless it is missing.
fn own_cluster<'a>(
    clusters: &'a [ClusterReport],
    server: &PatroniServer,
) -> Option<(&'a ClusterReport, Option<&'a ServerReport>)> {
    let of_scope = clusters.iter().filter_map(|cluster| {
        let own = cluster.servers.iter().find(|it| it.is(server));
        let has_scope = cluster.servers.iter().any(|it| it.scope == server.scope);
        has_scope.then_some((cluster, own))
    });
    // A cluster for which this host is only the witness can use the same names.
    of_scope.max_by_key(|(_, own)| own.map(|it| it.is_local))
}

impl ClusterReport {
    pub(super) fn has_vote(&self) -> bool {
        self.vote.votes && self.vote.has_quorum
    }

    fn check_redundancy(&self) -> Result<(), String> {
        let no_writes = self.no_writes.as_ref().filter(|_| !self.is_standby_cluster);
        match (&self.no_failover, no_writes) {
            (Some(verdict), _) => Err(format!("Failover of {}: {verdict}", self.name)),
            (None, Some(writes)) => Err(format!("Writes to {}: {writes}", self.name)),
            (None, None) => Ok(()),
        }
    }
}

impl ServerReport {
    fn is(&self, server: &PatroniServer) -> bool {
        self.scope == server.scope && self.name == server.name
    }
}

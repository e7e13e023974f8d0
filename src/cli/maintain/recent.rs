//! The conditions that have lasted through consecutive statuses. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cli::query::report::{ClusterReport, ServerReport, ServerState};
use crate::reactor::Instant;

/// A standby whose replay lags by less keeps up with its primary.
const REPLAY_LAG_TIME_MAX: Duration = Duration::from_secs(2);

/// The names for which a condition holds, each with the times of the first and the last status in a row.
#[derive(Debug)]
struct Streaks<K>(BTreeMap<K, (Instant, Instant)>);

impl<K> Default for Streaks<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Streaks<K> {
    fn observe(&mut self, names: impl Iterator<Item = K>, now: Instant) {
        let continued = |name| {
            let began = self.0.get(&name).map_or(now, |(first, _)| *first);
            (name, (began, now))
        };
        self.0 = names.map(continued).collect();
    }

    fn length(&self, name: &K) -> Option<Duration> {
        let (first, last) = self.0.get(name)?;
        Some(last.saturating_duration_since(*first))
    }
}

/// The summary of the statuses that one wait has read.
#[derive(Debug, Default)]
pub(super) struct RecentStatuses {
    without_quorum: Streaks<String>,
    isolated: Streaks<String>,
    with_vote: Streaks<String>,
    /// The standbys that keep up, and those whose lag is unknown, by their cluster, scope and name.
    keeping_up: Streaks<[String; 3]>,
    unmeasured: Streaks<[String; 3]>,
}

impl RecentStatuses {
    pub(super) fn observe(&mut self, clusters: &[ClusterReport], now: Instant) {
        let names = |is_meant: fn(&ClusterReport) -> bool| {
            let found = clusters.iter().filter(move |it| is_meant(it));
            found.map(|it| it.name.clone())
        };
        self.without_quorum
            .observe(names(|it| !it.vote.has_quorum), now);
        self.isolated
            .observe(names(|it| !it.vote.has_quorum && it.vote.is_isolated), now);
        self.with_vote.observe(names(ClusterReport::has_vote), now);
        let servers = |is_meant: fn(&ServerReport) -> bool| {
            clusters.iter().flat_map(move |cluster| {
                let found = cluster.servers.iter().filter(move |it| is_meant(it));
                found.map(|it| key(cluster, it))
            })
        };
        let keeping_up = servers(|it| it.replay.is_some_and(|it| it.time < REPLAY_LAG_TIME_MAX));
        self.keeping_up.observe(keeping_up, now);
        let unmeasured = servers(|it| it.replay.is_none() && it.state == ServerState::Candidate);
        self.unmeasured.observe(unmeasured, now);
    }

    /// Returns the time for which a cluster has had no quorum.
    pub(super) fn without_quorum(&self, cluster: &ClusterReport) -> Option<Duration> {
        self.without_quorum.length(&cluster.name)
    }

    /// Returns the time for which no other member of a cluster has been connected.
    pub(super) fn isolated(&self, cluster: &ClusterReport) -> Option<Duration> {
        self.isolated.length(&cluster.name)
    }

    /// Returns the time for which this host has voted in a quorum of a cluster.
    pub(super) fn with_vote(&self, cluster: &ClusterReport) -> Option<Duration> {
        self.with_vote.length(&cluster.name)
    }

    /// Returns the time for which a standby's lag has stayed short, or has stayed unknown.
    pub(super) fn without_lag(
        &self,
        cluster: &ClusterReport,
        standby: &ServerReport,
    ) -> Option<Duration> {
        let key = key(cluster, standby);
        (self.keeping_up.length(&key)).or(self.unmeasured.length(&key))
    }
}

fn key(cluster: &ClusterReport, server: &ServerReport) -> [String; 3] {
    [&cluster.name, &server.scope, &server.name].map(String::clone)
}

//! The conditions that have lasted through consecutive statuses. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use super::backlog::{Backlog, Sample, Trend};
use crate::cli::query::report::{ClusterReport, ServerReport, ServerState};
use crate::reactor::Instant;

/// A standby whose replay lags by less keeps up with its primary.
const REPLAY_LAG_TIME_MAX: Duration = Duration::from_secs(2);

/// The most WAL that a primary without load writes between two statuses. The write check needs far less.
const IDLE_WAL_BYTES_MAX: u64 = 4 << 10;

/// The standbys that have replayed all WAL of the primary on this host.
#[derive(Debug, Clone)]
pub(super) struct Replayed {
    /// The end of that WAL.
    pub(super) position: u64,
    pub(super) standbys: Vec<String>,
}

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
    /// The standbys whose lag is known, and those whose lag is unknown, by their cluster, scope and name.
    measured: Streaks<[String; 3]>,
    unmeasured: Streaks<[String; 3]>,
    /// The standbys that do not keep up.
    replay: BTreeMap<[String; 3], Trend>,
    backlogs: BTreeMap<Backlog, Trend>,
    /// The last two measurements, the latest first.
    replayed: [Option<Replayed>; 2],
    /// The longest time that an observation may take.
    patience: Duration,
}

impl RecentStatuses {
    /// Returns an empty summary for a wait of at most `limit`, which an observation alone must not use up.
    pub(super) fn within(limit: Duration) -> Self {
        Self {
            patience: limit / 2,
            ..Self::default()
        }
    }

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
        self.measured
            .observe(servers(|it| it.replay.is_some()), now);
        let unmeasured = servers(|it| it.replay.is_none() && it.state == ServerState::Candidate);
        self.unmeasured.observe(unmeasured, now);
        let lagging = clusters.iter().flat_map(|cluster| {
            cluster.servers.iter().filter_map(move |server| {
                let lag = server.replay.filter(|it| it.time >= REPLAY_LAG_TIME_MAX)?;
                let sample = Sample {
                    at: now,
                    bytes: lag.bytes,
                    position: lag.position,
                };
                Some((key(cluster, server), sample))
            })
        });
        // A short wait must not make a lag count as lasting.
        continue_trends(&mut self.replay, lagging, Duration::MAX);
    }

    /// Records the bytes of each backlog that is not empty.
    pub(super) fn observe_backlogs(&mut self, backlogs: Vec<(Backlog, u64)>, now: Instant) {
        let sample = |bytes| Sample {
            at: now,
            bytes,
            position: None,
        };
        let samples = backlogs.into_iter().map(|(it, bytes)| (it, sample(bytes)));
        continue_trends(&mut self.backlogs, samples, self.patience);
    }

    pub(super) fn observe_replayed(&mut self, latest: Option<Replayed>) {
        self.replayed = [latest, self.replayed[0].take()];
    }

    /// Returns `true` if a standby has had no lag in the last two measurements, and the primary no load between them.
    pub(super) fn is_idle(&self, standby: &ServerReport) -> bool {
        let [Some(latest), Some(earlier)] = &self.replayed else {
            return false;
        };
        latest.position.abs_diff(earlier.position) <= IDLE_WAL_BYTES_MAX
            && [latest, earlier]
                .iter()
                .all(|it| it.standbys.contains(&standby.name))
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

    /// Returns `true` if a standby's lag has been known, or unknown, for the time that it `needs` to show.
    pub(super) fn has_watched(
        &self,
        cluster: &ClusterReport,
        standby: &ServerReport,
        needs: Duration,
    ) -> bool {
        let key = key(cluster, standby);
        let watched = (self.measured.length(&key)).or(self.unmeasured.length(&key));
        watched >= Some(needs.min(self.patience))
    }

    /// Returns the trend of a standby's lag, unless the standby keeps up.
    pub(super) fn replay(&self, cluster: &ClusterReport, standby: &ServerReport) -> Option<&Trend> {
        self.replay.get(&key(cluster, standby))
    }

    pub(super) fn backlogs(&self) -> impl Iterator<Item = (&Backlog, &Trend)> {
        self.backlogs.iter()
    }
}

/// Replaces `trends` by those that `samples` continue or begin.
fn continue_trends<K: Ord>(
    trends: &mut BTreeMap<K, Trend>,
    samples: impl Iterator<Item = (K, Sample)>,
    patience: Duration,
) {
    let mut earlier = std::mem::take(trends);
    for (name, sample) in samples {
        let trend = Trend::continued(earlier.remove(&name), sample, patience);
        trends.insert(name, trend);
    }
}

fn key(cluster: &ClusterReport, server: &ServerReport) -> [String; 3] {
    [&cluster.name, &server.scope, &server.name].map(String::clone)
}

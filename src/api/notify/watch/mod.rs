//! Decides when to notify: the state of the clusters and instants in, notifications out.
//! Pure.
//!
//! A change of the verdict is reported once it has lasted for `after`, so that neither a restart nor a
//! switchover is reported. An outage for writes is reported when it has outlasted the deadline for a
//! failover. `problem` has the rules for both, including those for flapping. A loss of committed
//! entries is reported at once, because the witness may recover from it sooner (S13).

mod alarms;
mod certificates;
mod configuration;
mod findings;
mod problem;
mod wording;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use self::configuration::ConfigurationWatch;
use self::findings::FindingsWatch;
use self::problem::{ProblemState, ProblemWatch};
use self::wording::Wording;
use super::notification::{Notification, NotificationEvent, ProblemKey};
use crate::appliance::update::events::UpdateEvent;
use crate::failover::{Assessment, Failover, FailoverAnswer, Level, Verdict, Writes, WritesAnswer};
use crate::reactor::Instant;
use crate::util::limits::NOTIFICATION_AGE_MAX;

/// The upper limit of `after` for writes. A long `after` is meant to hide the maintenance of a
/// standby, and must not hide a flapping outage or delay the notification of its end.
const WRITES_AFTER_MAX: Duration = Duration::from_secs(180);

/// How long a receiver should assume that a reported problem lasts: until the next reminder,
/// which may be late.
const PROBLEM_TIME: Duration = Duration::from_secs(86_400 + 3_600);

/// An update step is still reported if it precedes this process by at most this time, because the
/// witness restarts when a new version is tried or refused.
const UPDATE_TIME: Duration = Duration::from_secs(30);

/// One moment on two clocks. Decisions use the monotonic clock, and messages show the wall clock.
#[derive(Debug, Clone, Copy)]
pub struct BothClocks {
    /// On the monotonic clock.
    pub now: Instant,
    /// On the wall clock.
    pub wall: SystemTime,
}

impl BothClocks {
    /// Returns the wall-clock time that is `time` in the past, by the clock's current setting.
    fn wall_before(self, time: Duration) -> SystemTime {
        self.wall.checked_sub(time).unwrap_or(self.wall)
    }

    fn wall_after(self, time: Duration) -> SystemTime {
        self.wall.checked_add(time).unwrap_or(self.wall)
    }
}

/// The state of one cluster.
#[derive(Debug, Clone, Copy)]
pub struct ClusterState<'a> {
    /// The cluster's configured name.
    pub name: &'a str,
    /// The cluster's condition as a sentence; empty if none is known.
    pub condition: &'a str,
    /// Whether a failover would work.
    pub verdict: &'a Verdict,
    /// Whether writes are accepted.
    pub writes: &'a Writes,
    /// The latest changes of primary, oldest first, or `None` if the cluster has not started.
    pub failovers: Option<&'a [Failover]>,
    /// Whether the Raft leader lacks entries that are committed here.
    pub has_diverged: bool,
}

/// The start of each problem that was reported and has not ended.
pub type OpenProblems = BTreeMap<ProblemKey, SystemTime>;

/// The problems and failovers of a cluster that have caused a notification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reported {
    /// The problems whose end was not reported.
    pub open: OpenProblems,
    /// The number of the last known change of primary.
    pub last_failover: Option<u64>,
}

/// Tracks the reported problems and events of all clusters.
pub struct ClustersWatch {
    witness: String,
    after: Duration,
    clusters: BTreeMap<String, ClusterWatch>,
    configuration: ConfigurationWatch,
    /// The uptime of the last known step of an update; earlier ones are not reported.
    last_update: Duration,
}

/// Tracks the reported problems and events of one cluster.
#[derive(Default)]
struct ClusterWatch {
    /// Whether a failover would have worked at some time since the start.
    was_ready: bool,
    failover: ProblemWatch,
    writes: ProblemWatch,
    findings: FindingsWatch,
    /// The number of the last known change of primary. Changes before the first check are not
    /// reported.
    last_failover: Option<u64>,
    /// Whether `last_failover` is that of an earlier process.
    is_recalled: bool,
    /// [`ClusterState::has_diverged`] at the last check.
    has_diverged: bool,
    /// How many divergences were reported.
    divergences: u64,
}

impl ClustersWatch {
    /// Returns a watch that has reported nothing. `witness` is the name of this host, and `uptime`
    /// is the time since the host booted.
    pub fn new(witness: String, after: Duration, uptime: Duration) -> Self {
        Self {
            witness,
            after,
            clusters: BTreeMap::new(),
            configuration: ConfigurationWatch::default(),
            last_update: uptime.saturating_sub(UPDATE_TIME),
        }
    }

    /// Returns the notifications that are due about updates. `latest` has the latest steps, oldest
    /// first. A step that a later one has superseded is reported only if it is a verdict, because
    /// the previous process may have reported the others.
    pub fn observe_updates(&mut self, latest: &[UpdateEvent], at: SystemTime) -> Vec<Notification> {
        let last = latest.last().map_or(Duration::ZERO, |event| event.uptime);
        let is_new = |event: &&UpdateEvent| {
            let is_over = event.uptime < last;
            event.uptime > self.last_update && (!is_over || event.step.is_verdict())
        };
        let news = latest.iter().filter(is_new);
        let notifications = news
            .map(|event| Notification::of_update(event, &self.witness, at))
            .collect();
        self.last_update = self.last_update.max(last);
        notifications
    }

    /// Returns how long a verdict must last before it is reported.
    pub fn after(&self) -> Duration {
        self.after
    }

    /// Sets how long a verdict must last before it is reported.
    pub fn set_after(&mut self, after: Duration) {
        self.after = after;
    }

    /// Returns `true` if every cluster has been ready for a failover at least once, and no verdict
    /// or outage is reported as a problem. The first condition keeps a witness that restarts
    /// repeatedly from appearing healthy. The cluster of a skipped file is never ready.
    pub fn is_well(&self) -> bool {
        let mut clusters = self.clusters.values();
        !self.clusters.is_empty()
            && !self.configuration.lacks_cluster
            && clusters.all(|it| {
                it.was_ready
                    && it
                        .failover
                        .open_since()
                        .or(it.writes.open_since())
                        .is_none()
            })
    }

    /// Returns `true` if the cluster is unknown. The caller then adds it with
    /// [`ClustersWatch::recall`].
    pub fn is_new(&self, cluster: &str) -> bool {
        !self.clusters.contains_key(cluster)
    }

    /// Adds a cluster, with the problems and failovers that were reported before this process
    /// started.
    pub fn recall(&mut self, cluster: &str, reported: &Reported, now: Instant) {
        let watch = self.clusters.entry(cluster.into()).or_default();
        let since = |event: NotificationEvent| reported.open.get(&event.into()).copied();
        watch
            .failover
            .recall(since(NotificationEvent::FailoverImpossible), now);
        watch
            .writes
            .recall(since(NotificationEvent::WritesDown), now);
        watch.findings.recall(&reported.open, now);
        self.configuration.alarms.recall(&reported.open, now);
        if reported.last_failover.is_some() {
            (watch.last_failover, watch.is_recalled) = (reported.last_failover, true);
        }
    }

    /// Returns the state that [`ClustersWatch::recall`] needs after a restart.
    pub fn reported(&self, cluster: &str) -> Reported {
        let Some(watch) = self.clusters.get(cluster) else {
            return Reported::default();
        };
        let problems = [
            (NotificationEvent::FailoverImpossible, &watch.failover),
            (NotificationEvent::WritesDown, &watch.writes),
        ];
        let open = problems
            .iter()
            .filter_map(|(event, it)| Some(((*event).into(), it.open_since()?)));
        let open = open.chain(self.configuration.alarms.open());
        Reported {
            open: open.chain(watch.findings.open()).collect(),
            last_failover: watch.last_failover,
        }
    }

    /// Forgets the clusters that are not in `configured`.
    pub fn retain(&mut self, configured: &[&str]) {
        self.clusters
            .retain(|name, _| configured.contains(&&**name));
    }

    /// Records the state of a cluster, and returns the notifications that are due.
    pub fn observe(&mut self, state: ClusterState<'_>, moment: BothClocks) -> Vec<Notification> {
        let watch = self.clusters.entry(state.name.into()).or_default();
        let wording = Wording {
            witness: &self.witness,
            state,
            moment,
        };
        let failovers = watch
            .new_failovers(state.failovers, moment.wall)
            .into_iter();
        let mut notifications: Vec<_> = failovers.map(|it| wording.failover(it)).collect();
        let had_diverged = std::mem::replace(&mut watch.has_diverged, state.has_diverged);
        if state.has_diverged && !had_diverged {
            watch.divergences = watch.divergences.saturating_add(1);
            notifications.push(wording.divergence(watch.divergences));
        }
        if let Some(outage) = outage(state.writes) {
            let change = watch
                .writes
                .observe(outage, self.after.min(WRITES_AFTER_MAX), moment);
            notifications.extend(change.map(|it| wording.writes(it)));
        }
        // An excuse ends no problem that has been reported.
        let is_excused = state.verdict.is_excused && watch.failover.open_since().is_none();
        let verdict = if state.verdict.answer == FailoverAnswer::Yes || is_excused {
            watch.was_ready = true;
            ProblemState::Absent
        } else {
            ProblemState::Present
        };
        let change = watch.failover.observe(verdict, self.after, moment);
        notifications.extend(change.map(|it| wording.verdict(it)));
        notifications
    }

    /// Returns the notifications that are due about a cluster's certificates, protections and audit.
    pub fn observe_findings(
        &mut self,
        state: ClusterState<'_>,
        cluster: &Assessment,
        moment: BothClocks,
    ) -> Vec<Notification> {
        let Some(watch) = self.clusters.get_mut(state.name) else {
            return Vec::new();
        };
        let wording = Wording {
            witness: &self.witness,
            state,
            moment,
        };
        watch.findings.observe(cluster, self.after, &wording)
    }

    /// Returns the reported problems of a cluster that still last, once a minute. Alertmanager keeps
    /// alerts only in memory, and expects its clients to send them again.
    pub fn refresh(&mut self, state: ClusterState<'_>, moment: BothClocks) -> Vec<Notification> {
        let Some(watch) = self.clusters.get_mut(state.name) else {
            return Vec::new();
        };
        let wording = Wording {
            witness: &self.witness,
            state,
            moment,
        };
        let verdict = watch.failover.refresh(moment.now);
        let writes = state
            .writes
            .level
            .and_then(|_| watch.writes.refresh(moment.now));
        let mut lasting = watch.findings.refresh(&wording);
        lasting.extend(verdict.map(|it| wording.verdict(it)));
        lasting.extend(writes.map(|it| wording.writes(it)));
        lasting
    }
}

impl ClusterWatch {
    /// Returns the failovers since the last check. The first primary of a new cluster is not a
    /// failover.
    fn new_failovers<'a>(
        &mut self,
        failovers: Option<&'a [Failover]>,
        now: SystemTime,
    ) -> Vec<&'a Failover> {
        let Some(failovers) = failovers else {
            return Vec::new();
        };
        let last = failovers.last().map_or(0, |last| last.number);
        // The numbers restart at 1 if the history was lost or the data directory has changed.
        let known = self.last_failover.replace(last).unwrap_or(last);
        // Notifications may have been switched off for months since the number was saved.
        let is_recalled = std::mem::take(&mut self.is_recalled);
        let is_old = |it: &Failover| {
            now.duration_since(it.at)
                .is_ok_and(|age| age > NOTIFICATION_AGE_MAX)
        };
        let new = failovers
            .iter()
            .filter(|it| it.number > known && it.from.is_some());
        new.filter(|it| !(is_recalled && is_old(it))).collect()
    }
}

/// Returns the state of the outage for writes, or `None` if it is unknown.
fn outage(writes: &Writes) -> Option<ProblemState> {
    match writes.level {
        Some(Level::Alarm) => {
            let age = Duration::from_millis(writes.since_ms.unwrap_or(0));
            Some(ProblemState::Overdue(age))
        }
        Some(_) => Some(ProblemState::Tolerated),
        None => (writes.answer != WritesAnswer::Unknown).then_some(ProblemState::Absent),
    }
}

#[cfg(test)]
mod tests;

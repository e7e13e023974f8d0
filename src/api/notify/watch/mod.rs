//! Decides when to notify: the state of the clusters and instants in, notifications out.
//! Pure.
//!
//! A change of the answer to "would a failover work now?" is reported once it has lasted for
//! `after`, so that neither a restart nor a switchover is reported. A problem that lasts is
//! reported again every day. That committed entries were lost is reported at once: the witness
//! may get over it sooner (S13). An outage for writes is reported when it has outlasted the deadline
//! for a failover.

use std::time::{Duration, SystemTime};

use litemap::LiteMap;

use super::notification::{EVENT_TIME, Notification, NotificationEvent};
use crate::appliance::update::events::UpdateEvent;
use crate::reactor::Instant;
use crate::status::{Failover, FailoverAnswer, Level, Verdict, Writes, WritesAnswer};

/// Time between two notifications of the same problem.
const REMINDER_PAUSE: Duration = Duration::from_secs(86_400);

/// Interval at which a lasting problem is sent to Alertmanager again, as Prometheus does.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// How long a receiver should assume that a reported problem lasts: until the next reminder,
/// which may be late.
const PROBLEM_TIME: Duration = Duration::from_secs(86_400 + 3_600);

/// A step of an update that is so much older than this process is news still: the witness starts
/// again when a new version is tried or refused.
const UPDATE_TIME: Duration = Duration::from_secs(30);

/// The same moment on both clocks: the first decides, the second is shown.
#[derive(Debug, Clone, Copy)]
pub struct BothClocks {
    /// On the monotonic clock.
    pub now: Instant,
    /// On the wall clock.
    pub wall: SystemTime,
}

impl BothClocks {
    /// The wall clock's time at an earlier instant, as the clock is set now.
    fn wall_at(self, earlier: Instant) -> SystemTime {
        let ago = self.now.saturating_duration_since(earlier);
        self.wall.checked_sub(ago).unwrap_or(self.wall)
    }

    fn wall_after(self, time: Duration) -> SystemTime {
        self.wall.checked_add(time).unwrap_or(self.wall)
    }
}

/// The state of one cluster.
#[derive(Debug, Clone, Copy)]
pub struct ClusterState<'a> {
    /// Its configured name.
    pub name: &'a str,
    /// Whether a failover would work.
    pub verdict: &'a Verdict,
    /// Whether writes are accepted.
    pub writes: &'a Writes,
    /// Its last changes of primary, oldest first; none if it has not started.
    pub failovers: Option<&'a [Failover]>,
    /// The Raft leader lacks what is committed here.
    pub has_diverged: bool,
}

/// The beginning of each problem of a cluster that was reported, and whose end was not.
#[derive(Debug, Clone, Copy, Default)]
pub struct OpenProblems {
    /// A failover would not work.
    pub failover: Option<SystemTime>,
    /// The database accepts no writes.
    pub writes: Option<SystemTime>,
}

/// What was reported of all clusters.
pub struct ClustersWatch {
    witness: String,
    after: Duration,
    clusters: LiteMap<String, ClusterWatch>,
    /// The uptime of the last known step of an update; earlier ones are not reported.
    last_update: Duration,
}

/// What was reported of one cluster.
#[derive(Default)]
struct ClusterWatch {
    /// Whether a failover would have worked at some time since the start.
    was_ready: bool,
    failover: ProblemWatch,
    writes: ProblemWatch,
    /// The number of the last known change of primary. Those before the first look are not
    /// reported.
    last_failover: Option<u64>,
    /// [`ClusterState::has_diverged`] at the last look.
    has_diverged: bool,
    /// How many divergences were reported.
    divergences: u64,
}

/// The reports about one kind of problem.
#[derive(Default)]
struct ProblemWatch {
    /// The reported problem, until its end is reported.
    problem: Option<Problem>,
    /// Since when the answer has differed from what was reported.
    differs_since: Option<Instant>,
}

struct Problem {
    since: SystemTime,
    reported: Instant,
    /// When it was last reported or refreshed.
    refreshed: Instant,
}

/// What is to be reported of a problem.
struct ProblemChange {
    since: SystemTime,
    /// When it ended; none while it lasts.
    ended: Option<SystemTime>,
    /// Whether its beginning was reported before.
    is_reminder: bool,
}

impl ClustersWatch {
    /// Nothing has been reported. `witness` is the host name of this machine, and `uptime` the
    /// time since it was started.
    pub fn new(witness: String, after: Duration, uptime: Duration) -> Self {
        Self {
            witness,
            after,
            clusters: LiteMap::new(),
            last_update: uptime.saturating_sub(UPDATE_TIME),
        }
    }

    /// Returns what is to be reported of updates. `latest`: their last steps, the oldest first. Of
    /// those that are over, only verdicts are news: the process before this one may have reported
    /// the others.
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

    /// How long an answer must last before it is reported.
    pub fn after(&self) -> Duration {
        self.after
    }

    /// Changes how long an answer must last before it is reported.
    pub fn set_after(&mut self, after: Duration) {
        self.after = after;
    }

    /// Whether a failover would have worked in every cluster, and no problem is reported.
    /// False until all clusters have been ready once: a witness that restarts again and again
    /// is not well.
    pub fn is_well(&self) -> bool {
        let mut clusters = self.clusters.values();
        !self.clusters.is_empty()
            && clusters.all(|it| {
                it.was_ready && it.failover.problem.is_none() && it.writes.problem.is_none()
            })
    }

    /// Whether a cluster is new here. It is to be introduced with [`ClustersWatch::recall`].
    pub fn is_new(&self, cluster: &str) -> bool {
        !self.clusters.contains_key(cluster)
    }

    /// Adds a cluster, with the problems that were reported before this process started.
    pub fn recall(&mut self, cluster: &str, open: OpenProblems, now: Instant) {
        let recalled = |since: Option<SystemTime>| ProblemWatch {
            problem: since.map(|since| Problem {
                since,
                reported: now,
                refreshed: now,
            }),
            differs_since: None,
        };
        let watch = ClusterWatch {
            failover: recalled(open.failover),
            writes: recalled(open.writes),
            ..ClusterWatch::default()
        };
        self.clusters.insert(cluster.into(), watch);
    }

    /// Forgets the clusters that are not in `configured`.
    pub fn retain(&mut self, configured: &[&str]) {
        self.clusters
            .retain(|name, _| configured.contains(&&**name));
    }

    /// Returns what is to be reported of a cluster.
    pub fn observe(&mut self, state: ClusterState<'_>, moment: BothClocks) -> Vec<Notification> {
        let watch = self.clusters.entry(state.name.into()).or_default();
        let template = template(&self.witness, state.name, moment);
        let failovers = watch.new_failovers(state.failovers).into_iter();
        let mut notifications: Vec<_> = failovers
            .map(|failover| Notification {
                title: failover.to_string(),
                text: format!(
                    "{}Data lost: {}. Would another failover work now? {}",
                    failover
                        .early_release()
                        .map(|it| it + " ")
                        .unwrap_or_default(),
                    failover.loss.text,
                    text(state.verdict)
                ),
                since: failover.at,
                sequence: failover.number,
                ..template.clone()
            })
            .collect();
        let had_diverged = std::mem::replace(&mut watch.has_diverged, state.has_diverged);
        if state.has_diverged && !had_diverged {
            watch.divergences = watch.divergences.saturating_add(1);
            notifications.push(Notification {
                event: NotificationEvent::Diverged,
                title: format!("{}: committed entries are lost", state.name),
                text: text(state.verdict),
                sequence: watch.divergences,
                ..template.clone()
            });
        }
        let works = state.verdict.answer == FailoverAnswer::Yes;
        watch.was_ready |= works;
        notifications.extend(watch.outage(state, &template, moment));
        let news = watch.failover.compare(works, self.after, moment);
        notifications.extend(news.map(|news| news.of_failover(state, template, moment)));
        notifications
    }

    /// Returns the reported problems of a cluster that still last, once a minute. Alertmanager keeps
    /// alerts only in memory, and expects its clients to send them again.
    pub fn refresh(&mut self, state: ClusterState<'_>, moment: BothClocks) -> Vec<Notification> {
        let Some(watch) = self.clusters.get_mut(state.name) else {
            return Vec::new();
        };
        let template = || template(&self.witness, state.name, moment);
        let fails = state.verdict.answer != FailoverAnswer::Yes;
        let failover = watch.failover.refresh(fails, moment.now);
        let writes = watch
            .writes
            .refresh(state.writes.level.is_some(), moment.now);
        let failover = failover.map(|news| news.of_failover(state, template(), moment));
        let writes = writes.map(|news| news.of_writes(state, template(), moment));
        failover.into_iter().chain(writes).collect()
    }
}

/// Returns the fields that all notifications about a cluster share.
fn template(witness: &str, cluster: &str, moment: BothClocks) -> Notification {
    Notification {
        event: NotificationEvent::Failover,
        cluster: cluster.into(),
        witness: witness.into(),
        title: String::new(),
        text: String::new(),
        since: moment.wall,
        at: moment.wall,
        until: moment.wall_after(EVENT_TIME),
        sequence: 0,
    }
}

impl ProblemChange {
    fn of_failover(
        self,
        state: ClusterState<'_>,
        template: Notification,
        moment: BothClocks,
    ) -> Notification {
        let unknown = state.verdict.answer == FailoverAnswer::Unknown;
        let what = match (self.ended, unknown, self.is_reminder) {
            (Some(_), ..) => "a failover would work again",
            (None, false, false) => "a failover would not work",
            (None, false, true) => "a failover still would not work",
            (None, true, false) => "unknown whether a failover would work",
            (None, true, true) => "still unknown whether a failover would work",
        };
        Notification {
            event: match self.ended {
                Some(_) => NotificationEvent::FailoverPossible,
                None => NotificationEvent::FailoverImpossible,
            },
            title: format!("{}: {what}", state.name),
            text: text(state.verdict),
            since: self.since,
            until: self
                .ended
                .unwrap_or_else(|| moment.wall_after(PROBLEM_TIME)),
            ..template
        }
    }

    fn of_writes(
        self,
        state: ClusterState<'_>,
        template: Notification,
        moment: BothClocks,
    ) -> Notification {
        let (event, what) = match (self.ended, self.is_reminder) {
            (Some(_), _) => (NotificationEvent::WritesResumed, "accepts writes again"),
            (None, false) => (NotificationEvent::WritesDown, "accepts no writes"),
            (None, true) => (NotificationEvent::WritesDown, "still accepts no writes"),
        };
        let (writes, verdict) = (&state.writes.sentence, text(state.verdict));
        Notification {
            event,
            title: format!("{}: the database {what}", state.name),
            text: format!("Are writes accepted? {writes} Would a failover work now? {verdict}"),
            since: self.since,
            until: self
                .ended
                .unwrap_or_else(|| moment.wall_after(PROBLEM_TIME)),
            ..template
        }
    }
}

impl ClusterWatch {
    /// The failovers that happened since the last look. The first primary of a new cluster
    /// is none.
    fn new_failovers<'a>(&mut self, failovers: Option<&'a [Failover]>) -> Vec<&'a Failover> {
        let Some(failovers) = failovers else {
            return Vec::new();
        };
        let last = failovers.last().map_or(0, |last| last.number);
        // A history that was lost, or is in another folder now, begins with number 1 again.
        let known = self.last_failover.replace(last).unwrap_or(last);
        let new = failovers.iter().filter(|it| it.number > known);
        new.filter(|it| it.from.is_some()).collect()
    }

    /// Returns the notification about writes, if one is due.
    fn outage(
        &mut self,
        state: ClusterState<'_>,
        template: &Notification,
        moment: BothClocks,
    ) -> Option<Notification> {
        let writes = state.writes;
        let is_over = writes.answer != WritesAnswer::Unknown && writes.level.is_none();
        let is_decided = is_over || writes.level == Some(Level::Alarm);
        if is_decided && is_over != self.writes.problem.is_none() {
            let since = Duration::from_millis(writes.since_ms.unwrap_or(0));
            self.writes.differs_since = moment.now.checked_sub(since);
        }
        let news = is_decided.then(|| self.writes.compare(is_over, Duration::ZERO, moment))??;
        Some(news.of_writes(state, template.clone(), moment))
    }
}

impl ProblemWatch {
    /// Returns the reported problem if it `lasts` and a refresh is due.
    fn refresh(&mut self, lasts: bool, now: Instant) -> Option<ProblemChange> {
        let is_due =
            |it: &&mut Problem| now.saturating_duration_since(it.refreshed) >= REFRESH_INTERVAL;
        let problem = self.problem.as_mut().filter(|_| lasts).filter(is_due)?;
        problem.refreshed = now;
        Some(ProblemChange {
            since: problem.since,
            ended: None,
            is_reminder: false,
        })
    }

    /// Compares the answer with what was reported.
    fn compare(
        &mut self,
        works: bool,
        after: Duration,
        moment: BothClocks,
    ) -> Option<ProblemChange> {
        let now = moment.now;
        if works == self.problem.is_none() {
            self.differs_since = None;
            let problem = self.problem.as_mut()?;
            if now.saturating_duration_since(problem.reported) < REMINDER_PAUSE {
                return None;
            }
            problem.reported = now;
            return Some(ProblemChange {
                since: problem.since,
                ended: None,
                is_reminder: true,
            });
        }
        let differs_since = *self.differs_since.get_or_insert(now);
        if now.saturating_duration_since(differs_since) < after {
            return None;
        }
        self.differs_since = None;
        let changed = moment.wall_at(differs_since);
        let (since, ended) = match self.problem.take() {
            // The wall clock may have been set back.
            Some(problem) => (problem.since, Some(changed.max(problem.since))),
            None => {
                self.problem = Some(Problem {
                    since: changed,
                    reported: now,
                    refreshed: now,
                });
                (changed, None)
            }
        };
        Some(ProblemChange {
            since,
            ended,
            is_reminder: false,
        })
    }
}

/// The answer with its remedy, if there is one.
fn text(verdict: &Verdict) -> String {
    match &verdict.remedy {
        Some(remedy) => format!("{} {remedy}", verdict.sentence),
        None => verdict.sentence.clone(),
    }
}

#[cfg(test)]
mod tests;

//! One line for each cluster: what a person with many clusters reads first.

use super::severity::severity;
use super::{Overview, Watcher};
use crate::failover::{
    Assessment, CheckState, Condition, FailoverAnswer, Level, Verdict, VerdictReason, Writes,
};
use crate::patroni::Name;

/// One cluster in one line.
#[derive(Debug, Clone)]
pub struct ClusterSummary {
    /// Its configured name.
    pub cluster: String,
    /// The cluster's state in one sentence.
    pub condition: Condition,
    /// The verdict, without the checks that passed: the page requests this for hundreds of clusters.
    pub failover: Verdict,
    /// Whether its databases accept writes now.
    pub writes: Writes,
    /// The primary of each of its PostgreSQL clusters that has one.
    pub primaries: Vec<Name>,
    /// Its first note that is an alarm.
    pub alarm: Option<String>,
}

impl From<Assessment> for ClusterSummary {
    fn from(mut cluster: Assessment) -> Self {
        let checks = &mut cluster.failover.checks;
        checks.retain(|check| check.state != CheckState::Passed);
        let scopes = cluster.postgresql.into_iter();
        let alarm = cluster
            .notes
            .into_iter()
            .find(|note| note.level == Level::Alarm);
        Self {
            alarm: alarm.map(|note| note.text),
            cluster: cluster.cluster,
            condition: cluster.condition,
            failover: cluster.failover,
            writes: cluster.writes,
            primaries: scopes.filter_map(|it| it.scope.keys.leader).collect(),
        }
    }
}

impl ClusterSummary {
    /// The answer in a list. A yes gives way to an alarm, which a list would hide.
    pub fn sentence(&self) -> String {
        match &self.alarm {
            Some(alarm) if self.is_alarming() => format!("Yes, but: {alarm}"),
            _ => self.failover.sentence.clone(),
        }
    }

    /// Returns the answer whose color the line has.
    pub fn severity(&self) -> FailoverAnswer {
        severity([(&self.failover, &self.writes)], self.alarm.is_some())
    }

    /// Whether it is a yes with an alarm.
    pub fn is_alarming(&self) -> bool {
        self.failover.answer == FailoverAnswer::Yes && self.alarm.is_some()
    }
}

/// The process and a line for each cluster.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The process and the machine.
    pub watcher: Watcher,
    /// The clusters, the worst first, then by name.
    pub clusters: Vec<ClusterSummary>,
}

impl Summary {
    /// Puts the worst first.
    pub fn new(watcher: Watcher, mut clusters: Vec<ClusterSummary>) -> Self {
        clusters.sort_by(|a, b| {
            let rank = |line: &ClusterSummary| {
                let (answer, is_marked) = line.failover.severity();
                (answer, line.writes.level, line.alarm.is_some(), is_marked)
            };
            let worse = rank(b).cmp(&rank(a));
            worse.then_with(|| a.cluster.cmp(&b.cluster))
        });
        Self { watcher, clusters }
    }

    /// The worst verdict.
    pub fn worst(&self) -> Verdict {
        let worst = self.clusters.first();
        worst_of(
            worst.map(|line| (&*line.cluster, &line.failover)),
            self.clusters.len(),
        )
    }

    /// How many clusters have that answer.
    pub fn count(&self, answer: FailoverAnswer) -> usize {
        let answers = self.clusters.iter().map(|line| line.failover.answer);
        answers.filter(|found| *found == answer).count()
    }

    /// Returns the answer for all clusters, preceded by the number of outages if there are any.
    pub fn sentence(&self) -> String {
        let (ready, all) = (self.count(FailoverAnswer::Yes), self.clusters.len());
        let answer = if ready == all {
            format!("A failover would work in all {all} clusters.")
        } else {
            format!("A failover would work in {ready} of {all} clusters.")
        };
        let outages = self.clusters.iter().filter(|it| it.writes.level.is_some());
        match outages.count() {
            0 => answer,
            down => format!("Writes are down in {down} of {all} clusters. {answer}"),
        }
    }
}

impl Overview {
    /// Returns the answer whose color the headline has.
    pub fn severity(&self) -> FailoverAnswer {
        let clusters = || self.clusters.iter();
        let has_alarm =
            clusters().any(|it| it.alarm().is_some()) || !self.watcher.alarms.is_empty();
        severity(clusters().map(|it| (&it.failover, &it.writes)), has_alarm)
    }

    /// The worst of all clusters' verdicts, with the cluster's name if there are several.
    pub fn worst(&self) -> Verdict {
        let clusters = self.clusters.iter();
        let worst = clusters.max_by_key(|cluster| cluster.failover.severity());
        worst_of(
            worst.map(|cluster| (&*cluster.cluster, &cluster.failover)),
            self.clusters.len(),
        )
    }
}

pub(super) fn worst_of(worst: Option<(&str, &Verdict)>, clusters: usize) -> Verdict {
    let Some((name, verdict)) = worst else {
        return Verdict::new(
            FailoverAnswer::No,
            VerdictReason::NoCluster,
            "No. pg-witness could not start any cluster yet.",
        );
    };
    let mut verdict = verdict.clone();
    if clusters > 1 {
        verdict.sentence = format!("{name}: {}", verdict.sentence);
    }
    verdict
}

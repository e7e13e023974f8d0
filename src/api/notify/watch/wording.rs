//! The titles and texts of the notifications about a cluster. Pure.
//!
//! A text begins with the cluster's condition. It ends with the remedy, which may end with a command.

use super::alarms::AlarmChange;
use super::certificates::DESCRIBED_MAX;
use super::problem::{ProblemChange, ProblemPhase};
use super::{BothClocks, ClusterState, PROBLEM_TIME};
use crate::api::notify::notification::{Notification, NotificationEvent};
use crate::failover::{
    CertificateState, Failover, FailoverAnswer, Trigger, Verdict, WatchedCertificate,
};
use crate::util::logging::utc_seconds;

/// Creates the notifications about one cluster at one moment.
pub(super) struct Wording<'a> {
    pub witness: &'a str,
    pub state: ClusterState<'a>,
    pub moment: BothClocks,
}

impl Wording<'_> {
    /// Returns the notification of a change of primary.
    pub(super) fn failover(&self, failover: &Failover) -> Notification {
        let why = failover.explanation().map(|it| it + " ");
        let (why, loss) = (why.unwrap_or_default(), &failover.loss.text);
        let verdict = with_remedy(self.state.verdict);
        let text = format!("{why}Data lost: {loss}. Would another failover work now? {verdict}");
        let occurrence = self.occurrence(NotificationEvent::Failover, "", text);
        let is_planned =
            failover.is_of_maintenance || failover.trigger == Some(Trigger::Switchover);
        let planned_end = is_planned.then(|| failover.at.min(occurrence.at));
        Notification {
            title: failover.to_string(),
            since: planned_end.unwrap_or(failover.at),
            until: planned_end.unwrap_or(occurrence.until),
            sequence: failover.number,
            ..occurrence
        }
    }

    /// Returns the notification that the Raft leader lacks committed entries.
    pub(super) fn divergence(&self, sequence: u64) -> Notification {
        let text = format!(
            "The Raft leader lacks DCS writes that were already committed, so Patroni may act on \
             outdated keys. Would a failover work now? {}",
            with_remedy(self.state.verdict)
        );
        Notification {
            sequence,
            ..self.occurrence(
                NotificationEvent::Diverged,
                "the DCS has lost committed writes",
                text,
            )
        }
    }

    /// Returns a notification about the failover verdict.
    pub(super) fn verdict(&self, change: ProblemChange) -> Notification {
        let is_unknown = self.state.verdict.answer == FailoverAnswer::Unknown;
        let title = match (change.phase, is_unknown) {
            (ProblemPhase::Ended(_), _) => "a failover would work again",
            (ProblemPhase::Reminder, false) => "a failover still would not work",
            (ProblemPhase::Reminder, true) => "still unknown whether a failover would work",
            (_, false) => "a failover would not work",
            (_, true) => "unknown whether a failover would work",
        };
        let text = format!(
            "Would a failover work now? {}",
            with_remedy(self.state.verdict)
        );
        self.problem(NotificationEvent::FailoverImpossible, change, title, text)
    }

    /// Returns a notification about an outage for writes.
    pub(super) fn writes(&self, change: ProblemChange) -> Notification {
        let title = match change.phase {
            ProblemPhase::Ended(_) => "the database accepts writes again",
            ProblemPhase::Reminder => "the database still accepts no writes",
            _ => "the database accepts no writes",
        };
        let remedy = self
            .state
            .writes
            .remedy
            .as_ref()
            .map(|it| format!(" {it}."));
        let writes = self.state.writes.sentence.clone() + &remedy.unwrap_or_default();
        let verdict = with_remedy(self.state.verdict);
        let text = format!("Are writes accepted? {writes} Would a failover work now? {verdict}");
        self.problem(NotificationEvent::WritesDown, change, title, text)
    }

    /// Returns a notification about the certificates that are `due` for renewal.
    pub(super) fn certificates(
        &self,
        change: ProblemChange,
        due: &[WatchedCertificate],
    ) -> Notification {
        let notes = due
            .iter()
            .take(DESCRIBED_MAX)
            .filter_map(WatchedCertificate::note);
        let mut sentences: Vec<_> = notes
            .map(|it| match it.remedy {
                Some(remedy) => format!("{} {remedy}.", it.text),
                None => it.text,
            })
            .collect();
        if due.len() > DESCRIBED_MAX {
            sentences.push(format!("The status command lists all {}.", due.len()));
        }
        let title = if due.is_empty() {
            sentences
                .push("No certificate that is known to be in use expires within 30 days.".into());
            "no certificate needs renewal any more"
        } else if due.iter().any(|it| it.state == CertificateState::Expired) {
            "a certificate has expired"
        } else {
            "a certificate expires within 30 days"
        };
        self.problem(
            NotificationEvent::CertificateExpiring,
            change,
            title,
            sentences.join(" "),
        )
    }

    /// Returns a notification about one alarm.
    pub(super) fn alarm(&self, due: AlarmChange) -> Notification {
        let title = due.title();
        Notification {
            alarm: due.problem.alarm,
            ..self.problem(due.problem.event, due.change, &title, due.text)
        }
    }

    fn problem(
        &self,
        problem: NotificationEvent,
        change: ProblemChange,
        title: &str,
        mut text: String,
    ) -> Notification {
        if let ProblemPhase::Flapping(times) = change.phase {
            let since = utc_seconds(change.since);
            text = format!(
                "The problem is intermittent: it has occurred {times} times since {since}. {text}"
            );
        }
        let (event, until) = match change.phase {
            ProblemPhase::Ended(end) => (problem.end(), end),
            _ => (problem, self.moment.wall_after(PROBLEM_TIME)),
        };
        Notification {
            since: change.since,
            until,
            ..self.occurrence(event, title, text)
        }
    }

    fn occurrence(&self, event: NotificationEvent, title: &str, text: String) -> Notification {
        let cluster = self.state.name;
        let title = format!("{cluster}: {title}");
        let text = format!("{} {text}", self.state.condition)
            .trim_start()
            .to_owned();
        Notification {
            cluster: cluster.into(),
            ..Notification::of_host(event, &title, text, self.witness, self.moment.wall)
        }
    }
}

/// Returns the verdict's sentence, followed by its remedy if it has one.
fn with_remedy(verdict: &Verdict) -> String {
    match &verdict.remedy {
        Some(remedy) => format!("{} {remedy}", verdict.sentence),
        None => verdict.sentence.clone(),
    }
}

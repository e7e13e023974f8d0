//! The state of a cluster in one sentence: healthy, running without redundancy, or down.

use std::time::Duration;

use serde::Serialize;

use super::{
    FailoverAnswer, Level, Note, Raft, ScopeAssessment, Trigger, Verdict, VerdictReason, Writes,
    WritesReason,
};
use crate::util::codes::codes;
use crate::util::limits::FAILED_OVER_TIME;

codes! {
    /// The state of a cluster as its applications experience it.
    #[derive(Default)]
    pub enum ServiceState {
        /// The database is running, and would survive the failure of any one host.
        Healthy = "healthy",
        /// The database is running and a failover would work, but there is another problem.
        Impaired = "impaired",
        /// The database is running, and a failover would not work.
        NoRedundancy = "no-redundancy",
        /// Two servers may accept writes.
        SplitBrain = "split-brain",
        /// The database accepts no writes.
        Down = "down",
        /// The observations do not decide it.
        #[default]
        Unknown = "unknown",
    }
}

/// The summary of an assessment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Condition {
    /// The state.
    pub state: ServiceState,
    /// The state as a sentence. It is empty while no PostgreSQL cluster is known.
    pub sentence: String,
}

impl Condition {
    pub(super) fn of(
        raft: &Raft,
        scopes: &[ScopeAssessment],
        verdict: &Verdict,
        writes: &Writes,
        notes: &[Note],
    ) -> Self {
        use ServiceState::{Down, Healthy, Impaired, NoRedundancy, SplitBrain, Unknown};
        let after = match scopes {
            [only] => recent_failover(only).unwrap_or_default(),
            _ => String::new(),
        };
        let is_unimpaired = matches!(
            writes.reason,
            WritesReason::Primary | WritesReason::StandbyCluster
        ) && raft.survives_one_more_loss
            && notes.iter().all(|note| note.level < Level::Alarm);
        let (state, sentence) = match (verdict.answer, writes.reason) {
            _ if verdict.reason == VerdictReason::SecondPrimary => {
                (SplitBrain, "Risk of split brain.".into())
            }
            (_, WritesReason::SourceLost) => (Down, "Down: the source is not replicated.".into()),
            _ if writes.level.is_some() => (Down, "Down: writes are not accepted.".into()),
            (_, WritesReason::NoCluster) => (Unknown, String::new()),
            (_, WritesReason::NotObserved) => (Unknown, "The database state is unknown.".into()),
            (FailoverAnswer::Yes, _) if is_unimpaired => (Healthy, format!("Healthy{after}.")),
            (FailoverAnswer::Yes, _) => (Impaired, format!("Running with a problem{after}.")),
            (FailoverAnswer::Unknown, _) => (
                Unknown,
                format!("Running{after}; redundancy is not confirmed."),
            ),
            _ => (NoRedundancy, format!("Running without redundancy{after}.")),
        };
        Self { state, sentence }
    }
}

/// Returns the words for a change of primary that is recent, or still the reason for the verdict.
fn recent_failover(assessed: &ScopeAssessment) -> Option<String> {
    let scope = &assessed.scope;
    let (primary, previous) = scope.primary().zip(scope.previous_primary.as_ref())?;
    let is_recent = Duration::from_millis(scope.primary_since_ms?) <= FAILED_OVER_TIME;
    let last = scope.failovers.last();
    let last = last.filter(|it| it.from == Some(previous.shown()) && it.to == primary.shown())?;
    let kind = match last.trigger {
        Some(Trigger::Switchover) => "switchover",
        Some(Trigger::Recovery) => return None,
        _ => "failover",
    };
    (is_recent || assessed.failover.reason == VerdictReason::FailedOver)
        .then(|| format!(" after a successful {kind} to {primary}"))
}

//! While the primary accepts no writes, its fault precedes every obstacle to a later failover.

use super::vacancy::key_holder;
use crate::failover::checks::server;
use crate::failover::{
    Diagnosis, FailoverAnswer, Raft, ScopeAssessment, Verdict, VerdictReason, WritesReason,
};

/// Returns the fault for which the holder of the leader key accepts no writes, as a sentence.
pub(super) fn diagnosis(raft: &Raft, assessed: &ScopeAssessment) -> Option<Diagnosis> {
    let (scope, writes) = (&assessed.scope, &assessed.writes);
    key_holder(scope).ok()?;
    if let Some(remedy) = &writes.remedy {
        return Some(Diagnosis::new(&writes.cause, remedy.clone()));
    }
    let is_at_fault = matches!(
        writes.reason,
        WritesReason::PrimaryRefuses | WritesReason::PrimaryNotRunning
    );
    let primary = scope.primary_member().filter(|_| is_at_fault)?;
    let fault = server::fault(raft, scope, primary)?;
    Some(fault.within(|cause| format!("The primary {} {cause}.", primary.name)))
}

/// Returns the verdict with that fault and its remedy first. Below a Yes, a note has them. Split brain
/// and lost commits are more urgent than an outage.
pub(super) fn put_first(verdict: Verdict, fault: Option<Diagnosis>) -> Verdict {
    let is_kept = verdict.answer == FailoverAnswer::Yes
        || matches!(
            verdict.reason,
            VerdictReason::SecondPrimary | VerdictReason::PrimaryReverted
        );
    let Some(fault) = fault.filter(|_| !is_kept) else {
        return verdict;
    };
    let why = fault.within(|cause| format!("{cause} {}", verdict.answer_and_cause().1));
    verdict.explained_by(&why)
}

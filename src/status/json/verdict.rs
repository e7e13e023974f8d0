//! The failover verdict in JSON, of a Raft group or of one PostgreSQL cluster.

use serde::Serialize;

use crate::config::RemedyAction;
use crate::failover::{AtRisk, Check, FailoverAnswer, Remedy, Verdict, VerdictReason};

/// The object `failover`.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct VerdictJson<'a> {
    answer: FailoverAnswer,
    reason: VerdictReason,
    excused: bool,
    sentence: &'a str,
    remedy: Option<&'a Remedy>,
    action: Option<&'a RemedyAction>,
    unchecked: &'a [String],
    checks: &'a [Check],
    at_risk: Option<AtRisk>,
    since_ms: Option<u64>,
}

impl<'a> VerdictJson<'a> {
    pub(super) fn of(verdict: &'a Verdict) -> Self {
        Self {
            answer: verdict.answer,
            reason: verdict.reason,
            excused: verdict.is_excused,
            sentence: &verdict.sentence,
            remedy: verdict.remedy.as_ref(),
            action: verdict.action(),
            unchecked: &verdict.unchecked,
            checks: &verdict.checks,
            at_risk: verdict.at_risk,
            since_ms: verdict.since_ms,
        }
    }
}

//! Since when each answer has been what it is, and the end of "not now": what should have passed by
//! itself and has not is a no.

use std::collections::BTreeMap;
use std::time::Duration;

use super::verdict::{FailoverAnswer, Verdict};
use super::words::ms;
use crate::reactor::Instant;

/// The last answer about one thing.
#[derive(Debug, Clone, Copy)]
struct LastAnswer {
    answer: FailoverAnswer,
    since: Instant,
    /// Since when it has been one that should pass by itself.
    waits_since: Option<Instant>,
}

/// The last answers about a Raft group, and about each PostgreSQL cluster in it by its path.
#[derive(Debug, Default)]
pub struct LastAnswers(
    BTreeMap<String, LastAnswer>,
    pub(super) super::periods::Periods,
);

impl LastAnswers {
    /// The verdict about `path` as it is given now. `patience`: how long it may be "not now".
    pub(super) fn give(
        &mut self,
        path: &str,
        mut verdict: Verdict,
        patience: Duration,
        now: Instant,
    ) -> Verdict {
        let last = self.0.get(path).copied();
        let overdue = verdict.overdue.take();
        let waits_since = last.and_then(|last| last.waits_since).unwrap_or(now);
        let waits_since = overdue.is_some().then_some(waits_since);
        let is_overdue = waits_since.is_some_and(|at| now.saturating_duration_since(at) > patience);
        let mut verdict = overdue.filter(|_| is_overdue).map_or(verdict, |it| *it);
        let answer = verdict.answer;
        let same = last.filter(|last| last.answer == answer);
        let since = same.map_or(now, |last| last.since);
        verdict.since_ms = Some(ms(now.saturating_duration_since(since)));
        let given = LastAnswer {
            answer,
            since,
            waits_since,
        };
        self.0.insert(path.into(), given);
        verdict
    }

    /// Forgets all but the paths that `is_kept`.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.0.retain(|path, _| is_kept(path));
    }
}

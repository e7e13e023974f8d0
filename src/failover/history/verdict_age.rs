//! The age of each answer, and the deadline for a failover. When that has passed, "Not now" becomes a
//! No, and an outage becomes an alarm.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::failover::observations::ago;
use crate::failover::{FailoverAnswer, Level, Verdict, VerdictReason, Writes, WritesAnswer};
use crate::patroni::Name;
use crate::reactor::Instant;
use crate::util::format::ms;

/// The last answer about one thing.
#[derive(Debug, Clone, Copy)]
struct LastAnswer {
    answer: FailoverAnswer,
    since: Instant,
    /// The wait, while the answer is one that should pass by itself.
    wait: Option<Wait>,
}

/// An unbroken series of answers that should pass by themselves.
#[derive(Debug, Clone, Copy)]
struct Wait {
    since: Instant,
    /// When a server was first ready to take the leader key.
    takeover: Option<Instant>,
    /// When a server first held the key without being promoted. A repeated attempt gets no further time.
    promotion: Option<Instant>,
}

impl Wait {
    fn new(since: Instant) -> Self {
        Self {
            since,
            takeover: None,
            promotion: None,
        }
    }

    /// Returns the time after which a verdict with this `reason` gives way to the `overdue` one. A takeover or a
    /// promotion that begins late in a wait gets half of the `patience` for itself before it is said to hang.
    fn deadline(
        &mut self,
        (reason, overdue): (VerdictReason, VerdictReason),
        patience: Duration,
        now: Instant,
    ) -> Instant {
        let step = match (reason, overdue) {
            (VerdictReason::Promoting, _) => &mut self.promotion,
            (_, VerdictReason::NoTakeover) => &mut self.takeover,
            _ => return self.since + patience,
        };
        (self.since + patience).max(*step.get_or_insert(now) + patience / 2)
    }
}

/// The last answers about a Raft group, and about each PostgreSQL cluster in it by its path.
#[derive(Debug, Default)]
pub struct LastAnswers(BTreeMap<Name, LastAnswer>);

impl LastAnswers {
    /// The verdict about `path` as it is given now. `patience`: how long it may be "not now".
    pub fn give(
        &mut self,
        path: &Name,
        mut verdict: Verdict,
        patience: Duration,
        now: Instant,
    ) -> Verdict {
        let last = self.0.get(path).copied();
        let mut wait = None;
        if let Some(overdue) = verdict.overdue.take() {
            let wait = wait.insert(last.and_then(|it| it.wait).unwrap_or(Wait::new(now)));
            if now > wait.deadline((verdict.reason, overdue.reason), patience, now) {
                verdict = Verdict {
                    checks: verdict.checks,
                    at_risk: verdict.at_risk,
                    ..*overdue
                };
            }
        }
        let answer = verdict.answer;
        let same = last.filter(|last| last.answer == answer);
        let since = same.map_or(now, |last| last.since);
        verdict.since_ms = Some(ms(now.saturating_duration_since(since)));
        let given = LastAnswer {
            answer,
            since,
            wait,
        };
        self.0.insert(path.clone(), given);
        verdict
    }

    /// Forgets all but the paths that `is_kept`.
    pub fn retain(&mut self, is_kept: impl Fn(&Name) -> bool) {
        self.0.retain(|path, _| is_kept(path));
    }
}

/// The last answer about writes to one PostgreSQL cluster.
#[derive(Debug, Clone)]
struct LastWrites {
    answer: WritesAnswer,
    server: Option<Name>,
    since: Instant,
    /// The last sign of a working primary. No outage is dated earlier.
    last_sign: Option<Instant>,
    /// The start of the current outage. A short Unknown does not end it.
    outage: Option<Instant>,
}

/// The last answers about writes, by the path of the PostgreSQL cluster.
#[derive(Debug, Default)]
pub struct Outages(BTreeMap<Name, LastWrites>);

impl Outages {
    /// Dates an answer, and raises an outage to an alarm after `deadline`. On entry, `writes.since_ms`
    /// is the age of the last sign that writes were accepted, if that is known.
    pub fn give(
        &mut self,
        path: &Name,
        mut writes: Writes,
        deadline: Duration,
        now: Instant,
    ) -> Writes {
        let sign = writes
            .since_ms
            .map(|ms| ago(now, Duration::from_millis(ms)));
        let last = self.0.entry(path.clone()).or_insert(LastWrites {
            answer: writes.answer,
            server: writes.server.clone(),
            since: now,
            last_sign: None,
            outage: None,
        });
        // A fast failover can fall between two assessments.
        if (last.answer, &last.server) != (writes.answer, &writes.server) {
            (last.answer, last.server, last.since) = (writes.answer, writes.server.clone(), now);
        }
        let age = |at: Instant| now.saturating_duration_since(at);
        let since = match writes.answer {
            WritesAnswer::Yes => {
                (last.last_sign, last.outage) = (sign, None);
                last.since
            }
            WritesAnswer::Unknown => {
                if age(last.since) > deadline {
                    (last.last_sign, last.outage) = (Some(now), None);
                }
                last.since
            }
            WritesAnswer::No => {
                let began = Some(sign.unwrap_or(now)).max(last.last_sign);
                *last.outage.get_or_insert(began.unwrap_or(now))
            }
        };
        if writes.level.is_some() && age(since) > deadline {
            writes.level = Some(Level::Alarm);
        }
        writes.since(ms(age(since)))
    }

    /// Forgets all but the paths that `is_kept`.
    pub fn retain(&mut self, is_kept: impl Fn(&Name) -> bool) {
        self.0.retain(|path, _| is_kept(path));
    }
}

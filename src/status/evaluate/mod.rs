//! Decides whether a failover would work now, and whether writes are accepted: for each PostgreSQL
//! cluster, and for the Raft group as the worst of them.
//!
//! A failover works if another server would accept writes, with all commits, after the primary's host
//! failed now. A Yes needs evidence, which these checks supply:
//!
//! | check | module |
//! |---|---|
//! | quorum | `quorum` |
//! | receive, replay | `replication` |
//! | liveness | `liveness` |
//! | eligibility | `eligibility` |
//! | commits, durability | `commits` |
//!
//! `candidates` runs them for each standby, and `takeover` derives the verdict. A fault that only
//! keeps this host from observing the cluster is never the reason for a No.

mod notes;

use std::time::Duration;

pub(super) use self::commits::wait_for_named_standby;
use super::fast_failover::{self, Arming};
use super::format::title;
use super::observations::Observations;
use super::periods::Periods;
use super::scope::Scope;
use super::verdict::{FailoverAnswer, Verdict};
use super::verdict_age::{LastAnswers, Outages};
use super::{ClusterOverview, Note, Raft, RefusalCause, Writes};
use crate::reactor::Instant;

mod candidates;
mod commits;
mod eligibility;
mod liveness;
mod quorum;
mod replication;
mod standby;
mod takeover;
mod tuning;
mod vacancy;
mod writes;

/// How long the answer may be "not now" where no Patroni says how fast it is.
const PATIENCE: Duration = Duration::from_secs(50);

/// The reason of the note, and of the verdict, if another process holds the `etcd3` port.
const STORE_PORT_UNUSABLE: &str = "store-port-unusable";

/// The state that [`judge`] keeps of one Raft group between two calls.
#[derive(Debug, Default)]
pub struct Memory {
    /// The history of Raft indexes and WAL positions.
    pub observations: Observations,
    /// The state of fast failover, which is armed only in a group with one PostgreSQL cluster.
    pub arming: Arming,
    answers: LastAnswers,
    outages: Outages,
    periods: Periods,
}

/// Evaluates a cluster: fills the lags and `candidacy` of every server, and `failover` and `writes` of
/// every scope and of the cluster, and adds notes.
pub fn judge(cluster: &mut ClusterOverview, memory: &mut Memory, now: Instant) {
    memory.observations.observe(cluster, now);
    let raft = &cluster.raft;
    let port_taken = port_taken(&cluster.notes);
    let group = |patience| {
        let broken = port_taken.clone().or_else(|| quorum::blind(raft));
        broken.or_else(|| refused(raft, patience, now))
    };
    cluster.notes.extend(notes::of_store(raft));
    cluster.notes.extend(notes::of_pysyncobj(raft));
    let several = cluster.postgresql.len() > 1;
    for scope in &mut cluster.postgresql {
        candidates::consider(raft, scope);
        let (path, patience) = (&scope.path, scope.failover_time());
        let verdict = takeover::verdict(raft, scope, group(patience));
        scope.failover = memory.answers.give(path, verdict, patience, now);
        let writes = writes::evaluate(raft, scope);
        scope.writes = memory.outages.give(path, writes, patience, now);
        scope.fast_failover = memory.arming.evaluate(raft, scope, !several, now);
        let mut notes = notes::observe(raft, scope);
        notes.extend(fast_failover::note(scope));
        for note in notes.iter_mut().filter(|_| several) {
            note.text = format!("{}: {}", title(&scope.path), note.text);
        }
        cluster.notes.extend(notes);
    }
    let verdict = worst(cluster).unwrap_or_else(|| without_patroni(raft, group(PATIENCE)));
    cluster.failover = memory.answers.give("", verdict, PATIENCE, now);
    cluster.writes = worst_writes(&cluster.postgresql);
    let exists = |path: &str| cluster.postgresql.iter().any(|it| it.path == path);
    memory
        .answers
        .retain(|path| path.is_empty() || exists(path));
    memory.outages.retain(exists);
    let (answer, writes) = (cluster.failover.answer, cluster.writes.answer);
    cluster.periods = memory.periods.record(answer, writes, now);
    let note = quorum::without_vote(raft, &cluster.failover);
    cluster.notes.extend(note);
    // A remedy is shown once.
    let remedy = cluster.failover.remedy.as_ref();
    for note in &mut cluster.notes {
        if remedy.is_some() && note.remedy.as_ref() == remedy {
            (note.remedy, note.action) = (None, None);
        }
    }
    cluster
        .notes
        .sort_by_key(|note| std::cmp::Reverse(note.level));
}

/// The Patroni on this host then uses another DCS than its peers, which ends in split brain.
fn port_taken(notes: &[Note]) -> Option<Verdict> {
    let mut notes = notes.iter();
    let note = notes.find(|note| note.reason == Some(STORE_PORT_UNUSABLE))?;
    let why = "The Patroni on this host cannot reach its pg-witness, and may be using another DCS.";
    Some(Verdict::no(STORE_PORT_UNUSABLE, why).with_remedy(note.remedy.clone()))
}

/// The store here has lately refused what its Patroni needs. Patroni asks again in each loop, so that is
/// over after `patience` without a refusal.
fn refused(raft: &Raft, patience: Duration, now: Instant) -> Option<Verdict> {
    let (cause, at) = raft.etcd3?.last_refusal?;
    let (because, advice) = match cause {
        RefusalCause::Unknown => (
            "does not understand it",
            "Look for the request in this witness's log, and for your release of Patroni in \
             pg-witness help etcd3",
        ),
        RefusalCause::Full => (
            "is full",
            "See store-full in pg-witness help troubleshooting",
        ),
    };
    let why = format!("The store here refuses a request that Patroni needs, because it {because}.");
    (now.saturating_duration_since(at) <= patience)
        .then(|| Verdict::no("store-refuses", &why).advising(advice.into()))
}

/// Returns the worst verdict about a PostgreSQL cluster, if there is one.
fn worst(cluster: &ClusterOverview) -> Option<Verdict> {
    // A cluster of which only keys are left decides nothing, unless there is no other.
    let scopes = cluster.postgresql.iter();
    let scope = scopes.max_by_key(|scope| (!scope.abandoned, scope.failover.severity()))?;
    let hidden: usize = cluster.postgresql.iter().map(|it| it.scopes_hidden).sum();
    if hidden > 0 && scope.failover.answer == FailoverAnswer::Yes {
        let why =
            format!("This Raft group has {hidden} more PostgreSQL clusters than are looked at.");
        return Some(Verdict::unknown("too-many-clusters", &why));
    }
    let mut worst = scope.failover.clone();
    if cluster.postgresql.len() > 1 {
        worst.sentence = format!("{}: {}", title(&scope.path), worst.sentence);
    }
    Some(worst)
}

fn worst_writes(scopes: &[Scope]) -> Writes {
    let existing = scopes.iter().filter(|scope| !scope.abandoned);
    let Some(scope) = existing.max_by_key(|scope| scope.writes.severity()) else {
        return Writes::default();
    };
    let mut worst = scope.writes.clone();
    if scopes.len() > 1 {
        worst.sentence = format!("{}: {}", title(&scope.path), worst.sentence);
    }
    worst
}

/// Returns the verdict about a DCS that holds no key of Patroni's.
fn without_patroni(raft: &Raft, group: Option<Verdict>) -> Verdict {
    let old = || raft.store_outdated.then(|| quorum::old_copy(raft));
    group.or_else(old).unwrap_or_else(|| {
        let why = "No Patroni cluster has written to this Raft group yet.";
        let advice =
            "Start Patroni on the servers; if it is running, check its log and its DCS settings";
        Verdict::no("no-cluster", why).advising(advice.into())
    })
}

#[cfg(test)]
mod tests;

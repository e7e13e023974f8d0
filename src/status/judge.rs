//! Would a failover work now? One answer for each PostgreSQL cluster, and the worst of them.
//!
//! The question is whether another server would take the writes, with what was committed, if the
//! primary's machine went now. That takes a majority (`votes`) and a replica that Patroni promotes
//! (`takeover`). Where we cannot know, the answer is `unknown`, never `yes`; and what only this machine
//! cannot see is never the reason of a no.

use std::time::Duration;

pub use super::lasting::LastAnswers;
use super::scope::Scope;
use super::verdict::{FailoverAnswer, Verdict};
use super::words::title;
use super::{ClusterOverview, Raft, RefusalCause, candidacy, notes};
use crate::reactor::Instant;

mod takeover;
mod votes;

/// How long the answer may be "not now" where no Patroni says how fast it is.
const PATIENCE: Duration = Duration::from_secs(50);

/// Judges a cluster and everything in it: fills `candidacy` of every member,
/// `failover` of every scope and of the cluster, and adds notes of what does not
/// fit together. `last`: what was answered before.
pub fn judge(cluster: &mut ClusterOverview, last: &mut LastAnswers, now: Instant) {
    let raft = &cluster.raft;
    cluster.notes.extend(notes::of_store(raft));
    cluster.notes.extend(notes::of_pysyncobj(raft));
    let several = cluster.postgresql.len() > 1;
    for scope in &mut cluster.postgresql {
        // The age of an old copy is not the silence of its owner.
        for member in scope.members.iter_mut().filter(|_| raft.store_outdated) {
            member.stale = member.gone;
        }
        candidacy::consider(raft, scope);
        let verdict = votes::blind(raft)
            .or_else(|| refused(raft, patience(scope), now))
            .unwrap_or_else(|| takeover::verdict(raft, scope));
        scope.failover = last.give(&scope.path, verdict, patience(scope), now);
        let mut notes = notes::observe(raft, scope);
        for note in notes.iter_mut().filter(|_| several) {
            note.text = format!("{}: {}", title(&scope.path), note.text);
        }
        cluster.notes.extend(notes);
    }
    cluster.failover = last.give("", worst(cluster, now), PATIENCE, now);
    last.retain(|path| path.is_empty() || cluster.postgresql.iter().any(|it| it.path == path));
    cluster.periods = last
        .1
        .record(cluster.failover.answer, cluster.writes.answer, now);
    let note = votes::without_vote(raft, &cluster.failover);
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

/// How long a failover may be under way. That begins when the leader key is late, so the standby has
/// more than three loops after the key's end.
fn patience(scope: &Scope) -> Duration {
    Duration::from_secs(
        scope
            .ttl_s
            .saturating_add(scope.loop_wait_s.saturating_mul(2)),
    )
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

/// The verdict about the Raft group as a whole.
fn worst(cluster: &ClusterOverview, now: Instant) -> Verdict {
    // A cluster of which only keys are left decides nothing, unless there is no other.
    let scopes = cluster.postgresql.iter();
    let Some(scope) = scopes.max_by_key(|scope| (!scope.abandoned, scope.failover.answer)) else {
        return without_patroni(&cluster.raft, now);
    };
    let hidden: usize = cluster.postgresql.iter().map(|it| it.scopes_hidden).sum();
    if hidden > 0 && scope.failover.answer == FailoverAnswer::Yes {
        let why =
            format!("This Raft group has {hidden} more PostgreSQL clusters than are looked at.");
        return Verdict::unknown("too-many-clusters", &why);
    }
    let mut worst = scope.failover.clone();
    if cluster.postgresql.len() > 1 {
        worst.sentence = format!("{}: {}", title(&scope.path), worst.sentence);
    }
    worst
}

/// The store holds nothing of Patroni's.
fn without_patroni(raft: &Raft, now: Instant) -> Verdict {
    let old = || raft.store_outdated.then(|| votes::old_copy(raft));
    let against = votes::blind(raft).or_else(|| refused(raft, PATIENCE, now));
    against.or_else(old).unwrap_or_else(|| {
        Verdict::no(
            "no-cluster",
            "No Patroni cluster has written to this Raft group yet.",
        )
    })
}

#[cfg(test)]
mod tests;

//! Would a failover work now? One sentence, its reason, and for every replica
//! whether it could take over.
//!
//! The rules are Patroni's own (4.1.5, `ha.py`: `is_healthiest_node`), seen from
//! the third machine, and those of a majority: the question is whether the other
//! node would be promoted if the primary's machine went now. Where we cannot
//! know, the answer is `unknown`, never `yes`.

use std::time::Duration;

use super::candidacy::{self, nobody};
use super::scope::{PgMember, Scope, is_late};
use super::verdict::{FailoverAnswer, Verdict};
use super::words::{bytes, capital, seconds, title};
use super::{ClusterOverview, Note, Raft, RaftMember, notes};
use crate::limits::FAILED_OVER_TIME;
use crate::reason::Reason;

/// The reason of a verdict that rests on the vote which this witness lacks.
const NO_VOTE: &str = "no-vote";

/// Judges a cluster and everything in it: fills `candidacy` of every member,
/// `failover` of every scope and of the cluster, and adds notes of what does not
/// fit together.
pub fn judge(cluster: &mut ClusterOverview) {
    let raft = &cluster.raft;
    cluster.notes.extend(notes::of_store(raft));
    let several = cluster.postgresql.len() > 1;
    for scope in &mut cluster.postgresql {
        candidacy::consider(raft, scope);
        scope.failover = verdict(raft, scope);
        let mut notes = notes::observe(raft, scope);
        for note in notes.iter_mut().filter(|_| several) {
            note.text = format!("{}: {}", title(&scope.path), note.text);
        }
        cluster.notes.extend(notes);
    }
    // A cluster of which only keys are left decides nothing, unless there is no other.
    let worst = cluster.postgresql.iter();
    let worst = worst.max_by_key(|scope| (!scope.abandoned, scope.failover.answer));
    cluster.failover = match worst {
        Some(scope) => {
            let mut worst = scope.failover.clone();
            if several {
                worst.sentence = format!("{}: {}", title(&scope.path), worst.sentence);
            }
            worst
        }
        None => without_patroni(raft),
    };
    let hidden: usize = cluster.postgresql.iter().map(|it| it.scopes_hidden).sum();
    if hidden > 0 && cluster.failover.answer == FailoverAnswer::Yes {
        let why = format!(
            "Unknown. This Raft group has {hidden} more PostgreSQL clusters than are looked at."
        );
        cluster.failover = Verdict::new(FailoverAnswer::Unknown, "too-many-clusters", why);
    }
    let note = without_vote(raft, &cluster.failover);
    cluster.notes.extend(note);
    cluster
        .notes
        .sort_by_key(|note| std::cmp::Reverse(note.level));
}

/// The store holds nothing of Patroni's.
fn without_patroni(raft: &Raft) -> Verdict {
    blind(raft).unwrap_or_else(|| {
        Verdict::new(
            FailoverAnswer::No,
            "no-cluster",
            "No. No Patroni cluster has written to this Raft group yet.",
        )
    })
}

/// What speaks against any other verdict: we do not know how things are.
fn blind(raft: &Raft) -> Option<Verdict> {
    let total = raft.members.len();
    // The other machine knows, and may well vote.
    if raft.reason == Some(Reason::AddressTaken.name()) {
        return Some(without_own_vote(raft, FailoverAnswer::Unknown, "Unknown"));
    }
    if total > 1 && raft.connected_others() == 0 {
        return Some(Verdict::new(
            FailoverAnswer::Unknown,
            "isolated",
            "Unknown. This witness cannot reach any other member. What it shows may be old.",
        ));
    }
    // A group that wants no vote of ours is judged like any other.
    let lacks_vote = !raft.votes && !raft.has_withdrawn();
    // Without a vote it may well follow nobody, and others be led.
    if lacks_vote && (raft.store_outdated || raft.leader.is_none()) {
        return Some(no_vote(raft));
    }
    let votes = raft.votes_there();
    if votes < raft.needed {
        return Some(match lacks_vote {
            false => Verdict::new(
                FailoverAnswer::No,
                "no-quorum",
                format!(
                    "No. Only {votes} of {total} Raft votes are there, and {} are needed{}.",
                    raft.needed,
                    missing(raft)
                ),
            ),
            true => no_vote(raft),
        });
    }
    if raft.leader.is_none() {
        return Some(Verdict::new(
            FailoverAnswer::UnderWay,
            "no-raft-leader",
            "Not now. The Raft group has no leader; an election is under way.",
        ));
    }
    None
}

fn no_vote(raft: &Raft) -> Verdict {
    without_own_vote(raft, FailoverAnswer::No, "No")
}

fn without_own_vote(raft: &Raft, answer: FailoverAnswer, word: &str) -> Verdict {
    let why = raft.why.as_deref().unwrap_or("it waits");
    let sentence = format!("{word}. This witness has no vote: {why}.");
    Verdict {
        remedy: raft.remedy.clone(),
        ..Verdict::new(answer, NO_VOTE, sentence)
    }
}

/// The note that this witness does not vote, where the verdict does not say so.
fn without_vote(raft: &Raft, verdict: &Verdict) -> Option<Note> {
    let reason = raft.reason.filter(|_| verdict.reason != NO_VOTE)?;
    let why = raft.why.as_deref().unwrap_or(reason);
    let note = Note::new(
        raft.reason_level,
        format!("This witness has no vote: {why}."),
    );
    Some(Note {
        remedy: raft.remedy.clone(),
        ..note
    })
}

fn verdict(raft: &Raft, scope: &Scope) -> Verdict {
    if let Some(verdict) = blind(raft) {
        return verdict;
    }
    let ready: Vec<&PgMember> = scope.members.iter().filter(|m| m.candidacy.ready).collect();
    let names: Vec<&str> = ready.iter().map(|member| member.name.as_str()).collect();
    let names = names.join(" or ");
    if scope.paused {
        return Verdict::new(
            FailoverAnswer::No,
            "paused",
            "No. Patroni is paused and does nothing by itself.",
        );
    }
    let Some(primary) = &scope.primary else {
        return match ready.is_empty() {
            false => Verdict::new(
                FailoverAnswer::UnderWay,
                "no-primary",
                format!("Not now. There is no primary; {names} can take over."),
            ),
            true => Verdict::new(
                FailoverAnswer::No,
                "no-primary",
                format!("No. There is no primary, and {}.", nobody(scope)),
            ),
        };
    };
    let late = scope
        .leader_key
        .as_ref()
        .filter(|key| is_late(scope, Duration::from_millis(key.age_ms)));
    if let Some(key) = late {
        let (answer, word, then) = match ready.is_empty() {
            true => (FailoverAnswer::No, "No.", format!("but {}", nobody(scope))),
            false => (
                FailoverAnswer::UnderWay,
                "Not now.",
                format!("then {names} can take over"),
            ),
        };
        let left = key.expires_in_ms.map_or_else(
            || "never runs out".into(),
            |left| format!("runs out in {}", seconds(left)),
        );
        let silent = seconds(key.age_ms);
        let sentence = format!(
            "{word} {primary} has not refreshed its leader key for {silent}; it {left}, {then}."
        );
        return Verdict::new(answer, "primary-silent", sentence);
    }
    if ready.is_empty() {
        return failed_over(scope, primary).unwrap_or_else(|| {
            let why = format!("No. {}.", capital(&nobody(scope)));
            Verdict::new(FailoverAnswer::No, "no-candidate", why)
        });
    }
    if let Some(verdict) = too_few_votes(raft, scope, primary) {
        return verdict;
    }
    Verdict::new(
        FailoverAnswer::Yes,
        "ready",
        format!(
            "Yes. If {primary} fails now, {} takes over.",
            described(&ready)
        ),
    )
}

/// A failover or switchover has ended, and no standby is ready yet. For
/// [`FAILED_OVER_TIME`] that is no fault. Later it is still the reason while there is no
/// other server.
fn failed_over(scope: &Scope, primary: &str) -> Option<Verdict> {
    let since = scope.primary_since_ms?;
    let former = scope.previous_primary.as_deref()?;
    let recent = Duration::from_millis(since) <= FAILED_OVER_TIME;
    let mut others = scope
        .members
        .iter()
        .filter(|member| member.name != *primary);
    if !recent && others.any(|member| !member.gone) {
        return None;
    }
    let before = scope.members.iter().find(|member| member.name == former);
    let why = before.and_then(|member| member.candidacy.why.as_deref());
    let (answer, word) = match recent {
        true => (FailoverAnswer::UnderWay, "Not now."),
        false => (FailoverAnswer::No, "No."),
    };
    Some(Verdict::new(
        answer,
        "failed-over",
        format!(
            "{word} {primary} has been the primary for {}, and no standby is ready yet: the next \
             failure would not be survived. {former} {}.",
            seconds(since),
            why.unwrap_or("is not back yet")
        ),
    ))
}

/// Whether a majority of votes would be left without the primary's machine.
fn too_few_votes(raft: &Raft, scope: &Scope, primary: &str) -> Option<Verdict> {
    let others = raft.voting_others();
    let left = match raft_member_of(raft, scope, primary) {
        Some(true) => others - 1,
        Some(false) => others,
        // Its Raft address tells nothing: it is one of those that are there.
        None => others.saturating_sub(1),
    };
    if left + usize::from(raft.votes) >= raft.needed {
        return None;
    }
    if left + 1 >= raft.needed && !raft.votes && !raft.has_withdrawn() {
        return Some(no_vote(raft));
    }
    Some(Verdict::new(
        FailoverAnswer::No,
        "no-majority-left",
        format!(
            "No. Without {primary} only {} of {} Raft votes would be left, and {} are needed{}.",
            left + usize::from(raft.votes),
            raft.members.len(),
            raft.needed,
            missing(raft)
        ),
    ))
}

/// Whose votes are missing, for the end of a sentence.
fn missing(raft: &Raft) -> String {
    let list = |what: &str, is_meant: fn(&RaftMember) -> bool| {
        let others = raft.members.iter().filter(|member| !member.this);
        let meant = others.filter(|member| is_meant(member));
        let addresses: Vec<&str> = meant.map(|member| member.address.as_str()).collect();
        match addresses.is_empty() {
            true => String::new(),
            false => format!("; {what}: {}", addresses.join(", ")),
        }
    };
    let gone = list("not there", |member| !member.connected);
    gone + &list("without a vote", |member| {
        member.connected && member.no_vote
    })
}

/// Whether the Raft member on a server's machine is there with its vote; none if which one
/// it is cannot be told. Patroni names no Raft address: the host is compared.
fn raft_member_of(raft: &Raft, scope: &Scope, name: &str) -> Option<bool> {
    let server = scope.members.iter().find(|member| member.name == name)?;
    let host = server.host.as_deref()?;
    let on_host = |address: &str| address.rsplit_once(':').is_some_and(|(h, _)| h == host);
    let mut found = raft
        .members
        .iter()
        .filter(|m| !m.this && on_host(&m.address));
    let member = found.next()?;
    found.next().is_none().then_some(member.counts())
}

fn described(ready: &[&PgMember]) -> String {
    let each: Vec<String> = ready
        .iter()
        .map(|member| {
            let synced = matches!(member.role, "sync_standby" | "quorum_standby");
            match (synced, member.lag_bytes) {
                (true, _) => format!("{} (in sync)", member.name),
                (false, Some(lag)) if lag > 0 => format!("{} ({} behind)", member.name, bytes(lag)),
                (false, _) => member.name.clone(),
            }
        })
        .collect();
    each.join(" or ")
}

#[cfg(test)]
mod tests;

//! The verdicts that rest on the Raft group: whether it has a majority now, and whether one would be
//! left without the primary's machine.

use crate::ids::majority_of;
use crate::reason::{Reason, Remedy};
use crate::status::lines::Failed;
use crate::status::seen::Seen;
use crate::status::words::seconds;
use crate::status::{Note, PgMember, Raft, RaftMember, Scope, Verdict};

/// The reason of a verdict that rests on the vote which this witness lacks.
const NO_VOTE: &str = "no-vote";

/// What speaks against any other verdict: the group does not work, or we do not see it.
pub(super) fn blind(raft: &Raft) -> Option<Verdict> {
    let total = raft.members.len();
    let is_alone = total > 1 && raft.connected_others() == 0;
    let is = |reason: Reason| raft.reason == Some(reason.name());
    // Another machine knows, and may well vote. No member keeps a link to one that is none.
    if is(Reason::AddressTaken) || is(Reason::NoMember) && is_alone {
        return Some(unknown_without_vote(raft));
    }
    if is_alone {
        let why = "This witness cannot reach any other member. What it shows may be old.";
        return Some(Verdict::unknown("isolated", why));
    }
    // Without a vote it may well follow nobody, and others be led.
    if lacks_vote(raft) && (raft.store_outdated || raft.leader.is_none()) {
        let others = raft.members.iter().filter(|member| !member.this).count();
        // An old log may list us although we were removed.
        let needed = majority_of(if raft.reads_only { others } else { total });
        // They may bear the loss of one by themselves.
        return Some(match others > needed {
            true => unknown_without_vote(raft),
            false => no_vote(raft),
        });
    }
    let votes = raft.votes_there();
    // Others are led, and may hear those whom we do not.
    let enough = if raft.store_outdated {
        Seen::Unknown
    } else {
        Seen::Yes
    };
    if votes < raft.needed && raft.commits(Failed::default(), None) < enough {
        let (needed, missing) = (raft.needed, missing(raft));
        let why = format!(
            "Only {votes} of {total} Raft votes are there, and {needed} are needed{missing}."
        );
        return Some(match lacks_vote(raft) {
            false => Verdict::no("no-quorum", &why).with_remedy(removal(raft, 0)),
            true => no_vote(raft),
        });
    }
    raft.leader.is_none().then(|| {
        let reason = "no-raft-leader";
        Verdict::not_now(
            reason,
            "The Raft group has no leader; an election is under way.",
        )
        .if_overdue(Verdict::no(
            reason,
            "The Raft group cannot elect a leader, so nobody can take over.",
        ))
    })
}

/// A group that wants no vote of ours is judged like any other.
fn lacks_vote(raft: &Raft) -> bool {
    !raft.votes && !raft.has_withdrawn()
}

fn why_no_vote(raft: &Raft) -> String {
    format!(
        "This witness has no vote: {}.",
        raft.why.as_deref().unwrap_or("it waits")
    )
}

fn unknown_without_vote(raft: &Raft) -> Verdict {
    Verdict::unknown(NO_VOTE, &why_no_vote(raft)).with_remedy(raft.remedy.clone())
}

fn no_vote(raft: &Raft) -> Verdict {
    let no = Verdict::no(NO_VOTE, &why_no_vote(raft)).with_remedy(raft.remedy.clone());
    match raft.vote_is_coming {
        true => Verdict::not_now(NO_VOTE, &why_no_vote(raft)).if_overdue(no),
        false => no,
    }
}

/// The note that this witness does not vote, where the verdict does not say so.
pub(super) fn without_vote(raft: &Raft, verdict: &Verdict) -> Option<Note> {
    raft.reason.filter(|_| verdict.reason != NO_VOTE)?;
    Some(Note::new(raft.reason_level, why_no_vote(raft)).with_remedy(raft.remedy.clone()))
}

/// Others follow a leader that this witness does not keep up with, or does not hear.
pub(super) fn old_copy(raft: &Raft) -> Verdict {
    let leader = raft.leader.as_deref().unwrap_or_default();
    if let Some(behind) = raft.store_behind_ms.map(seconds) {
        let why = format!(
            "This witness's copy of the store is {behind} behind that of the Raft leader, {leader}."
        );
        return Verdict::unknown("store-behind", &why);
    }
    let age = raft
        .leader_heard_ms
        .map(seconds)
        .map(|age| format!("{age} "));
    let why = format!(
        "This witness does not hear the Raft leader, {leader}, so its copy of the store is {}old.",
        age.unwrap_or_default()
    );
    Verdict::unknown("leader-unheard", &why)
        .advising(format!("Repair the line from here to {leader}"))
}

/// Why no majority would be left without the primary's machine, if none would.
pub(super) fn too_few_left(raft: &Raft, scope: &Scope, primary: &str) -> Option<Verdict> {
    let unnamed = PgMember::default();
    let members = raft.members_of(scope, scope.primary_member().unwrap_or(&unnamed));
    let commits_without = |also: Option<usize>| {
        let commits = |lost| raft.commits(Failed::default().and(lost).and(also), None);
        let each = members.iter().map(|member| commits(Some(*member)));
        Seen::of_all(each).unwrap_or_else(|| commits(None))
    };
    let ours = raft.members.iter().position(|member| member.this);
    let (needed, missing) = (raft.needed, missing(raft));
    let counts = |at: &usize| raft.members.get(*at).is_some_and(RaftMember::counts);
    let lost = usize::from(members.iter().any(counts));
    let left = raft.votes_there().saturating_sub(lost);
    match commits_without(None) {
        Seen::Yes if raft.disk.may_delay_takeover && commits_without(ours) != Seen::Yes => {
            let why = format!(
                "Without {primary} each write waits for this witness's disk, which may be too slow for a takeover."
            );
            Some(Verdict::unknown("slow-disk", &why))
        }
        // A frozen member is connected to the Raft leader too.
        Seen::Yes if left >= needed => None,
        _ if lacks_vote(raft) && left + 1 >= needed => Some(no_vote(raft)),
        Seen::Yes | Seen::Unknown => {
            let why = format!(
                "It cannot be told from here whether a majority would be left without {primary}{missing}."
            );
            Some(Verdict::unknown("majority-unknown", &why))
        }
        Seen::No => {
            let total = raft.members.len();
            let why = format!(
                "Without {primary} only {left} of {total} Raft votes would be left, and {needed} are needed{missing}."
            );
            Some(Verdict::no("no-majority-left", &why).with_remedy(removal(raft, lost)))
        }
    }
}

/// The removal of a dead member, if the others can commit that, and then bear the loss of `lost` votes.
fn removal(raft: &Raft, lost: usize) -> Option<Remedy> {
    let needed_then = majority_of(raft.members.len().saturating_sub(1));
    let helps = raft.quorum && raft.votes_there().saturating_sub(lost) >= needed_then;
    let mut removals = raft.members.iter().filter_map(|it| it.removal.as_ref());
    removals.next().filter(|_| helps).cloned()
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

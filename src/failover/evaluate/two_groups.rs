//! The verdict while `recover` has left two Raft groups, which may each have a primary.

use super::writes::primaries;
use crate::failover::{Diagnosis, Raft, Reason, Scope, Verdict, VerdictReason};

/// Returns the verdict if two servers of `scope` are observed as primaries, in different groups.
pub(super) fn split_brain(raft: &Raft, scope: &Scope) -> Option<Verdict> {
    let remedy = match &raft.rival {
        Some(rival) => rival.remedy.clone(),
        None => raft
            .remedy
            .clone()
            .filter(|_| raft.reason == Some(Reason::Replaced))?,
    };
    let mut names = primaries(raft, scope).chain(raft.rival_primary(&scope.path));
    let first = names.next()?;
    let second = names.find(|it| *it != first)?;
    let why = format!("{first} and {second} are both primaries, in different Raft groups.");
    Some(Verdict::no(
        VerdictReason::SecondPrimary,
        &Diagnosis::new(why, remedy),
    ))
}

/// Returns the verdict if this member still votes, and should join the other group.
pub(super) fn yielding(raft: &Raft) -> Option<Verdict> {
    let rival = raft.rival.as_ref().filter(|it| it.yields && raft.votes)?;
    let why = format!(
        "recover has left two Raft groups. The group of {} is the one to keep.",
        rival.member
    );
    Some(Verdict::no(
        VerdictReason::TwoGroups,
        &Diagnosis::new(why, rival.remedy.clone()),
    ))
}

//! Derives the verdict about one PostgreSQL cluster from its checks. It is Yes only if a primary is
//! established, no check has failed, and "quorum" and "receive" have passed.

use super::no_standby::{failed_over, no_candidate};
use super::vacancy::{self, key_holder};
use crate::failover::checks::standby::{Silence, silence};
use crate::failover::checks::{CheckFinding, commits, disowned, quorum, reverted};
use crate::failover::standbys::Standbys;
use crate::failover::{
    Check, CheckName, CheckState, Diagnosis, FailoverAnswer, Raft, Scope, Seen, Server, Verdict,
    VerdictReason,
};
use crate::patroni::Name;
use crate::patroni::release::PatroniRelease;
use crate::util::format::bytes;

/// Returns the verdict with its checks. `group`: the verdict about the Raft group, if that does not work.
pub(super) fn verdict(
    raft: &Raft,
    scope: &Scope,
    standbys: Standbys<'_>,
    group: Option<Verdict>,
) -> Verdict {
    let group = group.or_else(|| raft.store_outdated.then(|| by_an_old_copy(raft, scope)));
    let primary = &scope
        .primary()
        .map_or("the primary".into(), ToString::to_string);
    let no_quorum = group
        .clone()
        .or_else(|| quorum::objection(raft, scope, primary));
    let commits_wait = commits::objection(scope, standbys, primary);
    let findings = findings(
        raft,
        scope,
        standbys,
        no_quorum.as_ref(),
        commits_wait.as_ref(),
    );
    let objection = || {
        if !standbys.any(|it| it.ready) {
            return reverted::diagnosis(scope)
                .map(|why| Verdict::no(VerdictReason::PrimaryReverted, &why))
                .or_else(|| failed_over(scope, standbys, primary))
                .unwrap_or_else(|| no_candidate(scope, standbys, primary, no_quorum.as_ref()));
        }
        // A certain No is worth more than an Unknown.
        let objections = [commits_wait.clone(), no_quorum.clone()]
            .into_iter()
            .flatten();
        objections.max_by_key(|it| it.answer).unwrap_or_default()
    };
    let verdict = group
        .or_else(|| {
            Some(Verdict::no(
                VerdictReason::SecondPrimary,
                &disowned::diagnosis(raft, scope)?,
            ))
        })
        .or_else(|| unsettled(scope, standbys))
        .unwrap_or_else(|| {
            if findings.iter().any(CheckFinding::prevents_yes) {
                objection()
            } else {
                yes(scope, standbys, primary, &findings)
            }
        });
    let exposed = standbys
        .principal()
        .map(|it| it.server)
        .filter(|it| !scope.has_every_commit(it));
    let mut checks: Vec<Check> = findings.into_iter().map(|it| it.check).collect();
    mark_implied(raft, scope, &verdict, &mut checks);
    Verdict {
        checks,
        at_risk: exposed.and_then(|it| it.wal.at_risk),
        ..verdict
    }
}

/// An absent server makes most checks fail. Marks those, if the verdict reports the absence.
fn mark_implied(raft: &Raft, scope: &Scope, verdict: &Verdict, checks: &mut [Check]) {
    use VerdictReason::{FailedOver, LacksCommits, NoCandidate, NoPrimary, PrimarySilent};
    let is_absent = |server: &&Server| {
        matches!(silence(raft, scope, server), Some(Silence::Absent(_)))
            || !server.is_running()
            || scope.previous_primary.as_ref() == Some(&server.name) && verdict.reason == FailedOver
    };
    let is_vacant = matches!(verdict.reason, NoPrimary | LacksCommits | PrimarySilent);
    let has_no_standby = matches!(verdict.reason, NoCandidate | FailedOver)
        && scope.replicas().all(|it| is_absent(&it));
    let absent = scope.members.iter().filter(is_absent);
    let on_their_hosts: Vec<usize> = absent.flat_map(|it| raft.members_of(scope, it)).collect();
    let mut members = raft.members.iter().enumerate();
    let are_others_present = members.all(|(at, it)| it.counts() || on_their_hosts.contains(&at));
    for check in checks
        .iter_mut()
        .filter(|it| it.state != CheckState::Passed)
    {
        check.implied = match check.name {
            CheckName::Quorum => (is_vacant || has_no_standby) && are_others_present,
            _ => has_no_standby || is_vacant,
        };
    }
}

/// Returns one finding for each check, in the order of [`CheckName::ALL`].
fn findings(
    raft: &Raft,
    scope: &Scope,
    standbys: Standbys<'_>,
    no_quorum: Option<&Verdict>,
    commits_wait: Option<&Verdict>,
) -> Vec<CheckFinding> {
    let candidate = standbys.principal();
    let finding = |name| match (name, candidate) {
        (CheckName::Quorum, _) => {
            no_quorum.map_or_else(|| quorum::passed(raft, scope), |it| it.as_finding(name))
        }
        (CheckName::Eligibility, _) if scope.config.paused => vacancy::paused().as_finding(name),
        (CheckName::Eligibility, None) => CheckFinding::failed(
            name,
            "The cluster",
            Diagnosis::without_remedy("has no standby"),
        ),
        (_, None) => CheckFinding::not_checked(name, "a standby", "there is none"),
        (CheckName::Commits, Some(candidate)) => match commits_wait {
            Some(verdict) => verdict.as_finding(name),
            None if candidate.candidacy.ready => commits::would_complete(scope, candidate.server),
            None => {
                CheckFinding::not_checked(name, "commits after a failover", "no standby is ready")
            }
        },
        (_, Some(candidate)) => {
            let mut own = candidate.candidacy.findings.iter();
            let own = own.find(|it| it.check.name == name).cloned();
            own.unwrap_or_else(|| {
                CheckFinding::not_checked(name, &candidate.server.name.to_string(), "not evaluated")
            })
        }
    };
    CheckName::ALL.map(finding).into()
}

fn yes(scope: &Scope, standbys: Standbys<'_>, primary: &str, findings: &[CheckFinding]) -> Verdict {
    let ready = standbys.ready();
    let described: Vec<String> = ready.map(|it| described(scope, it)).collect();
    let sentence = format!(
        "Yes. If {primary} fails now, {} takes over.",
        described.join(" or ")
    );
    let unchecked = findings.iter();
    let unchecked = unchecked.filter(|it| it.check.state == CheckState::NotChecked);
    let unchecked = unchecked.map(|it| it.diagnosis.cause().into());
    Verdict {
        unchecked: unchecked.chain(unknown_rules(scope)).collect(),
        ..Verdict::new(FailoverAnswer::Yes, VerdictReason::Ready, sentence)
    }
}

/// Returns the part of Patroni's behaviour that the checks were not compared with, if there is one.
fn unknown_rules(scope: &Scope) -> Option<String> {
    let newest = scope.members.iter().filter_map(|it| it.key.release).max();
    if let Some(release) = newest.filter(|it| *it >= PatroniRelease::UNKNOWN) {
        return Some(format!(
            "the rules of Patroni {release} (it is newer than this pg-witness)"
        ));
    }
    let setting = scope.config.later_setting?;
    Some(format!(
        "the effect of {setting} (it depends on the build of Patroni)"
    ))
}

fn described(scope: &Scope, member: &Server) -> String {
    let name = &member.name;
    match member.wal.lag_bytes {
        _ if scope.has_every_commit(member) => format!("{name} (in sync)"),
        Some(lag) if lag > 0 => format!("{name} ({} behind)", bytes(lag)),
        _ if member.is_in_sync() => format!("{name} (asynchronous)"),
        _ => name.to_string(),
    }
}

/// Returns the verdict unless exactly one primary is established and Patroni is active.
fn unsettled(scope: &Scope, standbys: Standbys<'_>) -> Option<Verdict> {
    if scope.config.is_unreadable {
        let why = "Patroni's dynamic configuration is too large, or is not a JSON object.";
        return Some(Verdict::unknown(
            VerdictReason::ConfigUnreadable,
            &Diagnosis::new(why, "Correct it with patronictl edit-config"),
        ));
    }
    if let Some(old) = scope.replicas().find(|it| scope.is_superseded_primary(it)) {
        return Some(superseded_primary(scope, &old.name));
    }
    let primary = match key_holder(scope) {
        Ok(primary) if scope.config.paused => {
            return Some(second_primary(scope, standbys, primary).unwrap_or_else(vacancy::paused));
        }
        Ok(primary) => primary,
        Err(vacancy) => return Some(vacancy.verdict(scope, standbys)),
    };
    if scope.primary_member().is_some_and(Server::awaits_promotion) {
        let why = format!("{primary} holds the leader key, and is not promoted yet.");
        let advice = format!(
            "Check the logs of Patroni and PostgreSQL on {primary}: WAL replay or its restore_command \
             may hang, or a disk may be saturated"
        );
        let overdue = Verdict::no(VerdictReason::NoTakeover, &Diagnosis::new(&why, advice));
        let why = Diagnosis::without_remedy(why);
        return Some(Verdict::not_now(VerdictReason::Promoting, &why).if_overdue(overdue));
    }
    second_primary(scope, standbys, primary)
}

/// Only the votes are known now, and they count only if the primary is still the same.
fn by_an_old_copy(raft: &Raft, scope: &Scope) -> Verdict {
    let is_demoted = |server: &Server| server.rest_api().is_some_and(|it| !it.is_primary);
    let is_promoted = |server: &Server| server.rest_api().is_some_and(|it| it.is_primary);
    let has_changed =
        scope.primary_member().is_some_and(is_demoted) || scope.replicas().any(is_promoted);
    let primary = scope.primary().filter(|_| !has_changed);
    let objection = primary.and_then(|it| quorum::objection(raft, scope, &it.to_string()));
    let certain = objection.filter(|it| it.answer == FailoverAnswer::No);
    certain.unwrap_or_else(|| quorum::old_copy(raft))
}

/// Returns the verdict about a primary that S27 (no return of an old primary) refuses in a pause.
fn superseded_primary(scope: &Scope, name: &Name) -> Verdict {
    let latest = &scope.keys.latest_timeline;
    let successor = latest.primary.as_ref();
    let successor = successor.map_or("its successor".into(), ToString::to_string);
    let why = format!(
        "{name} is a primary on an old timeline: it lacks the commits of {successor} on timeline {}. \
         Patroni is paused, and does not demote it.",
        latest.id
    );
    let advice = format!(
        "Stop PostgreSQL on {name}, make sure that PostgreSQL and Patroni run on {successor}, and \
         then end the pause. To keep {name} instead, see pg-witness help a-primary-on-an-old-timeline"
    );
    Verdict::no(VerdictReason::SecondPrimary, &Diagnosis::new(why, advice))
}

/// Split brain is worse than any failure that may follow.
fn second_primary(scope: &Scope, standbys: Standbys<'_>, primary: &Name) -> Option<Verdict> {
    let (other, seen) = scope
        .replicas()
        .map(|it| (it, scope.is_second_primary(it)))
        .max_by_key(|(_, seen)| *seen)?;
    let name = &other.name;
    let why = match seen {
        Seen::Yes => {
            format!(
                "{name} is a primary without the leader key: it accepts writes alongside {primary}."
            )
        }
        Seen::Unknown if !standbys.any(|it| it.ready) => format!(
            "{name} was the primary, and its PostgreSQL still accepts connections while its Patroni \
             does not report: it may accept writes alongside {primary}."
        ),
        _ => return None,
    };
    let advice = format!("Stop PostgreSQL on {name}, and then start Patroni there");
    Some(Verdict::no(
        VerdictReason::SecondPrimary,
        &Diagnosis::new(why, advice),
    ))
}

//! The verdict about one PostgreSQL cluster whose Raft group works: the cause, then what follows from
//! it, then one remedy.

use std::time::Duration;

use super::votes;
use crate::config::RemedyAction;
use crate::limits::FAILED_OVER_TIME;
use crate::reason::Remedy;
use crate::status::candidacy::{nobody, primary_sends_to};
use crate::status::notes::CLOCK_MS_MAX;
use crate::status::scope::is_late;
use crate::status::seen::Seen;
use crate::status::words::{self, bytes, capital, seconds};
use crate::status::{FailoverAnswer, PgMember, Raft, Scope, Verdict};

const SET_CLOCKS: &str = "Set the clocks of the servers";

pub(super) fn verdict(raft: &Raft, scope: &Scope) -> Verdict {
    if raft.store_outdated {
        return by_an_old_copy(raft, scope);
    }
    if scope.config_is_unreadable {
        let why = "Patroni's dynamic configuration is too large, or is not a JSON object.";
        return Verdict::unknown("config-unreadable", why);
    }
    let primary = match working_primary(scope) {
        Ok(_) if scope.paused => return paused(),
        Ok(primary) => primary,
        Err(vacancy) => return vacancy.verdict(scope),
    };
    if scope
        .primary_member()
        .is_some_and(|it| it.says.as_deref() == Some("replica"))
    {
        let why = format!("{primary} holds the leader key, and is not promoted yet.");
        let overdue = Verdict::no("no-takeover", &why)
            .advising(format!("Look at Patroni's log on {primary}"));
        return Verdict::not_now("promoting", &why).if_overdue(overdue);
    }
    if let Some(verdict) = second_primary(scope, primary) {
        return verdict;
    }
    if ready(scope).next().is_none() {
        return failed_over(scope, primary).unwrap_or_else(|| no_candidate(raft, scope, primary));
    }
    let against = votes::too_few_left(raft, scope, primary).or_else(|| strict(scope, primary));
    let against = against.or_else(|| wrong_clock(raft, scope, primary));
    against.unwrap_or_else(|| {
        let described: Vec<String> = ready(scope).map(described).collect();
        let sentence = format!(
            "Yes. If {primary} fails now, {} takes over.",
            described.join(" or ")
        );
        Verdict {
            unchecked: ready(scope).flat_map(|it| unchecked(scope, it)).collect(),
            ..Verdict::new(FailoverAnswer::Yes, "ready", sentence)
        }
    })
}

fn ready(scope: &Scope) -> impl Iterator<Item = &PgMember> {
    scope.members.iter().filter(|member| member.candidacy.ready)
}

/// Only the votes are known now, and they count only if the primary is still the same.
fn by_an_old_copy(raft: &Raft, scope: &Scope) -> Verdict {
    let is_demoted = |server: &PgMember| server.rest_api().is_some_and(|it| !it.is_primary);
    let is_promoted = |server: &PgMember| server.rest_api().is_some_and(|it| it.is_primary);
    let has_changed =
        scope.primary_member().is_some_and(is_demoted) || scope.replicas().any(is_promoted);
    let primary = scope.primary.as_deref().filter(|_| !has_changed);
    let old = votes::old_copy(raft);
    match primary.and_then(|primary| votes::too_few_left(raft, scope, primary)) {
        Some(no) if no.answer == FailoverAnswer::No => no.with_remedy(old.remedy),
        _ => old,
    }
}

fn paused() -> Verdict {
    Verdict::no("paused", "Patroni is paused and does nothing by itself.")
}

/// There is no primary that works, as the store has it.
struct Vacancy {
    reason: &'static str,
    /// In words, without a full stop.
    cause: String,
    /// What comes before a takeover, in words that follow the cause.
    before: String,
}

fn working_primary(scope: &Scope) -> Result<&str, Vacancy> {
    let Some((primary, key)) = scope.primary.as_ref().zip(scope.leader_key) else {
        return Err(Vacancy {
            reason: "no-primary",
            cause: "There is no primary".into(),
            before: String::new(),
        });
    };
    if is_late(scope, Duration::from_millis(key.age_ms)) {
        let age = seconds(key.age_ms);
        let left = key
            .expires_in_ms
            .map(|left| format!("runs out in {}", seconds(left)));
        return Err(Vacancy {
            reason: "primary-silent",
            cause: format!("{primary} has not refreshed its leader key for {age}"),
            before: format!("; it {}", left.as_deref().unwrap_or("never runs out")),
        });
    }
    Ok(primary)
}

impl Vacancy {
    fn verdict(self, scope: &Scope) -> Verdict {
        let Self {
            reason,
            cause,
            before,
        } = self;
        if scope.paused {
            return paused_without_primary(scope, &cause);
        }
        let names = scope.candidates();
        let (but, then) = match before.is_empty() {
            true => (", and", ";"),
            false => (", but", ", then"),
        };
        if names.is_empty() {
            let why = format!("{cause}{before}{but} {}.", nobody(scope));
            let no = Verdict::no(reason, &why).with_remedy(advice(scope));
            return match scope
                .replicas()
                .any(|it| it.candidacy.unknown || it.candidacy.is_promoted)
            {
                true => Verdict::not_now(reason, &why).if_overdue(no),
                false => no,
            };
        }
        let overdue = Verdict::no(
            "no-takeover",
            &format!("{cause}, and {names} does not take over."),
        );
        let advice = format!(
            "Look at Patroni's log on {names}: a watchdog or a pre_promote script may stop it"
        );
        Verdict::not_now(
            reason,
            &format!("{cause}{before}{then} {names} can take over."),
        )
        .if_overdue(overdue.advising(advice))
    }
}

/// During maintenance a primary may run without Patroni. To resume would then make a second one.
fn paused_without_primary(scope: &Scope, cause: &str) -> Verdict {
    let may_be_primary = |server: &&PgMember| server.says_primary || scope.is_primary(server);
    let mut primaries = scope.members.iter().filter(may_be_primary);
    if primaries.any(|server| server.accepts_connections()) {
        return paused();
    }
    let is_streaming = scope
        .replicas()
        .any(|it| it.state == "streaming" && !it.stale);
    let helps = !is_streaming && ready(scope).next().is_some();
    let advice = "If the primary is really down, run on a server";
    let why = format!("{cause}, and Patroni is paused: nobody takes over.");
    Verdict::no("paused", &why)
        .with_remedy(helps.then(|| Remedy::running(advice, RemedyAction::resume(&scope.scope))))
}

/// Two servers that take writes are worse than anything that may come.
fn second_primary(scope: &Scope, primary: &str) -> Option<Verdict> {
    let (other, seen) = scope
        .replicas()
        .map(|it| (it, scope.is_second_primary(it)))
        .max_by_key(|(_, seen)| *seen)?;
    let name = &other.name;
    let why = match seen {
        Seen::Yes => {
            format!("{name} is a primary without the leader key: it takes writes beside {primary}.")
        }
        Seen::Unknown if ready(scope).next().is_none() => format!(
            "{name} was the primary, and its PostgreSQL still accepts connections without a word \
             from Patroni: it may take writes beside {primary}."
        ),
        _ => return None,
    };
    let advice = format!("Stop PostgreSQL on {name}, and then start Patroni there");
    Some(Verdict::no("second-primary", &why).advising(advice))
}

/// A failover or switchover has ended, and no standby is ready yet. For
/// [`FAILED_OVER_TIME`] that is no fault. Later it is still the reason while there is no
/// other server.
fn failed_over(scope: &Scope, primary: &str) -> Option<Verdict> {
    let since = scope.primary_since_ms?;
    let former = scope.previous_primary.as_deref()?;
    let recent = Duration::from_millis(since) <= FAILED_OVER_TIME;
    if !recent
        && scope
            .replicas()
            .any(|member| !member.gone || member.candidacy.unknown)
    {
        return None;
    }
    let before = scope.members.iter().find(|member| member.name == former);
    let cause = before.and_then(|member| member.candidacy.why.as_deref());
    let why = format!(
        "{former} {}, so no standby is ready yet: the next failure would not be survived. \
         {primary} has been the primary for {}.",
        cause.unwrap_or("is not back"),
        seconds(since),
    );
    let verdict = if recent {
        Verdict::not_now
    } else {
        Verdict::no
    };
    Some(verdict("failed-over", &why).with_remedy(advice(scope)))
}

fn no_candidate(raft: &Raft, scope: &Scope, primary: &str) -> Verdict {
    let cause = capital(&nobody(scope));
    let any = |is_so: fn(&PgMember) -> bool| scope.replicas().any(is_so);
    let verdict = if any(|it| it.candidacy.unknown) {
        let no = votes::too_few_left(raft, scope, primary);
        let no = no.filter(|it| it.answer != FailoverAnswer::Unknown);
        no.unwrap_or_else(|| Verdict::unknown("candidate-unknown", &format!("{cause}.")))
    } else if let Some(name) = scope.expires_too_soon.as_ref().filter(|it| *it != primary) {
        let why = format!(
            "{name} runs, but its key expires too soon: its clock is behind the Raft leader's."
        );
        Verdict::unknown("candidate-unknown", &why).advising(SET_CLOCKS.into())
    } else if any(|it| it.candidacy.is_promoted) {
        let why = format!("{cause}. If {primary} fails now, its latest writes are lost.");
        Verdict::no("writes-lost", &why)
    } else {
        let why = format!("{cause}. If {primary} fails now, nobody takes over.");
        Verdict::no("no-candidate", &why)
    };
    match verdict.remedy {
        Some(_) => verdict,
        None => verdict.with_remedy(advice(scope)),
    }
}

/// A Python leader whose clock is behind keeps a dead primary's key (H19). Only a voting witness asks
/// it to expire that key.
fn wrong_clock(raft: &Raft, scope: &Scope, primary: &str) -> Option<Verdict> {
    let ahead_ms = |server: &PgMember| server.clock_ahead_ms.unwrap_or(0);
    let least = scope
        .primary_member()
        .map_or(0, ahead_ms)
        .saturating_sub(CLOCK_MS_MAX);
    let behind = scope.replicas().find(|it| ahead_ms(it) < least);
    let name = behind
        .map(|it| &it.name)
        .or(scope.expires_too_soon.as_ref())?;
    let why = format!(
        "The clock of {name} is behind. If it leads the Raft group, the key of {primary} runs out late."
    );
    (!raft.votes).then(|| Verdict::unknown("wrong-clock", &why).advising(SET_CLOCKS.into()))
}

/// What makes a replica ready, where that is known; of one that is there, if there is one.
fn advice(scope: &Scope) -> Option<Remedy> {
    let replicas = scope
        .replicas()
        .min_by_key(|it| (it.gone, it.candidacy.advice.is_none()));
    Some(Remedy::new(replicas?.candidacy.advice.as_ref()?, None))
}

/// `synchronous_mode_strict`: the new primary needs a standby of its own.
fn strict(scope: &Scope, primary: &str) -> Option<Verdict> {
    let has_standby = |new: &PgMember| {
        scope
            .replicas()
            .any(|it| it.name != new.name && it.could_be_in_sync())
    };
    (scope.is_strict() && !ready(scope).any(has_standby)).then(|| {
        let why = format!(
            "With synchronous_mode_strict each commit needs a standby. If {primary} fails now, {} \
             is promoted and has none: all writes wait.",
            scope.candidates()
        );
        let advice =
            "Add a third server; or, if one copy of a commit is enough meanwhile, run on a server";
        Verdict::no("strict-without-standby", &why).with_remedy(Remedy::running(
            advice,
            RemedyAction::end_strict_mode(&scope.scope),
        ))
    })
}

fn described(member: &PgMember) -> String {
    match (member.is_in_sync(), member.lag_bytes) {
        (true, _) => format!("{} (in sync)", member.name),
        (false, Some(lag)) if lag > 0 => format!("{} ({} behind)", member.name, bytes(lag)),
        (false, _) => member.name.clone(),
    }
}

/// What a yes assumes of this candidate, because it cannot be seen from here.
fn unchecked(scope: &Scope, member: &PgMember) -> Vec<String> {
    let name = &member.name;
    let probe = member.probe.as_ref().filter(|probe| !probe.stale);
    let mut unchecked = Vec::new();
    if member.rest_api().is_none() {
        let why = probe.and_then(|probe| probe.rest_api_failure.as_deref());
        let why = why.unwrap_or("not asked");
        unchecked.push(format!(
            "the watchdog of {name} (Patroni's REST API: {why})"
        ));
    }
    if let Some(probe) = member.failed_probe() {
        unchecked.push(format!(
            "PostgreSQL on {name} ({})",
            words::answer(probe.answer)
        ));
    }
    let is_shown = member.is_in_sync()
        || member.replicates.is_some()
        || primary_sends_to(scope, member).is_some();
    if !is_shown {
        unchecked.push(format!("whether {name} replicates"));
    }
    unchecked
}

//! Decides whether a failover would work now, and whether writes are accepted: for each PostgreSQL
//! cluster, and for the Raft group as the worst of them.
//!
//! A failover works if another server would accept writes, with all commits, after the primary's host
//! failed now. A Yes needs evidence, which the checks supply. `candidates` runs them for each standby,
//! and `takeover` derives the verdict. A fault that only keeps this host from observing the cluster is
//! never the reason for a No.

mod candidates;
mod no_standby;
mod primary_fault;
mod refused;
mod takeover;
mod two_groups;
mod vacancy;
mod writes;

use std::cmp::Reverse;
use std::time::Duration;

use super::checks::{held, quorum, rejoining, reverted, sync_check, write_check};
use super::notes::{cluster as notes, tuning, zones};
use super::standbys::Standbys;
use super::{
    Assessment, Concern, Condition, Diagnosis, Facts, FailoverAnswer, History, Level, Maintenance,
    Note, Raft, RefusalCause, Scope, ScopeAssessment, Server, Topic, Verdict, VerdictReason,
    WatchedCertificate, Writes, arming, certificates, protections,
};
use crate::patroni::Name;
use crate::reactor::Instant;

/// How long the answer may be "not now" while no dynamic configuration defines the failover time.
const PATIENCE: Duration = Duration::from_secs(50);

/// Assesses a Raft group and its PostgreSQL clusters, and updates the history.
pub fn evaluate(mut facts: Facts, history: &mut History, now: Instant) -> Assessment {
    history.observations.observe(&mut facts, now);
    (facts.maintenance).mark_stopped_server(&facts.raft, &mut facts.postgresql);
    let watched = certificates::watch(&facts);
    let scopes = std::mem::take(&mut facts.postgresql);
    let is_alone = scopes.len() == 1;
    let assess = |scope| assess(&facts, &watched, scope, is_alone, history, now);
    let mut postgresql: Vec<_> = scopes.into_iter().map(assess).collect();

    let verdict = worst(&postgresql)
        .unwrap_or_else(|| without_patroni(&facts.raft, of_group(&facts, PATIENCE, now)));
    let whole_group = Name::default();
    let verdict = with_lost_address(verdict, &facts, &postgresql);
    let mut failover = history.answers.give(&whole_group, verdict, PATIENCE, now);
    let writes = worst_writes(&postgresql);
    let exists = |path: &Name| postgresql.iter().any(|it| it.scope.path == *path);
    let answers = &mut history.answers;
    answers.retain(|path| *path == whole_group || exists(path));
    history.outages.retain(exists);
    history.lapses.retain(exists);
    history.slots.retain(exists);
    let is_new = |it: &ScopeAssessment| it.scope.failovers.is_empty();
    if !postgresql.is_empty() && postgresql.iter().all(is_new) {
        history.periods.await_first_primary();
    }
    facts.notes.extend(certificates::notes(&watched, &failover));
    let maintenance = (facts.maintenance).assess(&facts.raft, &postgresql, &mut history.lock, now);
    facts.notes.extend(facts.maintenance.alarms(&facts.raft));
    facts
        .notes
        .extend(maintenance.as_ref().map(Maintenance::note));
    if maintenance
        .as_ref()
        .is_some_and(|it| it.member == facts.raft.self_addr)
    {
        // Its remedy would start Patroni during the update.
        facts.notes.retain(|it| !it.is_about(Concern::StoreUnused));
    }
    let notes = all_notes(&facts, &postgresql, &failover);
    if let Some(maintenance) = &maintenance {
        let of_scopes = postgresql.iter_mut().map(|it| &mut it.failover);
        of_scopes
            .chain([&mut failover])
            .for_each(|it| maintenance.excuse(it));
    }
    Assessment {
        maintenance,
        incomplete_updates: facts.maintenance.incomplete_updates(&facts.raft),
        certificates: watched,
        cluster: facts.cluster,
        condition: Condition::of(&facts.raft, &postgresql, &failover, &writes, &notes),
        periods: history.periods.record(failover.answer, &writes, now),
        notes,
        raft: facts.raft,
        failover,
        writes,
        postgresql,
    }
}

/// Assesses one PostgreSQL cluster. `is_alone`: whether the group has no other.
fn assess(
    facts: &Facts,
    watched: &[WatchedCertificate],
    scope: Scope,
    is_alone: bool,
    history: &mut History,
    now: Instant,
) -> ScopeAssessment {
    let (raft, path, deadline) = (&facts.raft, &scope.path, scope.config.failover_time());
    let candidacies = candidates::consider(raft, &scope);
    let standbys = Standbys::new(&scope, &candidacies);
    let group = two_groups::split_brain(raft, &scope).or_else(|| of_group(facts, deadline, now));
    let is_observed = group.is_none() && !raft.store_outdated;
    let verdict = takeover::verdict(raft, &scope, standbys, group);
    let verdict = certificates::apply(verdict, watched, &scope, standbys);
    let failover = history.answers.give(path, verdict, deadline, now);
    let writes = writes::evaluate(raft, &scope, standbys);
    let mut assessed = ScopeAssessment {
        writes: history.outages.give(path, writes, deadline, now),
        fast_failover: history
            .arming
            .evaluate(raft, &scope, &failover, is_alone, now),
        stall_failover: history
            .arming
            .evaluate_handover(raft, &scope, standbys, is_alone, now),
        settles_at: history.arming.settles_at(&scope).filter(|_| is_alone),
        failover,
        candidacies,
        scope,
        ..ScopeAssessment::default()
    };
    let slots = history.slots.observe(&assessed, now);
    assessed.scope.audit.extend(slots);
    assessed.findings = protections::findings(facts, &assessed);
    assessed.protections = history.lapses.observe(facts, &assessed, now);
    let fault = primary_fault::diagnosis(raft, &assessed).filter(|_| is_observed);
    assessed.failover = primary_fault::put_first(assessed.failover, fault);
    assessed
}

/// Adds the notes about the group and its clusters to those of the member, the most severe first.
fn all_notes(facts: &Facts, postgresql: &[ScopeAssessment], verdict: &Verdict) -> Vec<Note> {
    let (mut all, raft) = (facts.notes.clone(), &facts.raft);
    all.extend(notes::of_disks(raft));
    all.extend(notes::of_store(raft));
    all.extend(notes::of_pysyncobj(raft));
    all.extend(notes::of_old_members(raft));
    for assessed in postgresql {
        let mut notes = notes::observe(raft, assessed);
        notes.extend(arming::note(&assessed.scope));
        notes.extend(arming::stall_failover::note(&assessed.scope));
        notes.extend(write_check::note(assessed));
        notes.extend(sync_check::note(&assessed.scope));
        notes.extend(sync_check::advice(facts, &assessed.scope));
        notes.extend(tuning::small_buffers(facts, &assessed.scope));
        notes.extend(tuning::plain_store(facts, &assessed.scope));
        notes.extend(zones::note(&assessed.scope, &facts.member_zones));
        notes.extend(rejoining::notes(&assessed.scope, &assessed.failover));
        notes.extend(held::notes(&assessed.scope));
        notes.extend(assessed.protections.notes());
        notes.extend(assessed.failover.last_resort.clone().map(|it| {
            let note = Note::new(
                Level::Warning,
                "Force a failover only if the server with the latest commits cannot return.",
            );
            note.about(Topic::ForcedFailover).with_remedy(it)
        }));
        if verdict.reason != VerdictReason::PrimaryReverted {
            notes.extend(reverted::note(&assessed.scope));
        }
        for note in notes.iter_mut().filter(|_| postgresql.len() > 1) {
            note.text = format!("{}: {}", assessed.scope.title(), note.text);
        }
        all.extend(notes);
    }
    all.extend(quorum::without_vote(raft, verdict));
    // A remedy is shown once.
    for note in all.iter_mut().filter(|it| it.remedy == verdict.remedy) {
        note.remedy = None;
    }
    // The formats of one line show only the first alarm.
    let faults = postgresql
        .iter()
        .filter_map(|it| primary_fault::diagnosis(raft, it));
    let urgent: Vec<_> = faults.filter_map(|it| it.remedy().cloned()).collect();
    all.sort_by_key(|note| {
        let ends_outage = note.remedy.as_ref().is_some_and(|it| urgent.contains(it));
        (
            Reverse((note.level, ends_outage)),
            protections::is_planned(note),
        )
    });
    all
}

/// Returns the verdict if the DCS does not work, or cannot be observed from here.
fn of_group(facts: &Facts, deadline: Duration, now: Instant) -> Option<Verdict> {
    port_taken(facts)
        .or_else(|| two_groups::yielding(&facts.raft))
        .or_else(|| quorum::blind(&facts.raft))
        .or_else(|| refused(&facts.raft, deadline, now))
}

/// Puts a lost address first, if this host is cut off or its server is faulty. Behind NAT, it never had one.
fn with_lost_address(verdict: Verdict, facts: &Facts, scopes: &[ScopeAssessment]) -> Verdict {
    let raft = &facts.raft;
    let mut servers = scopes.iter().flat_map(|it| &it.scope.members);
    let is_own = |server: &Server| raft.members.iter().any(|it| it.this && it.is_on(server));
    let is_affected = raft.is_isolated() || servers.any(|it| is_own(it) && it.faults.has_any);
    let Some(remedy) = verdict
        .remedy
        .as_ref()
        .filter(|_| facts.lacks_address && is_affected)
    else {
        return verdict;
    };
    let (_, cause) = verdict.answer_and_cause();
    let why = Diagnosis::new(
        format!("This host lacks the address of {}. {cause}", raft.self_addr),
        remedy.after(
            "Restore that address, which DHCP may have changed, unless this host is behind NAT",
        ),
    );
    verdict.explained_by(&why)
}

/// The Patroni on this host then uses another DCS than its peers, which ends in split brain.
fn port_taken(facts: &Facts) -> Option<Verdict> {
    let remedy = facts.store_port_taken.clone()?;
    let why = "The Patroni on this host cannot reach its pg-witness, and may be using another DCS.";
    Some(Verdict::no(
        VerdictReason::StorePortUnusable,
        &Diagnosis::new(why, remedy),
    ))
}

/// The store here has lately refused what its Patroni needs. Patroni asks again in each loop, so that is
/// over after `patience` without a refusal.
fn refused(raft: &Raft, patience: Duration, now: Instant) -> Option<Verdict> {
    let (cause, at) = raft.etcd3?.last_refusal?;
    let (because, advice) = match cause {
        RefusalCause::Unknown => (
            "it does not support that request",
            "Find the request in the log of pg-witness, and look up your release of Patroni in \
             pg-witness help versions-and-capacity",
        ),
        RefusalCause::Full => (
            "the DCS is full",
            "See store-full in pg-witness help the-witness-does-not-vote",
        ),
    };
    let why =
        format!("The local pg-witness refuses a request that Patroni needs, because {because}.");
    (now.saturating_duration_since(at) <= patience)
        .then(|| Verdict::no(VerdictReason::StoreRefuses, &Diagnosis::new(why, advice)))
}

/// Returns the worst verdict about a PostgreSQL cluster, if there is one.
fn worst(scopes: &[ScopeAssessment]) -> Option<Verdict> {
    // A cluster of which only keys are left decides nothing, unless there is no other.
    let rank = |it: &&ScopeAssessment| (!it.scope.keys.abandoned, it.failover.severity());
    let scope = scopes.iter().max_by_key(rank)?;
    let hidden: usize = scopes.iter().map(|it| it.scope.keys.clusters_hidden).sum();
    if hidden > 0 && scope.failover.answer == FailoverAnswer::Yes {
        let why = format!(
            "This Raft group has {hidden} more PostgreSQL clusters than pg-witness evaluates."
        );
        return Some(Verdict::unknown(
            VerdictReason::TooManyClusters,
            &Diagnosis::new(why, "Move some of the clusters to another Raft group"),
        ));
    }
    let mut worst = scope.failover.clone();
    if scopes.len() > 1 {
        worst.sentence = format!("{}: {}", scope.scope.title(), worst.sentence);
    }
    Some(worst)
}

fn worst_writes(scopes: &[ScopeAssessment]) -> Writes {
    let existing = scopes.iter().filter(|it| !it.scope.keys.abandoned);
    let Some(scope) = existing.max_by_key(|scope| scope.writes.severity()) else {
        return Writes::default();
    };
    let mut worst = scope.writes.clone();
    if scopes.len() > 1 {
        worst.sentence = format!("{}: {}", scope.scope.title(), worst.sentence);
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
        Verdict::no(VerdictReason::NoCluster, &Diagnosis::new(why, advice))
    })
}

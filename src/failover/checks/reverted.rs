//! The findings about a primary that has lost WAL. A standby then has the only copy of those commits,
//! so no remedy may discard its data.

use std::time::Duration;

use crate::failover::{
    Diagnosis, Level, Note, Probe, RevertedWal, Scope, Server, StoredMark, Symptom, Topic,
};
use crate::util::format::{lsn, ms};

/// How long the loss remains an alarm although a standby follows the primary again.
const ALARM_TIME: Duration = Duration::from_secs(3600);

/// The WAL that a restart can skip. Patroni's crash recovery ends with a switch to the next segment, so
/// the position of a reverted primary need not decrease.
const SKIPPED_BYTES_MAX: u64 = 32 << 20;

const ADVICE: &str = "Dump the standby now, because it may have the only copy. Do not restart or \
    reinitialize it before. Then see pg-witness help a-reverted-primary";

const LATE_ADVICE: &str = "The standby has followed since, so only a WAL archive or an earlier dump can \
    have those commits: see pg-witness help a-reverted-primary";

/// Returns the loss, or else the suspicion of one, while it keeps the standbys from following.
pub fn diagnosis(scope: &Scope) -> Option<Diagnosis> {
    describe(scope).filter(|_| scope.revert_followers.is_empty())
}

fn describe(scope: &Scope) -> Option<Diagnosis> {
    let primary = scope.primary()?;
    let decrease = recent_decrease(scope);
    let cause = if let Some(wal) = decrease {
        let (from, to) = (lsn(wal.from), lsn(wal.to));
        format!("{primary} has lost commits: its WAL position went back from {from} to {to}")
    } else {
        let is_stuck = |it: &&Server| it.wal.stalled_ms() > ms(scope.config.ttl());
        let mut stuck = scope
            .replicas()
            .filter(is_stuck)
            .filter(|_| could_connect(scope));
        let standby = &stuck.find(|it| is_left_behind(scope, it))?.name;
        format!(
            "{primary} may have lost commits: it has restarted, and {standby} cannot continue with its WAL"
        )
    };
    let cause = format!("{cause}, as after the restore of a snapshot.");
    let is_late = decrease.is_some() && !scope.revert_followers.is_empty();
    Some(Diagnosis::new(
        cause,
        if is_late { LATE_ADVICE } else { ADVICE },
    ))
}

/// Returns `false` if the primary's port was closed during the last `ttl`, which explains a standby that
/// has not followed.
fn could_connect(scope: &Scope) -> bool {
    let is_closed = |primary: &Server| {
        let has_just_opened = |it: &Probe| {
            let is_recent = it
                .health_age_ms
                .is_some_and(|it| it <= ms(scope.config.ttl()));
            primary.accepts_connections() && is_recent
        };
        let probe = primary.probe_within(u64::MAX);
        primary.has(Symptom::NotListening)
            || probe.is_some_and(|it| it.is_refused() || has_just_opened(it))
    };
    !scope.primary_member().is_some_and(is_closed)
}

/// Returns the decrease of the primary's position, if it is recent or no standby has rejoined since.
fn recent_decrease(scope: &Scope) -> Option<RevertedWal> {
    let (wal, age) = scope.reverted?;
    let has_rejoined = !scope.revert_followers.is_empty()
        || scope.replicas().any(|it| it.key.replicates == Some(true));
    (age <= ALARM_TIME || !has_rejoined).then_some(wal)
}

/// Returns `true` if the standby had all WAL of the primary when that restarted on a new timeline, and
/// has not followed. Missing WAL cannot explain that, unlike a primary that has lost some.
pub fn is_left_behind(scope: &Scope, standby: &Server) -> bool {
    let is_so = || {
        let taken_over = first_timeline(scope)?;
        let own = standby.key.timeline?;
        let (_, end) = scope.keys.switchpoints.iter().find(|it| it.0 == own)?;
        let has_followed = (taken_over..scope.timeline()?).contains(&own);
        Some(has_followed && standby.key.lsn?.saturating_add(SKIPPED_BYTES_MAX) >= *end)
    };
    is_so() == Some(true) && !is_vouched_for(scope)
}

/// Returns `true` if the primary has the mark. No server takes the leader key without it, also after a restart.
fn is_vouched_for(scope: &Scope) -> bool {
    let is_primarys = |it: &StoredMark| scope.primary().is_some_and(|name| *name == &*it.author);
    scope.mark.required().is_some_and(is_primarys) && scope.mark.failure.is_none()
}

/// Returns the timeline on which the primary began. A new cluster's primary takes the leader key before it
/// reports one.
fn first_timeline(scope: &Scope) -> Option<u64> {
    scope.failovers.last()?.timeline.or(scope.first_timeline)
}

/// Returns `true` unless a failover explains the primary's timeline, or the mark rules out a revert, which
/// begins a new timeline too.
pub fn has_restarted(scope: &Scope) -> bool {
    let first = first_timeline(scope);
    (first.is_none() || first != scope.timeline()) && !is_vouched_for(scope)
}

/// Returns `true` if a standby that had followed the primary has not run since that restarted. It reports no
/// position by which a revert could be ruled out.
pub fn has_failed_after_restart(scope: &Scope, standby: &Server) -> bool {
    let followed = standby
        .faults
        .streamed_timeline
        .filter(|_| standby.key.lsn.is_none());
    let is_earlier = first_timeline(scope) <= followed && followed < scope.timeline();
    followed.is_some() && is_earlier && !is_vouched_for(scope)
}

/// Returns `true` if the standby may have commits that the primary has lost.
pub fn may_have_only_copy(scope: &Scope, standby: &Server) -> bool {
    scope.reverted.is_some() && !scope.revert_followers.contains(&standby.name)
        || is_left_behind(scope, standby)
}

/// Returns the alarm.
pub fn note(scope: &Scope) -> Option<Note> {
    let why = describe(scope)?;
    let note = Note::new(Level::Alarm, why.cause()).about(Topic::PrimaryReverted);
    let note = note.concerning(scope.primary()?);
    Some(note.with_remedy(why.remedy().cloned()))
}

//! Decides when the primary's member deletes the member key of an unreachable synchronous standby: S26 (fast failover).
//!
//! The key would expire after one `ttl`. Without it, Patroni removes the standby from `sync`, and commits stop waiting. The
//! evidence is that against an unreachable primary, with the servers exchanged. The witness must confirm it, because a
//! primary that is itself cut off finds the standby silent too, and the removal would prevent its failover.

use std::sync::Arc;
use std::time::Duration;

use pysyncobj::command;

use super::{IDLE_INTERVAL, ReleaseStep, Suspicion, primary_signs};
use crate::failover::arming::{KeyVersions, PrimaryWatch, ReleasePlan};
use crate::member::Member;
use crate::patroni::Key;
use crate::reactor::Instant;
use crate::util::limits::{EARLY_RELEASES_MAX, EARLY_RELEASES_TIME};

/// With slower commits, the removal is omitted. Patroni's renewal of the leader key would wait behind it, and could exceed the
/// short timeout of a retry, which demotes the primary.
const COMMIT_TIME_MAX: Duration = Duration::from_millis(800);

/// The times of this member's recent removals. They do not count as failovers.
#[derive(Debug, Default)]
pub(super) struct Removals(Vec<Instant>);

impl Removals {
    /// Returns the suspected failure if the standby's host appears to be down, or else how long to wait before the next check.
    pub(super) fn suspect(&mut self, member: &Member, now: Instant) -> Result<Suspicion, Duration> {
        let plan = member.armed_plan().filter(|_| self.permit_another(now));
        let plan = plan.and_then(against_standby).ok_or(IDLE_INTERVAL)?;
        Suspicion::start(&plan, primary_signs(member, &plan), now)
    }

    /// Each removal leaves the cluster without a failover until the standby has returned.
    fn permit_another(&mut self, now: Instant) -> bool {
        self.0.retain(|at| now < *at + EARLY_RELEASES_TIME);
        self.0.len() < EARLY_RELEASES_MAX
    }

    pub(super) fn record(&mut self, now: Instant) {
        self.0.push(now);
    }
}

/// Returns the plan of the primary's member with the standby's host and port as its target.
fn against_standby(plan: &ReleasePlan) -> Option<ReleasePlan> {
    let PrimaryWatch::Processes {
        standby,
        of_standby,
        ..
    } = &plan.watch
    else {
        return None;
    };
    Some(ReleasePlan {
        watch: *of_standby.clone()?,
        postgresql: standby.clone(),
        ..plan.clone()
    })
}

/// Decides after the witness has confirmed the failure at `confirmed`. The failure itself disarms fast failover, so the
/// plan need not be current, but its keys must be.
pub(super) fn decide(
    member: &Member,
    suspicion: &Suspicion,
    confirmed: Instant,
    now: Instant,
) -> ReleaseStep {
    let plan = &suspicion.plan;
    let versions = member.view_store(|it| KeyVersions::read(it.store, &plan.path));
    if versions.flatten() != Some(plan.versions) || member.commit_time() > Some(COMMIT_TIME_MAX) {
        return ReleaseStep::Abandon;
    }
    // The age of the member key is no evidence: if the standby led Raft, its last renewal is applied after the election.
    suspicion.decide(primary_signs(member, plan), confirmed, now)
}

/// Returns the command that deletes the standby's member key. It fails if the standby has renewed that key meanwhile.
pub(super) fn removal(member: &Member, plan: &ReleasePlan) -> Option<Arc<[u8]>> {
    let key = Key::Member(plan.standby.raw()).at(plan.path.raw());
    let unchanged = member.view_store(|it| it.store.record(&key)?.unless_changed())??;
    Some(command::delete(&key.as_str().into(), &[unchanged]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interventions::fast_failover::tests::plan;

    #[test]
    fn only_the_primarys_member_watches_the_standby_and_for_as_long_as_a_primary() {
        assert_eq!(against_standby(&plan(true)), None);
        let found = against_standby(&plan(false)).unwrap();
        assert_eq!(found.postgresql, ("pg2".into(), 5432));
        assert_eq!(found.detection_time(), plan(true).detection_time());
    }

    #[test]
    fn removals_pause_after_three() {
        let (mut removals, start) = (Removals::default(), Instant::now());
        let permitted = (0..20).filter(|minute| {
            let now = start + Duration::from_mins(*minute);
            removals
                .permit_another(now)
                .then(|| removals.record(now))
                .is_some()
        });
        assert_eq!(Vec::from_iter(permitted), [0, 1, 2, 15, 16, 17]);
    }
}

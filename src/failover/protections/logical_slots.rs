//! Finds the logical slots that a failover would lose although the verdict is Yes.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::failover::{AuditFinding, FailoverAnswer, Role, Scope, ScopeAssessment, Server, Topic};
use crate::patroni::Name;
use crate::probe::audit::LogicalSlot;
use crate::reactor::Instant;

/// The time for which a slot may lack its copy. A new copy becomes usable only after the consumer has
/// passed a later checkpoint of the primary.
const RISK_TIME: Duration = Duration::from_mins(30);

/// The number of slots that one alarm names.
const NAMES_MAX: usize = 10;

/// For each cluster and slot, the time under a Yes since the slot last had a usable copy. Other faults stop
/// that clock without resetting it.
#[derive(Debug, Default)]
pub(in crate::failover) struct SlotTimers(BTreeMap<Name, Risks>);

#[derive(Debug, Default)]
struct Risks {
    totals: BTreeMap<Rc<str>, Duration>,
    /// The time of the last assessment, if the clocks were running then.
    running: Option<Instant>,
}

impl SlotTimers {
    /// Returns the finding, whose text is only the list of the slots.
    pub(in crate::failover) fn observe(
        &mut self,
        assessed: &ScopeAssessment,
        now: Instant,
    ) -> Option<AuditFinding> {
        let scope = &assessed.scope;
        let risks = self.0.entry(scope.path.clone()).or_default();
        let last = risks.running.take();
        let slots = at_risk(scope).filter(|_| assessed.failover.answer == FailoverAnswer::Yes)?;
        let passed = now.saturating_duration_since(last.unwrap_or(now));
        let total = |name: &Rc<str>| risks.totals.get(name).map(|it| *it + passed);
        let totals = slots.map(|it| (it.clone(), total(it).unwrap_or_default()));
        (risks.totals, risks.running) = (totals.collect(), Some(now));
        let due = (risks.totals.iter()).filter(|(name, it)| {
            **it >= RISK_TIME && !scope.config.disposable_slots.contains(name)
        });
        let names = Vec::from_iter(due.map(|(name, _)| &**name).take(NAMES_MAX));
        (!names.is_empty()).then(|| AuditFinding::new(Topic::LogicalSlotAtRisk, &names.join(", ")))
    }

    pub(in crate::failover) fn retain(&mut self, exists: impl Fn(&Name) -> bool) {
        self.0.retain(|path, _| exists(path));
    }
}

/// Returns the primary's slots of which a possible successor has no usable copy, if all audits are known.
fn at_risk(scope: &Scope) -> Option<impl Iterator<Item = &Rc<str>>> {
    let is_successor = |it: &&Server| {
        let is_synchronous = matches!(it.role, Role::SyncStandby | Role::QuorumStandby);
        !it.gone && !it.key.nofailover && (is_synchronous || scope.sync_in_force().is_none())
    };
    let successors = scope.replicas().filter(is_successor);
    let successors: Vec<_> = successors.map(slots_of).collect::<Option<_>>()?;
    let lacks_copy = move |slot: &&LogicalSlot| {
        // PostgreSQL never updates the original of a failover slot on a former primary.
        let is_copy =
            |it: &LogicalSlot| it.name == slot.name && (it.is_synced || !slot.is_failover);
        successors.iter().any(|it| !it.iter().any(is_copy))
    };
    let slots = slots_of(scope.primary_member()?)?.iter();
    Some(slots.filter(lacks_copy).map(|it| &it.name))
}

fn slots_of(server: &Server) -> Option<&[LogicalSlot]> {
    let audit = server.probe.as_ref()?.audit.as_ref()?;
    audit.logical_slots.as_deref()
}

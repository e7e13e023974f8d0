//! Compares the inventories of the primary with those of each standby that could replace it.
//!
//! The servers are audited, and apply a change, at different moments. A difference is therefore
//! reported only when later audits of both have confirmed it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::audit_of;
use crate::failover::Scope;
use crate::failover::observations::SETTLING_TIME;
use crate::patroni::Name;
use crate::probe::audit::{AuditReport, InventoryKind};
use crate::reactor::Instant;

/// The largest number of names that the finding lists under one heading.
const NAMES_MAX: usize = 8;

/// The time at which each current difference was first seen. The two servers are sorted by name, so that
/// the finding outlasts a failover, whose consequences it may explain.
#[derive(Debug, Default)]
pub(super) struct Differences(BTreeMap<(InventoryKind, Rc<str>, [ServerValue; 2]), Instant>);

/// A server, and its hash of an entry. A further change makes a new difference.
type ServerValue = (Name, Option<i32>);

impl Differences {
    /// Returns a sentence with the confirmed differences.
    pub(super) fn observe(&mut self, scope: &Scope, now: Instant) -> Option<String> {
        let primary = scope.primary_member()?;
        let before = std::mem::take(&mut self.0);
        let reference = audit_of(primary)?;
        let settling = scope.config.loop_wait() + SETTLING_TIME;
        let mut standbys = BTreeSet::new();
        let mut confirmed = BTreeMap::<_, BTreeSet<&str>>::new();
        for standby in scope.replicas().filter(|it| !it.key.nofailover) {
            let Some(audit) = audit_of(standby) else {
                continue;
            };
            let awaits_restart = primary.key.pending_restart || standby.key.pending_restart;
            for (kind, name) in compare(reference, audit) {
                if awaits_restart && kind == InventoryKind::RestartSettings {
                    continue;
                }
                let hash = |it: &AuditReport| it.inventories.get(&kind)?.get(name).copied();
                let mut values = [
                    (primary.name.clone(), hash(reference)),
                    (standby.name.clone(), hash(audit)),
                ];
                values.sort();
                let key = (kind, name.clone(), values);
                let since = before.get(&key).copied().unwrap_or(now);
                self.0.insert(key, since);
                if audit.at.min(reference.at).saturating_duration_since(since) >= settling {
                    standbys.insert(&standby.name);
                    confirmed.entry(heading(kind)).or_default().insert(name);
                }
            }
        }
        standbys.first()?;
        let lists = confirmed
            .iter()
            .map(|(heading, names)| format!("{heading} ({})", list(names)));
        Some(format!(
            "The standby differs from the primary: {} and {} have different {}.",
            Name::join(standbys.into_iter(), ", "),
            primary.name,
            Vec::from_iter(lists).join(", ")
        ))
    }
}

/// Returns the entries that differ, in the inventories that both audits could read.
fn compare<'a>(one: &'a AuditReport, other: &'a AuditReport) -> Vec<(InventoryKind, &'a Rc<str>)> {
    let mut found = Vec::new();
    for (kind, ours) in &one.inventories {
        if let Some(theirs) = other.inventories.get(kind) {
            let names = ours.keys().chain(theirs.keys());
            let differing = names.filter(|name| ours.get(*name) != theirs.get(*name));
            found.extend(differing.map(|name| (*kind, name)));
        }
    }
    found
}

fn heading(kind: InventoryKind) -> &'static str {
    match kind {
        InventoryKind::Settings | InventoryKind::RestartSettings => "settings",
        InventoryKind::Extensions => "extensions",
        InventoryKind::Collations => "collation versions",
        InventoryKind::MissingLocales => "locales",
        InventoryKind::Hba => "authentication rules",
    }
}

fn list(names: &BTreeSet<&str>) -> String {
    let listed = Vec::from_iter(names.iter().copied().take(NAMES_MAX)).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

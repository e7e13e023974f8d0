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

/// The settings that size memory, workers and I/O for a host, and so may differ deliberately. Limits such
/// as `max_worker_processes` are not among them: with a lower one, a server or an extension cannot start.
const SIZING: [&str; 31] = [
    "autovacuum_max_workers",
    "autovacuum_work_mem",
    "autovacuum_worker_slots",
    "commit_timestamp_buffers",
    "effective_cache_size",
    "effective_io_concurrency",
    "hash_mem_multiplier",
    "huge_page_size",
    "huge_pages",
    "io_max_workers",
    "io_min_workers",
    "io_workers",
    "logical_decoding_work_mem",
    "maintenance_io_concurrency",
    "maintenance_work_mem",
    "max_parallel_apply_workers_per_subscription",
    "max_parallel_maintenance_workers",
    "max_parallel_workers",
    "max_parallel_workers_per_gather",
    "min_dynamic_shared_memory",
    "multixact_member_buffers",
    "multixact_offset_buffers",
    "notify_buffers",
    "serializable_buffers",
    "shared_buffers",
    "subtransaction_buffers",
    "temp_buffers",
    "transaction_buffers",
    "vacuum_buffer_usage_limit",
    "wal_buffers",
    "work_mem",
];

/// The confirmed differences of one topic: the standbys, and the names under each heading.
#[derive(Default)]
struct Confirmed<'a> {
    standbys: BTreeSet<&'a Name>,
    names: BTreeMap<&'static str, BTreeSet<&'a str>>,
}

/// The time at which each current difference was first seen. The two servers are sorted by name, so that
/// the finding outlasts a failover, whose consequences it may explain.
#[derive(Debug, Default)]
pub(super) struct Differences(BTreeMap<(InventoryKind, Rc<str>, [ServerValue; 2]), Instant>);

/// A server, and its hash of an entry. A further change makes a new difference.
type ServerValue = (Name, Option<i32>);

impl Differences {
    /// Returns a sentence with the confirmed differences, and one with those that only size a host.
    pub(super) fn observe(&mut self, scope: &Scope, now: Instant) -> Option<[Option<String>; 2]> {
        let primary = scope.primary_member()?;
        let before = std::mem::take(&mut self.0);
        let reference = audit_of(primary)?;
        let settling = scope.config.loop_wait() + SETTLING_TIME;
        let (mut differing, mut sized) = (Confirmed::default(), Confirmed::default());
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
                    let confirmed = if SIZING.contains(&&**name) {
                        &mut sized
                    } else {
                        &mut differing
                    };
                    confirmed.standbys.insert(&standby.name);
                    confirmed
                        .names
                        .entry(heading(kind))
                        .or_default()
                        .insert(name);
                }
            }
        }
        Some([
            differing.sentence(
                "The standby differs from the primary",
                &primary.name,
                NAMES_MAX,
            ),
            sized.sentence(
                "The servers are sized differently",
                &primary.name,
                SIZING.len(),
            ),
        ])
    }
}

impl Confirmed<'_> {
    fn sentence(&self, summary: &str, primary: &Name, names_max: usize) -> Option<String> {
        self.standbys.first()?;
        let lists = self
            .names
            .iter()
            .map(|(heading, names)| format!("{heading} ({})", list(names, names_max)));
        Some(format!(
            "{summary}: {} and {primary} have different {}.",
            Name::join(self.standbys.iter().copied(), ", "),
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

fn list(names: &BTreeSet<&str>, names_max: usize) -> String {
    let listed = Vec::from_iter(names.iter().copied().take(names_max)).join(", ");
    match names.len().saturating_sub(names_max) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

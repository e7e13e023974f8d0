//! The settings of Patroni's dynamic configuration that decide how a failed server returns.

use super::LocalLogin;
use super::values::truth;
use crate::util::json::Object;

/// The permanent physical slot in which a cluster that version 0.10.0 has generated keeps the WAL for `pg_rewind`.
pub const REWIND_SLOT: &str = "pgwitness_rewind";

/// The settings, with Patroni's defaults for those that are absent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecoverySettings {
    /// `postgresql.use_slots`.
    pub uses_slots: bool,
    /// `postgresql.use_pg_rewind`.
    pub uses_rewind: bool,
    /// `true` if the operator has chosen a `member_slots_ttl`.
    pub has_slots_ttl: bool,
    /// `true` if the operator has chosen a `primary_start_timeout`, under either of its names.
    pub has_start_timeout: bool,
    /// `true` if `postgresql.before_stop` is set.
    pub has_before_stop: bool,
    /// `true` if `slots` lists a logical slot, which Patroni copies to the standbys.
    pub has_logical_slots: bool,
    /// `true` if Patroni creates [`REWIND_SLOT`].
    pub has_rewind_slot: bool,
    /// The way in which Patroni opens a replication connection to its own server.
    pub local_login: LocalLogin,
    /// `true` if `archive_command` runs pgBackRest without a time limit.
    pub has_unbounded_archiver: bool,
}

impl RecoverySettings {
    pub(in crate::patroni) fn read(config: &Object<'_>) -> Self {
        let postgresql = config.object("postgresql").unwrap_or_default();
        let has = |key| truth(config, &[key]).is_some();
        let archiver = postgresql.get::<String>(&["parameters", "archive_command"]);
        let uses_slots = truth(&postgresql, &["use_slots"]).unwrap_or(true);
        let slots = config.object("slots").unwrap_or_default();
        Self {
            has_rewind_slot: uses_slots && slots.object(REWIND_SLOT).is_some(),
            local_login: LocalLogin::read(&postgresql),
            has_unbounded_archiver: archiver.is_some_and(|it| it.starts_with("pgbackrest ")),
            uses_slots,
            uses_rewind: truth(&postgresql, &["use_pg_rewind"]).unwrap_or(false),
            has_before_stop: truth(&postgresql, &["before_stop"]).is_some(),
            has_logical_slots: has_logical_slots(&slots),
            has_slots_ttl: has("member_slots_ttl"),
            has_start_timeout: has("primary_start_timeout") || has("master_start_timeout"),
        }
    }
}

/// Patroni treats a slot with a database and a plugin as logical, unless it has another `type`.
fn has_logical_slots(slots: &Object<'_>) -> bool {
    let names = slots.names(usize::MAX);
    names.iter().any(|name| {
        let slot = slots.object(name).unwrap_or_default();
        let has = |key| truth(&slot, &[key]) == Some(true);
        let kind = slot.get::<String>(&["type"]);
        has("database") && has("plugin") && kind.is_none_or(|it| it == "logical")
    })
}

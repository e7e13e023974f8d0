//! Notices that the slot for `pg_rewind` does not advance. It reads the position that Patroni publishes, so it
//! works on a host without a login, and whatever has stopped the slot.

use std::time::Duration;

use crate::failover::{Scope, Server};
use crate::patroni::release::{PatroniRelease, has};
use crate::patroni::settings::PostgresSettings;
use crate::reactor::Instant;

/// The slot follows a standby's return, or its own invalidation, within a few seconds.
const CONFIRMATION_TIME: Duration = Duration::from_secs(20);

/// A standby with a smaller lag is not what holds the slot.
const CURRENT_LAG_BYTES: u64 = 16 << 20;

/// The start of the slot's current fault.
#[derive(Debug, Default)]
pub(super) struct RewindSlotHistory(Option<Instant>);

impl RewindSlotHistory {
    /// Returns `true` if the slot has been stuck for [`CONFIRMATION_TIME`].
    pub(super) fn observe(&mut self, scope: &Scope, now: Instant) -> bool {
        self.0 = is_stuck(scope).then(|| self.0.unwrap_or(now));
        self.0
            .is_some_and(|since| now.saturating_duration_since(since) >= CONFIRMATION_TIME)
    }
}

/// An absent or lagging standby is meant to hold the slot, and is reported as such.
fn is_stuck(scope: &Scope) -> bool {
    let publishes =
        |it: &Server| it.is_running() && has(it.key.release, PatroniRelease::PHYSICAL_SLOTS);
    let is_current = |it: &Server| {
        let is_close = it.wal.lag_bytes.is_some_and(|it| it < CURRENT_LAG_BYTES);
        it.is_running() && !it.stale && !it.key.nofailover && (it.is_in_sync() || is_close)
    };
    let retained = scope.keys.rewind_slot_bytes();
    scope.config.recovery.has_rewind_slot
        && !scope.config.paused
        && scope.primary_member().is_some_and(publishes)
        && scope.replicas().any(is_current)
        && retained.is_none_or(|it| it >> 20 > retained_mb_max(&scope.settings))
}

/// A slot that advances retains about `max_wal_size` at most. A host without a login may not know that setting.
fn retained_mb_max(settings: &PostgresSettings) -> u64 {
    let near_limit = settings.slot_limit_mb.map(|it| i64::from(it) * 3 / 4);
    let excessive = settings.max_wal_mb.map(|it| i64::from(it) * 3);
    let least = near_limit.into_iter().chain(excessive).min();
    least.and_then(|it| it.try_into().ok()).unwrap_or(u64::MAX)
}

//! The wait for the synchronous standby.
//!
//! It polls the position that releases commits. `SyncRepWaitForLSN` has no time limit, so a WAL sender could
//! neither keep its connection alive nor notice a shutdown.

use core::ops::ControlFlow;

use super::Lsn;
use super::server::Replication;
use crate::guard;

const POLL_INTERVAL_MAX_MS: u32 = 50;

/// Returns `true` if logical replication need not wait at all.
pub fn is_waived(server: &Replication) -> bool {
    !guard::IS_ENABLED.get() || !server.requires_standby()
}

pub fn has_reached_standby(server: &Replication, position: Lsn) -> bool {
    is_waived(server) || server.confirmed_position() >= position
}

/// Waits until `is_done`, and returns `true` then. `on_turn` gets the time waited, in ms, and can give up.
///
/// The server must be able to process an interrupt and a reload here.
pub fn until(
    server: &Replication,
    is_done: impl Fn() -> bool,
    mut on_turn: impl FnMut(u64) -> ControlFlow<()>,
) -> bool {
    let (mut waited_ms, mut has_reloaded) = (0_u64, false);
    let has_succeeded = loop {
        server.check_for_interrupts();
        has_reloaded |= server.process_reload();
        if is_done() {
            break true;
        }
        if on_turn(waited_ms).is_break() {
            break false;
        }
        let interval_ms = (waited_ms / 8).clamp(1, POLL_INTERVAL_MAX_MS.into());
        server.sleep(interval_ms as u32);
        waited_ms += interval_ms;
    };
    // The process's own loop may do more after a reload.
    if has_reloaded {
        server.request_reload();
    }
    // A WAL sender is not notified of WAL that is flushed during this wait.
    if has_reloaded || waited_ms > 0 {
        server.set_latch();
    }
    has_succeeded
}

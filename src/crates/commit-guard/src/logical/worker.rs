//! The rule for a subscription's worker: it confirms no change that the synchronous standby lacks.
//!
//! The publisher never sends a confirmed change again, so a failover would lose it. The worker's commits do not
//! wait, which would cost most of its throughput.

use core::ffi::c_int;
use core::ops::ControlFlow;
use core::ptr::null;

use super::server::{ReceiverTable, Replication};
use super::{Lsn, position_at, replication, wait};
use crate::server::Opaque;
use crate::{Global, guard};

type Send = unsafe extern "C" fn(Opaque, *const u8, c_int);
type EndStreaming = unsafe extern "C" fn(Opaque, Opaque);

/// A standby status update: its tag, its size, and the offset of the flush position. The guard leaves the write
/// position alone, because a publisher sends keepalives until that is current.
const STATUS: u8 = b'r';
const STATUS_BYTES: usize = 34;
const FLUSH_OFFSET: usize = 9;

/// The publisher ends a connection that is silent for too long.
const WAIT_MAX_MS: u64 = 1000;

static TABLE: Global<[Opaque; ReceiverTable::LENGTH_MAX]> = Global::new([null(); _]);
static ORIGINAL: Global<Option<(Send, EndStreaming)>> = Global::new(None);

/// The publisher's position up to which the standby has all changes.
static CONFIRMED: Global<Lsn> = Global::new(0);

/// The confirmation whose wait has timed out. It lets the slot advance behind a standby that always lags.
static DEFERRED: Global<Option<Confirmation>> = Global::new(None);

#[derive(Clone, Copy)]
struct Confirmation {
    remote: Lsn,
    /// The end of this server's WAL that contains the changes up to `remote`.
    local: Lsn,
}

/// Wraps two functions of the connection to the publisher. Returns `false` if their library is not loaded yet.
pub fn attach(server: &Replication) -> bool {
    let (layout, table) = (server.receiver_table, TABLE.0.as_ptr().cast::<Opaque>());
    // SAFETY: the variable is null or points to a static table of that layout, which fits into `TABLE`.
    unsafe {
        let original = server.receiver.read();
        if original.is_null() {
            return false;
        }
        table.copy_from_nonoverlapping(original, layout.length);
        let send = table.add(layout.send).cast::<Send>();
        let end = table.add(layout.end_streaming).cast::<EndStreaming>();
        ORIGINAL.set(Some((send.replace(on_send), end.replace(on_end_streaming))));
        server.receiver.write(table);
    }
    true
}

unsafe extern "C" fn on_send(connection: Opaque, bytes: *const u8, size: c_int) {
    let (Some(server), Some((send, _))) = (replication(), ORIGINAL.get()) else {
        return;
    };
    // SAFETY: these are the server's own arguments, or a copy of the same size.
    unsafe {
        if size != STATUS_BYTES as c_int || bytes.read() != STATUS {
            return send(connection, bytes, size);
        }
        let mut message = bytes.cast::<[u8; STATUS_BYTES]>().read();
        if let Some(flushed) = position_at(&message, FLUSH_OFFSET) {
            let position = confirmable(server, flushed).to_be_bytes();
            message[FLUSH_OFFSET..][..position.len()].copy_from_slice(&position);
        }
        send(connection, message.as_ptr(), size);
    }
}

/// Returns the position to confirm, if this server has flushed the publisher's changes up to `remote`.
fn confirmable(server: &Replication, remote: Lsn) -> Lsn {
    if let Some(deferred) = DEFERRED.get() {
        if !wait_for(server, deferred.local, 0) {
            return CONFIRMED.get().min(remote);
        }
        CONFIRMED.set(deferred.remote);
        DEFERRED.set(None);
    }
    if remote > CONFIRMED.get() {
        // A new worker also confirms the commits of its predecessor, which may not be flushed yet.
        if CONFIRMED.get() == 0 && guard::IS_ENABLED.get() {
            server.flush_all();
        }
        let local = server.flush_position();
        if wait_for(server, local, WAIT_MAX_MS) {
            CONFIRMED.set(remote);
        } else {
            DEFERRED.set(Some(Confirmation { remote, local }));
        }
    }
    CONFIRMED.get().min(remote)
}

/// A table synchronization drops its slot after this call, which confirms all of its changes.
unsafe extern "C" fn on_end_streaming(connection: Opaque, timeline: Opaque) {
    let (Some(server), Some((_, end_streaming))) = (replication(), ORIGINAL.get()) else {
        return;
    };
    // The publisher has no timeout for a connection that has stopped streaming, so the wait comes second.
    // SAFETY: these are the server's own arguments.
    unsafe { end_streaming(connection, timeline) };
    if guard::IS_ENABLED.get() {
        server.flush_all();
        wait_for(server, server.flush_position(), u64::MAX);
    }
}

/// Returns `true` if the standby has reached `position` in time.
fn wait_for(server: &Replication, position: Lsn, limit_ms: u64) -> bool {
    let is_done = || wait::has_reached_standby(server, position);
    wait::until(server, is_done, |waited_ms| {
        if waited_ms < limit_ms {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })
}

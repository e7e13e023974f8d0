//! The rule for a logical WAL sender: it sends no change and no position that the synchronous standby lacks.
//!
//! After a failover, the consumer would otherwise have changes that the database has lost. It would also skip
//! the new primary's changes up to the position that it has confirmed.

use core::ops::ControlFlow;
use core::slice;

use super::server::{Connection, Replication};
use super::{Lsn, position_at, replication, wait};
use crate::{Global, libc};

const COPY_DATA: u8 = b'd';
const WAL_DATA: u8 = b'w';
const KEEPALIVE: u8 = b'k';

/// The interval of keepalives and of checks for a shutdown, during a wait.
const TICK_MS: u64 = 250;

/// Each possible size of a WAL page is a multiple of this.
const PAGE_BYTES_MIN: u64 = 1024;

static ORIGINAL: Global<Option<Connection>> = Global::new(None);
static WRAPPED: Global<Option<Connection>> = Global::new(None);

/// The highest position that the consumer has been sent.
static SENT: Global<Lsn> = Global::new(0);

/// The start of the last record that has needed a wait. One commit record yields a whole transaction.
static CLEARED_RECORD: Global<Option<Lsn>> = Global::new(None);

/// Routes the process's replication messages through [`on_message`]. Returns `true` if it has.
pub fn attach(server: &Replication) -> bool {
    // SAFETY: the variable is null or points to a static table, as it does afterwards. Nothing writes `WRAPPED`
    // again.
    unsafe {
        let Some(&original) = server.connection.read().as_ref() else {
            return false;
        };
        ORIGINAL.set(Some(original));
        let wrapped = (*WRAPPED.0.as_ptr()).insert(original);
        wrapped.put_without_blocking = on_message;
        server.connection.write(wrapped);
    }
    true
}

unsafe extern "C" fn on_message(kind: u8, bytes: *const u8, size: usize) {
    let (Some(server), Some(connection)) = (replication(), ORIGINAL.get()) else {
        return;
    };
    if kind == COPY_DATA && !bytes.is_null() {
        // SAFETY: these are the server's own arguments, and the slice is not used during the wait.
        let message = unsafe { slice::from_raw_parts(bytes, size) };
        if let (Some(&tag @ (WAL_DATA | KEEPALIVE)), Some(position)) =
            (message.first(), position_at(message, 1))
        {
            hold(server, &connection, (tag == KEEPALIVE).then_some(position));
            SENT.set(SENT.get().max(position));
        }
    }
    // SAFETY: these are the server's own arguments.
    unsafe { (connection.put_without_blocking)(kind, bytes, size) };
}

/// Returns when the message may be sent. `keepalive` is the position of a keepalive, and `None` for data.
fn hold(server: &Replication, connection: &Connection, keepalive: Option<Lsn>) {
    let Some(record) = server.asynchronous_sender_position() else {
        return;
    };
    let is_safe = || {
        let confirmed = server.confirmed_position();
        // The position in a data message can precede its commit, so the record decides. WAL is flushed and sent
        // up to the end of a record or of a page, and only the latter can split a record.
        let has_record = confirmed > record && !confirmed.is_multiple_of(PAGE_BYTES_MIN);
        keepalive.map_or(has_record || CLEARED_RECORD.get() == Some(record), |it| {
            confirmed >= it
        })
    };
    if is_safe()
        || wait::is_waived(server)
        || (server.is_in_recovery)()
        || server.has_application_name(is_table_sync)
    {
        return;
    }
    // The sender decodes only flushed WAL.
    let flushed = server.flush_position();
    // A reload can make the consumer itself the synchronous standby, which would wait for its own confirmation.
    let is_done = || {
        is_safe()
            || wait::has_reached_standby(server, flushed)
            || server.asynchronous_sender_position().is_none()
    };
    let (mut next_tick_ms, mut has_requested_reply) = (TICK_MS, false);
    wait::until(server, is_done, |waited_ms| {
        // If the consumer has disconnected, this requests the interrupt that ends the process.
        (connection.flush_if_writable)();
        if waited_ms >= next_tick_ms {
            next_tick_ms = waited_ms + TICK_MS;
            // Replies are read only after the wait. One resets `wal_sender_timeout`; more would fill the socket.
            if !(connection.is_send_pending)() {
                // `SENT` can stem from an earlier command, for another slot.
                let position = SENT.get().min(record);
                send_keepalive(server, connection, position, !has_requested_reply);
                has_requested_reply = true;
            }
            // A stopping server waits for its WAL senders, and accepts no new standby.
            if is_server_stopping() && !server.is_standby_connected() && !is_done() {
                libc::raise_sigterm();
            }
        }
        ControlFlow::Continue(())
    });
    if keepalive.is_none() && server.confirmed_position() >= flushed {
        CLEARED_RECORD.set(Some(record));
    }
}

/// Returns `true` for the name of a subscriber's table synchronization, `pg_OID_sync_OID_ID`. The subscriber
/// confirms nothing until that has caught up, which would be a deadlock if it is the synchronous standby.
fn is_table_sync(name: &[u8]) -> bool {
    let mut words = name.split(|it| *it == b'_');
    words.next() == Some(b"pg") && words.nth(1) == Some(b"sync")
}

fn send_keepalive(
    server: &Replication,
    connection: &Connection,
    position: Lsn,
    requests_reply: bool,
) {
    #[repr(C)]
    struct Keepalive(u8, [u8; 8], [u8; 8], bool);

    let (position, time) = (position.to_be_bytes(), (server.now)().to_be_bytes());
    let message = Keepalive(KEEPALIVE, position, time, requests_reply);
    let bytes = (&raw const message).cast();
    // SAFETY: the structure has no padding, and the server copies it.
    unsafe { (connection.put_without_blocking)(COPY_DATA, bytes, size_of::<Keepalive>()) };
}

/// A WAL sender's own flag for a shutdown is private. `watch-shutdown` recognizes a waiting sender by this read.
fn is_server_stopping() -> bool {
    let mut buffer = [0; 4096];
    let mut lines = libc::read_file(c"postmaster.pid", &mut buffer).split(|it| *it == b'\n');
    lines.nth(7) == Some(b"stopping")
}

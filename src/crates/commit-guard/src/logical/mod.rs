//! Makes logical replication wait for the synchronous standby, like every other client.
//!
//! `sender` holds back the output of a logical WAL sender, and `worker` the confirmations of a subscription.
//! Both use `wait`. Any other process only checks its own type, at each commit. These processes do not load
//! `session_preload_libraries`, so this part is active only if the server has started with the guard.

use core::ffi::c_int;

use self::server::Replication;
use crate::Global;
use crate::server::{Opaque, PGC_INTERNAL, Server, event};

mod sender;
mod server;
mod wait;
mod worker;

/// A position in the WAL.
type Lsn = u64;

static REPLICATION: Global<Option<Replication>> = Global::new(None);
static IS_ATTACHED: Global<bool> = Global::new(false);

/// The setting `pg_witness.guards_logical_replication`, whose existence informs the audit.
static IS_ACTIVE: Global<bool> = Global::new(true);

/// Runs once, in the postmaster. Does nothing if a symbol is missing.
pub fn activate(server: &Server) {
    let Some(replication) = Replication::find() else {
        return;
    };
    REPLICATION.set(Some(replication));
    server.register(on_transaction);
    server.define_setting(
        c"pg_witness.guards_logical_replication",
        PGC_INTERNAL,
        c"Shows that the commit guard can make logical replication wait for the standby.",
        None,
        &IS_ACTIVE,
    );
}

fn replication() -> Option<&'static Replication> {
    // SAFETY: only `activate` writes the variable, before it installs any caller of this function.
    unsafe { (*REPLICATION.0.as_ptr()).as_ref() }
}

/// A sender and a worker both commit a transaction during their startup, before they replicate anything.
extern "C" fn on_transaction(event: c_int, _: Opaque) {
    if event == event::COMMIT
        && !IS_ATTACHED.get()
        && let Some(server) = replication()
    {
        if server.is_database_sender() {
            IS_ATTACHED.set(sender::attach(server));
        } else if (server.is_worker)() {
            IS_ATTACHED.set(worker::attach(server));
        }
    }
}

/// Returns the position at `offset` in a message of the replication protocol.
fn position_at(message: &[u8], offset: usize) -> Option<Lsn> {
    Some(Lsn::from_be_bytes(*message.get(offset..)?.first_chunk()?))
}

//! The rule: SIGINT is deferred from just before a commit until just after it.
//!
//! A cancel request and `statement_timeout` both arrive as that signal. A request that arrived meanwhile
//! then applies to the rest of the client's message, if there is any. SIGTERM still ends the wait, but
//! PostgreSQL then closes the connection without acknowledging the commit.

use core::ffi::{CStr, c_int};

use crate::server::{AnalyzeHook, Opaque, PGC_SIGHUP, Server, UtilityHook, event};
use crate::{Global, libc, sigint};

static SERVER: Global<Option<Server>> = Global::new(None);
static NEXT_ANALYZE_HOOK: Global<Option<AnalyzeHook>> = Global::new(None);
static NEXT_UTILITY_HOOK: Global<Option<UtilityHook>> = Global::new(None);

/// The setting `pg_witness.commit_guard`.
pub static IS_ENABLED: Global<bool> = Global::new(true);

/// The arrival time of the last message during whose commit a cancel request was held.
static CANCELLED_MESSAGE: Global<Option<i64>> = Global::new(None);

/// Activates the guard in this process and its future children, once, and only in a tested version. `detail`
/// becomes the setting's `extra_desc`. Returns the server if this call has activated the guard.
pub fn activate(detail: Option<&'static CStr>) -> Option<Server> {
    let server = SERVER.get().is_none().then(Server::find)??;
    SERVER.set(Some(server));
    server.register(on_transaction);
    let (analyze, utility) = server.install(on_statement, on_utility);
    NEXT_ANALYZE_HOOK.set(analyze);
    NEXT_UTILITY_HOOK.set(utility);
    server.define_setting(
        c"pg_witness.commit_guard",
        PGC_SIGHUP,
        c"Makes cancelled commits and logical replication wait for the standby.",
        detail,
        &IS_ENABLED,
    );
    Some(server)
}

fn hold(server: &Server) {
    if !IS_ENABLED.get() {
        return;
    }
    sigint::hold();
    // An earlier request would end the wait too. It aborts the transaction, or else is held like a later one.
    server.process_cancel();
    if server.take_cancel() {
        libc::raise_sigint();
    }
}

extern "C" fn on_transaction(event: c_int, _: Opaque) {
    let Some(server) = &SERVER.get() else { return };
    match event {
        // A transaction without an ID does not wait, and so needs no system call.
        event::PRE_COMMIT if (server.transaction_id)() != 0 => hold(server),
        event::PRE_PREPARE => hold(server),
        event::COMMIT | event::PREPARE if sigint::is_held() => {
            sigint::release();
            // Any log message, such as that of a slow statement, would turn the request into an error.
            if server.has_statement_finished() && server.take_cancel() {
                CANCELLED_MESSAGE.set(Some((server.message_time)()));
            }
        }
        event::ABORT => sigint::release(),
        _ => {}
    }
}

/// Cancels the statement that follows a commit in the same query string.
unsafe extern "C" fn on_statement(state: Opaque, query: Opaque, jumble: Opaque) {
    if let (Some(time), Some(server)) = (CANCELLED_MESSAGE.get(), &SERVER.get()) {
        CANCELLED_MESSAGE.set(None);
        if time == (server.message_time)() {
            libc::raise_sigint();
        }
    }
    if let Some(next) = NEXT_ANALYZE_HOOK.get() {
        // SAFETY: these are the server's own arguments.
        unsafe { next(state, query, jumble) };
    }
}

/// The end of a prepared transaction has no event. The commit of its statement releases the signal. In a
/// subtransaction the statement fails, and no event would follow.
unsafe extern "C" fn on_utility(
    statement: Opaque,
    text: Opaque,
    is_read_only: bool,
    context: c_int,
    parameters: Opaque,
    environment: Opaque,
    receiver: Opaque,
    completion: Opaque,
) {
    let Some(server) = &SERVER.get() else { return };
    let next = NEXT_UTILITY_HOOK.get().unwrap_or(server.standard_utility);
    // SAFETY: these are the server's own arguments, of which the first is a `PlannedStmt`.
    unsafe {
        if server.ends_prepared_transaction(statement) && !(server.is_subtransaction)() {
            hold(server);
        }
        next(
            statement,
            text,
            is_read_only,
            context,
            parameters,
            environment,
            receiver,
            completion,
        );
    }
}

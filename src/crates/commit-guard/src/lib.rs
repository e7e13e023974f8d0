//! The commit guard: a module in PostgreSQL that keeps a cancel request from ending a commit's wait for the
//! synchronous standby. PostgreSQL would report that commit as successful, and a failover would lose it.
//! The module also makes logical replication wait for that standby.
//!
//! `guard` has the rule for commits, `logical` the rules for logical replication, `server` the interface to
//! PostgreSQL, and `loading` the two entry points. One file serves every major version. It must never prevent a
//! start or a login, so it imports only from the C library, and does nothing in a server that it does not know.
//!
//! PostgreSQL raises an error with `longjmp`, so no function here may own a value that has a destructor.

#![cfg_attr(not(test), no_std)]

use core::cell::Cell;

mod guard;
mod libc;
mod loading;
mod logical;
mod server;
mod sigint;

/// A variable of the process. A backend inherits the postmaster's value.
struct Global<T>(Cell<T>);

// SAFETY: PostgreSQL calls a module only from the main thread, and the signal handler uses no `Global`.
unsafe impl<T> Sync for Global<T> {}

impl<T: Copy> Global<T> {
    const fn new(value: T) -> Self {
        Self(Cell::new(value))
    }

    fn get(&self) -> T {
        self.0.get()
    }

    fn set(&self, value: T) {
        self.0.set(value);
    }
}

#[cfg(not(test))]
#[panic_handler]
fn panic(_: &core::panic::PanicInfo) -> ! {
    libc::abort()
}

//! Defers SIGINT by replacing its handler. A signal mask would cover only the calling thread, and a library such
//! as PL/Python can start others.

use core::ffi::c_int;
use core::sync::atomic::{AtomicBool, Ordering};

use crate::Global;
use crate::libc::{self, SignalAction};

/// The server's own action, while the signal is held.
static SAVED: Global<Option<SignalAction>> = Global::new(None);
static HAS_ARRIVED: AtomicBool = AtomicBool::new(false);

extern "C" fn on_signal(_: c_int) {
    HAS_ARRIVED.store(true, Ordering::SeqCst);
}

pub fn is_held() -> bool {
    SAVED.get().is_some()
}

pub fn hold() {
    if !is_held() {
        HAS_ARRIVED.store(false, Ordering::SeqCst);
        let action = SignalAction::new(on_signal);
        SAVED.set(Some(libc::replace_sigint_action(&action)));
    }
}

/// Restores the server's handler, and runs it if the signal has arrived meanwhile.
pub fn release() {
    if let Some(action) = SAVED.get() {
        SAVED.set(None);
        libc::replace_sigint_action(&action);
        if HAS_ARRIVED.load(Ordering::SeqCst) {
            libc::raise_sigint();
        }
    }
}

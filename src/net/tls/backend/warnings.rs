//! The warnings about peers whose certificates were accepted. Handshakes run on the thread pool,
//! and a client keeps no state between them, so the list belongs to the process.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Maximum number of peers with a warning.
const PEERS_MAX: usize = 16;

/// The description of each peer, and its warning.
static WARNINGS: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

fn lock() -> MutexGuard<'static, Vec<(String, String)>> {
    WARNINGS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Records the result of a successful verification, and logs a warning for a peer that had none.
pub fn record(peer: String, objection: Option<String>) {
    let mut warnings = lock();
    let known = warnings.iter().position(|(other, _)| *other == peer);
    let previous = known.map(|index| warnings.remove(index));
    let Some(why) = objection.filter(|_| warnings.len() < PEERS_MAX) else {
        return;
    };
    let warning = format!("{peer} is accepted, but OpenSSL would reject it, because {why}.");
    warnings.insert(known.unwrap_or(0), (peer, warning.clone()));
    drop(warnings);
    if previous.is_none() {
        log::warn!("TLS: {warning}");
    }
}

/// Returns a sentence for each peer whose latest chain OpenSSL would have rejected.
pub fn peer_warnings() -> Vec<String> {
    lock().iter().map(|(_, warning)| warning.clone()).collect()
}

/// Discards the warnings, because the CA files may have changed.
pub fn clear_peer_warnings() {
    lock().clear();
}

//! Changes this machine for the commands: its configuration files, the settings of its server, and Patroni's
//! dynamic configuration. Only `cli` imports this module, so the service never edits a file.

use std::thread;
use std::time::Duration;

use crate::reactor::Instant;

mod document;
pub mod file;
pub mod key_pair;
pub mod paths;
pub mod patronictl;
pub mod psql;
pub mod settings;

pub use document::{Document, value};

/// Patroni acts in its next cycle, and a member's key can be one cycle old.
const RETRY_TIME: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Repeats `attempt` until it succeeds, for at most [`RETRY_TIME`].
pub fn retry(mut attempt: impl FnMut() -> Result<(), String>) -> Result<(), String> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < RETRY_TIME => thread::sleep(RETRY_INTERVAL),
            result => return result,
        }
    }
}

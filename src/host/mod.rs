//! Changes this machine for the commands: its configuration files, the settings of its server, and Patroni's
//! dynamic configuration. Only `cli` imports this module, so the service never edits a file.

use std::time::Duration;
use std::{fs, thread};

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

/// Returns the text of a file of an unfinished task of `pg-witness cluster`, if this host has one.
pub fn task_file(name: &str) -> Option<String> {
    let tasks = fs::read_dir(paths::TASKS_DIRECTORY).ok()?.flatten();
    // A directory whose name begins with a dot is being created or deleted.
    let mut tasks = tasks.filter(|it| !it.file_name().as_encoded_bytes().starts_with(b"."));
    tasks.find_map(|it| fs::read_to_string(it.path().join(name)).ok())
}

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

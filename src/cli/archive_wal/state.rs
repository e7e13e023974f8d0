//! The file in which one call leaves its knowledge for the next. Its loss only causes a further check.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::rule::Progress;

/// The name in `archive_status`, which no backup contains, and which Patroni empties before a crash recovery.
const FILE: &str = "pg-witness.json";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) progress: Progress,
    /// The end of a standby's last wait, if that was in vain.
    pub(super) waited_at: Option<SystemTime>,
    /// The end of the last push, if that has timed out.
    pub(super) timed_out_at: Option<SystemTime>,
}

impl State {
    pub(super) fn read(status_dir: &Path) -> Self {
        let json = fs::read(status_dir.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    /// Ignores errors, because archiving must continue on a full disk.
    pub(super) fn write(&self, status_dir: &Path) {
        if let Ok(json) = serde_json::to_vec(self) {
            let _ = fs::write(status_dir.join(FILE), json);
        }
    }
}

//! The result of the sync check for the current `sync` key.

use std::rc::Rc;

use crate::util::codes::codes;

codes! {
    /// Whether commits on the primary behave as the `sync` key says.
    pub enum SyncState {
        /// They were seen to.
        Confirmed = "confirmed",
        /// A standby is named, or is to be named, and commits are not yet proven to wait for it.
        Pending = "pending",
        /// Patroni has removed the standby, and commits still wait for it.
        StillWaits = "still-waits",
        /// The check cannot run, and no standby waits for it.
        Unusable = "unusable",
    }
}

impl SyncState {
    /// Returns `true` if a standby that the `sync` key names may lack commits. If the check cannot run,
    /// the key is believed, as it is without the check.
    pub fn doubts_standby(self) -> bool {
        matches!(self, Self::Pending | Self::StillWaits)
    }
}

/// The result of the sync check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncResult {
    /// The conclusion.
    pub state: SyncState,
    /// The reason why the check fails; bounded and printable.
    pub detail: Option<Rc<str>>,
}

impl From<SyncState> for SyncResult {
    fn from(state: SyncState) -> Self {
        Self {
            state,
            detail: None,
        }
    }
}

//! The cause of the appliance's last boot. PID 1 determines it (`image/board/src/last_end.rs`), and
//! the witness reports it.

use std::fmt;
use std::io;
use std::path::Path;

use serde::{Serialize, Serializer};

/// The file with the name of the cause. It exists only on an appliance, once the cause is known.
const FILE: &str = "/run/appliance/start";

/// Longest name, in bytes.
const NAME_BYTES_MAX: usize = 32;

/// The cause of a boot, derived from how the previous run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartCause {
    /// The appliance has no stored state.
    FirstStart,
    /// The previous run ended without recording a reason.
    PowerLoss,
    /// The hardware watchdog reset the appliance.
    Watchdog,
    /// PID 1 panicked, which caused a kernel panic.
    Crash,
    /// An OS image is being installed or rolled back.
    Update,
    /// An operator or PID 1 requested a reboot.
    Reboot,
    /// The appliance was shut down cleanly.
    Shutdown,
}

impl StartCause {
    pub(crate) const ALL: [Self; 7] = [
        Self::FirstStart,
        Self::PowerLoss,
        Self::Watchdog,
        Self::Crash,
        Self::Update,
        Self::Reboot,
        Self::Shutdown,
    ];

    /// Returns the name of the cause, which is stable across versions.
    pub fn name(self) -> &'static str {
        match self {
            Self::FirstStart => "first-start",
            Self::PowerLoss => "power-loss",
            Self::Watchdog => "watchdog",
            Self::Crash => "crash",
            Self::Update => "update",
            Self::Reboot => "reboot",
            Self::Shutdown => "shutdown",
        }
    }

    /// Parses the name of a cause.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| cause.name() == name)
    }

    /// Returns the cause of the last boot, or `None` if it is unknown or this is not an appliance.
    pub fn of_this_board() -> Option<Self> {
        Self::named(&super::read(Path::new(FILE), NAME_BYTES_MAX))
    }

    /// Publishes the cause for the witness to report.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn publish(self) -> io::Result<()> {
        super::replace(Path::new(FILE), self.name().into())
    }
}

/// Formats the cause as a phrase that follows "started".
impl fmt::Display for StartCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FirstStart => "for the first time since its card was written or erased",
            Self::PowerLoss => "after a loss of power or of its disk, or a crash of the kernel",
            Self::Watchdog => "because the hardware watchdog had reset it",
            Self::Crash => "because its init process (PID 1) had crashed",
            Self::Update => "to install or roll back an OS image",
            Self::Reboot => "because a reboot was requested",
            Self::Shutdown => "after a clean shutdown",
        })
    }
}

/// Serializes the cause as its name.
impl Serialize for StartCause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_known_by_its_name() {
        for cause in StartCause::ALL {
            let name = cause.name();
            assert_eq!(StartCause::named(name), Some(cause));
            assert!(name.len() <= NAME_BYTES_MAX);
        }
        assert_eq!(StartCause::named(""), None);
    }
}

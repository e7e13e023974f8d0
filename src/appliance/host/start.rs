//! Why a board has started. PID 1 finds out (`image/board/src/last_end.rs`), and the witness
//! shows it.

use std::fmt;
use std::io;
use std::path::Path;

use serde::{Serialize, Serializer};

/// The name of the cause. The file exists only on a card, once the cause is known.
const FILE: &str = "/run/appliance/start";

/// Longest name, in bytes.
const NAME_BYTES_MAX: usize = 32;

/// Why a board has started: how it ended before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartCause {
    /// Nothing is stored on its card.
    FirstStart,
    /// It ended without a word.
    PowerLoss,
    /// The hardware watchdog has reset it.
    Watchdog,
    /// PID 1 has panicked, and the kernel with it.
    Crash,
    /// A new system is to be tried, or undone.
    Update,
    /// It was told to restart, or PID 1 had a reason to.
    Reboot,
    /// It was switched off in order.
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

    /// A hyphenated word that does not change between versions.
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

    /// The cause of this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| cause.name() == name)
    }

    /// That of this board; none also where this is no board.
    pub fn of_this_board() -> Option<Self> {
        Self::named(&super::read(Path::new(FILE), NAME_BYTES_MAX))
    }

    /// Has the witness show it.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn publish(self) -> io::Result<()> {
        super::replace(Path::new(FILE), self.name().into())
    }
}

/// In words that follow "this board started".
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

/// As its name.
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

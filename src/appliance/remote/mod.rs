//! Remote administration of an appliance: the protocol between `pg-witness appliance` and PID 1
//! (`image/board/src/remote`). The witness only relays, so the Raft password authorizes nothing
//! here, and no quorum is needed.
//!
//! 1. The sender asks the witness for the [`RemoteState`], which has PID 1's current challenge.
//! 2. It signs and encrypts a [`request::Request`] with that challenge ([`keys`]), and uploads it
//!    like an update. The witness stores it in [`DIRECTORY`].
//! 3. PID 1 verifies the request, replaces the challenge, and publishes a receipt in the state.

use std::fmt;
use std::fs;
use std::str::FromStr;

use super::update::receipt::UpdateReceipt;

mod cipher;
pub mod keys;
pub mod request;

/// The directory on the data partition for uploaded requests and stored configurations.
pub const DIRECTORY: &str = "/data/remote";

/// The directory in RAM into which PID 1 unpacks configurations, one in each subdirectory.
pub const UNPACKED: &str = "/run/appliance/received";

/// The subdirectory of the configuration in effect. PID 1 replaces it before it makes the witness reload.
pub const CURRENT: &str = "current";

/// The file with the [`RemoteState`].
pub const STATE: &str = "/run/appliance/remote";

/// The name of an appliance's configuration file.
pub const CONFIGURATION: &str = "pg-witness.json";

/// The file on the card in which an appliance explains why it does not vote.
pub const REPORT_FILE: &str = "report.txt";

/// PID 1's information for senders, written as two lines, either of which may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteState {
    /// The random number that the next request must contain. `None` if the card has no key.
    pub challenge: Option<u128>,
    /// The outcome of the last request.
    pub receipt: Option<UpdateReceipt>,
}

impl fmt::Display for RemoteState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(challenge) = self.challenge {
            write!(f, "{challenge}")?;
        }
        writeln!(f)?;
        self.receipt.iter().try_for_each(|it| it.fmt(f))
    }
}

impl FromStr for RemoteState {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (challenge, receipt) = text.split_once('\n').ok_or(())?;
        Ok(Self {
            challenge: challenge.parse().ok(),
            receipt: receipt.parse().ok(),
        })
    }
}

/// Returns `true` if this host is an appliance that accepts remote requests.
pub fn is_enabled() -> bool {
    let state = fs::read_to_string(STATE).unwrap_or_default();
    state
        .parse()
        .is_ok_and(|it: RemoteState| it.challenge.is_some())
}

#[cfg(test)]
mod tests;

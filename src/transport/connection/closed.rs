//! The reasons for which a connection closes, and their text in the log.

use std::fmt;

use pysyncobj::SessionError;

/// Why a connection ended.
#[derive(Debug)]
pub enum Closed {
    /// The peer closed it, or the network failed.
    Lost(std::io::Error),
    /// The received data was not PySyncObj's protocol, or was encrypted with another
    /// password.
    Unreadable(SessionError),
    /// The peer reads too slowly.
    Backlog,
    /// A message of the peer did not arrive completely in time.
    Incomplete,
    /// The connection exceeded the memory limit of its class.
    OverBudget,
    /// We closed it.
    Ours,
}

impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost(error) => write!(f, "{error}"),
            Self::Unreadable(error) => write!(f, "it sent an unreadable message: {error}"),
            Self::Backlog => f.write_str("the peer has stopped reading from the connection"),
            Self::Incomplete => f.write_str("timed out waiting for the rest of a message"),
            Self::OverBudget => {
                f.write_str("the memory limit for this kind of connection is reached")
            }
            Self::Ours => f.write_str("closed by this pg-witness"),
        }
    }
}

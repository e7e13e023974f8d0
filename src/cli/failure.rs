//! The reasons why a command does not succeed, and the exit statuses.

use std::fmt;

use crate::config::ConfigError;

/// The command was tried and failed.
pub const EXIT_FAILED: u8 = 1;

/// The command line is wrong. Python's argparse has the same status.
pub const EXIT_USAGE: u8 = 2;

/// The answer is no: for example, no failover would work now.
pub const EXIT_NO: u8 = 3;

/// The verdict on a failover is unknown.
pub const EXIT_UNKNOWN: u8 = 4;

/// The configuration is refused (`EX_CONFIG`). Another start would fail too, which a service manager can be
/// told with `RestartPreventExitStatus=78`.
pub const EXIT_CONFIG: u8 = 78;

/// The reason why a command line is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageError(String);

impl UsageError {
    pub(super) fn new(why: impl Into<String>) -> Self {
        Self(why.into())
    }
}

impl fmt::Display for UsageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for UsageError {}

/// Why a command did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The command line is refused.
    Usage(UsageError),
    /// The configuration is refused.
    Config(ConfigError),
    /// It was tried and did not work; said with its remedy.
    Failed(String),
}

impl Failure {
    /// Returns the exit status.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => EXIT_USAGE,
            Self::Config(_) => EXIT_CONFIG,
            Self::Failed(_) => EXIT_FAILED,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(error) => error.fmt(f),
            Self::Config(error) => error.fmt(f),
            Self::Failed(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Failure {}

impl From<UsageError> for Failure {
    fn from(error: UsageError) -> Self {
        Self::Usage(error)
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

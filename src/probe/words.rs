//! The results of a probe in words.

use std::fmt;

use super::{Acceptance, AuthMethod, ProbeAnswer, ServerError};

impl fmt::Display for ProbeAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accepting(Acceptance::Authentication(method)) => write!(f, "asked for {method}"),
            Self::Accepting(Acceptance::Error(error))
            | Self::TooManyConnections(error)
            | Self::StartingUp(error)
            | Self::ShuttingDown(error)
            | Self::NotAccepting(error) => error.fmt(f),
            Self::Refused => f.write_str("connection refused"),
            Self::Unreachable(why) => write!(f, "unreachable: {why}"),
            Self::Silent { connected: false } => f.write_str("connection timed out"),
            Self::Silent { connected: true } => f.write_str("connected, but no answer"),
            Self::NotPostgres(why) => write!(f, "not PostgreSQL: {why}"),
            Self::NoTarget(why) => f.write_str(why),
        }
    }
}

impl fmt::Display for AuthMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Trust => f.write_str("no password"),
            Self::Cleartext => f.write_str("a password in clear text"),
            Self::Md5 => f.write_str("MD5"),
            Self::Scram => f.write_str("SCRAM-SHA-256"),
            Self::Other(code) => write!(f, "authentication {code}"),
        }
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.sqlstate.is_empty() {
            write!(f, "{} ", self.sqlstate)?;
        }
        f.write_str(&self.message)?;
        match &self.detail {
            Some(detail) => write!(f, " {detail}"),
            None => Ok(()),
        }
    }
}

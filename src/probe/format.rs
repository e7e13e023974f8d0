//! The results of a probe in words.

use std::fmt;

use super::{Acceptance, AuthMethod, ProbeAnswer, ServerError};

impl fmt::Display for ProbeAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accepting(Acceptance::Authentication(method)) => write!(f, "asked for {method}"),
            // The server runs. Its error only means that the probe has no account there.
            Self::Accepting(Acceptance::Error(error)) => {
                write!(f, "reachable, login not attempted: {error}")
            }
            Self::TooManyConnections(error)
            | Self::StartingUp(error)
            | Self::ShuttingDown(error)
            | Self::NotAccepting(error) => error.fmt(f),
            Self::Refused => f.write_str("connection refused"),
            Self::Unreachable(why) | Self::Unresolved(why) => write!(f, "unreachable: {why}"),
            Self::Silent { connected: false } => f.write_str("connection timed out"),
            Self::Closed | Self::Silent { connected: true } => {
                f.write_str("connected, but no answer")
            }
            Self::NotPostgres(why) => write!(f, "not PostgreSQL: {why}"),
            Self::NoTarget(why) | Self::TlsFailed(why) => f.write_str(why),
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
        f.write_str(&self.message)?;
        if let Some(detail) = &self.detail {
            write!(f, " {detail}")?;
        }
        if self.sqlstate.is_empty() {
            return Ok(());
        }
        write!(f, " (SQLSTATE {})", self.sqlstate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(sqlstate: &str, message: &str) -> ServerError {
        ServerError {
            severity: "FATAL".into(),
            sqlstate: sqlstate.into(),
            message: message.into(),
            detail: None,
            routine: None,
        }
    }

    #[test]
    fn sqlstate_is_labelled_and_a_running_server_is_called_reachable() {
        let refusal = Acceptance::Error(error("28000", "no pg_hba.conf entry"));
        assert_eq!(
            ProbeAnswer::Accepting(refusal).to_string(),
            "reachable, login not attempted: no pg_hba.conf entry (SQLSTATE 28000)"
        );
        assert_eq!(
            ProbeAnswer::StartingUp(error("57P03", "starting up")).to_string(),
            "starting up (SQLSTATE 57P03)"
        );
        assert_eq!(error("", "cannot fork").to_string(), "cannot fork");
    }
}

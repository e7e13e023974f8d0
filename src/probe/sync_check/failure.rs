//! Decides whether a failure only delays the sync check, or makes it give way. Pure.
//!
//! Giving way can lose commits, and waiting costs redundancy. The check therefore waits only for
//! conditions that normally end without an operator.

use super::CommitBehaviour::{self, Delayed, Unobservable};
use crate::probe::ask::session::LoginFailure;
use crate::probe::conversation::statement::StatementError;
use crate::probe::{ProbeAnswer, verdict};

/// Classifies a failed login. A server to which this process has never logged in may be behind a firewall.
pub(super) fn of_login(failure: LoginFailure, has_logged_in: bool) -> CommitBehaviour {
    let answer = match failure {
        LoginFailure::Rejected(why) => return Unobservable(why),
        LoginFailure::Interrupted(why) => return Delayed(why),
        LoginFailure::Unavailable(answer) => answer,
    };
    // A postmaster that cannot fork sends no SQLSTATE.
    let is_temporary = match answer.error().filter(|it| !it.sqlstate.is_empty()) {
        Some(error) => verdict::is_temporary(error),
        None => has_logged_in && !matches!(answer, ProbeAnswer::NoTarget(_)),
    };
    classified(is_temporary, answer.to_string())
}

pub(super) fn of_statement(error: StatementError) -> CommitBehaviour {
    classified(error.is_temporary(), error.to_string())
}

fn classified(is_temporary: bool, why: String) -> CommitBehaviour {
    if is_temporary {
        Delayed(why.into())
    } else {
        Unobservable(why.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::ServerError;

    #[test]
    fn check_waits_for_a_busy_server_and_for_a_silent_one_that_it_knows() {
        let error = |sqlstate: &str, routine: &str| {
            verdict::of_error(ServerError {
                severity: "FATAL".into(),
                sqlstate: sqlstate.into(),
                message: "".into(),
                detail: None,
                routine: Some(routine.into()),
            })
        };
        // Whether the check waits before and after a first login.
        for (answer, expected) in [
            (error("53300", "InitProcess"), [true, true]),
            (error("57P03", ""), [true, true]),
            (error("53300", "InitializeSessionUserId"), [false, false]),
            (error("28P01", ""), [false, false]),
            // PgBouncer rejects a password with this code.
            (error("08P01", ""), [false, false]),
            (error("", ""), [false, true]),
            (ProbeAnswer::Refused, [false, true]),
            (ProbeAnswer::Silent { connected: false }, [false, true]),
            (ProbeAnswer::NoTarget("".into()), [false, false]),
        ] {
            let found =
                [false, true].map(|it| of_login(LoginFailure::Unavailable(answer.clone()), it));
            assert_eq!(
                found.map(|it| matches!(it, Delayed(_))),
                expected,
                "{answer:?}"
            );
        }
    }
}

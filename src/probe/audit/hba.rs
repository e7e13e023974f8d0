//! The audit of `pg_hba.conf`, which only a superuser may read. Pure.
//!
//! `privileges.sql` therefore creates a function that runs as the superuser, and reveals no record:
//!
//! * Its digest covers the parsed records in their order, so comments, spacing and the division into
//!   included files do not matter. It has only 16 bits and omits the secrets of LDAP and RADIUS, so
//!   that it cannot confirm a guessed password.
//! * It sets `client_min_messages`, because the parser quotes invalid records in debug messages.
//! * It takes a record without a type as invalid. The column `error` can be null for such a record, and
//!   is set for a `hostssl` record without TLS, with which PostgreSQL does start.

use crate::probe::ServerError;
use crate::probe::conversation::statement::Row;

/// Returns an [`HbaState`].
pub(super) const SUMMARY: &str =
    "SELECT digest, invalid_lines[1], cardinality(invalid_lines) FROM pgwitness.hba_summary()";

/// The state of a server's `pg_hba.conf` on disk, which PostgreSQL may not have loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HbaState {
    Valid { digest: i32 },
    Invalid(HbaFault),
}

/// The reason why PostgreSQL could not start with its `pg_hba.conf`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HbaFault {
    /// Some records are invalid.
    Records {
        /// The line of the first one, which can be in an included file.
        first_line: u32,
        /// The number of invalid records.
        count: u32,
    },
    /// The file has no record.
    Empty,
    /// The file is missing, or PostgreSQL may not read it.
    Unreadable,
}

impl HbaState {
    /// Interprets the result of [`SUMMARY`]. Returns `None` if that says nothing about the file.
    pub(super) fn parse(result: Result<Vec<Row>, ServerError>) -> Option<Self> {
        let rows = match result {
            Ok(rows) => rows,
            Err(error) => {
                let is_of_file = matches!(
                    error.routine.as_deref()?,
                    "fill_hba_view" | "open_auth_file"
                );
                let is_lasting = matches!(&*error.sqlstate, "58P01" | "42501");
                return (is_of_file && is_lasting).then_some(Self::Invalid(HbaFault::Unreadable));
            }
        };
        Some(match rows.first()?.as_slice() {
            [_, Some(line), Some(count)] => Self::Invalid(HbaFault::Records {
                first_line: line.parse().ok()?,
                count: count.parse().ok()?,
            }),
            [Some(digest), None, None] => Self::Valid {
                digest: digest.parse().ok()?,
            },
            [None, None, None] => Self::Invalid(HbaFault::Empty),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_error_of_the_file_is_a_fault() {
        for (routine, sqlstate, is_fault) in [
            ("open_auth_file", "42501", true),
            ("fill_hba_view", "58P01", true),
            ("open_auth_file", "53000", false),
            ("aclcheck_error", "42501", false),
        ] {
            let error = ServerError {
                severity: "ERROR".into(),
                sqlstate: sqlstate.into(),
                message: "".into(),
                detail: None,
                routine: Some(routine.into()),
            };
            assert_eq!(HbaState::parse(Err(error)).is_some(), is_fault);
        }
    }
}

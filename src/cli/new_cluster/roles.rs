//! The statements that create the cluster's own roles, and `pg-witness create-roles`, which runs them in a new database.

use std::path::PathBuf;
use std::process::Command;

use super::secrets::{REWIND_ROLE, WRITE_CHECK_ROLE};
use crate::cli::failure::Failure;
use crate::config::{DEFAULT_PATRONI_FILE, PatroniAccess};
use crate::host::patronictl::output;
use crate::probe::privileges_sql;

/// Exempts the sessions of Patroni, `pg_rewind` and the checks from those defaults of applications that
/// would break them, and returns a note if it cannot. It keeps existing settings.
const SESSIONS_SQL: &str = include_str!("script/sessions.sql");

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CreateRolesArgs {
    /// The SCRAM verifier of the password of write_check.
    verifier: String,
    /// The superuser's connection string, which Patroni appends.
    connection: String,
    /// Patroni's configuration.
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATRONI_FILE)]
    patroni: PathBuf,
}

/// Returns the statements for a new or converted cluster, which can be run again. Each of `logins` has a role, its
/// options and its verifier. Logical replication gets `wal_sender_timeout` in place of the standby's short one.
pub(super) fn sql(logins: &[[&str; 3]], wal_sender_timeout: &str) -> String {
    let mut text = String::new();
    // A restored database already has the roles. Patroni gives the role of pg_rewind its login afterwards.
    let mut roles = Vec::from_iter(logins.iter().map(|[role, ..]| *role));
    roles.extend((!roles.contains(&REWIND_ROLE)).then_some(REWIND_ROLE));
    for role in roles {
        text +=
            &format!("DO 'BEGIN CREATE ROLE {role}; EXCEPTION WHEN duplicate_object THEN END';\n");
    }
    for [role, options, verifier] in logins {
        let verifier = postgres_protocol::escape::escape_literal(verifier);
        text += &format!("ALTER ROLE {role} {options} PASSWORD {verifier};\n");
    }
    text += &privileges_sql(WRITE_CHECK_ROLE);
    text += SESSIONS_SQL;
    text + &format!(
        "GRANT CONNECT ON DATABASE postgres TO {REWIND_ROLE}, {WRITE_CHECK_ROLE};\n\
         ALTER ROLE ALL SET wal_sender_timeout = {wal_sender_timeout};\n"
    )
}

/// Patroni's environment keeps these commits from waiting for a standby.
pub(in crate::cli) fn main(args: &CreateRolesArgs) -> Result<(), Failure> {
    let statements = sql(&[[WRITE_CHECK_ROLE, "LOGIN", &args.verifier]], "'60s'")
        + &format!(
            "SELECT 'GRANT pg_use_reserved_connections TO {REWIND_ROLE}, {WRITE_CHECK_ROLE}' \
             WHERE to_regrole('pg_use_reserved_connections') IS NOT NULL \\gexec\n"
        );
    let mut psql = Command::new(PatroniAccess::read(&args.patroni)?.bin_dir.join("psql"));
    psql.args([
        "-XAtqw1",
        "-v",
        "ON_ERROR_STOP=1",
        "-f",
        "-",
        "-d",
        &args.connection,
    ]);
    let notes = output(&mut psql, &statements);
    crate::cli::output::print(
        &notes.map_err(|why| Failure::Failed(format!("cannot create the roles: {why}")))?,
    );
    Ok(())
}

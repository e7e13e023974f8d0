//! Gives the cluster's roles the passwords that the files of this server have, as after a restore.

use std::collections::BTreeMap;
use std::path::Path;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::password::scram_sha_256;

use super::{Outcome, Report};
use crate::config::{DEFAULT_FILE, PatroniAccess};
use crate::host::{Document, psql};
use crate::util::text::escaped;

/// Keeps the verifiers out of the log and the statistics. A restored server has no standby to wait for.
const PREAMBLE: &str = "SET log_statement = none; SET log_min_duration_statement = -1; \
    SET log_min_error_statement = panic; SET pg_stat_statements.track_utility = off; \
    SET default_transaction_read_only = off; \
    SELECT set_config('synchronous_commit', CASE WHEN count(*) = 0 THEN 'local' ELSE 'on' END, false) \
    FROM pg_stat_replication;\n";

pub(super) fn set(file: &Path, patroni: &PatroniAccess, report: &mut Report) -> Result<(), String> {
    let (patroni_file, own_file) = (Document::read(file)?, Document::read(DEFAULT_FILE).ok());
    let mut passwords = BTreeMap::new();
    let logins = ["superuser", "replication", "rewind"].map(|purpose| {
        let key = |name| patroni_file.text(&format!("postgresql.authentication.{purpose}.{name}"));
        key("username").zip(key("password"))
    });
    let probe = own_file
        .as_ref()
        .and_then(|it| it.text("probe.user").zip(it.text("probe.password")));
    for (role, password) in logins.into_iter().chain([probe]).flatten() {
        if *passwords.entry(role).or_insert(password) != password {
            return Err(format!(
                "the files have two passwords for the role {}",
                escaped(role)
            ));
        }
    }
    let statements = passwords.iter().map(|(role, password)| {
        let verifier = escape_literal(&scram_sha_256(password.as_bytes()));
        format!(
            "ALTER ROLE {} PASSWORD {verifier};\n",
            escape_identifier(role)
        )
    });
    psql::query(
        patroni,
        &format!(
            "{PREAMBLE}BEGIN;\n{}COMMIT;\n",
            String::from_iter(statements)
        ),
    )?;
    let changed = |role: &&str| Outcome::Changed(format!("the password of {}.", escaped(role)));
    report.extend(passwords.keys().map(changed));
    Ok(())
}

//! Prepares psql for a superuser session on the PostgreSQL server of this host.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

use crate::config::PatroniAccess;

/// Overrides the defaults of applications. A standby rejects the isolation level `serializable`.
const OPTIONS: &str = "-c statement_timeout=0 -c default_transaction_isolation=read\\ committed";

/// Returns a command that logs in as Patroni does, over the Unix socket of the running server.
pub(super) fn command(patroni: &PatroniAccess) -> Result<Command, String> {
    let file = patroni.data_dir.join("postmaster.pid");
    let lock_file = fs::read_to_string(&file).map_err(|error| {
        let file = file.display();
        format!("cannot read {file}: {error}; run this command as Patroni's user")
    })?;
    let (directory, port) =
        socket(&lock_file).ok_or("PostgreSQL has no Unix socket; set unix_socket_directories")?;
    let mut psql = Command::new(patroni.bin_dir.join("psql"));
    psql.args(["-Xqw", "-h", directory, "-p", port, "-d", "postgres"])
        .env("PGOPTIONS", OPTIONS);
    if let Some(user) = &patroni.superuser {
        psql.env("PGUSER", user);
    }
    if let Some(password) = &patroni.password {
        psql.env("PGPASSWORD", OsStr::from_bytes(password.expose()));
    }
    Ok(psql)
}

/// Returns the socket directory and the port in the text of `postmaster.pid`.
fn socket(lock_file: &str) -> Option<(&str, &str)> {
    let mut lines = lock_file.lines().skip(3);
    let (port, directory) = (lines.next()?, lines.next()?);
    (!directory.is_empty()).then_some((directory, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_file_names_the_socket_once_the_server_has_one() {
        let start = "41\n/data\n1790000000\n5433\n";
        let running = format!("{start}/run/postgresql\n10.0.1.1\n");
        assert_eq!(socket(&running), Some(("/run/postgresql", "5433")));
        assert_eq!(socket(&format!("{start}\n10.0.1.1\n")), None);
        assert_eq!(socket(start), None);
    }
}

//! Runs psql for a superuser session on the PostgreSQL server of this host.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::time::Duration;

use super::patronictl::output;
use crate::config::PatroniAccess;

/// Overrides the defaults of applications. A standby rejects the isolation level `serializable`.
const OPTIONS: &str = "-c statement_timeout=0 -c default_transaction_isolation=read\\ committed";

/// No object of another role may take the place of a function that the superuser calls.
const SETTINGS: &str = "SET search_path = pg_catalog, pg_temp;\n";

const ROW_BYTES_MAX: u64 = 64 << 10;

/// Returns a command that logs in as Patroni does, over the Unix socket of the running server.
pub fn command(patroni: &PatroniAccess) -> Result<Command, String> {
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

/// Runs `statements` in a new session, and returns their fields, each followed by a zero byte. Root uses the
/// server's account, which peer authentication requires.
pub fn query(patroni: &PatroniAccess, statements: &str) -> Result<String, String> {
    let mut psql = command(patroni)?;
    psql.args(["-At0z", "-v", "ON_ERROR_STOP=1"])
        .env("PGCONNECT_TIMEOUT", "10")
        .current_dir("/");
    if rustix::process::geteuid().is_root()
        && let Ok(account) = fs::metadata(patroni.data_dir.join("postmaster.pid"))
    {
        psql.uid(account.uid()).gid(account.gid());
    }
    // Other accounts could see an argument.
    let script = format!("{SETTINGS}SET statement_timeout = '30s';\n{statements}");
    output(&mut psql, &script).map_err(|why| format!("psql has failed: {why}"))
}

/// One psql process, which runs queries on request.
pub struct Session {
    psql: Child,
    /// psql's standard input and output. Unlike a pipe, a socket has a read timeout.
    stream: BufReader<UnixStream>,
}

impl Session {
    /// `psql` is the result of [`command`].
    pub fn open(psql: Command) -> Result<Self, String> {
        let name = psql.get_program().display().to_string();
        Self::spawn(psql).map_err(|error| format!("cannot run {name}: {error}"))
    }

    fn spawn(mut psql: Command) -> io::Result<Self> {
        let (mut stream, other_end) = UnixStream::pair()?;
        stream.write_all(SETTINGS.as_bytes())?;
        psql.args(["-At", "-v", "ON_ERROR_STOP=1"])
            .stdin(OwnedFd::from(other_end.try_clone()?))
            .stdout(OwnedFd::from(other_end));
        Ok(Self {
            psql: psql.spawn()?,
            stream: BufReader::new(stream),
        })
    }

    /// Returns the only row of `query`, with its newline. Blocks for at most `timeout`.
    pub fn row(&mut self, query: &str, timeout: Duration) -> Option<String> {
        let (stream, mut row) = (self.stream.get_mut(), String::new());
        stream.set_read_timeout(Some(timeout)).ok()?;
        stream.write_all(query.as_bytes()).ok()?;
        let mut output = (&mut self.stream).take(ROW_BYTES_MAX);
        output.read_line(&mut row).ok()?;
        row.ends_with('\n').then_some(row)
    }
}

impl Drop for Session {
    /// A process that waits for a hung disk does not end, so its exit is not awaited.
    fn drop(&mut self) {
        let _ = self.psql.kill();
        let _ = self.psql.try_wait();
    }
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

//! One psql process, which runs `check.sql` on request.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::time::Duration;

use super::rule::Replay;
use crate::cli::local_psql;
use crate::config::PatroniAccess;

const CHECK: &str = include_str!("check.sql");

/// No object of another role may take the place of a function that the superuser calls.
const SETTINGS: &str = "SET search_path = pg_catalog, pg_temp;\n";

const ROW_BYTES_MAX: u64 = 64;

pub(super) struct Session {
    psql: Child,
    /// psql's standard input and output. Unlike a pipe, a socket has a read timeout.
    stream: BufReader<UnixStream>,
}

impl Session {
    pub(super) fn open(patroni: &PatroniAccess) -> Result<Self, String> {
        let psql = local_psql::command(patroni)?;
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

    /// Ends the readers if replay waits. Blocks until the server responds, for at most `timeout`.
    pub(super) fn check(&mut self, timeout: Duration) -> Result<Replay, String> {
        let row = self.row(timeout).unwrap_or_default();
        Replay::parse(&row)
            .ok_or_else(|| "cannot check WAL replay: psql has returned no row".into())
    }

    fn row(&mut self, timeout: Duration) -> io::Result<String> {
        let (stream, mut row) = (self.stream.get_mut(), String::new());
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(CHECK.as_bytes())?;
        (&mut self.stream).take(ROW_BYTES_MAX).read_line(&mut row)?;
        Ok(row)
    }
}

impl Drop for Session {
    /// A process that waits for a hung disk does not end, so its exit is not awaited.
    fn drop(&mut self) {
        let _ = self.psql.kill();
        let _ = self.psql.try_wait();
    }
}

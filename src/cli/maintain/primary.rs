//! Measures the backlogs of the primary on this host, and the present state of replay, which the status does not show.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::Duration;

use super::backlog::Backlog;
use super::recent::Replayed;
use super::terminal::print;
use crate::config::PatroniAccess;
use crate::host::psql::{self, Session};

/// Returns one row, with a word `BYTES:SLOT` for each backlog. The archive has no slot.
const QUERY: &str = include_str!("backlogs.sql");

/// Returns the flushed WAL position in bytes, and then the name of each standby that has replayed all of it.
const REPLAYED_QUERY: &str = "SELECT concat_ws(' ', pg_current_wal_flush_lsn() - '0/0', string_agg(application_name, ' ')) \
    FROM pg_stat_replication WHERE replay_lsn >= pg_current_wal_flush_lsn() AND application_name !~ '\\s';\n";

const QUERY_TIME: Duration = Duration::from_secs(10);

/// The session in which one wait measures the backlogs.
#[derive(Default)]
pub(super) struct BacklogMeter {
    session: Option<Session>,
    has_failed: bool,
}

impl BacklogMeter {
    /// Returns each backlog that is not empty, with its bytes. `file` is Patroni's configuration. After an
    /// error there is none, because waiting would not make it known.
    pub(super) fn measure(&mut self, file: &Path) -> Vec<(Backlog, u64)> {
        self.query(file).unwrap_or_else(|why| {
            if !std::mem::replace(&mut self.has_failed, true) {
                print(&format!(
                    "Cannot measure the backlogs of the archive and of logical consumers: {why}."
                ));
            }
            Vec::new()
        })
    }

    /// Returns the WAL position with the standbys that have replayed up to it, if the last measurement has succeeded.
    pub(super) fn replayed(&mut self) -> Option<Replayed> {
        let mut session = self.session.take()?;
        let row = session.row(REPLAYED_QUERY, QUERY_TIME)?;
        self.session = Some(session);
        let mut words = row.split_whitespace();
        Some(Replayed {
            position: words.next()?.parse().ok()?,
            standbys: words.map(Into::into).collect(),
        })
    }

    fn query(&mut self, file: &Path) -> Result<Vec<(Backlog, u64)>, String> {
        let mut session = self.session.take().map_or_else(|| log_in(file), Ok)?;
        let row = session.row(QUERY, QUERY_TIME);
        let backlogs: Option<Vec<_>> =
            row.and_then(|it| it.split_whitespace().map(parse).collect());
        self.session = backlogs.is_some().then_some(session);
        backlogs.ok_or_else(|| "psql has returned no row".into())
    }
}

fn log_in(file: &Path) -> Result<Session, String> {
    let patroni = PatroniAccess::read(file).map_err(|error| error.to_string())?;
    let mut psql = psql::command(&patroni)?;
    // Peer authentication needs the server's account.
    if let Ok(owner) = fs::metadata(&patroni.data_dir) {
        psql.uid(owner.uid()).gid(owner.gid()).current_dir("/");
    }
    Session::open(psql)
}

fn parse(word: &str) -> Option<(Backlog, u64)> {
    let (bytes, slot) = word.split_once(':')?;
    let backlog = match slot {
        "" => Backlog::Archive,
        _ => Backlog::Consumer(slot.into()),
    };
    Some((backlog, bytes.parse().ok()?))
}

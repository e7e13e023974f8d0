//! Reads and changes the PostgreSQL server whose file is archived: its data directory, and the record of a gap.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, test_kill_process};

use super::rule::Phase;
use super::wal::{Segment, history_file};
use crate::config::{PatroniAccess, PatroniServer};
use crate::host::psql::{self, Session};
use crate::probe::audit::ARCHIVE_GAP_SETTING;

/// The time limit of the statement that records a gap.
const PUBLISH_TIME_MAX: Duration = Duration::from_secs(5);

/// The offset of `xlp_pageaddr` in the header of a WAL page.
const PAGE_ADDRESS_OFFSET: u64 = 8;

pub(super) struct Server<'a> {
    /// The data directory. It is empty if it is the current directory.
    data_dir: &'a Path,
    wal_dir: &'a Path,
    patroni_file: &'a Path,
}

impl<'a> Server<'a> {
    /// Returns the server of the file at `path`, and the file's name. No link is resolved, because `pg_wal`
    /// can be one.
    pub(super) fn of_file(
        path: &'a Path,
        patroni_file: &'a Path,
    ) -> Result<(Self, &'a str), String> {
        let parts = || {
            let wal_dir = path.parent()?;
            let server = Self {
                data_dir: wal_dir.parent()?,
                wal_dir,
                patroni_file,
            };
            let name = path.file_name()?.to_str()?;
            server.status_dir().is_dir().then_some((server, name))
        };
        parts().ok_or_else(|| {
            let path = path.display();
            format!("cannot archive {path}: it is not in pg_wal; use %p in archive_command")
        })
    }

    pub(super) fn status_dir(&self) -> PathBuf {
        self.wal_dir.join("archive_status")
    }

    /// Returns `true` also during the restore of a backup, whose segments come from the archive.
    pub(super) fn is_standby(&self) -> bool {
        self.has("standby.signal") || self.has("recovery.signal") || self.has("recovery.conf")
    }

    fn has(&self, file: &str) -> bool {
        self.data_dir.join(file).exists()
    }

    /// Returns `true` if Patroni runs the command, before a crash recovery or a rewind. PostgreSQL passes a
    /// relative path.
    pub(super) fn is_named_by_patroni(&self) -> bool {
        self.data_dir.is_absolute()
    }

    pub(super) fn phase(&self) -> Phase {
        // After a crash, another process can have the postmaster's ID.
        if self.is_named_by_patroni() || !self.is_running() {
            Phase::Down
        } else if !self.is_standby() {
            Phase::Primary
        } else if self.has("promote") {
            Phase::Promoting
        } else {
            Phase::Standby
        }
    }

    fn is_running(&self) -> bool {
        let lock_file = fs::read(self.data_dir.join("postmaster.pid")).unwrap_or_default();
        let lock_file = String::from_utf8_lossy(&lock_file);
        let mut lines = lock_file.lines();
        let pid = lines.next().and_then(|it| it.parse::<u32>().ok());
        let pid = pid.and_then(|it| Pid::from_raw(it.try_into().ok()?));
        pid.is_some_and(|it| test_kill_process(it).is_ok()) && lines.all(|it| it != "stopping")
    }

    /// Returns `true` if Patroni's tags exclude this server from promotion.
    pub(super) fn is_never_promoted(&self) -> bool {
        PatroniServer::has_nofailover(self.patroni_file)
    }

    /// Returns the size of the segments that wait for the archiver.
    pub(super) fn waiting_bytes(&self) -> u64 {
        let waiting = |name: String| Segment::parse(name.strip_suffix(".ready")?);
        let waiting = Vec::from_iter(names(&self.status_dir()).filter_map(waiting));
        let file = |it: &Segment| self.wal_dir.join(it.to_string()).metadata().ok();
        let segment_bytes = waiting.iter().find_map(file).map_or(0, |it| it.len());
        segment_bytes.saturating_mul(waiting.len() as u64)
    }

    pub(super) fn free_bytes(&self) -> u64 {
        let disk = rustix::fs::statvfs(self.wal_dir);
        disk.map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize))
    }

    pub(super) fn has_timeline_after(&self, timeline: u32) -> bool {
        let own = history_file(timeline);
        names(self.wal_dir).any(|it| it.ends_with(".history") && it > own)
    }

    /// Returns the text of a timeline's history file. The first timeline has none.
    pub(super) fn history(&self, timeline: u32) -> Result<String, String> {
        if timeline == 1 {
            return Ok(String::new());
        }
        let file = self.wal_dir.join(history_file(timeline));
        let text = fs::read(&file).map_err(|it| format!("cannot read {}: {it}", file.display()))?;
        Ok(String::from_utf8_lossy_owned(text))
    }

    /// Hands a file to the archiver again. Returns `false` if this server does not have it.
    pub(super) fn queue(&self, name: &str) -> bool {
        let status = |suffix| self.status_dir().join(format!("{name}.{suffix}"));
        self.has_wal(name)
            && (fs::rename(status("done"), status("ready")).is_ok()
                || File::create(status("ready")).is_ok())
    }

    /// A recycled file has the name of a later segment, and the content of an earlier one.
    fn has_wal(&self, name: &str) -> bool {
        let Ok(file) = File::open(self.wal_dir.join(name)) else {
            return false;
        };
        Segment::parse(name).is_none_or(|segment| {
            let mut address = [0; 8];
            let read = file.read_exact_at(&mut address, PAGE_ADDRESS_OFFSET);
            read.and(file.metadata())
                .is_ok_and(|it| u64::from_ne_bytes(address) == segment.start(it.len()))
        })
    }

    /// Records the first file that the archive lacks, or that it lacks none, as a setting of the superuser.
    /// Every role can read that, and replication copies it. `file` is a name that `wal` has formatted.
    pub(super) fn publish_gap(&self, file: Option<&str>) -> Result<(), String> {
        let patroni = PatroniAccess::read(self.patroni_file).map_err(|it| it.to_string())?;
        let (name, value) = (ARCHIVE_GAP_SETTING, file.unwrap_or_default());
        let change = match file {
            Some(_) => format!("SET {name} = ''{value}''"),
            None => format!("RESET {name}"),
        };
        // An unconditional write would cause another segment, and so another check.
        let script = format!(
            "SET synchronous_commit = local; SET default_transaction_read_only = off;\n\
             SELECT 'ALTER ROLE SESSION_USER {change}' \
             WHERE coalesce(current_setting('{name}', true), '') <> '{value}' \\gexec\n\
             SELECT 1;\n"
        );
        let mut session = Session::open(psql::command(&patroni)?)?;
        let row = session.row(&script, PUBLISH_TIME_MAX);
        row.map(drop)
            .ok_or_else(|| "psql has not recorded the result".into())
    }
}

fn names(directory: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|it| it.file_name().into_string().ok())
}

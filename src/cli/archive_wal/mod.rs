//! `pg-witness archive-wal`: PostgreSQL's `archive_command` for pgBackRest, with `archive_mode = always`.
//!
//! A primary pushes each file. A running standby pushes none, but keeps each until the archive has it, so that it can
//! push the file after a promotion. `rule` and `gap` decide; `server`, `pgbackrest` and `state` have the I/O.
//!
//! This process must never access the backup storage itself, because that access can block for ever.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::thread;

use clap::Args;

use self::gap::Lineage;
use self::pgbackrest::{Pgbackrest, RunError};
use self::rule::Phase;
use self::server::Server;
use self::state::State;
use self::wal::{Segment, WalFile};
use super::failure::Failure;
use super::output::complain;
use crate::config::DEFAULT_PATRONI_FILE;
use crate::reactor::{self, Instant};

mod gap;
mod info;
mod pgbackrest;
mod rule;
mod server;
mod state;
mod wal;

#[derive(Debug, Args)]
pub(super) struct ArchiveWalArgs {
    /// The file, for which PostgreSQL has the placeholder %p.
    path: PathBuf,
    // pgBackRest refuses an `archive_command` that does not contain its name.
    /// The cluster's stanza in pgBackRest's configuration.
    #[arg(long, value_name = "NAME")]
    pgbackrest_stanza: String,
    /// A directory on the shared storage, whose locks keep two servers from writing the same file at once.
    #[arg(long, value_name = "DIRECTORY")]
    lock_dir: Option<PathBuf>,
    /// Patroni's configuration.
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATRONI_FILE)]
    patroni: PathBuf,
}

pub(super) fn main(args: &ArchiveWalArgs) -> Result<(), Failure> {
    let (server, name) = Server::of_file(&args.path, &args.patroni).map_err(Failure::Failed)?;
    let mut call = Call {
        args,
        name,
        pgbackrest: Pgbackrest::new(&args.pgbackrest_stanza),
        state: State::read(&server.status_dir()),
        server,
    };
    let before = call.state.clone();
    let result = call.run();
    if call.state != before {
        call.state.write(&call.server.status_dir());
    }
    result.map_err(Failure::Failed)
}

/// One call of the command.
struct Call<'a> {
    args: &'a ArchiveWalArgs,
    /// The name of the file.
    name: &'a str,
    server: Server<'a>,
    pgbackrest: Pgbackrest<'a>,
    state: State,
}

impl Call<'_> {
    fn run(&mut self) -> Result<(), String> {
        // A former primary can have become a standby before Patroni saves the files that a rewind would remove.
        if self.server.is_standby() && !self.server.is_named_by_patroni() {
            let Err(why) = self.release() else {
                return Ok(());
            };
            if self.server.is_standby() {
                return Err(format!("this standby keeps {}: {why}", self.name));
            }
        }
        self.push()
            .map_err(|why| format!("cannot archive {}: {why}", self.name))?;
        if let Err(why) = self.watch_for_gap() {
            // The file is archived, and a later call repeats the check.
            complain(&format!("cannot check the archive for a gap: {why}"));
        }
        Ok(())
    }

    /// Succeeds if a standby need not keep the file.
    fn release(&mut self) -> Result<(), String> {
        // PostgreSQL never removes a history file, so the check for a gap can archive it later.
        let (WalFile::Complete(segment) | WalFile::Partial(segment)) = WalFile::parse(self.name)
        else {
            return Ok(());
        };
        if self.server.is_never_promoted() {
            return Ok(());
        }
        if rule::is_short_of_space(self.server.waiting_bytes(), self.server.free_bytes()) {
            complain(&format!(
                "the waiting WAL exceeds the free disk space, so this standby no longer keeps {}",
                self.name
            ));
            return Ok(());
        }
        if rule::is_backing_off(self.state.waited_at, reactor::wall_clock()) {
            return Err("the last check of the archive did not find it".into());
        }
        let result = self.await_in_archive(segment);
        self.state.waited_at = result.is_err().then(reactor::wall_clock);
        result
    }

    fn await_in_archive(&self, segment: Segment) -> Result<(), String> {
        let began = Instant::now();
        let must_end = || !rule::may_wait(self.server.phase(), began.elapsed());
        let mut why = RunError::Interrupted.to_string();
        while !must_end() {
            match self.pgbackrest.info(&must_end) {
                Ok(info) if info.newest >= Some(segment) => return Ok(()),
                Ok(_) => why = "the primary has not archived it yet".into(),
                Err(RunError::Interrupted) => break,
                Err(error) => return Err(error.to_string()),
            }
            let next = Instant::now() + rule::ARCHIVE_POLL_INTERVAL;
            while Instant::now() < next && !must_end() {
                thread::sleep(rule::LOCAL_POLL_INTERVAL);
            }
        }
        Err(why)
    }

    fn push(&mut self) -> Result<(), String> {
        let began = Instant::now();
        if self.server.phase() == Phase::Down
            && rule::is_backing_off(self.state.timed_out_at, reactor::wall_clock())
        {
            return Err("the previous attempt has just timed out".into());
        }
        let must_end = || began.elapsed() >= rule::push_time_max(self.server.phase());
        let lock_dir = self.args.lock_dir.as_deref();
        let result = (self.pgbackrest).push(&self.args.path, self.name, lock_dir, &must_end);
        self.state.timed_out_at = (result == Err(RunError::Interrupted)).then(reactor::wall_clock);
        match (result, WalFile::parse(self.name)) {
            // The archive has the copy of the server that wrote the segment. An error would stop all archiving.
            (Err(RunError::Duplicate), WalFile::Complete(segment))
                if self.server.has_timeline_after(segment.timeline) =>
            {
                Ok(())
            }
            (result, _) => result.map_err(|error| error.to_string()),
        }
    }

    /// Records the push, and checks the archive if it may have a gap.
    fn watch_for_gap(&mut self) -> Result<(), String> {
        let file = WalFile::parse(self.name);
        if file == WalFile::Other || self.server.phase() != Phase::Primary {
            return Ok(());
        }
        let metadata = self.args.path.metadata();
        let segment_bytes = metadata.map_err(|error| error.to_string())?.len();
        let progress = &mut self.state.progress;
        progress.record(file, segment_bytes);
        let has_backlog = || self.server.waiting_bytes() > segment_bytes;
        if let Some(newest) = progress.due_check(reactor::wall_clock(), has_backlog) {
            let result = self.check_archive(newest, segment_bytes);
            (self.state.progress).record_check(result == Ok(true), reactor::wall_clock());
            result?;
        }
        Ok(())
    }

    /// Queues the missing files that this server has, and publishes the first of the others. Returns `true`
    /// if none is missing.
    fn check_archive(&self, newest: Segment, segment_bytes: u64) -> Result<bool, String> {
        let began = Instant::now();
        let must_end =
            || self.server.phase() != Phase::Primary || began.elapsed() >= rule::CHECK_TIME_MAX;
        let info = (self.pgbackrest.info(&must_end)).map_err(|error| error.to_string())?;
        let history = self.server.history(newest.timeline)?;
        let needed = Lineage::new(&history, newest, segment_bytes).needed_files(&info.backups);
        let mut archived = BTreeSet::new();
        for directory in BTreeSet::from_iter(needed.iter().map(|it| gap::directory_of(it))) {
            let listing = self.pgbackrest.list(&info.archive_id, directory, &must_end);
            let listing = listing.map_err(|error| error.to_string())?;
            archived.extend(listing.lines().filter_map(gap::file_of).map(String::from));
        }
        let missing = Vec::from_iter(needed.iter().filter(|it| !archived.contains(*it)));
        let lost = Vec::from_iter(missing.iter().filter(|it| !self.server.queue(it)));
        self.server
            .publish_gap(lost.first().map(|it| it.as_str()))?;
        Ok(missing.is_empty())
    }
}

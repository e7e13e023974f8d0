//! Records the progress and the result of this run (see [`runs`]) in each cluster of this host.

use std::cell::RefCell;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::rc::Rc;

use rustix::fs::{AtFlags, Mode, OFlags};

use super::store::{ClusterStore, KEY_TTL, write_all};
use crate::cli::query::report::ClusterReport;
use crate::member::maintenance::runs::{self, RESULT_FILE, RunRecord, RunResult};
use crate::reactor;

/// The records of all clusters. There are none for a run that does not count.
#[derive(Default)]
pub(super) struct Records(Vec<Rc<Record>>);

struct Record {
    store: Rc<ClusterStore>,
    /// The record at the start of this run, once that has been written.
    begun: RefCell<Option<RunRecord>>,
}

impl Records {
    /// Records that a run has begun. A cluster without a quorum learns that with the next step.
    pub(super) fn begin(stores: &[Rc<ClusterStore>]) -> Self {
        let record = |store| {
            Rc::new(Record {
                store,
                begun: RefCell::default(),
            })
        };
        let records = Self(stores.iter().cloned().map(record).collect());
        records.for_each(async |it| it.begin().await.map(drop).or(Ok(())));
        records
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if every cluster's record at the start of this run is known, and meets `condition`.
    pub(super) fn began_with(&self, condition: fn(&RunRecord) -> bool) -> bool {
        let is_met = |it: &Rc<Record>| it.begun.borrow().as_ref().is_some_and(condition);
        !self.is_empty() && self.0.iter().all(is_met)
    }

    /// Records that the command is about to run, in the clusters that have a quorum.
    pub(super) fn before_command(
        &self,
        clusters: &[ClusterReport],
        server: Option<&str>,
    ) -> Result<(), String> {
        let has_quorum = |record: &&Rc<Record>| {
            let mut clusters = clusters.iter();
            clusters.any(|it| it.name == record.store.config.name && it.vote.has_quorum)
        };
        self.0.iter().filter(has_quorum).try_for_each(|record| {
            let written = reactor::block_on(async {
                let next = record
                    .begin()
                    .await?
                    .before_command(record.store.own(server));
                record.write(&next).await
            });
            let name = &record.store.config.name;
            written.map_err(|why| format!("The DCS of {name} cannot be written: {why}."))
        })
    }

    /// Shows that this run is alive. The renewal of the locks reports a failure.
    pub(super) fn renew(&self) {
        self.for_each(async |it| {
            if it.begun.borrow().is_some() {
                let _ = it.keep_alive().await;
            }
            Ok(())
        });
    }

    /// Records the end of this run. For a cluster without a quorum, the local pg-witness does so later.
    pub(super) fn end(&self, result: &RunResult) {
        let result = result.clone();
        self.for_each(async move |it| {
            let Err(why) = it.end(&result).await else {
                return Ok(());
            };
            let name = &it.store.config.name;
            it.leave_result(&result).map_err(|error| {
                format!("the status of {name} will not show the result of this run: {why}; {error}")
            })
        });
    }

    fn for_each(&self, write: impl AsyncFn(&Record) -> Result<(), String> + Clone + 'static) {
        write_all(self.0.iter().cloned().map(|record| {
            let write = write.clone();
            (record.store.clone(), async move { write(&record).await })
        }));
    }
}

impl Record {
    /// Returns the record at the start of this run, and writes it unless that has been done.
    async fn begin(&self) -> Result<RunRecord, String> {
        if let Some(begun) = self.begun.borrow().clone() {
            return Ok(begun);
        }
        let begun = self.keep_alive().await?.begun();
        self.begun.replace(Some(begun.clone()));
        self.write(&begun).await.map(|()| begun)
    }

    /// Returns the stored record.
    async fn keep_alive(&self) -> Result<RunRecord, String> {
        let host = &self.store.config.self_addr;
        let command = runs::keep_alive(host, KEY_TTL, reactor::wall_seconds());
        let before = self.store.commit(command).await?;
        Ok(RunRecord::read(&before.store, host))
    }

    async fn end(&self, result: &RunResult) -> Result<(), String> {
        self.write(&self.begin().await?.ended(result)).await?;
        let _ = self.discard_result();
        // That key also expires.
        let _ = self
            .store
            .commit(runs::end_alive(&self.store.config.self_addr))
            .await;
        Ok(())
    }

    async fn write(&self, record: &RunRecord) -> Result<(), String> {
        let command = record.command(&self.store.config.self_addr, reactor::wall_seconds());
        self.store.commit(command).await.map(drop)
    }

    fn leave_result(&self, result: &RunResult) -> io::Result<()> {
        let _ = self.discard_result();
        let directory = self.directory()?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let mut file = File::from(rustix::fs::openat(
            &directory,
            RESULT_FILE,
            flags,
            Mode::RUSR,
        )?);
        file.set_permissions(Permissions::from_mode(0o644))?;
        file.write_all(result.text().as_bytes())?;
        file.sync_all()?;
        Ok(rustix::fs::fsync(directory)?)
    }

    fn discard_result(&self) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(
            self.directory()?,
            RESULT_FILE,
            AtFlags::empty(),
        )?)
    }

    /// Opens the cluster's directory. The service's account must not redirect root with a symbolic link.
    fn directory(&self) -> io::Result<OwnedFd> {
        let path = &self.store.config.data_dir;
        let mut flags = OFlags::DIRECTORY;
        flags.set(OFlags::NOFOLLOW, fs::symlink_metadata(path)?.uid() != 0);
        Ok(rustix::fs::open(path, flags, Mode::empty())?)
    }
}

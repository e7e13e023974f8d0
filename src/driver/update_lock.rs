//! This member's part in the maintenance of its host: it takes the [`lock`] for an appliance, releases the
//! lock after a reboot, and delivers the result of a run that found no quorum.

use std::fs::{self, File};
use std::io::Read as _;
use std::rc::Rc;
use std::time::Duration;

use super::Driver;
use crate::failover::Assessment;
use crate::kv::Field;
use crate::member::Member;
use crate::member::maintenance::lock::{self, KEY, LockHolder, LockWrite};
use crate::member::maintenance::runs::{RESULT_FILE, RunRecord, RunResult};
use crate::reactor;
use crate::util::limits::STATUS_TIME_MAX;

/// The size above which the file with a result is not one that `maintain` has written.
const RESULT_BYTES_MAX: u64 = 64 << 10;

impl Driver {
    /// Acquires the update lock in several clusters. To avoid deadlock, all witnesses lock the
    /// clusters in the same order: by each cluster's smallest member address.
    ///
    /// # Errors
    /// Returns the name of the first cluster whose lock could not be acquired.
    pub async fn acquire_update_locks(
        members: &[Rc<Self>],
        time: Duration,
        limit: Duration,
    ) -> Result<(), Rc<str>> {
        let mut members = members.to_vec();
        members.sort_by_cached_key(|it| it.local.borrow().log.members().first().cloned());
        for member in members {
            if !member.acquire_update_lock(time, limit).await {
                return Err(member.name.clone());
            }
        }
        Ok(())
    }

    /// Acquires or renews the update lock for `time`. Returns `false` if another member holds it,
    /// or if the write is not confirmed within `limit`.
    pub async fn acquire_update_lock(&self, time: Duration, limit: Duration) -> bool {
        let write = LockWrite {
            value: self.me.as_str(),
            ttl: time,
            ..LockWrite::default()
        };
        let command = {
            let local = self.local.borrow();
            let found = local.store.value(KEY);
            let replaced = found.filter(|it| !LockHolder::parse(it).is_among(local.others()));
            write.command(replaced, reactor::wall_seconds())
        };
        self.execute(command, limit).await.is_ok()
            && self.local.borrow().store.value(KEY) == Some(write.value)
    }

    /// Returns the lock's value if this host has written it for a reboot, and this member started later.
    pub(super) fn lock_of_past_reboot(&self) -> Option<String> {
        let (value, written_s) = {
            let local = self.local.borrow();
            let record = local.store.record(KEY)?;
            (record.value()?.to_owned(), record.time(Field::Updated)?)
        };
        let holder = LockHolder::parse(&value);
        let is_own = holder.is_rebooting && holder.address == self.me.as_str();
        // Both times are from this host's clock.
        let started_s = reactor::wall_seconds() - self.ask(Member::uptime).as_secs_f64();
        (is_own && started_s > written_s).then_some(value)
    }

    /// Releases the lock of a past reboot once this host is back. The next assessment retries a failure.
    pub(super) async fn release_lock_after_reboot(&self, cluster: &Assessment) {
        if let Some(value) = self.lock_of_past_reboot()
            && LockHolder::parse(&value).is_back(cluster)
            && (self.execute(lock::delete(&value), STATUS_TIME_MAX).await).is_ok()
        {
            log::info!("{}: this host is back from its maintenance", self.name);
        }
    }

    /// Stores the result that `maintain` has left in [`RESULT_FILE`], if there is one.
    pub(super) async fn deliver_run_result(&self) {
        let file = self.config.data_dir.join(RESULT_FILE);
        let read = {
            let (file, mut text) = (file.clone(), String::new());
            move || {
                let mut reader = File::open(file).ok()?.take(RESULT_BYTES_MAX);
                reader.read_to_string(&mut text).ok()?;
                RunResult::parse(&text)
            }
        };
        let Some(result) = reactor::unblock(read).await else {
            return;
        };
        let record = RunRecord::read(&self.local.borrow().store, &self.me);
        let command = record
            .ended(&result)
            .command(&self.me, reactor::wall_seconds());
        if self.execute(command, STATUS_TIME_MAX).await.is_ok() {
            smol::unblock(|| fs::remove_file(file)).detach();
        }
    }
}

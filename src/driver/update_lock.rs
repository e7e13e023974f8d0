//! A lock that lets only one witness of a cluster install an update at a time. The lock is an
//! expiring key in the cluster's own key-value store.

use std::rc::Rc;
use std::time::Duration;

use pysyncobj::command;
use pysyncobj::value::Value;

use super::Driver;
use crate::kv::NewRecord;
use crate::reactor;

/// The lock's key, outside Patroni's `/service` namespace.
const KEY: &str = "/pg-witness/updating";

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

    /// Acquires or renews the update lock for `time`. Returns `false` if another witness holds it,
    /// or if the write is not confirmed within `limit`.
    pub async fn acquire_update_lock(&self, time: Duration, limit: Duration) -> bool {
        let now = reactor::wall_seconds();
        let stored = NewRecord::new(self.me.as_str()).expiring(now, time).build();
        let condition = if self.holds_update_lock() {
            ("prevValue", Value::str(self.me.as_str()))
        } else {
            ("prevExist", Value::Bool(false))
        };
        let taken = self.execute(command::set(&KEY.into(), &stored, &[condition]), limit);
        taken.await.is_ok() && self.holds_update_lock()
    }

    fn holds_update_lock(&self) -> bool {
        self.local.borrow().store.value(KEY) == Some(self.me.as_str())
    }
}

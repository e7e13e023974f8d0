//! The keys of the store with which the hosts of a cluster coordinate and report their maintenance. Pure.
//!
//! * [`lock`] lets one host at a time leave the cluster.
//! * [`runs`] records how each host's last run of `pg-witness maintain` has ended.

pub(crate) mod lock;
pub(crate) mod runs;

use std::time::Duration;

use super::Member;
use crate::failover::MaintenanceFacts;

impl Member {
    /// Returns the lock and the runs. Those of a host that has left the Raft group do not count.
    pub(super) fn maintenance(&self) -> MaintenanceFacts {
        let local = self.local.borrow();
        let hosts = || local.others().chain([&self.me]);
        let mut lives = local.store.lifetimes(self.now, Duration::ZERO);
        let lock = lives.find(|it| it.key.as_str() == Some(lock::KEY));
        let lock = lock.and_then(|it| lock::held(crate::kv::Record(it.stored), it.age));
        MaintenanceFacts {
            lock: lock.filter(|lock| hosts().any(|it| it.as_str() == lock.member)),
            runs: hosts()
                .filter_map(|it| runs::report(&local.store, it))
                .collect(),
        }
    }
}

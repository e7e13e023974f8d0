//! Remembers the standbys that have followed a reverted primary. They no longer have the commits that it
//! has lost, also if they stop later.

use crate::failover::{Receiving, Replaying, RevertedWal, Scope, Server};
use crate::patroni::Name;
use crate::util::limits::STATUS_MEMBERS_MAX;

#[derive(Debug, Default)]
pub(super) struct RevertHistory {
    loss: Option<RevertedWal>,
    followers: Vec<Name>,
}

impl RevertHistory {
    /// Returns the standbys that have followed the primary since its last loss of WAL.
    pub(super) fn observe(&mut self, scope: &Scope) -> Vec<Name> {
        let loss = scope.reverted.map(|(it, _)| it);
        if std::mem::replace(&mut self.loss, loss) != loss {
            self.followers.clear();
        }
        // Until then, a member key may be older than the revert.
        if scope.reverted.is_some_and(|it| it.1 > scope.config.ttl()) {
            for standby in scope.replicas().filter(|it| follows(scope, it)) {
                if !self.followers.contains(&standby.name) {
                    self.followers.push(standby.name.clone());
                }
            }
            self.followers.truncate(STATUS_MEMBERS_MAX);
        }
        self.followers.clone()
    }
}

/// A standby that is ahead of the primary can connect to it, but does not replay its WAL.
fn follows(scope: &Scope, standby: &Server) -> bool {
    let wal = &standby.wal;
    !standby.stale
        && standby.key.replicates == Some(true)
        && standby.key.timeline == scope.timeline()
        && matches!(wal.receiving, Receiving::Measured { stalled_ms: 0, .. })
        && matches!(wal.replaying, Replaying::Measured { stalled_ms: 0, .. })
}

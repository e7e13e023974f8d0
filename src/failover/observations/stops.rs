//! Follows a server whose Patroni reports while PostgreSQL does not run, as during and after a rewind.

use crate::failover::{Scope, Server};
use crate::patroni::State;
use crate::reactor::Instant;

/// The time since one server last ran.
#[derive(Debug, Default)]
pub(super) struct StopHistory {
    /// The time of the first of the consecutive reports of the state `stopped`.
    stopped: Option<Instant>,
    /// The timeline of the first primary that ran meanwhile.
    source: Option<u64>,
}

impl StopHistory {
    /// Records a report of the time `reported`, and adds the conclusions to `server`. `is_first`: whether
    /// this process has observed nothing before, so that the stop may be as old as the last failover.
    pub(super) fn observe(
        &mut self,
        scope: &Scope,
        server: &mut Server,
        reported: Instant,
        is_first: bool,
    ) {
        if server.gone || server.is_running() || server.key.state == State::CreatingReplica {
            *self = Self::default();
            return;
        }
        let is_stopped = server.key.state == State::Stopped;
        self.stopped = is_stopped.then(|| self.stopped.unwrap_or(reported));
        let renewed = self.stopped.map(|it| it + scope.config.loop_wait() / 2);
        server.wal.is_kept_stopped = renewed.is_some_and(|it| reported >= it);
        let primary = scope
            .primary_member()
            .filter(|it| !it.stale && it.key.says_primary());
        let timeline = primary.and_then(|it| it.key.timeline);
        // A server that already fails to start may be the standby of a reverted primary.
        let failover = scope.failovers.last().filter(|_| is_first && is_stopped);
        self.source = self
            .source
            .or(failover.and_then(|it| it.timeline))
            .or(timeline);
        server.wal.has_lost_source = self.source.is_some_and(|it| Some(it) < timeline);
    }
}

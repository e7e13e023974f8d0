//! Has the PostgreSQL servers of the store probed, and keeps up with the answer while nobody asks for
//! it: since when it holds is part of it.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;

use super::Member;
use crate::probe::{Prober, Target};
use crate::reactor::Timer;
use crate::servers::list::PostgresServer;
use crate::status::FailoverAnswer;

/// From one look at the answer to the next, unless a server changes.
const ANSWER_PERIOD: Duration = Duration::from_secs(10);

impl Member {
    /// Runs as long as the member does.
    pub async fn keep_probed(self: Rc<Self>, prober: Prober) {
        let (mut probed, mut was_well) = (None, true);
        loop {
            let changed = self.postgres_servers_changed();
            let targets = self.probe_targets();
            if probed.as_ref() != Some(&targets) {
                prober.set_targets(&self.name, targets.clone());
            }
            // Else the answer is a no that only a server ends.
            let may_change = !targets.is_empty() || self.reason().is_some();
            probed = Some(targets);
            let is_due = async {
                Timer::some_time_after(ANSWER_PERIOD).await;
                true
            };
            let has_changed = async {
                changed.await;
                false
            };
            if future::or(is_due, has_changed).await && may_change {
                // After a yes only those are asked that were missing. Boxed, because this task nearly always
                // sleeps.
                Box::pin(self.refresh_peers(if was_well { usize::MAX } else { 1 })).await;
                let cluster = self.condition(&prober.reports(&self.name), prober.fresh());
                was_well = cluster.failover.answer == FailoverAnswer::Yes;
            }
        }
    }

    /// The servers that the store names, and those that it named lately: one of them may still take
    /// writes.
    fn probe_targets(&self) -> Vec<Target> {
        let (named, primaries) = (self.postgres_servers(), self.servers.primaries.borrow());
        let is_named = |old: &PostgresServer| {
            named
                .iter()
                .any(|it| (&it.path, &it.name) == (&old.path, &old.name))
        };
        let gone = primaries.gone_servers().filter(|old| !is_named(old));
        let target = |server: &PostgresServer| {
            Some(Target {
                scope: server.scope.clone(),
                member: server.name.clone(),
                conn_url: server.conn_url.clone()?,
                api_url: server.api_url.clone(),
            })
        };
        named.iter().chain(gone).filter_map(target).collect()
    }
}

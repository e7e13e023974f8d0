//! Tests whether the primary's host is isolated from the other members, and makes the etcd API
//! refuse lease renewals while it is. The parent module decides when to test.

use std::cell::Cell;
use std::time::Duration;

use event_listener::Event;
use futures_lite::future::or;

use super::{Isolation, IsolationTest};
use crate::interventions::Interventions;
use crate::reactor::{Instant, Timer};
use crate::transport::reach::{PortState, stays};
use crate::util::limits::ISOLATION_TIME_MAX;

/// Duration of each further round of connection attempts once this host is known to be partitioned
/// from the others. Unanswered attempts stay open this long.
const RETEST_TIME: Duration = Duration::from_secs(1);

/// Whether this host is partitioned from the other hosts, with a notification of each change.
#[derive(Debug, Default)]
pub(in crate::interventions) struct IsolationSignal {
    state: Cell<Isolation>,
    changed: Event,
}

impl IsolationSignal {
    fn set(&self, state: Isolation) {
        self.state.set(state);
        self.changed.notify(usize::MAX);
    }

    async fn until(&self, holds: impl Fn(Isolation) -> bool) {
        while !holds(self.state.get()) {
            self.changed.listen().await;
        }
    }
}

/// Guard that resets this host to "not isolated" when the probing of the other hosts completes or
/// is cancelled.
struct RunningTest<'a>(&'a IsolationSignal);

impl Drop for RunningTest<'_> {
    fn drop(&mut self) {
        self.0.set(Isolation::None);
    }
}

impl Interventions {
    /// Marks this host as isolated if neither the standby nor the witness responds to connection
    /// attempts. The mark stays until one responds, Raft traffic arrives, or `ISOLATION_TIME_MAX`
    /// has passed.
    pub(in crate::interventions) async fn test_isolation(&self, test: &IsolationTest) {
        let has_traffic = || self.driver.ask(|it| test.has_raft_traffic(it));
        let traffic = async {
            while !has_traffic() {
                Timer::after(test.silence_min / 4).await;
            }
        };
        or(traffic, self.probe_other_hosts(test, has_traffic)).await;
    }

    async fn probe_other_hosts(&self, test: &IsolationTest, has_traffic: impl Fn() -> bool) {
        let ports: Vec<_> = test.ports.iter().map(|it| (&*it.0, it.1)).collect();
        let is_silent = async |time| stays(PortState::Silent, &ports, time).await == Some(true);
        let running = RunningTest(&self.isolation);
        running.0.set(Isolation::Suspected);
        if !is_silent(test.time).await || has_traffic() {
            return;
        }
        log::warn!(
            "{}: fast failover: this host reaches neither the standby nor the witness; refusing to renew Patroni's lease, so that Patroni demotes the local primary",
            self.driver.name
        );
        running.0.set(Isolation::Confirmed);
        let confirmed = Instant::now();
        while confirmed.elapsed() < ISOLATION_TIME_MAX && is_silent(RETEST_TIME).await {}
    }

    /// Returns the result of Patroni's lease `renewal`, or `None` as soon as this host is known to
    /// be partitioned from the others. While a partition is only suspected, an error is withheld,
    /// because Patroni would switch to the other etcd endpoint and wait for its response.
    pub(crate) async fn unless_isolated<T, E>(
        &self,
        renewal: impl Future<Output = Result<T, E>>,
    ) -> Option<Result<T, E>> {
        let isolated = async {
            self.isolation.until(|it| it == Isolation::Confirmed).await;
            None
        };
        let renewed = async {
            let result = renewal.await;
            if result.is_err() {
                self.isolation.until(|it| it == Isolation::None).await;
            }
            Some(result)
        };
        or(isolated, renewed).await
    }
}

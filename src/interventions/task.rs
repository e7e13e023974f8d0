//! Starts and stops the task of each rule as the configuration changes, and shares their results.

use std::rc::Rc;
use std::sync::Arc;

use super::commit_mark::{MarkTests, Markings};
use super::isolated_primary::IsolationSignal;
use super::sync_check::SyncChecks;
use crate::driver::Driver;
use crate::failover::Assessment;
use crate::probe::Prober;
use crate::reactor;
use crate::util::limits::ETCD3_WRITE_TIME_MAX;
use crate::util::logging::throttle::LogThrottles;

/// The interventions of one cluster's member.
pub struct Interventions {
    pub(crate) driver: Rc<Driver>,
    pub(super) isolation: IsolationSignal,
    pub(super) sync_checks: SyncChecks,
    pub(super) markings: Markings,
    pub(super) mark_tests: MarkTests,
    pub(super) throttles: LogThrottles,
}

impl Interventions {
    /// Returns the interventions of this member. Those that have a task act only during [`Self::run`].
    pub fn new(driver: Rc<Driver>) -> Rc<Self> {
        Rc::new(Self {
            driver,
            isolation: IsolationSignal::default(),
            sync_checks: SyncChecks::default(),
            markings: Markings::default(),
            mark_tests: MarkTests::default(),
            throttles: LogThrottles::default(),
        })
    }

    /// Probes the cluster's servers and runs the enabled rules, until the future is dropped.
    pub async fn run(self: Rc<Self>, prober: Prober) {
        let (mut fast_failover, mut stall_failover, mut sync_check) = (None, None, None);
        let mut sharing = None;
        let on_round = |assessment: Option<&Assessment>| {
            if !self.driver.serves_etcd3() {
                return;
            }
            if let Some(cluster) = assessment {
                let commands = self
                    .driver
                    .ask(|it| it.unshared_findings(cluster, reactor::wall_seconds()));
                let (this, commands) =
                    (self.clone(), [self.ended_holds(cluster), commands].concat());
                sharing.replace(reactor::spawn(async move { this.share(commands).await }));
                let is_enabled = cluster.postgresql.iter().any(|it| it.fast_failover.enabled);
                run_while(is_enabled, &mut fast_failover, || {
                    self.clone().watch_servers(prober.clone())
                });
            }
            run_while(prober.checks_writes(), &mut stall_failover, || {
                self.clone().watch_writes(prober.clone())
            });
            run_while(prober.checks_sync(), &mut sync_check, || {
                self.clone().watch_sync(prober.clone())
            });
            if sync_check.is_none() {
                self.stop_sync_checks();
            }
        };
        self.driver.keep_probed(&prober, on_round).await;
    }

    /// Writes results into the store. After a failure, the next round writes those of its own time.
    pub(super) async fn share(&self, commands: Vec<Arc<[u8]>>) {
        for command in commands {
            if self
                .driver
                .execute(command, ETCD3_WRITE_TIME_MAX)
                .await
                .is_err()
            {
                break;
            }
        }
    }
}

/// Starts or cancels `task`, so that it runs exactly if `is_enabled`.
fn run_while<F>(is_enabled: bool, task: &mut Option<smol::Task<()>>, start: impl FnOnce() -> F)
where
    F: Future<Output = ()> + 'static,
{
    *task = is_enabled.then(|| task.take().unwrap_or_else(|| reactor::spawn(start())));
}

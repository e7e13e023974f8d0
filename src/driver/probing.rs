//! Keeps the prober's targets in sync with the PostgreSQL servers in the key-value store.
//!
//! Also re-evaluates periodically whether a failover would succeed (the verdict), even if nobody
//! asks, because the status reports how long the verdict has been unchanged.

use std::time::Duration;

use event_listener::Event;
use futures_lite::future;

use super::Driver;
use crate::failover::Assessment;
use crate::failover::arming::ArmingPace;
use crate::member::Member;
use crate::probe::Prober;
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::LOG_REPORT_PERIOD;

/// Interval between evaluations of whether a failover would succeed. A change in the list of
/// PostgreSQL servers does not restart the interval, so frequent changes cannot prevent evaluations.
const VERDICT_PERIOD: Duration = Duration::from_secs(10);

/// The time for which an assessment waits for an early probe.
const PROBE_TIME: Duration = Duration::from_secs(1);

/// The number of assessments after a start or the return of a quorum in which a result of `maintain` is
/// looked for. The command can still be waiting for its timeout when the quorum returns.
const RESULT_ROUNDS: u8 = 6;

impl Driver {
    /// Returns the prober of this cluster's servers, once probing has started.
    pub(crate) fn prober(&self) -> Option<Prober> {
        self.prober.borrow().clone()
    }

    /// Keeps the list of PostgreSQL servers to probe up to date, and periodically evaluates whether
    /// a failover would succeed. Calls `on_round` before each wait, and with each new assessment.
    pub(crate) async fn keep_probed(
        &self,
        prober: &Prober,
        on_round: impl FnMut(Option<&Assessment>),
    ) {
        self.prober.replace(Some(prober.clone()));
        // The delivery reads a file. It runs beside the assessments, so that a hung disk does not stop them.
        let result_due = Event::new();
        let deliveries = async {
            loop {
                result_due.listen().await;
                Box::pin(self.deliver_run_result()).await;
            }
        };
        let assessments = self.keep_assessed(prober, on_round, &result_due);
        future::or(deliveries, assessments).await;
    }

    /// Signals `result_due` whenever a result of `maintain` may await its delivery.
    async fn keep_assessed(
        &self,
        prober: &Prober,
        mut on_round: impl FnMut(Option<&Assessment>),
        result_due: &Event,
    ) {
        let (mut probed, mut in_doubt, mut asked) = (None, true, Instant::now());
        let (mut result_rounds, mut pace) = (RESULT_ROUNDS, ArmingPace::default());
        let mut period = Timer::some_time_after(VERDICT_PERIOD);
        loop {
            on_round(None);
            let changed = self.wakers.servers_changed.listen();
            let targets = self.ask(Member::probe_targets);
            if probed.as_ref() != Some(&targets) {
                prober.set_targets(&self.name, targets.clone());
            }
            // While we may vote but know no PostgreSQL server, a failover stays impossible, so
            // there is nothing to re-evaluate.
            let may_change = !targets.is_empty() || self.reason().is_some();
            probed = Some(targets);
            let is_due = async {
                (&mut period).await;
                true
            };
            let has_changed = async {
                changed.await;
                false
            };
            if !future::or(is_due, has_changed).await {
                continue;
            }
            if may_change || self.lock_of_past_reboot().is_some() {
                // Request `status` from healthy peers only once per `LOG_REPORT_PERIOD`, unless the
                // quorum is in doubt, a PostgreSQL server is silent, or a leadership transfer depends
                // on the replies. The future is boxed to keep this mostly idle task small.
                let asks_all = in_doubt
                    || self.ask(Member::awaits_leadership_transfer)
                    || asked.elapsed() >= LOG_REPORT_PERIOD;
                if asks_all {
                    asked = Instant::now();
                }
                if pace.is_probe_due(Instant::now()) {
                    Box::pin(reactor::within(PROBE_TIME, prober.probe_now(&self.name))).await;
                }
                Box::pin(self.await_refresh(asks_all)).await;
                let cluster = self.assess(&prober.reports(&self.name), prober.fresh());
                in_doubt = cluster.needs_peer_reports();
                pace.settles_at = cluster.postgresql.first().and_then(|it| it.settles_at);
                on_round(Some(&cluster));
                Box::pin(self.release_lock_after_reboot(&cluster)).await;
                if !cluster.raft.quorum {
                    result_rounds = RESULT_ROUNDS;
                } else if let Some(left) = result_rounds.checked_sub(1) {
                    result_rounds = left;
                    result_due.notify(1);
                }
            }
            let early = pace.early_round(Instant::now());
            period = early.map_or_else(|| Timer::some_time_after(VERDICT_PERIOD), Timer::at);
        }
    }
}

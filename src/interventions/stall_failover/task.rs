//! Acts on a data node's write check: shares its results, and hands over the leader key of a stalled
//! primary (S29, stall failover). The decisions are made in `failover::arming`.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::zip;
use pysyncobj::utility::UtilityRequest;

use super::transfer;
use crate::failover::arming::Handover;
use crate::interventions::Interventions;
use crate::probe::Prober;
use crate::reactor::{Timer, wall_seconds};
use crate::util::limits::{SILENCE_CONFIRMATION_TIME, STALL_TIMEOUT_MIN, WRITE_SAMPLE_INTERVAL};

/// The interval between two checks for a stall. It is no divisor of `loop_wait`, so that repeated
/// attempts do not keep meeting the primary's renewal.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(300);

impl Interventions {
    /// Runs until the task is cancelled, and only while the write check is enabled.
    pub(in crate::interventions) async fn watch_writes(self: Rc<Self>, prober: Prober) {
        zip(self.share_results(&prober), self.watch_stalls(&prober)).await;
    }

    async fn share_results(&self, prober: &Prober) {
        loop {
            Timer::after(WRITE_SAMPLE_INTERVAL).await;
            let reports = prober.reports(&self.driver.name);
            let commands = self
                .driver
                .ask(|it| it.unshared_write_results(&reports, wall_seconds()));
            self.share(commands).await;
        }
    }

    async fn watch_stalls(&self, prober: &Prober) {
        loop {
            Timer::after(STALL_POLL_INTERVAL).await;
            // Boxed to keep this mostly idle task small.
            if let Some(handover) = self.due_handover(prober)
                && Box::pin(self.admits_handover(handover.path.raw(), handover.standby.raw())).await
                && let Some(handover) = Box::pin(self.confirmed(handover, prober)).await
            {
                let is_still_due = || {
                    self.due_handover(prober)
                        .is_some_and(|it| it.continues(&handover))
                };
                Box::pin(self.transfer_key(&transfer(&handover), is_still_due)).await;
            }
        }
    }

    /// Assesses the cluster again, unless no server has stalled for long enough.
    fn due_handover(&self, prober: &Prober) -> Option<Handover> {
        let reports = prober.reports(&self.driver.name);
        let mut stalls = reports
            .iter()
            .filter_map(|it| it.report.write_check.as_ref()?.stall);
        stalls.find(|stall| stall.proven + SILENCE_CONFIRMATION_TIME >= STALL_TIMEOUT_MIN)?;
        let scopes = self.driver.assess(&reports, prober.fresh()).postgresql;
        scopes.into_iter().find_map(|it| it.stall_failover.due)
    }

    /// Returns the handover as it is due after the witness's confirmation, if it needs one.
    async fn confirmed(&self, handover: Handover, prober: &Prober) -> Option<Handover> {
        let Some(witness) = &handover.witness else {
            return Some(handover);
        };
        let request = UtilityRequest::Knock(handover.primary.raw().into());
        if self
            .driver
            .finds_no_response(&witness.parse().ok()?, request, SILENCE_CONFIRMATION_TIME)
            .await
        {
            return self
                .due_handover(prober)
                .filter(|it| it.continues(&handover));
        }
        if let Some(times) = self.throttles.count("silence") {
            let (name, primary) = (&self.driver.name, &handover.primary);
            log::info!(
                "{name}: stall failover: the primary is silent, but the witness does not confirm that: {primary}{times}"
            );
        }
        None
    }
}

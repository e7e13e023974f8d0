//! Acts on a data node's write check: shares its results, and hands over the leader key of a stalled
//! primary (S29, stall failover). The decisions are made in `failover::arming`.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::zip;
use pysyncobj::utility::UtilityRequest;

use super::{HandoverCommands, cause};
use crate::failover::arming::Handover;
use crate::interventions::Interventions;
use crate::probe::Prober;
use crate::reactor::{Timer, wall_seconds};
use crate::util::bugs::{Bug, planted};
use crate::util::limits::{
    ETCD3_WRITE_TIME_MAX, SILENCE_CONFIRMATION_TIME, STALL_TIMEOUT_MIN, WRITE_SAMPLE_INTERVAL,
};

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
                Box::pin(self.hand_over(&handover, prober)).await;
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

    async fn hand_over(&self, handover: &Handover, prober: &Prober) {
        let commands = self
            .driver
            .view_store(|it| HandoverCommands::new(it.store, it.applied, handover, wall_seconds()));
        let Some(commands) = commands.flatten() else {
            return;
        };
        let commit = async |command| {
            let committed = self.driver.commit(command, ETCD3_WRITE_TIME_MAX).await;
            committed.map(|it| it.changes > 0)
        };
        let is_fenced = match commands
            .rewrite
            .filter(|_| !planted(Bug::ReleaseWithoutRewrite))
        {
            Some(rewrite) => commit(rewrite).await == Ok(true),
            None => true,
        };
        // The disk may have returned, or the local store may have been stale before our write.
        let is_still_due = || {
            self.due_handover(prober)
                .is_some_and(|it| it.continues(handover))
        };
        let outcome = if is_fenced && is_still_due() {
            commit(commands.transfer).await
        } else {
            Ok(false)
        };
        let (name, primary, standby) = (&self.driver.name, &handover.primary, &handover.standby);
        let evidence = format!(
            "{} ({:.1} s)",
            cause(handover).evidence().unwrap_or_default(),
            handover.stall.proven.as_secs_f64()
        );
        match outcome {
            Ok(true) => log::warn!(
                "{name}: stall failover: handed the leader key from {primary} to {standby}: {evidence}"
            ),
            Err(_) => log::warn!(
                "{name}: stall failover: the handover of the leader key from {primary} to {standby} was not confirmed, and may still take effect: {evidence}"
            ),
            Ok(false) => {
                if let Some(times) = self.throttles.count("handover") {
                    log::info!(
                        "{name}: stall failover: {primary} keeps the leader key for now, because the stall has ended or a key was written meanwhile{times}"
                    );
                }
                return;
            }
        }
        if commit(commands.record).await.is_err() {
            log::warn!("{name}: stall failover: cannot record the cause for the failover history");
        }
    }
}

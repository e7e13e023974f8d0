//! Commits the writes that take the leader key from the primary, and logs their outcome.

use super::KeyTransfer;
use crate::interventions::Interventions;
use crate::reactor::wall_seconds;
use crate::util::bugs::{Bug, planted};
use crate::util::limits::ETCD3_WRITE_TIME_MAX;

impl Interventions {
    /// Makes one attempt. Returns `false` if the primary has certainly kept the key.
    ///
    /// `is_still_due` is asked between the two writes: the primary may have recovered, and the local store may
    /// have been stale until it applied the first write.
    pub(in crate::interventions) async fn transfer_key(
        &self,
        transfer: &KeyTransfer,
        is_still_due: impl Fn() -> bool,
    ) -> bool {
        let commands = self
            .driver
            .view_store(|it| transfer.commands(it.store, it.applied, wall_seconds()));
        let Some(commands) = commands.flatten() else {
            return false;
        };
        let commit = async |command| {
            let committed = self.driver.commit(command, ETCD3_WRITE_TIME_MAX).await;
            committed.map(|it| it.changes > 0)
        };
        let rewrite = commands.rewrite;
        let is_fenced = match rewrite.filter(|_| !planted(Bug::ReleaseWithoutRewrite)) {
            Some(rewrite) => commit(rewrite).await == Ok(true),
            None => true,
        };
        let outcome = if is_fenced && is_still_due() {
            commit(commands.transfer).await
        } else {
            Ok(false)
        };

        let (name, primary, cause) = (&self.driver.name, &transfer.primary, transfer.cause);
        let rule = if cause.is_stall() { "stall" } else { "fast" };
        let evidence = format!(
            "{} ({:.1} s)",
            cause.evidence().unwrap_or_default(),
            transfer.detection.as_secs_f64()
        );
        match (outcome, &transfer.successor) {
            (Ok(true), Some(successor)) => log::warn!(
                "{name}: {rule} failover: handed the leader key from {primary} to {}: {evidence}",
                successor.name
            ),
            (Ok(true), None) => log::warn!(
                "{name}: {rule} failover: released the leader key of {primary}: {evidence}"
            ),
            (Err(_), _) => log::warn!(
                "{name}: {rule} failover: the write that takes the leader key from {primary} was not confirmed, and may still take effect: {evidence}"
            ),
            (Ok(false), _) => {
                if let Some(times) = self.throttles.count(rule) {
                    log::info!(
                        "{name}: {rule} failover: {primary} keeps the leader key for now, because it has recovered, or a key was written meanwhile{times}"
                    );
                }
                return false;
            }
        }
        if commit(commands.record).await.is_err() {
            log::warn!("{name}: {rule} failover: cannot record the cause for the failover history");
        }
        true
    }
}

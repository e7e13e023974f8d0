//! Configures the reaction to a kernel error (`oops`). By default the kernel kills only the
//! affected thread. The disk or the network may then hang unnoticed by the watchdog, so the host
//! must reboot. Errors during the boot are exempt: a driver may cause one at every boot, and the
//! appliance can still vote.

use std::fs;
use std::time::{Duration, Instant};

use super::watchdog::FeedPolicy;

/// The setting that turns an oops into a panic. `panic=` on the kernel's command line then reboots
/// the host.
const SWITCH: &str = "/proc/sys/kernel/panic_on_oops";

/// How long the boot is considered to last after the witness first makes progress. The last drivers
/// are loaded 20 s after the first ones.
const START_TIME: Duration = Duration::from_secs(30);

/// Enables the reboot after a kernel error, once the boot is complete.
#[derive(Debug, Default)]
pub(super) struct OopsRestart {
    /// When the witness has made progress for the first time.
    progress: Option<Instant>,
    is_on: bool,
}

impl OopsRestart {
    /// Enables the reboot when that is due. Must be called periodically.
    pub(super) fn renew(&mut self, policy: FeedPolicy, now: Instant) {
        if !self.is_due(policy, now) {
            return;
        }
        match fs::write(SWITCH, "1") {
            Ok(()) => log::info!("from now on, a kernel error reboots this appliance"),
            Err(error) => {
                log::warn!("cannot enable the automatic reboot after a kernel error: {error}")
            }
        }
    }

    /// Returns `true` once, when the boot is complete.
    fn is_due(&mut self, policy: FeedPolicy, now: Instant) -> bool {
        if let FeedPolicy::Progress(at) = policy {
            self.progress.get_or_insert(at);
        }
        let is_over = |since| now.saturating_duration_since(since) >= START_TIME;
        let is_due = !self.is_on && self.progress.is_some_and(is_over);
        self.is_on |= is_due;
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oops_reboots_only_after_the_boot_is_complete() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut restart = OopsRestart::default();
        for (seconds, policy, is_due) in [
            (100, FeedPolicy::Starting(start), false),
            (101, FeedPolicy::Progress(after(101)), false),
            (130, FeedPolicy::Progress(after(129)), false),
            // The witness has exited, possibly because of a kernel error.
            (131, FeedPolicy::Unwatched, true),
            (132, FeedPolicy::Progress(after(132)), false),
        ] {
            assert_eq!(restart.is_due(policy, after(seconds)), is_due, "{seconds}");
        }
    }
}

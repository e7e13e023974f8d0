//! Limits a connection's share of the single thread: computes pauses from the
//! CPU time charged. Pure.

use std::time::Duration;

use crate::reactor::Instant;
use crate::util::limits::CpuShare;

/// The CPU time that was charged against a [`CpuShare`]. The debt decreases as
/// time passes.
#[derive(Debug)]
pub struct Account {
    share: CpuShare,
    /// The maximum debt, which corresponds to the share's longest pause.
    most: Duration,
    debt: Duration,
    /// The time for which `debt` was computed.
    settled: Instant,
}

impl Account {
    /// An account without debt.
    pub fn new(share: CpuShare, now: Instant) -> Self {
        Self {
            share,
            most: share.burst + repaid_in(share.pause_max, share),
            debt: Duration::ZERO,
            settled: now,
        }
    }

    /// Adds `cost` to the debt. The debt is capped at the share's longest
    /// pause, so that one expensive message cannot suspend a connection
    /// indefinitely.
    pub fn charge(&mut self, now: Instant, cost: Duration) {
        self.debt = self.debt(now).saturating_add(cost).min(self.most);
        self.settled = self.settled.max(now);
    }

    /// Returns the debt at `now`.
    pub fn debt(&self, now: Instant) -> Duration {
        let passed = now.saturating_duration_since(self.settled);
        self.debt.saturating_sub(repaid_in(passed, self.share))
    }

    /// Returns `true` if no pause is needed. This check does not read the
    /// clock.
    pub fn is_within_burst(&self) -> bool {
        self.debt <= self.share.burst
    }

    /// How long to pause until the debt is within the burst again.
    pub fn pause(&self, now: Instant) -> Option<Duration> {
        let over = self.debt(now).checked_sub(self.share.burst)?;
        let pause = over.saturating_mul(1_000) / self.share.per_mille.max(1);
        (!pause.is_zero()).then_some(pause)
    }
}

fn repaid_in(time: Duration, share: CpuShare) -> Duration {
    time.saturating_mul(share.per_mille) / 1_000
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const PAUSE_MAX: Duration = Duration::from_secs(10);
    const TENTH: CpuShare = CpuShare {
        per_mille: 100,
        burst: Duration::from_millis(50),
        pause_max: PAUSE_MAX,
    };

    #[test]
    fn a_flood_gets_its_share_and_no_more() {
        // S16: the share does not depend on the cost of each message.
        for cost in [MS / 10, MS, MS * 70] {
            let start = Instant::now();
            let mut account = Account::new(TENTH, start);
            let (mut now, mut used) = (start, Duration::ZERO);
            while now < start + MS * 60_000 {
                account.charge(now, cost);
                used += cost;
                now += cost + account.pause(now + cost).unwrap_or_default();
            }
            assert!(
                (MS * 5_900..=MS * 6_200).contains(&used),
                "{used:?} of 60 s"
            );
        }
    }

    #[test]
    fn burst_causes_no_pause_and_idle_time_repays_it() {
        let start = Instant::now();
        let mut account = Account::new(TENTH, start);
        account.charge(start, MS * 50);
        assert_eq!(account.pause(start), None);
        account.charge(start, MS);
        assert_eq!(account.pause(start), Some(MS * 10));
        assert_eq!(account.pause(start + MS * 10), None);
        // No more than the burst is saved up.
        let later = start + MS * 3_600_000;
        account.charge(later, MS * 60);
        assert_eq!(account.pause(later), Some(MS * 100));
    }

    #[test]
    fn no_pause_is_longer_than_the_cap() {
        let start = Instant::now();
        let mut account = Account::new(TENTH, start);
        account.charge(start, MS * 3_600_000);
        account.charge(start, Duration::MAX);
        assert_eq!(account.pause(start), Some(PAUSE_MAX));
        assert_eq!(account.pause(start + PAUSE_MAX), None);
    }

    #[test]
    fn an_earlier_instant_changes_nothing() {
        let start = Instant::now();
        let mut account = Account::new(TENTH, start + MS * 100);
        account.charge(start + MS * 100, MS * 60);
        account.charge(start, MS);
        assert_eq!(account.pause(start + MS * 100), Some(MS * 110));
    }
}

//! The challenge that makes a request valid once, and for a limited time. Pure.

use std::time::{Duration, Instant};

/// The interval at which the challenge is replaced. Its predecessor stays valid for another
/// interval, so that an upload in progress succeeds.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(600);

pub(super) struct Challenge {
    current: u128,
    previous: Option<u128>,
    issued: Instant,
}

impl Challenge {
    pub fn new(random: u128, now: Instant) -> Self {
        Self {
            current: random,
            previous: None,
            issued: now,
        }
    }

    pub const fn current(&self) -> u128 {
        self.current
    }

    pub fn accepts(&self, challenge: u128) -> bool {
        challenge == self.current || Some(challenge) == self.previous
    }

    /// Replaces the challenge if that is due, and returns `true` if it was.
    pub fn renew(&mut self, random: impl FnOnce() -> u128, now: Instant) -> bool {
        let is_due = now.saturating_duration_since(self.issued) >= RENEWAL_INTERVAL;
        if is_due {
            *self = Self {
                previous: Some(self.current),
                ..Self::new(random(), now)
            };
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn withheld_request_expires_after_two_intervals() {
        let start = Instant::now();
        let mut challenge = Challenge::new(1, start);
        assert!(!challenge.renew(|| 2, start + RENEWAL_INTERVAL / 2));
        assert!(challenge.renew(|| 2, start + RENEWAL_INTERVAL));
        assert!(challenge.accepts(1) && challenge.accepts(2));
        assert!(challenge.renew(|| 3, start + RENEWAL_INTERVAL * 2));
        assert!(!challenge.accepts(1) && challenge.accepts(2));
    }
}

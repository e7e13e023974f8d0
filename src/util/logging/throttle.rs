//! Throttles log messages that a peer can cause at will. They are counted, and logged the first,
//! second, fourth, eighth ... time (S16). Pure.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::reactor::Instant;
use crate::util::limits::{THROTTLE_MEMBER_LINES, THROTTLE_QUIET};

/// The count of one kind of line.
#[derive(Debug, Default)]
pub struct LogThrottle {
    count: u64,
    /// The count at the last line that was logged.
    logged: u64,
    last: Option<Instant>,
}

impl LogThrottle {
    /// Counts a message. Returns the suffix for its log line, or `None` if it is suppressed. The
    /// first `free` messages are logged, then those at powers of two. The count is reset after
    /// `quiet` without a message.
    pub fn count(&mut self, now: Instant, quiet: Duration, free: u64) -> Option<Times> {
        let since = self.last.replace(now);
        if since.is_none_or(|last| now.saturating_duration_since(last) >= quiet) {
            (self.count, self.logged) = (0, 0);
        }
        self.count = self.count.saturating_add(1);
        let said = self.count <= free || self.count.is_power_of_two();
        said.then(|| {
            let before = std::mem::replace(&mut self.logged, self.count);
            Times(self.count.saturating_sub(before))
        })
    }
}

/// The number of events that one log line represents. It is displayed at the end of the line, and
/// only if lines were suppressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Times(u64);

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 | 1 => Ok(()),
            count => write!(f, " (repeated {count} times)"),
        }
    }
}

/// A throttle for each kind of message. Kinds are named in the code, so their number is bounded.
#[derive(Debug, Default)]
pub struct LogThrottles(RefCell<BTreeMap<&'static str, LogThrottle>>);

impl LogThrottles {
    /// Counts one more line that anybody can cause, as [`LogThrottle::count`] does.
    pub fn count(&self, kind: &'static str) -> Option<Times> {
        self.count_with(kind, 1)
    }

    /// Counts a message that members cause. That is occasionally normal, so the first
    /// [`THROTTLE_MEMBER_LINES`] are logged.
    pub fn count_of_member(&self, kind: &'static str) -> Option<Times> {
        self.count_with(kind, THROTTLE_MEMBER_LINES)
    }

    fn count_with(&self, kind: &'static str, free: u64) -> Option<Times> {
        let mut throttles = self.0.borrow_mut();
        let throttle = throttles.entry(kind).or_default();
        throttle.count(Instant::now(), THROTTLE_QUIET, free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: Duration = Duration::from_secs(60);

    #[test]
    fn flood_is_logged_at_powers_of_two() {
        // S16
        let (start, mut throttle) = (Instant::now(), LogThrottle::default());
        let said: Vec<String> = (0..1_000_000)
            .filter_map(|_| throttle.count(start, QUIET, 1))
            .map(|times| times.to_string())
            .collect();
        assert_eq!(said.len(), 20);
        assert_eq!(said[..3], ["", "", " (repeated 2 times)"]);
        assert_eq!(said[19], " (repeated 262144 times)");
    }

    #[test]
    fn count_is_reset_after_the_quiet_time() {
        let (mut now, mut throttle) = (Instant::now(), LogThrottle::default());
        for _ in 0..2 {
            assert_eq!(throttle.count(now, QUIET, 1), Some(Times(1)));
            assert_eq!(throttle.count(now, QUIET, 1), Some(Times(1)));
            assert_eq!(throttle.count(now, QUIET, 1), None);
            // A suppressed message restarts the quiet time too.
            now += QUIET / 2;
            assert_eq!(throttle.count(now, QUIET, 1), Some(Times(2)));
            now += QUIET;
        }
    }

    #[test]
    fn first_free_messages_are_not_throttled() {
        let (now, mut throttle) = (Instant::now(), LogThrottle::default());
        let said: Vec<Times> = (0..1_000)
            .filter_map(|_| throttle.count(now, QUIET, 20))
            .collect();
        // 1 to 20, then 32, 64, 128, 256 and 512.
        assert_eq!(said[20..], [12, 32, 64, 128, 256].map(Times));
        assert!(said[..20].iter().all(|times| times.to_string().is_empty()));
    }

    #[test]
    fn kinds_do_not_hide_each_other() {
        let throttles = LogThrottles::default();
        for _ in 0..7 {
            throttles.count("one");
        }
        assert_eq!(throttles.count("other"), Some(Times(1)));
        assert_eq!(throttles.count("one"), Some(Times(4)));
    }
}

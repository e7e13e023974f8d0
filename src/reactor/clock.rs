//! The monotonic clock and the wall clock, of the host or of a simulation.

use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::time::{Duration, SystemTime};

/// An instant of the monotonic clock. Like [`std::time::Instant`], except that [`Instant::now`] can
/// be simulated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(std::time::Instant);

impl Instant {
    /// The current instant.
    #[inline]
    #[must_use]
    #[allow(
        clippy::disallowed_methods,
        reason = "this is what is to be called instead"
    )]
    pub fn now() -> Self {
        #[cfg(feature = "test-hooks")]
        if let Some(now) = super::simulated::clock::time() {
            return Self(now);
        }
        Self(std::time::Instant::now())
    }

    /// Returns the time since this instant, or zero if it is in the future.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Self::now().saturating_duration_since(*self)
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub fn duration_since(&self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub fn saturating_duration_since(&self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }

    /// Adds `time`. Returns `None` on overflow.
    #[must_use]
    pub fn checked_add(&self, time: Duration) -> Option<Self> {
        self.0.checked_add(time).map(Self)
    }

    /// Subtracts `time`. Returns `None` on overflow.
    #[must_use]
    pub fn checked_sub(&self, time: Duration) -> Option<Self> {
        self.0.checked_sub(time).map(Self)
    }

    #[cfg(feature = "test-hooks")]
    pub(super) const fn machine(self) -> std::time::Instant {
        self.0
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, time: Duration) -> Self {
        Self(self.0 + time)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, time: Duration) {
        self.0 += time;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, time: Duration) -> Self {
        Self(self.0 - time)
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, time: Duration) {
        self.0 -= time;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.saturating_duration_since(earlier)
    }
}

/// Returns the wall-clock time. Use it only for display and for Patroni's own timestamps: no
/// decision of a member may depend on it (S8).
#[must_use]
#[allow(
    clippy::disallowed_methods,
    reason = "this is what is to be called instead"
)]
pub fn wall_clock() -> SystemTime {
    #[cfg(feature = "test-hooks")]
    if let Some(time) = super::simulated::clock::wall_clock() {
        return time;
    }
    SystemTime::now()
}

/// Returns the wall-clock time in seconds since the Unix epoch, as the keys of the store record it.
pub fn wall_seconds() -> f64 {
    let since = wall_clock().duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap_or_default().as_secs_f64()
}

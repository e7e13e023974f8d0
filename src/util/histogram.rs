//! Durations counted in fixed buckets, for metrics. `disk` counts its
//! syncs, `member` the answers of its peers.

use std::time::Duration;

/// The upper bounds of the buckets, in microseconds: from a fast disk or a link within
/// a rack to a failing SD card or a long link that loses packets.
const BOUNDS_US: [u64; 11] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000, 2_500_000,
];

/// Durations by the buckets of [`BOUNDS_US`], with one more for longer ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DurationHistogram {
    counts: [u64; BOUNDS_US.len()],
    beyond: u64,
    sum_us: u64,
}

impl DurationHistogram {
    /// Counts one duration.
    pub fn add(&mut self, time: Duration) {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let buckets = BOUNDS_US.iter().zip(&mut self.counts);
        let mut fitting = buckets.filter(|(bound, _)| us <= **bound);
        let count = fitting.next().map_or(&mut self.beyond, |(_, count)| count);
        *count = count.saturating_add(1);
        self.sum_us = self.sum_us.saturating_add(us);
    }

    /// The sum of both.
    #[must_use]
    pub fn plus(mut self, other: &Self) -> Self {
        for (count, more) in self.counts.iter_mut().zip(&other.counts) {
            *count = count.saturating_add(*more);
        }
        self.beyond = self.beyond.saturating_add(other.beyond);
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
        self
    }

    /// Each bound in microseconds, with the number of durations up to it.
    pub fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        let mut sum = 0_u64;
        BOUNDS_US
            .iter()
            .zip(&self.counts)
            .map(move |(bound, count)| {
                sum = sum.saturating_add(*count);
                (*bound, sum)
            })
    }

    /// The number of durations.
    pub fn count(&self) -> u64 {
        let counts = self.counts.iter().chain([&self.beyond]);
        counts.fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// The sum of all durations, in microseconds.
    pub fn sum_us(&self) -> u64 {
        self.sum_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative() {
        let mut times = DurationHistogram::default();
        for us in [0, 500, 501, 3_000_000] {
            times.add(Duration::from_micros(us));
        }
        let buckets: Vec<_> = times.cumulative().collect();
        assert_eq!(buckets[..3], [(500, 2), (1_000, 3), (2_500, 3)]);
        assert_eq!(buckets.last(), Some(&(2_500_000, 3)));
        assert_eq!((times.count(), times.sum_us()), (4, 3_001_001));
        let twice = times.plus(&times);
        assert_eq!((twice.count(), twice.sum_us()), (8, 6_002_002));
    }
}

//! The median of the latest durations, which a single slow one does not change.

use std::time::Duration;

/// The last `N` durations, in milliseconds and newest first.
#[derive(Debug, Default)]
pub struct RecentMedian<const N: usize>(Vec<u16>);

impl<const N: usize> RecentMedian<N> {
    /// Adds a duration, and forgets the oldest.
    pub fn add(&mut self, time: Duration) {
        self.0.truncate(N.saturating_sub(1));
        self.0
            .insert(0, time.as_millis().try_into().unwrap_or(u16::MAX));
    }

    /// Returns the median, or the lower of the two middle values.
    pub fn ms(&self) -> Option<u16> {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len().checked_sub(1)? / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_ignores_an_outlier_and_follows_a_lasting_change() {
        let mut median = RecentMedian::<3>::default();
        assert_eq!(median.ms(), None);
        let medians = [1, 99_000, 1, 1, 300, 300].map(|ms| {
            median.add(Duration::from_millis(ms));
            median.ms().unwrap()
        });
        assert_eq!(medians, [1, 1, 1, 1, 1, 300]);
    }
}

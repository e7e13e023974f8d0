//! Counters of a disk since it was opened.

use std::time::{Duration, UNIX_EPOCH};

use crate::reactor;
use crate::util::histogram::DurationHistogram;

/// Counters since the opening, for `status` and metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Bytes written, including the zeros of reserved space.
    pub bytes_written: u64,
    /// Completed syncs. A sync of the whole file system counts once per cluster.
    pub syncs: u64,
    /// Duration of the last sync.
    pub sync_last: Duration,
    /// Duration of the slowest sync.
    pub sync_max: Duration,
    /// Durations of all syncs.
    pub sync_times: DurationHistogram,
    /// Group commits: log writes made durable by one sync.
    pub commits: u64,
    /// Used bytes of the live segment.
    pub segment_bytes: u64,
    /// Bytes written on the day `day`; see [`Stats::today_bytes`].
    day_bytes: u64,
    /// Day of the last write, in days since 1970, UTC. For display only.
    day: u64,
}

impl Stats {
    /// Bytes written since midnight UTC.
    pub fn today_bytes(&self) -> u64 {
        if self.day == today() {
            self.day_bytes
        } else {
            0
        }
    }

    /// With the counters of the same folder from before it was last opened.
    #[must_use]
    pub fn continuing(mut self, before: &Self) -> Self {
        self.bytes_written = self.bytes_written.saturating_add(before.bytes_written);
        self.syncs = self.syncs.saturating_add(before.syncs);
        self.sync_max = self.sync_max.max(before.sync_max);
        self.sync_times = self.sync_times.plus(&before.sync_times);
        self.commits = self.commits.saturating_add(before.commits);
        if self.day == before.day {
            self.day_bytes = self.day_bytes.saturating_add(before.day_bytes);
        }
        self
    }

    pub(super) fn count_sync(&mut self, elapsed: Duration) {
        self.syncs += 1;
        self.sync_last = elapsed;
        self.sync_max = self.sync_max.max(elapsed);
        self.sync_times.add(elapsed);
    }

    pub(super) fn count_written(&mut self, day: u64, written: u64) {
        self.bytes_written = self.bytes_written.saturating_add(written);
        if written > 0 && self.day != day {
            (self.day, self.day_bytes) = (day, 0);
        }
        self.day_bytes = self.day_bytes.saturating_add(written);
    }
}

/// Days since 1970, UTC.
pub(super) fn today() -> u64 {
    let now = reactor::wall_clock().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs() / 86_400)
}

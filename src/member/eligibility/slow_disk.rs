//! Monitors the disk. A failure triggers S14 (engine rebuild). Under S23 (slow disks), a slow write
//! is reported to the operator, and a hanging write is reported as the loss of our vote.

use std::time::Duration;

use crate::failover::{Concern, DiskFault};
use crate::member::{Member, RebuildReason};
use crate::reactor::Instant;
use crate::util::limits::{DISK_HANG_TIME, DISK_LATE_TIME, DISK_SLOW_TIME};

/// Time for which one slow write stays in the status. Patroni writes every ten seconds.
const SHOWN_FOR: Duration = Duration::from_secs(60);

/// Classification of the disk's write latency.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DiskSpeed {
    /// No recent write was slow.
    #[default]
    Usual,
    /// The current write or a recent one has taken at least [`DISK_SLOW_TIME`].
    Slow,
    /// The current write has been pending for at least [`DISK_HANG_TIME`].
    Hangs,
}

/// Tracks recent slow disk writes.
#[derive(Debug, Default)]
pub struct SlowDisk {
    speed: DiskSpeed,
    /// Duration of the latest slow write, and the time at which it was observed.
    last: Option<(Duration, Instant)>,
    /// Last time at which a write of at least [`DISK_LATE_TIME`] was observed.
    late: Option<Instant>,
    /// When the latest slow write was observed. Unlike `last`, this is never forgotten.
    slow_at: Option<Instant>,
}

impl SlowDisk {
    /// Reclassifies the disk, and returns its speed if that changed. `waiting` is the age of the
    /// pending write, and `longest` is the highest write latency since the previous call.
    fn check(&mut self, waiting: Duration, longest: Duration, now: Instant) -> Option<DiskSpeed> {
        if longest >= DISK_SLOW_TIME {
            (self.last, self.slow_at) = (Some((longest, now)), Some(now));
        }
        if longest >= DISK_LATE_TIME {
            self.late = Some(now);
        }
        let is_past = |at: Instant| now.saturating_duration_since(at) >= SHOWN_FOR;
        self.last.take_if(|(_, at)| is_past(*at));
        self.late.take_if(|at| is_past(*at));
        let speed = match self.last {
            _ if waiting >= DISK_HANG_TIME => DiskSpeed::Hangs,
            Some(_) => DiskSpeed::Slow,
            None => DiskSpeed::Usual,
        };
        (std::mem::replace(&mut self.speed, speed) != speed).then_some(speed)
    }

    /// Returns the disk speed as of the latest check.
    pub fn speed(&self) -> DiskSpeed {
        self.speed
    }

    /// Returns `true` if the current write or a recent one has taken at least [`DISK_LATE_TIME`].
    pub fn may_delay_takeover(&self) -> bool {
        self.late.is_some()
    }

    /// Returns the time since a write was last slow. `waiting` is the age of the pending write.
    pub fn slow_age(&self, waiting: Duration, now: Instant) -> Option<Duration> {
        let at = (waiting >= DISK_SLOW_TIME)
            .then_some(now)
            .or(self.slow_at)?;
        Some(now.saturating_duration_since(at))
    }

    /// Returns the duration of the latest slow write, if it is recent enough to report.
    pub fn slow_write(&self) -> Option<Duration> {
        self.last.map(|(took, _)| took)
    }
}

impl Member {
    /// Returns the most severe fault of this member's disk.
    pub(in crate::member) fn disk_fault(&self) -> Option<DiskFault> {
        let persistence = self.local.borrow().disk.persistence();
        match self.disk.speed() {
            _ if self.supervisor.disk_error.is_some() => Some(DiskFault::Unusable),
            DiskSpeed::Hangs => Some(DiskFault::Hangs),
            _ if self.disk.may_delay_takeover() => Some(DiskFault::Late),
            DiskSpeed::Slow => Some(DiskFault::Slow),
            DiskSpeed::Usual => persistence.is_in_ram().then_some(DiskFault::Volatile),
        }
    }

    /// Checks the disk for failures and slow writes, and logs changes in its speed.
    pub(in crate::member) fn watch_disk(&mut self) {
        let (failure, waiting, longest) = {
            let disk = &self.local.borrow().disk;
            (disk.failure(), disk.waiting(), disk.take_longest_write())
        };
        // Poll for disk failures. A witness that stopped participating over a log conflict makes no
        // further writes, so it would otherwise not notice that persisting that state failed.
        if let Some(error) = failure.filter(|_| self.has_engine()) {
            self.report(RebuildReason::Stopped(error.to_string()));
        }
        let changed = self.disk.check(waiting, longest, self.now);
        let times = || self.throttles.count_of_member("slow disk");
        let Some((speed, times)) = changed.and_then(|speed| Some((speed, times()?))) else {
            return;
        };
        let (name, directory) = (&self.name, self.config.data_dir.display());
        match speed {
            DiskSpeed::Usual => {
                log::info!("{name}: disk latency is normal again: {directory}{times}")
            }
            DiskSpeed::Slow => {
                let about = self.slow_write().unwrap_or_default();
                let slow = Concern::SlowDisk;
                let remedy = self.with_remedy_context(None, |it| slow.remedy(&about, it));
                log::warn!("{name}: the disk is slow: {about}. {remedy}{times}");
            }
            DiskSpeed::Hangs => self.report_no_vote(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Columns: time of the check, age of the pending write, highest latency since the previous
    /// check (all in seconds), and the expected change of speed.
    #[test]
    fn each_change_of_disk_speed_is_reported_once() {
        use DiskSpeed::{Hangs, Slow, Usual};
        let (start, mut disk) = (Instant::now(), SlowDisk::default());
        for (second, waiting_s, longest_s, changed) in [
            (0, 1, 1, None),
            (1, 0, 2, Some(Slow)),
            (10, 9, 9, None),
            (11, 10, 10, Some(Hangs)),
            (100, 99, 99, None),
            (101, 0, 100, Some(Slow)),
            (160, 0, 1, None),
            (161, 0, 0, Some(Usual)),
        ] {
            let [passed, waiting, longest] =
                [second, waiting_s, longest_s].map(Duration::from_secs);
            assert_eq!(
                disk.check(waiting, longest, start + passed),
                changed,
                "{second} s"
            );
            assert_eq!(disk.may_delay_takeover(), (10..=160).contains(&second));
        }
    }
}

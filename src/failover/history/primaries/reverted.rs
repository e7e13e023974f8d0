//! Detects that the holder of the leader key has lost WAL that it had reported, as after its virtual
//! machine was reverted to a snapshot. Patroni does not notice that, and keeps the server the primary.

use std::time::SystemTime;

use super::LeaderKey;
use crate::failover::RevertedWal;
use crate::reactor::Instant;

/// The size of a WAL page. Only a position at the end of a page can be inside a record, which a crash
/// discards without losing a commit.
const PAGE_BYTES: u64 = 8192;

/// The last write of the key `initialize`, and the time of the last `recover`. A restore, a major upgrade and
/// a recovery each change one of them, and may lower the position on purpose.
pub(super) type Origin = (Option<i64>, Option<SystemTime>);

/// The positions that one holder has reported since it took the leader key from another server.
#[derive(Debug, Clone, Default)]
pub(super) struct WalWatch {
    /// The database to which the positions belong.
    origin: Origin,
    /// The timeline of its first report as a primary.
    pub(super) first_timeline: Option<u64>,
    /// The timeline and the position of its last report as a primary.
    mark: Option<(u64, u64)>,
    /// The loss, and when it was found.
    pub(super) reverted: Option<(RevertedWal, Instant)>,
    /// Whether a single report on the same timeline is the only evidence of that loss.
    is_provisional: bool,
}

impl WalWatch {
    /// Forgets all positions if `origin` has changed.
    pub(super) fn set_origin(&mut self, origin: Origin) {
        if self.origin != origin {
            *self = Self {
                origin,
                ..Self::default()
            };
        }
    }

    /// Records a report. `switchpoint` returns the position at which a timeline ended.
    pub(super) fn observe(
        &mut self,
        key: &LeaderKey<'_>,
        switchpoint: impl Fn(u64) -> Option<u64>,
        now: Instant,
    ) {
        let Some((timeline, lsn)) = key.timeline.zip(key.lsn).filter(|_| key.is_promoted) else {
            return;
        };
        self.first_timeline.get_or_insert(timeline);
        // The timeline in between may be that of another primary, which this member has not observed.
        let mark = self
            .mark
            .filter(|(old, _)| timeline.saturating_sub(*old) <= 1);
        let (old_timeline, from) = mark.unwrap_or((timeline, 0));
        let is_same_timeline = timeline <= old_timeline;
        // Patroni restarts a crashed primary as a standby and promotes it, and records that a cycle later.
        let ended = switchpoint(old_timeline).filter(|_| !is_same_timeline);
        let to = ended.unwrap_or(lsn).min(lsn);
        if let Some((first, _)) = self.reverted.filter(|_| self.is_provisional) {
            if lsn == first.to {
                return;
            }
            // A write that has timed out can overtake a later one, and the next report corrects it.
            self.reverted.take_if(|_| to >= from);
            self.is_provisional = false;
        } else if to < from {
            self.reverted = Some((RevertedWal { from, to }, now));
            self.is_provisional = is_same_timeline;
        }
        let is_settled = !self.is_provisional && (is_same_timeline || ended.is_some() || to < from);
        if is_settled {
            let is_exact = key.reports_flush && !lsn.is_multiple_of(PAGE_BYTES);
            let position = if is_exact { lsn } else { from.min(to) };
            self.mark = Some((timeline, position));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the loss after these reports of a timeline and a position. `end` is that of timeline 1.
    fn reverted(reports: &[(u64, u64)], end: Option<u64>) -> Option<(u64, u64)> {
        let mut watch = WalWatch::default();
        for (number, (timeline, lsn)) in reports.iter().enumerate() {
            let key = LeaderKey {
                holder: "a",
                updated: 0.0,
                created: None,
                timeline: Some(*timeline),
                lsn: Some(*lsn),
                is_promoted: true,
                reports_flush: true,
            };
            let is_recorded = number == reports.len() - 1;
            watch.observe(&key, |_| end.filter(|_| is_recorded), Instant::now());
        }
        watch.reverted.map(|(it, _)| (it.from, it.to))
    }

    #[test]
    fn lower_position_or_earlier_end_of_the_timeline_is_a_loss() {
        for (reports, end, expected) in [
            (&[(1, 900), (1, 500), (1, 500)][..], None, (900, 500)),
            (&[(1, 900), (1, 500), (1, 600), (1, 950)], None, (900, 500)),
            (&[(1, 900), (2, 500), (2, 950)], Some(400), (900, 500)),
            (&[(1, 900), (2, 950), (2, 990)], Some(400), (900, 400)),
        ] {
            assert_eq!(reverted(reports, end), Some(expected), "{reports:?}");
        }
    }

    #[test]
    fn crash_recovery_and_a_late_write_are_no_loss() {
        for (reports, end) in [
            (&[(1, 900), (2, 950), (2, 990)][..], Some(900)),
            (&[(1, 900), (1, 8192), (2, 1100), (2, 1200)], Some(1000)),
            (&[(1, 900), (1, 500), (1, 900)], None),
            (&[(1, 900), (3, 950)], Some(800)),
        ] {
            assert_eq!(reverted(reports, end), None, "{reports:?}");
        }
    }
}

//! Decides whether a backlog shrinks. Pure. A switchover stops writes until the standby has replayed all
//! WAL and each logical consumer has received it, and the old primary returns only when it has archived it.

use std::collections::VecDeque;
use std::time::Duration;

use crate::reactor::Instant;

/// How long a backlog must not have shrunk to count as lasting. A slow archive needs as long for one segment.
const TREND_TIME: Duration = Duration::from_secs(60);

/// WAL that the primary on this host would have to deliver during its shutdown.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Backlog {
    Archive,
    /// The consumer of the logical slot with this name.
    Consumer(String),
}

/// One measurement of a backlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) at: Instant,
    pub(super) bytes: u64,
    /// The position of replay, for a standby.
    pub(super) position: Option<u64>,
}

/// The recent measurements of a backlog, since it was last empty.
#[derive(Debug)]
pub(super) struct Trend {
    began: Instant,
    latest: Sample,
    samples: VecDeque<Sample>,
    window: Duration,
}

impl Trend {
    /// Adds a sample to the `earlier` trend. No decision takes longer than `patience`.
    pub(super) fn continued(earlier: Option<Self>, latest: Sample, patience: Duration) -> Self {
        let (began, mut samples) =
            earlier.map_or((latest.at, VecDeque::new()), |it| (it.began, it.samples));
        let window = TREND_TIME.min(patience);
        samples.push_back(latest);
        samples.retain(|it| it.at + window >= latest.at);
        Self {
            began,
            latest,
            samples,
            window,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.latest.bytes
    }

    /// Returns `true` unless waiting is known not to help. It compares peaks, because a consumer that keeps
    /// up has a lag too, which drops with each of its reports.
    pub(super) fn may_shrink(&self) -> bool {
        let recent_peak = self.recent().map(|it| it.bytes).max();
        let earlier = self.samples.iter().map(|it| it.bytes);
        self.latest.at < self.began + self.window || recent_peak < earlier.max()
    }

    /// Returns `true` if replay has recently stood still.
    pub(super) fn stands_still(&self) -> bool {
        let position = self.latest.position;
        position.is_some() && self.recent().all(|it| it.position == position)
    }

    fn recent(&self) -> impl Iterator<Item = &Sample> {
        let all = self.samples.iter();
        all.filter(|it| it.at + self.window / 4 >= self.latest.at)
    }
}

//! Decides whether a completed WAL segment waits for the archiver. Pure.
//!
//! Listing the waiting segments needs a privilege, and `pg_stat_archiver` does not count a command that
//! hangs, is killed or is missing. This file therefore compares the archiver's progress with the WAL's.

use std::rc::Rc;

use crate::reactor::Instant;

/// The state of a primary's archiver. Segments are numbered from the beginning of the WAL.
#[derive(Debug, Clone, Default)]
pub(super) struct ArchiverSample {
    /// A text that changes with each archived file, and with a reset of the statistics.
    pub(super) progress: Rc<str>,
    /// The first segment that is not completed.
    pub(super) current: u64,
    /// The segment in which the last checkpoint began.
    pub(super) redo: u64,
    /// The last archived file, if that is a segment of the current timeline.
    pub(super) last_archived: Option<u64>,
    /// Whether the last counted attempt has failed.
    pub(super) has_failed: bool,
    /// Whether no file has been archived since the last checkpoint began.
    pub(super) is_idle_since_checkpoint: bool,
}

/// The history of a primary since it was first seen to archive.
#[derive(Debug)]
pub(super) struct ArchiverWatch {
    last: ArchiverSample,
    /// The first segment that is known to be archived in order. A segment from before `archive_mode`
    /// was turned on is archived only when a checkpoint removes it, and so after later ones.
    ordered_from: u64,
    pub(super) unarchived_since: Option<Instant>,
}

impl ArchiverWatch {
    /// Returns the history with one more sample.
    pub(super) fn after(before: Option<Self>, sample: ArchiverSample, now: Instant) -> Self {
        let ordered_from = before.as_ref().map_or(sample.redo, |it| it.ordered_from);
        let without_progress = before.filter(|it| it.last.progress == sample.progress);
        let last_in_order = sample.last_archived.filter(|it| *it >= ordered_from);
        let unarchived = [
            without_progress.as_ref().map(|it| it.last.current),
            last_in_order.map(|it| it.saturating_add(1)),
            sample.is_idle_since_checkpoint.then_some(sample.redo),
        ];
        let waits = sample.has_failed || unarchived.iter().flatten().any(|it| *it < sample.current);
        let since = without_progress.and_then(|it| it.unarchived_since);
        Self {
            last: sample,
            ordered_from,
            unarchived_since: since.or(waits.then_some(now)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn sample(progress: &str, last_archived: Option<u64>, current: u64) -> ArchiverSample {
        ArchiverSample {
            progress: progress.into(),
            current,
            redo: 9,
            last_archived,
            ..ArchiverSample::default()
        }
    }

    #[test]
    fn wait_lasts_from_its_first_evidence_until_a_file_is_archived() {
        let (idle, unknown) = (|| sample("a", Some(9), 10), || sample("a", None, 10));
        let failed = ArchiverSample {
            has_failed: true,
            ..unknown()
        };
        let never = ArchiverSample {
            is_idle_since_checkpoint: true,
            ..unknown()
        };
        for (case, samples, expected) in [
            ("idle", [idle(), idle()], None),
            ("idle after a promotion", [unknown(), unknown()], None),
            ("working", [idle(), sample("b", Some(14), 15)], None),
            ("old segment", [idle(), sample("b", Some(2), 10)], None),
            ("reset", [idle(), sample("b", None, 12)], None),
            ("repaired", [failed.clone(), sample("b", Some(9), 10)], None),
            ("failing", [failed.clone(), failed], Some(0)),
            ("never worked", [never, unknown()], Some(0)),
            ("hanging", [unknown(), sample("a", None, 11)], Some(1)),
            (
                "slow",
                [sample("a", Some(9), 20), sample("b", Some(10), 20)],
                Some(1),
            ),
        ] {
            let (start, mut watch) = (Instant::now(), None);
            let at = |minute: u64| start + Duration::from_secs(60 * minute);
            for (minute, sample) in (0..).zip(samples) {
                watch = Some(ArchiverWatch::after(watch, sample, at(minute)));
            }
            assert_eq!(watch.unwrap().unarchived_since, expected.map(at), "{case}");
        }
    }
}

//! The history of a failover in which the mark had a part.

use super::*;
use crate::failover::{MarkAbsence, MarkRefusal, StoredMark};
use crate::probe::mark::Mark;

fn mark(author: &str, lsn: u64) -> StoredMark {
    let (xid, timeline) = (7, 1);
    StoredMark::new(author, Mark { xid, lsn, timeline })
}

/// Returns a witness that has seen `pg1` lead synchronously, with this mark.
fn watching(mark: StoredMark) -> Watch {
    let mut watch = Watch::new();
    (watch.records.is_synchronous, watch.records.mark.mark) = (true, Some(mark));
    watch.see(0, "pg1", Some(1), None);
    watch.see(CURRENT, "pg1", Some(1), None);
    watch
}

#[test]
fn promotion_without_the_mark_is_not_recorded_as_lossless() {
    let abandoned = StoredMark {
        is_abandoned: true,
        ..mark("pg1", 1_000)
    };
    for (last, expected) in [
        (mark("pg1", 1_000), LossKind::Synchronous),
        (mark("pg1", 1_001), LossKind::Estimated),
        (abandoned, LossKind::Estimated),
    ] {
        let mut watch = watching(last);
        watch.is_replica = true;
        watch.see(CURRENT + 1, "pg2", Some(1), Some(Freed::Expired));
        (watch.is_replica, watch.records.mark.mark) = (false, Some(mark("pg2", 2_000)));
        watch.see(CURRENT + 2, "pg2", Some(2), None);
        assert_eq!(
            watch.primaries.failovers().last().unwrap().loss.kind,
            expected
        );
    }
}

#[test]
fn deposed_primary_is_lossless_only_if_it_has_not_run() {
    for (reason, expected) in [
        (MarkAbsence::NotRunning, LossKind::Synchronous),
        (MarkAbsence::Lacks, LossKind::Estimated),
    ] {
        let mut watch = watching(mark("pg1", 1_000));
        watch.records.report = Some((ReportedRole::Primary, false));
        watch.records.mark.refusals = vec![MarkRefusal {
            server: "pg1".into(),
            reason,
            next_xid: None,
            timeline: None,
        }];
        watch.see(CURRENT + 1, "pg2", Some(2), Some(Freed::Released));
        let failover = watch.primaries.failovers().last().unwrap();
        assert_eq!(
            (failover.trigger, failover.loss.kind),
            (Some(Trigger::MarkNotShown), expected)
        );
    }
}

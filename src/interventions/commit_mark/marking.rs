//! Commits marks on each primary whose Patroni writes `status` through this member: S33 (no primary without
//! the mark). The decisions are made in the parent module.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::{Tenure, next_record};
use crate::driver::Driver;
use crate::failover::{MarkRecord, StoredMark};
use crate::interventions::Interventions;
use crate::member::replication::client::StoreView;
use crate::probe::mark::Marker;
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::{MARK_INTERVAL, WRITE_LOGIN_BACKOFF_MAX, WRITE_RESULTS_MAX};

/// The marking of each cluster, by the path of its keys.
#[derive(Default)]
pub(in crate::interventions) struct Markings(RefCell<BTreeMap<String, Marking>>);

struct Marking {
    tenure: Tenure,
    results: Rc<RefCell<Results>>,
    task: smol::Task<()>,
}

#[derive(Default)]
struct Results {
    record: MarkRecord,
    /// The time of the first mark since Patroni's last write of `status`.
    uncollected: Option<Instant>,
}

impl Interventions {
    /// Returns the record to store with a write of the `status` key under `path`, and starts marking if that
    /// is due. Patroni writes that key whenever the WAL has grown, which each mark causes too.
    pub(crate) fn collect_mark(&self, view: &StoreView<'_>, path: &str) -> MarkRecord {
        let (tenure, mut all) = (
            Tenure::of(view.store, view.seal, path),
            self.markings.0.borrow_mut(),
        );
        all.retain(|of, it| {
            !it.task.is_finished() && (of != path || Some(&it.tenure) == tenure.as_ref())
        });
        if let Some(tenure) = tenure.filter(|_| all.len() < WRITE_RESULTS_MAX) {
            all.entry(path.into()).or_insert_with(|| {
                let results = Rc::<RefCell<Results>>::default();
                let marking = keep_marking(
                    self.driver.clone(),
                    path.into(),
                    tenure.clone(),
                    results.clone(),
                );
                Marking {
                    tenure,
                    results,
                    task: reactor::spawn(marking),
                }
            });
        }
        let own = all.get(path).map(|it| {
            let mut results = it.results.borrow_mut();
            results.uncollected = None;
            results.record.clone()
        });
        next_record(view.store, path, own.unwrap_or_default())
    }
}

/// Runs until the tenure ends, or the marks are not collected. Patroni then uses another member, and each of
/// two markers would keep answering the other's commit.
async fn keep_marking(
    driver: Rc<Driver>,
    path: String,
    tenure: Tenure,
    results: Rc<RefCell<Results>>,
) {
    let (mut marker, mut interval) = (Marker::new(tenure.host.clone()), MARK_INTERVAL);
    let is_wanted = || {
        let is_collected = results
            .borrow()
            .uncollected
            .is_none_or(|it| it.elapsed() < tenure.ttl);
        let current = driver
            .view_store(|it| Tenure::of(it.store, it.seal, &path))
            .flatten();
        is_collected && current.as_ref() == Some(&tenure)
    };
    while let Some(prober) = driver.prober().filter(|it| it.checks_sync() && is_wanted()) {
        // Boxed to keep this mostly idle task small.
        let committed = Box::pin(prober.commit_mark(&mut marker)).await;
        {
            let results = &mut *results.borrow_mut();
            results.record.failure = committed.as_ref().err().map(ToString::to_string);
            if let Ok(Some(mark)) = committed {
                results.record.mark = Some(StoredMark::new(&tenure.primary, mark));
                results.uncollected.get_or_insert_with(Instant::now);
            }
        }
        interval = if marker.is_rejected() {
            (interval * 2).min(WRITE_LOGIN_BACKOFF_MAX)
        } else {
            MARK_INTERVAL
        };
        Timer::after(interval).await;
    }
}

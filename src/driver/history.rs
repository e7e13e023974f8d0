//! Persists the failover history in the cluster's data directory.
//!
//! Each record is JSON, so that a later version can add keys. An unreadable record is skipped and
//! never prevents startup.

use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use serde::Serialize;

use super::Driver;
use crate::disk::Worker;
use crate::failover::primaries::Primaries;
use crate::failover::{Failover, FailoverCause, Loss, LossKind, Trigger};
use crate::member::Member;
use crate::patroni::scope_of;
use crate::util::format::ms;
use crate::util::json::{Object, encode};
use crate::util::limits::FAILOVERS_MAX;

/// Name of the history file in the data directory.
const FILE: &str = "history";

impl Driver {
    /// Writes unsaved failovers one at a time, so that they do not pile up in a slow disk's queue.
    pub(super) async fn save_failovers(self: Rc<Self>) {
        while let Some(failover) = self.tell(Member::next_to_save) {
            let slot = failover.number % (FAILOVERS_MAX as u64);
            let slot = usize::try_from(slot).unwrap_or_default();
            let record = encode(&SavedFailover::of(&failover)).unwrap_or_default();
            let file = self.config.data_dir.join(FILE);
            let saved = self.worker.save_record(&file, slot, record.as_bytes());
            if let Err(error) = saved.await {
                log::warn!(
                    "{}: cannot save a change of primary to the failover history: {error}",
                    self.name
                );
            }
        }
    }
}

/// Loads the failover history that earlier runs saved.
pub(super) async fn recall(cluster: &str, dir: &Path, worker: &Worker) -> Primaries {
    let records = match worker.read_records(&dir.join(FILE), FAILOVERS_MAX).await {
        Ok(records) => records,
        Err(error) => {
            log::warn!("{cluster}: cannot read the failover history: {error}");
            return Primaries::default();
        }
    };
    let found = records.whole.len().saturating_add(records.damaged);
    let mut failovers: Vec<_> = records.whole.iter().filter_map(|it| failover(it)).collect();
    let lost = found.saturating_sub(failovers.len());
    if lost > 0 {
        log::warn!("{cluster}: skipped damaged records in the failover history: {lost}");
    }
    failovers.sort_by_key(|failover| failover.number);
    Primaries::recall(failovers)
}

/// The on-disk format of a failover.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct SavedFailover<'a> {
    number: u64,
    path: &'a str,
    from: Option<&'a str>,
    to: &'a str,
    timeline: Option<u64>,
    /// Time of the failover, in milliseconds since the Unix epoch.
    at_ms: u64,
    without_ms: Option<u64>,
    cause: &'static str,
    trigger: Option<Trigger>,
    synchronous: bool,
    asynchronous: Option<&'a str>,
    old_lsn: Option<u64>,
    new_lsn: Option<u64>,
}

impl<'a> SavedFailover<'a> {
    fn of(failover: &'a Failover) -> Self {
        let at = failover.at.duration_since(SystemTime::UNIX_EPOCH);
        Self {
            number: failover.number,
            path: &failover.path,
            from: failover.from.as_deref(),
            to: &failover.to,
            timeline: failover.timeline,
            at_ms: at.map_or(0, ms),
            without_ms: failover.without_ms,
            cause: failover.cause.as_str(),
            trigger: failover.trigger,
            synchronous: failover.loss.kind == LossKind::Synchronous,
            asynchronous: failover.loss.asynchronous.as_deref(),
            old_lsn: failover.loss.old_lsn,
            new_lsn: failover.loss.new_lsn,
        }
    }
}

/// Decodes a history record. Returns `None` if it is malformed.
fn failover(record: &[u8]) -> Option<Failover> {
    let json = Object::parse(std::str::from_utf8(record).ok()?)?;
    let text = |name| json.get::<String>(&[name]);
    let path = text("path")?;
    let cause = text("cause")
        .and_then(|it| FailoverCause::named(&it))
        .unwrap_or_default();
    let at = Duration::from_millis(json.get(&["at-ms"])?);
    Some(Failover {
        number: json.get(&["number"])?,
        scope: scope_of(&path).into(),
        path,
        from: text("from"),
        to: text("to")?,
        timeline: json.get(&["timeline"]),
        at: SystemTime::UNIX_EPOCH.checked_add(at)?,
        without_ms: json.get(&["without-ms"]),
        cause,
        trigger: text("trigger").and_then(|it| Trigger::named(&it)),
        is_of_maintenance: false,
        loss: Loss::new(
            json.get(&["synchronous"]).unwrap_or(false),
            json.get(&["old-lsn"]),
            json.get(&["new-lsn"]),
        )
        .except_for(text("asynchronous").as_deref()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_record_survives_encoding_and_malformed_records_are_rejected() {
        let whole = Failover {
            is_of_maintenance: false,
            number: 7,
            scope: "orders".into(),
            path: "/service/orders".into(),
            from: Some("pg \"1\" é".into()),
            to: "pg2".into(),
            timeline: Some(2),
            at: SystemTime::UNIX_EPOCH + Duration::from_millis(1_790_000_000_123),
            without_ms: Some(18_000),
            cause: FailoverCause::Expired,
            trigger: Some(Trigger::ManualFailover),
            loss: Loss::new(false, Some(u64::MAX), Some(96)),
        };
        let first = Failover {
            from: None,
            timeline: None,
            without_ms: None,
            cause: FailoverCause::Unknown,
            ..whole.clone()
        };
        let synchronous = Failover {
            loss: Loss::new(true, Some(96), Some(96)),
            ..whole.clone()
        };
        let excepted = Failover {
            loss: synchronous.loss.clone().except_for(Some("role \"é\"")),
            ..whole.clone()
        };
        let of_an_older_version = br#"{"number":7,"path":"/service/orders","from":"pg1","to":"pg2",
            "timeline":2,"at-ms":1790000000123,"without-ms":18000,"cause":"expired"}"#;
        let old = failover(of_an_older_version).unwrap();
        assert_eq!(
            (old.without_ms, old.loss.kind),
            (Some(18_000), LossKind::Unknown)
        );
        for saved in [whole, first, synchronous, excepted] {
            let record = encode(&SavedFailover::of(&saved)).unwrap();
            assert_eq!(failover(record.as_bytes()), Some(saved));
        }
        for damaged in ["", "{}", "[1]", "{\"number\": 1}", "\u{0}"] {
            assert_eq!(failover(damaged.as_bytes()), None, "{damaged}");
        }
    }
}

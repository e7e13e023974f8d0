//! The expiring keys that each record one attempt to release or hand over Patroni's leader key. All
//! members count them to limit repetition, and read the cause of a failover from them. Pure.
//!
//! A `stamp` identifies the attempt: the last renewal of a released key, or the creation of a key that
//! was handed over.

use std::sync::Arc;
use std::time::Duration;

use pysyncobj::command;

use crate::failover::FailoverCause;
use crate::kv::{Field, NewRecord, Store};
use crate::util::limits::EARLY_RELEASES_TIME;

const PREFIX: &str = "/pg-witness/early-release/";

fn key(stamp: f64) -> String {
    format!("{PREFIX}{:016x}", stamp.to_bits())
}

/// Returns the command that records an attempt. `detection` is the duration of the failure until `wall`.
pub fn write(stamp: f64, cause: FailoverCause, detection: Duration, wall: f64) -> Arc<[u8]> {
    let record = NewRecord::new(cause.as_str())
        .time(Field::Created, wall - detection.as_secs_f64())
        .time(Field::Updated, wall)
        .time(Field::Expire, wall + EARLY_RELEASES_TIME.as_secs_f64());
    command::set(&key(stamp).as_str().into(), &record.build(), &[])
}

/// Returns how the primary failed and how long that took to detect, if an attempt has this `stamp`.
pub fn find(store: &Store, stamp: f64) -> Option<(FailoverCause, Duration)> {
    let record = store.record(&key(stamp))?;
    let cause = FailoverCause::named(record.value()?)?;
    let seconds = record.time(Field::Updated)? - record.time(Field::Created)?;
    let detection = Duration::try_from_secs_f64(seconds).ok()?;
    Some((cause, detection.min(EARLY_RELEASES_TIME)))
}

/// Returns the number of recent attempts, including those that failed because the key was renewed.
pub fn count(store: &Store) -> usize {
    let keys = store.records();
    keys.filter(|(key, _)| key.starts_with(PREFIX)).count()
}

//! Shares the results of a data node's write check with the other members, which then need no password.
//!
//! Each result is an expiring key of the replicated store, outside Patroni's namespace. Unlike a
//! `status` request, that delivers a change at once and costs nothing while the check is disabled.

use std::sync::Arc;
use std::time::Duration;

use pysyncobj::address::Address;
use pysyncobj::{Value, command};

use crate::failover::{WriteChecks, WriteObservation};
use crate::kv::{Field, NewRecord, Record};
use crate::member::Member;
use crate::patroni::WRITE_RESULTS;
use crate::probe::write_check::{WriteReport, WriteState};
use crate::probe::{MemberReport, printable_if_any};
use crate::util::limits::{WRITE_RESULT_REFRESH, WRITE_RESULTS_MAX};

/// The number of refresh intervals after which a result expires.
const LIFETIME: u32 = 3;

/// Returns the key for the result of `observer` on one server. The suffix keeps a server named
/// `leader` from forming a leader key.
fn key(observer: &Address, server: &MemberReport) -> String {
    let (scope, member) = (&server.scope, &server.member);
    format!("{WRITE_RESULTS}/{observer}/{scope}/{member}.result")
}

/// Returns a record with the fields that every shared result has.
pub(super) fn result_record(state: &str, detail: Option<&str>, wall: f64) -> NewRecord {
    NewRecord::new(state)
        .text(Field::Detail, detail.unwrap_or_default())
        .expiring(wall, WRITE_RESULT_REFRESH * LIFETIME)
}

fn encode(report: &WriteReport, wall: f64) -> Value {
    let error = report.observer_error.as_deref().unwrap_or_default();
    result_record(report.state.as_str(), report.detail.as_deref(), wall)
        .text(Field::ObserverError, error)
        .text(
            Field::StillCommits,
            if report.still_commits { "yes" } else { "" },
        )
        .build()
}

/// Returns `None` for a state of a later release.
fn decode(stored: Record<'_>) -> Option<WriteReport> {
    let state = WriteState::named(stored.value()?)?;
    let text = |field| stored.text(field).unwrap_or_default();
    Some(WriteReport {
        still_commits: !text(Field::StillCommits).is_empty(),
        observer_error: printable_if_any(text(Field::ObserverError)),
        ..WriteReport::reported(state, text(Field::Detail))
    })
}

/// Returns `true` if the `stored` result is missing, or must be written again before it expires.
pub(super) fn is_refresh_due(stored: Option<Record<'_>>, wall: f64) -> bool {
    let updated = stored.and_then(|it| it.time(Field::Updated));
    let age = updated.and_then(|updated| Duration::try_from_secs_f64(wall - updated).ok());
    age.is_none_or(|age| age >= WRITE_RESULT_REFRESH)
}

/// Returns `true` if the `stored` result differs from `report`, or must be refreshed.
fn is_outdated(stored: Option<Record<'_>>, report: &WriteReport, wall: f64) -> bool {
    let summary = |it: &WriteReport| (it.state, it.still_commits, it.observer_error.is_some());
    let known = stored.and_then(decode);
    known.is_none_or(|it| summary(&it) != summary(report)) || is_refresh_due(stored, wall)
}

impl Member {
    /// Returns the commands that bring this member's results in the store up to date. `wall` is the
    /// time in seconds since the Unix epoch.
    pub(crate) fn unshared_write_results(
        &self,
        reports: &[MemberReport],
        wall: f64,
    ) -> Vec<Arc<[u8]>> {
        let store = &self.local.borrow().store;
        let update = |server: &MemberReport| {
            let (report, key) = (server.report.write_check.as_ref()?, key(&self.me, server));
            is_outdated(store.record(&key), report, wall)
                .then(|| command::set(&key.as_str().into(), &encode(report, wall), &[]))
        };
        reports
            .iter()
            .take(WRITE_RESULTS_MAX)
            .filter_map(update)
            .collect()
    }

    /// Returns this member's result for a server, and those of the members that still run.
    pub(super) fn write_checks(&self, server: &MemberReport, observers: &[Address]) -> WriteChecks {
        let store = &self.local.borrow().store;
        let own = server.report.write_check.clone().map(|it| (&self.me, it));
        let shared = observers.iter();
        let shared = shared.filter_map(|it| Some((it, decode(store.record(&key(it, server))?)?)));
        let observation = |(observer, report): (&Address, _)| WriteObservation {
            observer: observer.to_string(),
            report,
        };
        WriteChecks(own.into_iter().chain(shared).map(observation).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_is_written_when_its_state_changes_or_its_refresh_is_due() {
        let stalled = WriteReport::reported(WriteState::DiskStalled, "wait event IO:WALSync");
        let stored = encode(&stalled, 100.0);
        assert_eq!(decode(Record(&stored)).as_ref(), Some(&stalled));
        let other_event = WriteReport::reported(WriteState::DiskStalled, "wait event IO:WALWrite");
        let commits = WriteReport::reported(WriteState::Commits, "");
        for (report, wall, expected) in [
            (&other_event, 101.0, false),
            (&commits, 101.0, true),
            (&stalled, 120.0, true),
            (&stalled, 50.0, true),
        ] {
            assert_eq!(
                is_outdated(Some(Record(&stored)), report, wall),
                expected,
                "{wall}"
            );
        }
        assert!(is_outdated(None, &commits, 100.0));
    }
}

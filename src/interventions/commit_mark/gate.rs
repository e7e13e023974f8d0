//! Tests a server for the mark when it asks to lead, and records the result: S33 (no primary without the
//! mark). The decisions are made in the parent module.

use std::cell::RefCell;

use pysyncobj::command;

use super::{
    Decision, LeadRequest, ReplayProgress, decide, is_chosen, with_refusal, without_refusal,
};
use crate::driver::client::ExecuteError;
use crate::failover::{MarkAbsence, MarkRecord, StoredMark};
use crate::interventions::Interventions;
use crate::kv::{Field, NewRecord, Store};
use crate::patroni::Key;
use crate::probe::Prober;
use crate::probe::mark::Possession;
use crate::reactor::{Instant, wall_seconds};
use crate::util::format::{lsn, shown};
use crate::util::limits::{ETCD3_WRITE_TIME_MAX, MARK_RESULT_AGE_MAX};

/// The attempts to change the record, which the other server's member may change at the same time.
const CHANGES_MAX: usize = 3;

/// The tests of one Raft group.
#[derive(Default)]
pub(in crate::interventions) struct MarkTests {
    /// The last result. It is locked during a test, so that a request which Patroni repeats after a timeout
    /// gets the result of the first.
    last: smol::lock::Mutex<Option<TestResult>>,
    replay: RefCell<ReplayProgress>,
}

struct TestResult {
    /// The full name of the server's member key, and the mark.
    subject: (String, StoredMark),
    possession: Possession,
    at: Instant,
}

impl Interventions {
    /// Returns the prober if this member may commit marks, and tests servers for them.
    fn mark_prober(&self) -> Option<Prober> {
        self.driver.prober().filter(Prober::checks_sync)
    }

    /// Returns `true` if this member stores marks, and tests servers for them.
    pub(crate) fn keeps_marks(&self) -> bool {
        self.mark_prober().is_some()
    }

    /// Returns `false` if this request of `server` must fail.
    ///
    /// # Errors
    /// The consequence of an admission could not be stored, so the request must be repeated.
    pub(crate) async fn admits_leader(
        &self,
        path: &str,
        server: &str,
        request: LeadRequest,
    ) -> Result<bool, ExecuteError> {
        let Some((mark, possession)) = self.test_for_mark(path, server).await else {
            return Ok(true);
        };
        let decision = self.driver.view_store(|it| {
            let (record, is_chosen) = (
                MarkRecord::read(it.store, path),
                is_chosen(it.store, path, server),
            );
            decide((server, request), possession, &record, is_chosen)
        });
        let (name, shown, at) = (&self.driver.name, shown(server), lsn(mark.lsn));
        match decision.ok_or(ExecuteError::Unknown)? {
            Decision::Admit if possession == Possession::Unknown => {
                log::warn!("{name}: mark: a server could not be tested, and is admitted: {shown}");
            }
            Decision::Admit => {
                self.change_mark_record(path, |it| without_refusal(it, server))
                    .await?;
            }
            Decision::Abandon => {
                self.hold_others(path, server, possession).await?;
                let abandon = |mut record: MarkRecord| {
                    record.mark.as_mut()?.is_abandoned = true;
                    Some(record)
                };
                self.change_mark_record(path, abandon).await?;
                log::warn!(
                    "{name}: mark: deleted, because an operator lets a server lead without it: {shown}, {at}"
                );
            }
            Decision::Refuse => {
                self.report_refusal(path, server, possession, &at).await;
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns `false` if the leader key must not be handed to `standby`.
    pub(in crate::interventions) async fn admits_handover(
        &self,
        path: &str,
        standby: &str,
    ) -> bool {
        let Some((_, possession)) = self.test_for_mark(path, standby).await else {
            return true;
        };
        let decision = self.driver.view_store(|it| {
            let record = MarkRecord::read(it.store, path);
            decide((standby, LeadRequest::Rebind), possession, &record, false)
        });
        let is_refused = decision != Some(Decision::Admit);
        if is_refused {
            self.store_refusal(path, standby, possession).await;
        }
        if is_refused && let Some(times) = self.throttles.count("handover without mark") {
            let (name, standby) = (&self.driver.name, shown(standby));
            log::warn!(
                "{name}: mark: the leader key is not handed over, because the standby has not shown the mark: {standby}{times}"
            );
        }
        !is_refused
    }

    /// Returns the mark that `server` needs, if there is one, and the result of the test.
    async fn test_for_mark(&self, path: &str, server: &str) -> Option<(StoredMark, Possession)> {
        let (prober, key) = (self.mark_prober()?, Key::Member(server).at(path));
        let record = self
            .driver
            .view_store(|it| MarkRecord::read(it.store, path))?;
        let mark = record.required()?.clone();
        let subject = (key, mark.clone());
        let mut last = self.mark_tests.last.lock().await;
        last.take_if(|it| it.subject != subject || it.at.elapsed() > MARK_RESULT_AGE_MAX);
        if last.is_none() {
            let Some(known) = self.driver.ask(|it| it.last_known_server(path, server)) else {
                return Some((mark, Possession::Unknown));
            };
            // Boxed, so that its memory is only allocated while it runs.
            let test = Box::pin(prober.examine(&known, mark.mark(), mark.author == server));
            let possession = test.await;
            *last = Some(TestResult {
                subject,
                possession,
                at: Instant::now(),
            });
        }
        Some((mark, last.as_ref()?.possession))
    }

    /// Stores and logs a refusal.
    async fn report_refusal(&self, path: &str, server: &str, possession: Possession, at: &str) {
        let reason = self.store_refusal(path, server, possession).await;
        if let Some(times) = self.throttles.count(reason.as_str()) {
            let why = match reason {
                MarkAbsence::NotRunning => "its PostgreSQL is not running yet",
                MarkAbsence::Replaying => "it has not replayed its WAL up to the mark",
                MarkAbsence::Lacks => "it lacks the mark",
            };
            let (name, server) = (&self.driver.name, shown(server));
            log::warn!("{name}: mark: a server may not lead, because {why}: {server}, {at}{times}");
        }
    }

    /// Stores a refusal for every member, and returns the reason that is in force. After a failure, Patroni's
    /// next request repeats the write.
    async fn store_refusal(&self, path: &str, server: &str, possession: Possession) -> MarkAbsence {
        let refusal =
            (self.mark_tests.replay.borrow_mut()).refusal(server, possession, Instant::now());
        let _ = self
            .change_mark_record(path, |it| with_refusal(it, refusal.clone()))
            .await;
        let record = self
            .driver
            .view_store(|it| MarkRecord::read(it.store, path));
        let stored = record.as_ref().and_then(|it| it.lasting_refusal(server));
        stored.unwrap_or(&refusal).reason
    }

    /// Writes `status` again with the same value, unless `change` returns `None`.
    async fn change_mark_record(
        &self,
        path: &str,
        change: impl Fn(MarkRecord) -> Option<MarkRecord>,
    ) -> Result<(), ExecuteError> {
        let key = Key::Status.at(path);
        let command = |store: &Store| {
            let (status, record) = (store.record(&key)?, MarkRecord::read(store, path));
            record.required()?;
            let changed = NewRecord::default()
                .copy(Field::Value, status)?
                .copy(Field::Created, status)?
                .time(Field::Updated, wall_seconds())
                .text(Field::Mark, &change(record)?.encode()?);
            Some(command::set(
                &key.as_str().into(),
                &changed.build(),
                &[status.unless_changed()?],
            ))
        };
        for _ in 0..CHANGES_MAX {
            let command = self.driver.view_store(|it| command(it.store));
            let Some(command) = command.ok_or(ExecuteError::Unknown)? else {
                return Ok(());
            };
            let committed = self.driver.commit(command, ETCD3_WRITE_TIME_MAX).await?;
            if committed.changes > 0 {
                return Ok(());
            }
        }
        Err(ExecuteError::Refused)
    }
}

//! Records the events of the write check on one server, and concludes its state. Pure.

use std::rc::Rc;
use std::time::Duration;

use self::findings::{Finding, is_disk_failure, overdue_commit, record_failure};
use super::sql::{Commit, Sample, Wait};
use super::{Stall, StallCause, WriteReport, WriteState};
use crate::probe::ProbeAnswer;
use crate::probe::ask::session::{LoginFailure, WAITS_HIDDEN};
use crate::probe::conversation::statement::StatementError;
use crate::reactor::Instant;
use crate::util::limits::{
    DISK_SLOW_TIME, WRITE_CHECK_PATIENCE, WRITE_SAMPLE_AGE_MAX, WRITE_SAMPLE_INTERVAL,
};

mod findings;

/// The WAL that an idle server may flush during a stall: one list of running transactions. A
/// transaction that changes a row needs more.
const IDLE_WAL_BYTES_MAX: u64 = 96;

/// The progress of a new session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoginStage {
    Connecting,
    /// The connection is established, and the server has sent nothing.
    Connected,
    Authenticating,
    WritingFile,
}

#[derive(Debug, Default)]
pub(super) struct CheckRecord {
    /// The login in progress, and when it reached its stage.
    login: Option<(LoginStage, Instant)>,
    /// Whether the writer has completed a statement since that stage began.
    has_writer_progressed: bool,
    login_failure: Option<Finding>,
    /// When the last successful write of a file began.
    file_written: Option<Instant>,
    /// When the last write of a file ended that was slow or failed.
    file_fault: Option<Instant>,
    /// When the commit in progress was sent.
    commit_sent: Option<Instant>,
    /// When the last mark was committed on this server.
    marked: Option<Instant>,
    /// The results of the last commit and the last file. A disk error remains until a success, because
    /// the server may have crashed on it.
    commit: Option<Finding>,
    file: Option<Finding>,
    /// When the writer learned of a crash from which the server has not recovered.
    crashed: Option<Instant>,
    /// The last sample, and when it was requested.
    sample: Option<(Sample, Instant)>,
    /// When the observer's query in progress was sent.
    sample_sent: Option<Instant>,
    observer_error: Option<Rc<str>>,
    /// When the writer or the observer last had a response.
    responded: Option<Instant>,
    /// The position up to which a standby has received WAL, and when it was first seen.
    received: Option<(Rc<str>, Instant)>,
    stall: Option<StallStart>,
}

/// The first sample of the current stall.
#[derive(Debug, Clone, Copy)]
struct StallStart {
    cause: StallCause,
    arrived: Instant,
    flushed: u64,
}

impl CheckRecord {
    pub(super) fn on_login_stage(&mut self, stage: LoginStage, now: Instant) {
        if self.login.is_none_or(|(current, _)| current != stage) {
            self.login = Some((stage, now));
            self.has_writer_progressed = false;
            self.end_stall(StallCause::Postmaster);
        }
    }

    /// Records the end of a login. If it got as far as its file, the inner result is that of the file:
    /// whether the transactions of all roles are read-only.
    pub(super) fn on_login_end(
        &mut self,
        result: Result<Result<bool, StatementError>, LoginFailure>,
        now: Instant,
    ) {
        if self.is_file_slow(now) || matches!(result, Ok(Err(_))) {
            self.file_fault = Some(now);
        }
        let began = self.login.take().map(|(_, since)| since);
        self.end_stall(StallCause::Postmaster);
        self.login_failure = result.as_ref().err().map(|it| self.failed_login(it));
        if !matches!(result, Err(LoginFailure::Unavailable(_))) {
            self.crashed = None;
        }
        match result {
            Ok(Ok(is_read_only)) => {
                let detail = || Some("default_transaction_read_only is on for all roles".into());
                self.file = is_read_only.then(|| (WriteState::RefusesWrites, detail()));
                self.file_written = began;
            }
            Ok(Err(error)) => record_failure(&mut self.file, &error, true),
            Err(_) => {}
        }
    }

    pub(super) fn on_mark(&mut self, now: Instant) {
        self.marked = Some(now);
    }

    /// Returns `true` if a mark stands in for the next commit, so that the marks add no WAL. Each commit of a
    /// write check causes a mark, even on an idle server.
    pub(super) fn is_commit_proven(&self, interval: Duration, now: Instant) -> bool {
        matches!(self.commit, Some((WriteState::Commits, _)))
            && self.marked.is_some_and(|it| now < it + interval)
    }

    pub(super) fn on_commit_sent(&mut self, now: Instant) {
        self.commit_sent = Some(now);
    }

    pub(super) fn on_commit_end(&mut self, result: Result<Commit, StatementError>, now: Instant) {
        let sent = self.commit_sent.take();
        self.crashed = match &result {
            Err(error) if error.is_crash() => sent,
            Err(_) => self.crashed,
            Ok(_) => None,
        };
        (self.stall, self.responded) = (None, Some(now));
        self.has_writer_progressed |= result.is_ok();
        match result {
            Ok(Commit::Done) => self.commit = Some((WriteState::Commits, None)),
            Ok(Commit::Standby(position)) => {
                self.commit = Some((WriteState::Standby, None));
                let unchanged = self
                    .received
                    .take()
                    .filter(|it| Some(&it.0) == position.as_ref());
                self.received = unchanged.or(position.map(|it| (it, now)));
            }
            Err(error) => record_failure(&mut self.commit, &error, false),
        }
    }

    pub(super) fn on_sample_sent(&mut self, now: Instant) {
        self.sample_sent = Some(now);
    }

    /// Records the observer's result, which is `None` on a standby.
    pub(super) fn on_sample(
        &mut self,
        result: Result<Option<Sample>, StatementError>,
        now: Instant,
    ) {
        let requested = self.sample_sent.take().unwrap_or(now);
        self.responded = Some(now);
        self.observer_error = match &result {
            Ok(Some(sample)) if !sample.shows_waits => Some(WAITS_HIDDEN.into()),
            Ok(_) => None,
            Err(error) if error.ends_session() => self.observer_error.take(),
            Err(error) => Some(error.to_string().into()),
        };
        self.sample = result.ok().flatten().map(|it| (it, requested));
        let Some((sample, _)) = &self.sample else {
            self.stall = None;
            return;
        };
        let cause = match (self.commit_sent, self.is_postmaster_silent(requested)) {
            (Some(sent), _) if sent <= requested && matches!(sample.wait, Wait::Disk(_)) => {
                Some(StallCause::Disk)
            }
            (None, true) if !sample.is_catalog_locked => Some(StallCause::Postmaster),
            _ => None,
        };
        // Only a flush is progress: a monitoring query can commit without one.
        let flushed = sample.flushed;
        let continued = self.stall.filter(|it| {
            Some(it.cause) == cause && it.flushed.abs_diff(flushed) <= IDLE_WAL_BYTES_MAX
        });
        self.stall = continued.or(cause.map(|cause| StallStart {
            cause,
            arrived: now,
            flushed,
        }));
    }

    fn end_stall(&mut self, cause: StallCause) {
        self.stall.take_if(|it| it.cause == cause);
    }

    fn is_file_slow(&self, now: Instant) -> bool {
        self.login.is_some_and(|(stage, since)| {
            stage == LoginStage::WritingFile && now >= since + DISK_SLOW_TIME
        })
    }

    /// Returns the stall of a server that no longer responds to the observer either.
    fn silence(&self, now: Instant) -> Option<Stall> {
        let sent = self
            .sample_sent
            .filter(|it| now >= *it + WRITE_SAMPLE_INTERVAL * 2)?;
        let first = self.commit_sent.map_or(sent, |it| it.min(sent));
        Some(Stall {
            cause: StallCause::Silence,
            proven: now.saturating_duration_since(first.max(self.responded?)),
        })
    }

    fn silent_since(&self) -> Option<Instant> {
        let (stage, since) = self.login?;
        (stage == LoginStage::Connected).then_some(since)
    }

    /// Returns `true` if a new connection has had no response for a while. The writer then pauses,
    /// so that the observer sees whether the applications commit.
    pub(super) fn is_postmaster_silent(&self, now: Instant) -> bool {
        self.silent_since()
            .is_some_and(|since| now.saturating_duration_since(since) >= WRITE_SAMPLE_INTERVAL)
    }

    /// Returns `true` if the observer should sample at its short interval.
    pub(super) fn needs_samples(&self, now: Instant) -> bool {
        let is_slow = |sent| now.saturating_duration_since(sent) >= WRITE_SAMPLE_INTERVAL;
        self.commit_sent.is_some_and(is_slow) || self.is_postmaster_silent(now)
    }

    /// Returns the current result, or `None` before the first.
    pub(super) fn report(&self, now: Instant) -> Option<WriteReport> {
        let age = |since| now.saturating_duration_since(since);
        let sample = self.sample.as_ref();
        let sample = sample.filter(|(_, requested)| age(*requested) <= WRITE_SAMPLE_AGE_MAX);
        let failures = [&self.commit, &self.file].into_iter().flatten();
        let disk_failure = failures.clone().find(|it| is_disk_failure(it)).cloned();
        let is_full = failures.clone().any(|it| it.0 == WriteState::DiskFull);
        let is_overdue = self
            .commit_sent
            .is_some_and(|sent| age(sent) >= WRITE_CHECK_PATIENCE);
        let crash = self.crashed.filter(|at| age(*at) >= WRITE_CHECK_PATIENCE);
        let silence = self.silence(now).filter(|_| sample.is_none());
        let is_silent = silence.is_some_and(|it| it.proven >= WRITE_CHECK_PATIENCE);
        let no_response = || (WriteState::Waiting, Some("no response".into()));
        let (state, detail) = disk_failure
            .or(crash.map(|_| (WriteState::Crashed, None)))
            .or_else(|| overdue_commit(&sample.filter(|_| is_overdue)?.0.wait).into())
            .or_else(|| self.overdue_login(sample.map(|(it, _)| it), age))
            .or_else(|| is_silent.then(no_response))
            .or_else(|| self.login_failure.clone())
            .or_else(|| is_overdue.then(no_response))
            .or_else(|| self.file.clone())
            .or_else(|| self.commit.clone())?;
        let stall = self.stall.zip(sample).map(|(start, (_, last))| Stall {
            cause: start.cause,
            proven: last.saturating_duration_since(start.arrived),
        });
        let file_fault = self.is_file_slow(now).then_some(now).or(self.file_fault);
        Some(WriteReport {
            state,
            detail,
            still_commits: state == WriteState::ConnectionsExhausted
                && !is_overdue
                && matches!(self.commit, Some((WriteState::Commits, _))),
            observer_error: self.observer_error.clone(),
            stall: stall.or(silence).filter(|_| !is_full),
            file_age: self.file_written.map(age),
            file_fault_age: file_fault.map(age),
            receive_age: self.received.as_ref().map(|it| age(it.1)),
        })
    }

    fn overdue_login(
        &self,
        sample: Option<&Sample>,
        age: impl Fn(Instant) -> Duration,
    ) -> Option<Finding> {
        let (stage, _) = self
            .login
            .filter(|(_, since)| age(*since) >= WRITE_CHECK_PATIENCE)?;
        let is_locked = sample.is_some_and(|it| it.is_catalog_locked);
        let (state, detail) = match stage {
            // The attempt is about to time out.
            LoginStage::Connecting => return None,
            // If the check has never worked, a proxy may have accepted the connection.
            LoginStage::Connected if !is_locked && self.commit.is_some() => {
                (WriteState::Unresponsive, "no response to a new connection")
            }
            LoginStage::Connected | LoginStage::Authenticating => {
                (WriteState::Waiting, "a login does not complete")
            }
            LoginStage::WritingFile => (WriteState::DiskStalled, "cannot write a temporary file"),
        };
        Some((state, Some(detail.into())))
    }

    fn failed_login(&self, failure: &LoginFailure) -> Finding {
        let answer = match failure {
            LoginFailure::Rejected(why) | LoginFailure::Interrupted(why) => {
                return (WriteState::Untested, Some(why.clone()));
            }
            LoginFailure::Unavailable(answer) => answer,
        };
        let state = match answer {
            ProbeAnswer::TooManyConnections(_) => WriteState::ConnectionsExhausted,
            // The host is up, so the backlog of a frozen postmaster is full.
            ProbeAnswer::Silent { .. } if self.has_writer_progressed => WriteState::Unresponsive,
            _ => WriteState::Untested,
        };
        (state, Some(answer.to_string().into()))
    }
}

#[cfg(test)]
mod tests;

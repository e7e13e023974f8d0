//! The three loops of the write check on one server.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::zip;

use super::WriteReport;
use super::record::{CheckRecord, LoginStage};
use super::sql::{self, Commit, Sample};
use crate::patroni::conn_url::Host;
use crate::probe::ask::session::{LoginFailure, Session, SessionProgress};
use crate::probe::ask::{ProbeOptions, ProbeRunner};
use crate::probe::conversation::statement::{Row, StatementError};
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::{WRITE_LOGIN_BACKOFF_MAX, WRITE_LOGIN_INTERVAL, WRITE_SAMPLE_INTERVAL};

/// A running write check. Dropping it closes its sessions.
pub(in crate::probe) struct WriteCheck {
    shared: Rc<Shared>,
    _task: smol::Task<()>,
}

#[derive(Default)]
struct Shared {
    record: RefCell<CheckRecord>,
    writer: SessionSlot,
    observer: SessionSlot,
}

/// A session with its backend's process id, which the login loop supplies.
#[derive(Default)]
struct SessionSlot {
    session: RefCell<Option<Rc<Session>>>,
    pid: Cell<u32>,
}

impl SessionSlot {
    fn is_empty(&self) -> bool {
        self.session.borrow().is_none()
    }

    /// Runs a statement, and gives up the session if it has ended.
    async fn run(&self, statement: &str) -> Result<Row, StatementError> {
        let session = self.session.borrow().clone();
        let session = session.ok_or(StatementError::Broken("no session"))?;
        let result = session.run(statement).await;
        if result.as_ref().is_err_and(StatementError::ends_session) {
            self.session.take();
        }
        result
    }
}

impl WriteCheck {
    /// Starts to commit on `host` at each `interval`.
    pub(in crate::probe) fn start(
        runner: Rc<ProbeRunner>,
        host: Host,
        options: ProbeOptions,
        interval: Duration,
    ) -> Self {
        let shared = Rc::new(Shared::default());
        let own = shared.clone();
        let task = reactor::spawn(async move {
            let logins = own.keep_logging_in(&runner, &host, options);
            zip(
                logins,
                zip(own.keep_committing(interval), own.keep_observing()),
            )
            .await;
        });
        Self {
            shared,
            _task: task,
        }
    }

    pub(in crate::probe) fn report(&self) -> Option<WriteReport> {
        self.shared.record.borrow().report(Instant::now())
    }

    /// Returns `true` while any WAL of ours would hide whether the applications commit.
    pub(in crate::probe) fn suspends_commits(&self) -> bool {
        self.shared
            .record
            .borrow()
            .is_postmaster_silent(Instant::now())
    }

    pub(in crate::probe) fn on_mark(&self) {
        self.shared.record.borrow_mut().on_mark(Instant::now());
    }
}

impl Shared {
    async fn keep_logging_in(&self, runner: &ProbeRunner, host: &Host, mut options: ProbeOptions) {
        let mut pause = WRITE_LOGIN_INTERVAL;
        loop {
            // Boxed, so that its memory is only allocated while it runs.
            let result = Box::pin(self.test_new_session(runner, host, &mut options)).await;
            // PostgreSQL logs each rejected login.
            let is_rejected = matches!(result, Err(LoginFailure::Rejected(_)));
            self.record
                .borrow_mut()
                .on_login_end(result, Instant::now());
            if !is_rejected {
                pause = WRITE_LOGIN_INTERVAL;
            }
            Timer::after(pause).await;
            pause = (pause * 2).min(WRITE_LOGIN_BACKOFF_MAX);
        }
    }

    /// Replaces lost sessions, and then writes a file with a further one. In that order, the writer and
    /// the observer also start while the disk hangs.
    async fn test_new_session(
        &self,
        runner: &ProbeRunner,
        host: &Host,
        options: &mut ProbeOptions,
    ) -> Result<Result<bool, StatementError>, LoginFailure> {
        for slot in [&self.writer, &self.observer] {
            if slot.is_empty() {
                let (session, pid) = self.log_in(runner, host, options).await?;
                slot.pid.set(pid);
                slot.session.replace(Some(Rc::new(session)));
            }
        }
        let (session, _) = self.log_in(runner, host, options).await?;
        self.record
            .borrow_mut()
            .on_login_stage(LoginStage::WritingFile, Instant::now());
        let written = session.run(sql::WRITE_FILE).await;
        session.close().await;
        Ok(written.map(|row| sql::is_true(&row)))
    }

    /// Returns a prepared session, and the process id of its backend.
    async fn log_in(
        &self,
        runner: &ProbeRunner,
        host: &Host,
        options: &mut ProbeOptions,
    ) -> Result<(Session, u32), LoginFailure> {
        let enter = |stage| {
            self.record
                .borrow_mut()
                .on_login_stage(stage, Instant::now())
        };
        let on_progress = |progress| {
            enter(match progress {
                SessionProgress::Connected => LoginStage::Connected,
                SessionProgress::Responded => LoginStage::Authenticating,
            });
        };
        enter(LoginStage::Connecting);
        runner.open_session(host, options, &on_progress).await
    }

    async fn keep_committing(&self, interval: Duration) {
        loop {
            if self.writer.is_empty() || self.record.borrow().is_postmaster_silent(Instant::now()) {
                Timer::after(WRITE_SAMPLE_INTERVAL).await;
                continue;
            }
            let is_proven = self
                .record
                .borrow()
                .is_commit_proven(interval, Instant::now());
            self.record.borrow_mut().on_commit_sent(Instant::now());
            let result = self
                .writer
                .run(if is_proven { sql::ROLE } else { sql::COMMIT })
                .await;
            let result = result.map(|row| Commit::parse(&row));
            self.record
                .borrow_mut()
                .on_commit_end(result, Instant::now());
            Timer::after(interval).await;
        }
    }

    /// Also samples while nothing waits. That detects a lost session, and loads the catalog entries
    /// that the query needs while the disk still works.
    async fn keep_observing(&self) {
        let mut due = Instant::now();
        loop {
            Timer::after(WRITE_SAMPLE_INTERVAL).await;
            let requested = Instant::now();
            if requested < due && !self.record.borrow().needs_samples(requested) {
                continue;
            }
            due = requested + WRITE_LOGIN_INTERVAL;
            let reads_locks = self.record.borrow().is_postmaster_silent(requested);
            self.record.borrow_mut().on_sample_sent(requested);
            let query = sql::observe(self.writer.pid.get(), reads_locks);
            let sample = self.observer.run(&query).await;
            // Without a writer, there is no wait event to see.
            let is_useful = |it: &Sample| it.shows_waits || !self.writer.is_empty();
            let sample = sample.map(|row| Sample::parse(&row).filter(is_useful));
            self.record.borrow_mut().on_sample(sample, Instant::now());
        }
    }
}

//! The two sessions of the sync check on one server.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use super::CommitBehaviour;
use super::proof::Proof;
use super::sql::{self, Sample};
use crate::patroni::conn_url::Host;
use crate::probe::ask::session::Session;
use crate::probe::ask::{ProbeOptions, ProbeRunner};
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::SYNC_SAMPLE_INTERVAL;

/// The pause before the first repetition of a failed check. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The longest pause after a temporary failure. PostgreSQL logs each login that it refuses.
const DELAYED_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The longest pause after any other failure, and so the time in which a repair takes effect.
const FAILED_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The pause between two commits while the observer watches. A single wait can be over before its query
/// is planned, or while it has no CPU.
const REPEAT_PAUSE: Duration = Duration::from_millis(5);

/// A running sync check. Dropping it closes its sessions.
pub struct SyncCheck {
    shared: Rc<Shared>,
    _task: smol::Task<()>,
}

#[derive(Default)]
struct Shared {
    proof: RefCell<Proof>,
    /// Why the last attempt has ended, unless the current one works.
    failure: RefCell<Option<CommitBehaviour>>,
    /// Whether the observer is watching for a wait.
    is_watching: Cell<bool>,
}

impl SyncCheck {
    /// Starts to check `host`. Each attempt uses the current `options`, so that a reload can repair its login.
    pub(in crate::probe) fn start(
        runner: Rc<ProbeRunner>,
        host: Host,
        options: impl Fn() -> Option<ProbeOptions> + 'static,
    ) -> Self {
        let shared = Rc::new(Shared::default());
        let own = shared.clone();
        let task = reactor::spawn(async move {
            let mut pause = RETRY_PAUSE;
            while let Some(mut options) = options() {
                let Err(failure) = own.check(&runner, &host, &mut options).await;
                own.proof.take();
                let pause_max = match failure {
                    CommitBehaviour::Delayed(_) => DELAYED_PAUSE_MAX,
                    _ => FAILED_PAUSE_MAX,
                };
                own.failure.replace(Some(failure));
                pause = pause.min(pause_max);
                Timer::after(pause).await;
                pause *= 2;
            }
        });
        Self {
            shared,
            _task: task,
        }
    }

    /// Returns the current result.
    pub fn behaviour(&self) -> CommitBehaviour {
        let failure = self.shared.failure.borrow().clone();
        failure.unwrap_or_else(|| self.shared.proof.borrow().behaviour())
    }
}

impl Shared {
    /// Runs the check until it fails.
    async fn check(
        self: &Rc<Self>,
        runner: &ProbeRunner,
        host: &Host,
        options: &mut ProbeOptions,
    ) -> Result<Infallible, CommitBehaviour> {
        let mut log_in = async || {
            let opened = runner.open_session(host, options, &|_| ()).await;
            opened.map_err(|it| CommitBehaviour::of_login(it, runner.has_logged_in(host)))
        };
        let ((writer, pid), (observer, _)) = (log_in().await?, log_in().await?);
        let writer = Rc::new(writer);
        self.failure
            .borrow_mut()
            .take_if(|it| matches!(it, CommitBehaviour::Delayed(_)));
        let (mut commit, mut has_seen_writer) = (None, false);
        loop {
            if let Some(ended) = commit.take_if(|it: &mut smol::Task<_>| it.is_finished()) {
                ended.await?;
            }
            let window = self.proof.borrow_mut().start_commit(Instant::now());
            let is_watched = window.is_some_and(|it| !it.is_zero());
            self.is_watching.set(is_watched);
            if window.is_some() {
                commit = Some(reactor::spawn(self.clone().commit(writer.clone())));
            }
            let requested = Instant::now();
            let row = observer
                .run(&sql::observe(pid, window.unwrap_or_default()))
                .await;
            self.is_watching.set(false);
            let sample = match Sample::parse(&row.map_err(CommitBehaviour::of_statement)?) {
                Ok(sample) => sample,
                Err(_) if has_seen_writer => {
                    return Err(CommitBehaviour::Delayed("a session was terminated".into()));
                }
                Err(why) => return Err(CommitBehaviour::Unobservable(why.into())),
            };
            has_seen_writer |= sample.is_some();
            if sample.as_ref().is_some_and(|it| it.is_waiting) {
                self.failure.take();
            }
            self.proof.borrow_mut().on_sample(sample, requested);
            if !is_watched {
                self.proof.borrow_mut().set_query_time(requested.elapsed());
            }
            Timer::after(SYNC_SAMPLE_INTERVAL).await;
        }
    }

    /// Commits once, and again for as long as the observer watches.
    async fn commit(self: Rc<Self>, writer: Rc<Session>) -> Result<(), CommitBehaviour> {
        loop {
            let row = writer.commit(sql::COMMIT).await;
            let is_complete = row.map_err(CommitBehaviour::of_statement)?.is_some();
            self.failure.take();
            if !self.is_watching.get() {
                self.proof
                    .borrow_mut()
                    .on_commit_end(is_complete, Instant::now());
                return Ok(());
            }
            Timer::after(REPEAT_PAUSE).await;
            self.proof.borrow_mut().repeat_commit(Instant::now());
        }
    }
}

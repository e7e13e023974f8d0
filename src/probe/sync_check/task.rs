//! The two sessions of the sync check on one server.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use super::CommitBehaviour;
use super::proof::Proof;
use super::sql::{self, Sample};
use crate::patroni::conn_url::Host;
use crate::probe::ask::{ProbeOptions, ProbeRunner};
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::SYNC_SAMPLE_INTERVAL;

/// The pause before the first repetition of a failed check. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The longest pause after a temporary failure. PostgreSQL logs each login that it refuses.
const DELAYED_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The longest pause after any other failure, and so the time in which a repair takes effect.
const FAILED_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The bounds of the observer's head start. On fast hardware, a commit that is sent together with the
/// observer's query has always ended its wait before that query is planned.
const HEAD_START_MIN: Duration = Duration::from_millis(5);
const HEAD_START_MAX: Duration = Duration::from_millis(500);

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
        let mut head_start = HEAD_START_MIN;
        loop {
            if let Some(ended) = commit.take_if(|it: &mut smol::Task<_>| it.is_finished()) {
                ended.await?;
            }
            let window = self.proof.borrow_mut().start_commit(Instant::now());
            let watched = window.filter(|it| !it.is_zero());
            let delay = watched.map_or(Duration::ZERO, |_| head_start);
            if window.is_some() {
                let (own, writer) = (self.clone(), writer.clone());
                commit = Some(reactor::spawn(async move {
                    Timer::after(delay).await;
                    let is_complete = writer.commit(sql::COMMIT).await.map(|row| row.is_some());
                    let is_complete = is_complete.map_err(CommitBehaviour::of_statement)?;
                    own.proof
                        .borrow_mut()
                        .on_commit_end(is_complete, Instant::now());
                    own.failure.take();
                    Ok::<_, CommitBehaviour>(())
                }));
            }
            let requested = Instant::now();
            let row = observer
                .run(&sql::observe(pid, delay + window.unwrap_or_default()))
                .await;
            if watched.is_none() {
                head_start = (requested.elapsed() * 2).clamp(HEAD_START_MIN, HEAD_START_MAX);
            }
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
            Timer::after(SYNC_SAMPLE_INTERVAL).await;
        }
    }
}

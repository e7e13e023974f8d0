//! The two sessions of the sync check on one server.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use super::proof::Proof;
use super::sql::{self, Sample};
use super::{CommitBehaviour, failure};
use crate::patroni::conn_url::Host;
use crate::probe::ask::{ProbeOptions, ProbeRunner};
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::{SYNC_SAMPLE_INTERVAL, WRITE_LOGIN_BACKOFF_MAX};

/// The pause before the first repetition of a failed check. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The longest pause after a temporary failure. PostgreSQL logs each login that it refuses.
const DELAYED_PAUSE_MAX: Duration = Duration::from_secs(2);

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
    /// Starts to check `host`.
    pub(in crate::probe) fn start(
        runner: Rc<ProbeRunner>,
        host: Host,
        mut options: ProbeOptions,
    ) -> Self {
        let shared = Rc::new(Shared::default());
        let own = shared.clone();
        let task = reactor::spawn(async move {
            let mut pause = RETRY_PAUSE;
            loop {
                let Err(failure) = own.check(&runner, &host, &mut options).await;
                own.proof.take();
                let pause_max = match failure {
                    CommitBehaviour::Delayed(_) => DELAYED_PAUSE_MAX,
                    _ => WRITE_LOGIN_BACKOFF_MAX,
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
            opened.map_err(|it| failure::of_login(it, runner.has_logged_in(host)))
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
            if window.is_some() {
                let (own, writer) = (self.clone(), writer.clone());
                commit = Some(reactor::spawn(async move {
                    let is_complete = writer.warns(sql::COMMIT).await.map(|warns| !warns);
                    let is_complete = is_complete.map_err(failure::of_statement)?;
                    own.proof
                        .borrow_mut()
                        .on_commit_end(is_complete, Instant::now());
                    own.failure.take();
                    Ok::<_, CommitBehaviour>(())
                }));
            }
            let requested = Instant::now();
            let row = observer
                .run(&sql::observe(pid, window.unwrap_or_default()))
                .await;
            let sample = match Sample::parse(&row.map_err(failure::of_statement)?) {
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

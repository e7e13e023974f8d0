//! The two sessions of the sync check on one server.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use super::CommitBehaviour;
use super::proof::Proof;
use super::sql::{self, Sample};
use crate::patroni::conn_url::Host;
use crate::probe::ask::session::LoginFailure;
use crate::probe::ask::{ProbeOptions, ProbeRunner};
use crate::probe::conversation::statement::StatementError;
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::{SYNC_SAMPLE_INTERVAL, WRITE_LOGIN_BACKOFF_MAX};

/// The pause before the first repetition of a failed check. It doubles each time.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A running sync check. Dropping it closes its sessions.
pub struct SyncCheck {
    shared: Rc<Shared>,
    _task: smol::Task<()>,
}

#[derive(Default)]
struct Shared {
    proof: RefCell<Proof>,
    /// Why the last attempt has ended, unless the current one works.
    failure: RefCell<Option<Rc<str>>>,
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
                let Err(why) = own.check(&runner, &host, &mut options).await;
                own.proof.take();
                if let Some(why) = why {
                    own.failure.replace(Some(why));
                    pause = (pause * 2).min(WRITE_LOGIN_BACKOFF_MAX);
                }
                Timer::after(pause).await;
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
        failure.map_or_else(
            || self.shared.proof.borrow().behaviour(),
            CommitBehaviour::Unobservable,
        )
    }
}

impl Shared {
    /// Runs the check until it fails. The error has no text if a session was ended or cancelled.
    async fn check(
        self: &Rc<Self>,
        runner: &ProbeRunner,
        host: &Host,
        options: &mut ProbeOptions,
    ) -> Result<Infallible, Option<Rc<str>>> {
        let mut log_in = async || {
            let opened = runner.open_session(host, options, &|_| ()).await;
            opened.map_err(|failure| match failure {
                LoginFailure::Rejected(why) => Some(why),
                LoginFailure::Unavailable(answer) => Some(answer.to_string().into()),
            })
        };
        let ((writer, pid), (observer, _)) = (log_in().await?, log_in().await?);
        let writer = Rc::new(writer);
        let mut commit = None;
        loop {
            if let Some(ended) = commit.take_if(|it: &mut smol::Task<_>| it.is_finished()) {
                ended.await?;
            }
            let window = self.proof.borrow_mut().start_commit(Instant::now());
            if window.is_some() {
                let (own, writer) = (self.clone(), writer.clone());
                commit = Some(reactor::spawn(async move {
                    let is_complete = writer.warns(sql::COMMIT).await.map(|warns| !warns);
                    let is_complete = is_complete.map_err(explained)?;
                    own.proof
                        .borrow_mut()
                        .on_commit_end(is_complete, Instant::now());
                    own.failure.take();
                    Ok::<_, Option<Rc<str>>>(())
                }));
            }
            let requested = Instant::now();
            let row = observer
                .run(&sql::observe(pid, window.unwrap_or_default()))
                .await;
            let sample = Sample::parse(&row.map_err(explained)?).map_err(|why| Some(why.into()))?;
            if sample.as_ref().is_some_and(|it| it.is_waiting) {
                self.failure.take();
            }
            self.proof.borrow_mut().on_sample(sample, requested);
            Timer::after(SYNC_SAMPLE_INTERVAL).await;
        }
    }
}

/// Returns the text of an error that would occur again.
fn explained(error: StatementError) -> Option<Rc<str>> {
    match error {
        StatementError::Failed(error) if !error.sqlstate.starts_with("57") => {
            Some(error.to_string().into())
        }
        _ => None,
    }
}

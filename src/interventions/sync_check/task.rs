//! Runs the sync check, shares its results, and answers whether a first standby may be recorded: S30
//! (proven synchronous standby). The decisions are made in the parent module.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use event_listener::Event;
use futures_lite::future::or;

use super::{SyncProgress, SyncSubject};
use crate::interventions::Interventions;
use crate::probe::Prober;
use crate::probe::sync_check::{CommitBehaviour, SyncCheck};
use crate::reactor::{Instant, Timer, wall_seconds};
use crate::util::limits::SYNC_SAMPLE_INTERVAL;

/// The interval at which the `sync` keys are read while no check runs.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The sync checks of one Raft group.
#[derive(Default)]
pub(in crate::interventions) struct SyncChecks {
    scopes: RefCell<Vec<ScopeCheck>>,
    /// Notified when a check has started outside the task that watches it.
    started: Event,
}

/// The check of one `sync` key.
struct ScopeCheck {
    subject: SyncSubject,
    progress: SyncProgress,
    running: Option<SyncCheck>,
}

impl ScopeCheck {
    fn behaviour(&self) -> CommitBehaviour {
        if self.subject.host.is_none() {
            return CommitBehaviour::Delayed("its member key has no valid conn_url".into());
        }
        let running = self.running.as_ref();
        running.map(SyncCheck::behaviour).unwrap_or_default()
    }

    /// Updates the result, and starts or stops the sessions.
    fn advance(&mut self, prober: &Prober, now: Instant) {
        self.progress.observe(&self.subject, &self.behaviour(), now);
        let host = self
            .subject
            .host
            .as_ref()
            .filter(|_| self.progress.needs_check());
        self.running = host.map(|host| {
            let running = self.running.take();
            running.unwrap_or_else(|| prober.start_sync_check(host.clone()))
        });
    }
}

impl Interventions {
    /// Runs until the task is cancelled, and only while the sync check is enabled.
    pub(in crate::interventions) async fn watch_sync(self: Rc<Self>, prober: Prober) {
        loop {
            let started = self.sync_checks.started.listen();
            self.advance_sync_checks(&prober);
            let (commands, is_running) = {
                let scopes = self.sync_checks.scopes.borrow();
                let commands = scopes.iter().filter_map(|it| {
                    let result = it.progress.result.as_ref()?;
                    self.driver.ask(|member| {
                        member.unshared_sync_result(
                            &it.subject.path,
                            it.subject.version,
                            result,
                            wall_seconds(),
                        )
                    })
                });
                let commands: Vec<_> = commands.collect();
                (commands, scopes.iter().any(|it| it.running.is_some()))
            };
            self.share(commands).await;
            let interval = if is_running {
                SYNC_SAMPLE_INTERVAL
            } else {
                IDLE_INTERVAL
            };
            or(started, async { _ = Timer::after(interval).await }).await;
        }
    }

    /// Closes the sessions after the sync check was disabled.
    pub(in crate::interventions) fn stop_sync_checks(&self) {
        self.sync_checks.scopes.take();
    }

    /// Brings the checks into line with the `sync` keys in the store.
    fn advance_sync_checks(&self, prober: &Prober) {
        let (mut before, now) = (self.sync_checks.scopes.take(), Instant::now());
        let advance = |subject: SyncSubject| {
            let known = before.iter().position(|it| it.subject.path == subject.path);
            let known = known.map(|at| before.swap_remove(at));
            let progress = known
                .as_ref()
                .filter(|it| it.subject.version == subject.version);
            let progress = progress.map(|it| it.progress.clone()).unwrap_or_else(|| {
                SyncProgress::new(
                    self.driver
                        .ask(|it| it.stored_sync_result(&subject.path, subject.version)),
                    now,
                )
            });
            let known = known.filter(|it| it.subject.host == subject.host);
            let mut check = ScopeCheck {
                running: known.and_then(|it| it.running),
                subject,
                progress,
            };
            check.advance(prober, now);
            check
        };
        let scopes = self
            .driver
            .view_store(|it| SyncSubject::all(it.store, it.seal))
            .unwrap_or_default()
            .into_iter()
            .map(advance)
            .collect();
        self.sync_checks.scopes.replace(scopes);
    }

    /// Returns the prober if a first standby needs a proof.
    fn sync_prober(&self) -> Option<Prober> {
        self.driver.prober().filter(Prober::requires_sync_check)
    }

    /// Returns `true` if [`Self::admits_sync`] may refuse a write.
    pub(crate) fn guards_sync(&self) -> bool {
        self.sync_prober().is_some()
    }

    /// Returns `false` if writing `value` into the `sync` key under `path` must fail for now. Never waits.
    pub(crate) fn admits_sync(&self, path: &str, value: &str) -> bool {
        let Some(prober) = self.sync_prober() else {
            return true;
        };
        self.advance_sync_checks(&prober);
        let mut scopes = self.sync_checks.scopes.borrow_mut();
        let is_meant = |it: &SyncSubject| it.path == path && it.needs_proof_for(value);
        let Some(check) = scopes.iter_mut().find(|it| is_meant(&it.subject)) else {
            return true;
        };
        // The pause after an earlier failure, as during the promotion, must not delay the standby.
        let is_first = !check.progress.is_refusing();
        check
            .running
            .take_if(|it| is_first && matches!(it.behaviour(), CommitBehaviour::Unobservable(_)));
        let is_admitted = check.progress.admits(&check.behaviour(), Instant::now());
        check.advance(&prober, Instant::now());
        self.sync_checks.started.notify(1);
        if is_first && !is_admitted {
            log::info!(
                "{}: sync check: the standby becomes synchronous once commits are seen to wait for it",
                self.driver.name
            );
        }
        is_admitted
    }
}

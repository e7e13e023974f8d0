//! One PostgreSQL server, and the task that probes it on its schedule and keeps its last result.
//! The task ends when no cluster lists the server any more.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

use event_listener::{Event, EventListener};
use rand::RngExt as _;

use super::{Inner, Prober};
use crate::patroni::conn_url::Host;
use crate::probe::ask::{ProbeOptions, ProbeOutcome};
use crate::probe::audit::Auditor;
use crate::probe::refusal::HbaRefusal;
use crate::probe::rest_api::{self, PatroniReport};
use crate::probe::schedule::ProbeHistory;
use crate::probe::transport::TransportFallback;
use crate::probe::write_check::WriteCheck;
use crate::probe::{Health, Login, ProbeAnswer, Report, readers, rewind_slot};
use crate::reactor::{self, Instant, Timer};
use crate::util::limits::{AUDIT_DELAY, AUDIT_INTERVAL};

/// The hosts of a server's `conn_url`, and its `api_url`.
pub(super) type ServerAddresses = (Vec<Host>, Option<Rc<str>>);

pub(super) struct Server {
    addresses: ServerAddresses,
    report: RefCell<Report>,
    /// What stands for the answer to a startup packet, for a time.
    refusal: Cell<Option<Box<HbaRefusal>>>,
    /// Set while only the second transport of `sslmode` works.
    fallback: Cell<Option<TransportFallback>>,
    /// The last start time of the postmaster that Patroni has reported.
    started: Cell<Option<String>>,
    /// Number of probes started and completed.
    begun: Cell<u64>,
    ended: Cell<u64>,
    /// Set to probe the server at once, before its next time.
    wanted: Cell<bool>,
    /// See [`Target::defers_login`](crate::probe::Target::defers_login).
    defers_login: Cell<bool>,
    kick: Event,
    done: Event,
    task: RefCell<Option<smol::Task<()>>>,
    write_check: RefCell<Option<WriteCheck>>,
    audit: RefCell<Option<smol::Task<()>>>,
    readers: RefCell<Option<smol::Task<()>>>,
    /// See [`Target::has_rewind_slot`](crate::probe::Target::has_rewind_slot).
    has_rewind_slot: Cell<bool>,
    rewind_slot: RefCell<Option<smol::Task<()>>>,
}

impl Server {
    /// Begins to probe these addresses.
    pub(super) fn start(addresses: ServerAddresses, inner: Weak<Inner>) -> Rc<Self> {
        let name = addresses.0.first().map_or(String::new(), Host::to_string);
        let report = Report {
            rest_api_url: rest_api::origin(addresses.1.as_deref()).map(Into::into),
            ..Report::unknown(name.as_str().into())
        };
        let server = Rc::new(Self {
            addresses,
            report: RefCell::new(report),
            fallback: Cell::new(None),
            refusal: Cell::new(None),
            started: Cell::new(None),
            begun: Cell::new(0),
            ended: Cell::new(0),
            wanted: Cell::new(true),
            defers_login: Cell::new(false),
            kick: Event::new(),
            done: Event::new(),
            task: RefCell::new(None),
            write_check: RefCell::new(None),
            audit: RefCell::new(None),
            readers: RefCell::new(None),
            has_rewind_slot: Cell::new(false),
            rewind_slot: RefCell::new(None),
        });
        let task = reactor::spawn(watch(inner, Rc::downgrade(&server)));
        *server.task.borrow_mut() = Some(task);
        server
    }

    pub(super) fn report(&self) -> Report {
        Report {
            write_check: self
                .write_check
                .borrow()
                .as_ref()
                .and_then(WriteCheck::report),
            ..self.report.borrow().clone()
        }
    }

    /// Returns `true` if the sessions of the checks connect to `host`.
    pub(super) fn is_at(&self, host: &Host) -> bool {
        self.addresses.0.first() == Some(host)
    }

    /// Returns `false` while the role may not exist, or the write check needs the server to stay idle.
    pub(super) fn may_commit_mark(&self) -> bool {
        let write_check = self.write_check.borrow();
        !self.defers_login.get()
            && !write_check
                .as_ref()
                .is_some_and(WriteCheck::suspends_commits)
    }

    /// Records that a mark was committed.
    pub(super) fn on_mark(&self) {
        self.write_check
            .borrow()
            .iter()
            .for_each(WriteCheck::on_mark);
    }

    /// Applies the settings to the write check, the slot and the audit. A running audit keeps its schedule.
    pub(super) fn configure_sessions(self: &Rc<Self>, inner: &Rc<Inner>) {
        self.configure_write_check(inner);
        self.configure_rewind_slot(inner);
        self.readers.take();
        let settings = inner.settings.borrow();
        let has_login = settings.enabled && settings.options.identity.password.is_some();
        let host = self
            .addresses
            .0
            .first()
            .filter(|_| has_login && !self.defers_login.get());
        let task = host.map(|host| {
            self.audit.take().unwrap_or_else(|| {
                reactor::spawn(keep_auditing(
                    Rc::downgrade(inner),
                    Rc::downgrade(self),
                    host.clone(),
                ))
            })
        });
        self.audit.replace(task);
    }

    /// Starts, restarts or stops the write check, as the settings require. All of its sessions must
    /// reach the same server, so it uses only the first host.
    fn configure_write_check(&self, inner: &Inner) {
        let settings = inner.settings.borrow();
        let check = settings.write_interval.zip(self.addresses.0.first());
        let check = check.filter(|_| !self.defers_login.get());
        self.write_check.replace(check.map(|(interval, host)| {
            let runner = inner.session_runner.clone();
            WriteCheck::start(runner, host.clone(), settings.options.clone(), interval)
        }));
    }

    /// Starts or stops advancing the slot for `pg_rewind`.
    pub(super) fn set_rewind_slot(self: &Rc<Self>, exists: bool, inner: &Rc<Inner>) {
        if self.has_rewind_slot.replace(exists) != exists {
            self.configure_rewind_slot(inner);
        }
    }

    fn configure_rewind_slot(self: &Rc<Self>, inner: &Rc<Inner>) {
        let settings = inner.settings.borrow();
        let has_login = settings.enabled && settings.options.identity.password.is_some();
        let host = self.addresses.0.first();
        let host = host.filter(|_| has_login && self.has_rewind_slot.get());
        self.rewind_slot.replace(host.map(|host| {
            let (inner, server) = (Rc::downgrade(inner), Rc::downgrade(self));
            reactor::spawn(keep_rewind_slot(inner, server, host.clone()))
        }));
    }

    /// Starts to observe the readers on `host`, unless that is needless or in progress.
    fn observe_readers(self: &Rc<Self>, inner: &Inner, host: Host, options: ProbeOptions) {
        let mut task = self.readers.borrow_mut();
        task.take_if(|it| it.is_finished());
        if task.is_some() || !readers::is_due(&self.report.borrow()) {
            return;
        }
        let (runner, server) = (inner.audit_runner.clone(), Rc::downgrade(self));
        let on_wait = move || {
            if let Some(server) = server.upgrade() {
                server.report.borrow_mut().reader_seen = Some(Instant::now());
            }
        };
        let observation = async move { readers::observe(&runner, &host, options, on_wait).await };
        *task = Some(reactor::spawn(observation));
    }

    /// Suspends or resumes the logins of the probe, the write check and the audit.
    pub(super) fn defer_login(self: &Rc<Self>, defers: bool, inner: &Rc<Inner>) {
        if self.defers_login.replace(defers) != defers {
            self.configure_sessions(inner);
            self.ask_soon();
        }
    }

    /// Has it probed before its next time. Returns the number of that probe.
    pub(super) fn ask_soon(&self) -> u64 {
        self.wanted.set(true);
        self.kick.notify(usize::MAX);
        // A running probe began before this call and does not count.
        self.begun.get().saturating_add(1)
    }

    /// What to wait for before asking again; none once the probe of this number has ended.
    pub(super) fn pending(&self, number: u64) -> Option<EventListener> {
        (self.ended.get() < number).then(|| self.done.listen())
    }

    /// Drops its result, and wakes those who wait for one: probing was switched off.
    pub(super) fn forget(&self) {
        let mut report = self.report.borrow_mut();
        *report = Report {
            rest_api_url: report.rest_api_url.take(),
            ..Report::unknown(report.target.clone())
        };
        self.done.notify(usize::MAX);
    }

    /// Resolves when the server must be probed: at `due`, or earlier on request.
    async fn turn(server: &Weak<Self>, due: Option<Instant>) {
        loop {
            let Some(kicked) = server.upgrade().and_then(|server| {
                let kicked = server.kick.listen();
                (!server.wanted.get()).then_some(kicked)
            }) else {
                return;
            };
            let Some(due) = due else {
                kicked.await;
                continue;
            };
            let kicked = async {
                kicked.await;
                false
            };
            let is_due = async {
                Timer::at(due).await;
                true
            };
            if smol::future::or(kicked, is_due).await {
                return;
            }
        }
    }

    fn note(
        &self,
        asked: &ProbeOutcome,
        patroni: PatroniReport,
        tally: &ProbeHistory,
        began: Instant,
        ended: Instant,
    ) {
        let mut report = self.report.borrow_mut();
        // A restart between two probes has interrupted the health too.
        let started = patroni.as_ref().ok().and_then(|it| it.started.as_ref());
        let has_restarted = started.is_some_and(|new| {
            let former = self.started.replace(Some(new.clone()));
            former.is_some_and(|it| it != *new)
        });
        if report.health != tally.health || has_restarted {
            report.since = Some(ended);
        }
        *report = Report {
            target: asked.host.to_string().into(),
            asked: Some(ended),
            duration: ended.saturating_duration_since(began),
            latency: asked.latency.or(report.latency),
            answer: Some(asked.answer.clone()),
            login: asked.login.clone(),
            protection: asked.protection,
            tls_failure: asked.tls_failure(),
            certificates: std::mem::take(&mut report.certificates),
            rest_api_url: report.rest_api_url.take(),
            patroni: Some(patroni),
            is_unresponsive: matches!(asked.answer, ProbeAnswer::Silent { connected } if connected || report.is_unresponsive),
            write_check: None,
            audit: report.audit.take(),
            reader_seen: report.reader_seen,
            tries: tally.tries,
            health: tally.health,
            since: report.since,
        };
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Wake the callers that wait for its result.
        self.done.notify(usize::MAX);
    }
}

/// Probes one server as long as a cluster lists it.
async fn watch(inner: Weak<Inner>, server: Weak<Server>) {
    let mut tally = ProbeHistory::NEW;
    let mut due = None;
    let mut first = true;
    loop {
        Server::turn(&server, due).await;
        let (Some(inner), Some(server)) = (inner.upgrade(), server.upgrade()) else {
            return;
        };
        if !inner.settings.borrow().enabled {
            server.wanted.set(false);
            (tally, due) = (ProbeHistory::NEW, None);
            continue;
        }
        // Boxed, so that its memory is only allocated while it runs.
        let (began, ended) = Box::pin(probe(&inner, &server, &mut tally)).await;
        let schedule = inner.settings.borrow().schedule;
        let mut next = tally.next(&schedule, began, ended);
        if std::mem::take(&mut first) && tally.health == Health::Healthy {
            // Spread the probes of servers that were found at the same time.
            let sooner = schedule
                .interval
                .mul_f64(reactor::rng().random_range(0.0..0.5));
            next = next.checked_sub(sooner).unwrap_or(next);
        }
        due = Some(next);
    }
}

/// Audits one server until the task is dropped.
async fn keep_auditing(inner: Weak<Inner>, server: Weak<Server>, host: Host) {
    let mut auditor = Auditor::new(host);
    Timer::after(AUDIT_DELAY).await;
    while let Some(audit) = inner
        .upgrade()
        .map(|inner| Prober { inner }.audit(&mut auditor))
    {
        if let Some(report) = audit.await
            && let Some(server) = server.upgrade()
        {
            server.report.borrow_mut().audit = Some(report.into());
        }
        Timer::after(AUDIT_INTERVAL).await;
    }
}

/// Advances the slot for `pg_rewind` until the task is dropped. It logs in only where the probe has, because
/// PostgreSQL logs each refusal.
async fn keep_rewind_slot(inner: Weak<Inner>, server: Weak<Server>, host: Host) {
    let access = || {
        let (inner, server) = (inner.upgrade()?, server.upgrade()?);
        let is_admitted = matches!(server.report.borrow().login, Some(Login::Queried { .. }));
        let options = inner.settings.borrow().options.clone();
        is_admitted.then(|| (inner.audit_runner.clone(), options))
    };
    loop {
        if let Some((runner, options)) = access() {
            Box::pin(rewind_slot::keep_advancing(&runner, &host, options)).await;
        }
        Timer::after(rewind_slot::RETRY_PAUSE).await;
    }
}

/// Runs one probe and records its result. Returns when it began and ended.
async fn probe(inner: &Inner, server: &Rc<Server>, tally: &mut ProbeHistory) -> (Instant, Instant) {
    let _turn = inner.turns.acquire().await;
    let (schedule, mut options) = {
        let settings = inner.settings.borrow();
        (settings.schedule, settings.options.clone())
    };
    if server.defers_login.get() {
        Rc::make_mut(&mut options.identity).password = None;
    }
    options.fallback = server.fallback.take();
    options.certificates = Rc::new(server.report.borrow().certificates.clone().into());
    if server.wanted.replace(false) {
        server.refusal.take();
        options.fallback = None;
    }
    server.begun.set(server.begun.get().saturating_add(1));
    let began = Instant::now();
    let (asked, patroni) = ask(inner, server, &options).await;
    let ended = Instant::now();
    if inner.settings.borrow().enabled {
        let before = server.report();
        server.fallback.set(asked.fallback.clone());
        server.report.borrow_mut().certificates = options.certificates.take();
        match &asked.answer {
            // A server that could not be probed has not failed.
            ProbeAnswer::NoTarget(_) | ProbeAnswer::TlsFailed(_) => *tally = ProbeHistory::NEW,
            answer => tally.add(&schedule, answer.is_accepting(), began),
        }
        server.note(&asked, patroni, tally, began, ended);
        if server.report.borrow().is_change_from(&before) {
            inner.log_change(server, &before);
        }
        options.fallback = asked.fallback;
        server.observe_readers(inner, asked.host, options);
    }
    server.ended.set(server.ended.get().saturating_add(1));
    server.done.notify(usize::MAX);
    (began, ended)
}

/// Asks PostgreSQL and Patroni at the same time.
async fn ask(
    inner: &Inner,
    server: &Server,
    options: &ProbeOptions,
) -> (ProbeOutcome, PatroniReport) {
    let (hosts, api_url) = &server.addresses;
    let patroni = async {
        let last = server.report.borrow().patroni.clone();
        let _retry = match last {
            Some(Err(why)) => Some(inner.rest_api_retries.try_acquire().ok_or(why)?),
            _ => None,
        };
        inner.runner.ask_patroni(api_url.as_deref(), options).await
    };
    let refusal = server.refusal.take();
    let postgres = async {
        match refusal.filter(|it| it.is_recent(Instant::now())) {
            Some(refusal) if inner.runner.knock(&refusal.outcome.host, options).await => {
                Err(refusal)
            }
            _ => Ok(inner.runner.ask(hosts, options).await),
        }
    };
    let (asked, patroni) = smol::future::zip(postgres, patroni).await;
    let asked = match asked {
        Ok(asked) => asked,
        Err(refusal) if refusal.agrees_with(&patroni) => {
            let asked = refusal.outcome.clone();
            server.refusal.set(Some(refusal));
            return (asked, patroni);
        }
        Err(_) => inner.runner.ask(hosts, options).await,
    };
    let refusal = HbaRefusal::of(&asked, &patroni, Instant::now());
    server.refusal.set(refusal.map(Box::new));
    (asked, patroni)
}

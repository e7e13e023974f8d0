//! The tasks that check all clusters and request `alive_url`. They and the dispatcher's tasks
//! end when the [`ClusterNotifier`] is dropped.
//!
//! Single-threaded; no borrow of a cell is held across an await.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use super::deliver::{host_name, request_alive_url};
use super::dispatcher::Dispatcher;
use super::notification::Delivery;
use super::outbox::Outbox;
use super::watch::{BothClocks, ClusterState, ClustersWatch, Reported};
use crate::appliance::host;
use crate::appliance::update::events::UpdateEvent;
use crate::config::{HttpUrl, NotifyConfig};
use crate::driver::Driver;
use crate::driver::liveness::ProgressWatch;
use crate::failover::{Absence, Assessment, Note};
use crate::probe::Prober;
use crate::reactor::{self, Instant, Timer};
use crate::status::NotificationOverview;
use crate::util::logging::throttle::LogThrottles;

/// The maximum and minimum intervals between two checks of the clusters.
const LOOK_PAUSE_MAX: Duration = Duration::from_secs(10);
const LOOK_PAUSE_MIN: Duration = Duration::from_secs(1);

/// Replaces [`LOOK_PAUSE_MAX`] with the write check, whose faults are reported within 15 s.
const WRITE_CHECK_PAUSE: Duration = Duration::from_secs(2);

/// Time between two requests of `alive_url`.
const ALIVE_PAUSE: Duration = Duration::from_secs(60);

/// The name of `alive_url` in metrics and commands.
pub const ALIVE_NAME: &str = "alive_url";

/// Where the state of the clusters comes from.
pub struct NotifierSources {
    /// Returns the name and directory of each configured cluster, including those that have not
    /// started.
    pub configured: Box<dyn Fn() -> Vec<(String, PathBuf)>>,
    /// The members that run.
    pub members: Box<dyn Fn() -> Vec<Rc<Driver>>>,
    /// Returns why the cluster of this name has no running member.
    pub absence: Box<dyn Fn(&str) -> Absence>,
    /// The alarms about the configuration.
    pub alarms: Rc<RefCell<Vec<Note>>>,
    /// Whether every cluster makes progress.
    pub progress: Rc<ProgressWatch>,
    /// The results of the probes.
    pub prober: Prober,
}

/// Notifies the configured targets as long as it exists.
pub struct ClusterNotifier {
    shared: Rc<NotifierState>,
    alive: RefCell<Option<AliveSender>>,
    /// The task that checks the clusters, or `None` while notifications are not configured.
    looking: RefCell<Option<smol::Task<()>>>,
}

struct NotifierState {
    sources: NotifierSources,
    watch: RefCell<ClustersWatch>,
    dispatcher: Rc<Dispatcher>,
}

/// Requests `alive_url`.
struct AliveSender {
    url: HttpUrl,
    counts: Rc<RefCell<NotificationOverview>>,
    _task: smol::Task<()>,
}

impl ClusterNotifier {
    /// Starts with a configuration.
    pub fn new(config: &NotifyConfig, sources: NotifierSources) -> Self {
        let notifier = Self {
            shared: Rc::new(NotifierState {
                sources,
                watch: RefCell::new(ClustersWatch::new(
                    host_name(),
                    config.after,
                    host::uptime(),
                )),
                dispatcher: Rc::default(),
            }),
            alive: RefCell::default(),
            looking: RefCell::default(),
        };
        notifier.configure(config);
        notifier
    }

    /// Changes the configuration, and retries the undelivered notifications at once.
    pub fn configure(&self, config: &NotifyConfig) {
        let shared = &self.shared;
        shared.watch.borrow_mut().set_after(config.after);
        shared.dispatcher.configure(&config.targets);
        let before = self.alive.take();
        *self.alive.borrow_mut() = config.alive_url.as_ref().map(|url| {
            let same = before.filter(|sender| sender.url == *url);
            same.unwrap_or_else(|| AliveSender::start(url, shared))
        });
        let mut looking = self.looking.borrow_mut();
        match config.is_off() {
            true => {
                *looking = None;
                // Events that occur while notifications are disabled must not be reported later.
                shared.watch.borrow_mut().retain(&[]);
            }
            false => drop(looking.get_or_insert_with(|| reactor::spawn(look(shared.clone())))),
        }
    }

    /// The results for each target, for `status` and the metrics.
    pub fn overview(&self) -> Vec<NotificationOverview> {
        let targets = self.shared.dispatcher.overview().into_iter();
        let alive = self.alive.borrow();
        let alive = alive.iter().map(|sender| sender.counts.borrow().clone());
        targets.chain(alive).collect()
    }
}

/// Checks all clusters periodically.
async fn look(shared: Rc<NotifierState>) {
    loop {
        let longest = shared.look().await;
        let pause = shared.watch.borrow().after() / 4;
        Timer::after(pause.clamp(LOOK_PAUSE_MIN, longest)).await;
    }
}

impl NotifierState {
    /// Checks each cluster once. Returns the maximum interval until the next check.
    async fn look(&self) -> Duration {
        let mut longest = LOOK_PAUSE_MAX;
        let updates = UpdateEvent::latest();
        let news = self
            .watch
            .borrow_mut()
            .observe_updates(&updates, reactor::wall_clock());
        self.dispatcher.report_host(news);
        let configured = (self.sources.configured)();
        let names: Vec<&str> = configured.iter().map(|(name, _)| name.as_str()).collect();
        self.watch.borrow_mut().retain(&names);
        self.dispatcher.retain(&configured);
        let members = (self.sources.members)();
        Driver::refresh_clusters(&members).await;
        for (name, folder) in &configured {
            let outbox = self.dispatcher.outbox(name, folder);
            self.recall(&outbox).await;
            let member = members.iter().find(|member| *member.name == **name);
            let cluster = match member {
                Some(member) => {
                    let prober = &self.sources.prober;
                    let reports = prober.reports(name);
                    member.assess(&reports, prober.fresh())
                }
                None => Assessment::not_started(name, "", (self.sources.absence)(name)),
            };
            if cluster.has_write_check() {
                longest = WRITE_CHECK_PAUSE;
            }
            let failovers = member.map(|member| member.failovers());
            let state = ClusterState {
                name,
                condition: &cluster.condition.sentence,
                verdict: &cluster.failover,
                writes: &cluster.writes,
                failovers: failovers.as_deref(),
                has_diverged: member.is_some_and(|member| member.has_diverged()),
            };
            let moment = BothClocks {
                now: Instant::now(),
                wall: reactor::wall_clock(),
            };
            let mut notifications = self.watch.borrow_mut().observe(state, moment);
            if member.is_some() {
                let mut watch = self.watch.borrow_mut();
                notifications.extend(watch.observe_findings(state, &cluster, moment));
            }
            let reported = self.watch.borrow().reported(name);
            self.dispatcher.report(&outbox, &reported, notifications);
            let lasting = self.watch.borrow_mut().refresh(state, moment);
            for notification in lasting {
                self.dispatcher.refresh(&Rc::new(notification));
            }
            // Yield, so that voting is not delayed.
            smol::future::yield_now().await;
        }
        // Last, because the clusters' files have the problem that an earlier process has reported.
        self.check_configuration();
        longest
    }

    fn check_configuration(&self) {
        let (alarms, mut watch) = (self.sources.alarms.borrow(), self.watch.borrow_mut());
        let moment = BothClocks {
            now: Instant::now(),
            wall: reactor::wall_clock(),
        };
        let due = watch.observe_configuration(&alarms, moment);
        self.dispatcher.report_host(due);
        for lasting in watch.refresh_configuration(moment) {
            self.dispatcher.refresh(&Rc::new(lasting));
        }
    }

    /// Restores a cluster's reported problems from before this process started, or before
    /// notifications were disabled.
    async fn recall(&self, outbox: &Outbox) {
        let (saved, cluster) = (outbox.recall().await, outbox.cluster());
        let mut watch = self.watch.borrow_mut();
        if let Some(saved) = saved {
            watch.recall(cluster, &saved.reported, Instant::now());
            self.dispatcher.restore(outbox, saved.undelivered);
        } else if watch.is_new(cluster) {
            let reported = Reported {
                last_failover: None,
                ..outbox.reported()
            };
            watch.recall(cluster, &reported, Instant::now());
        }
    }

    /// Whether every cluster makes progress and no problem is reported.
    fn is_well(&self) -> bool {
        self.sources.progress.stalled().is_empty() && self.watch.borrow().is_well()
    }
}

impl AliveSender {
    fn start(url: &HttpUrl, shared: &Rc<NotifierState>) -> Self {
        let counts = Rc::new(RefCell::new(NotificationOverview {
            target: ALIVE_NAME.into(),
            ..NotificationOverview::default()
        }));
        Self {
            url: url.clone(),
            _task: reactor::spawn(report_alive(url.clone(), counts.clone(), shared.clone())),
            counts,
        }
    }
}

/// Requests `alive_url` every minute while all is well.
async fn report_alive(
    url: HttpUrl,
    counts: Rc<RefCell<NotificationOverview>>,
    shared: Rc<NotifierState>,
) {
    let throttles = LogThrottles::default();
    loop {
        if !shared.is_well() {
            Timer::after(LOOK_PAUSE_MIN).await;
            continue;
        }
        let delivery = Box::pin(request_alive_url(&url)).await;
        counts.borrow_mut().add(&delivery);
        if let Delivery::Refused(why) | Delivery::Failed(why) = &delivery
            && let Some(times) = throttles.count("failed")
        {
            log::warn!("notify: cannot request alive_url: {why}{times}");
        }
        Timer::after(ALIVE_PAUSE).await;
    }
}

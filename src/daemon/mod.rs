//! The witness's process: starts the configured clusters, and serves them until a signal ends it.
//!
//! * `clusters`: starts, reloads and stops the clusters; `certificates`: the TLS files of their ports.
//! * `signals`, `service_manager`: the interfaces to the operator and to systemd or PID 1.
//! * `memory`, `descriptors`, `sandbox`: the limits of the process.
//! * `updates`: downloads an appliance's updates, and decides when they may be installed.

use std::cell::RefCell;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use rustix::thread::disable_transparent_huge_pages;

use self::certificates::Certificates;
use self::clusters::RunningClusters;
use self::sandbox::Sandbox;
use self::service_manager::ServiceNotifier;
use self::signals::{Signal, Signals};
use crate::api::http;
use crate::api::http::site::{ConfiguredCluster, Site};
use crate::api::notify::{ClusterNotifier, NotifierSources};
use crate::appliance::update::TRIAL_STATE;
use crate::appliance::{host, remote};
use crate::config::{
    self, Config, ConfigSource, Env, HttpConfig, ReloadPlan, SelectionRules, Source, reload,
};
use crate::disk::{self, Worker};
use crate::driver::state_claim;
use crate::failover::{ConfigurationReport, Note};
use crate::probe::Prober;
use crate::reactor::{self, Instant, Timer};
use crate::util::container;
use crate::util::limits;
use crate::util::logging;

mod certificates;
mod clusters;
mod descriptors;
mod memory;
mod sandbox;
mod service_manager;
mod signals;
mod updates;

/// Describes a configuration and this host for a support case, without secrets. May block.
pub type Describe = fn(&Config) -> String;

/// The shortest interval between two watchdog notifications to the service manager.
const WATCH_PAUSE_MIN: Duration = Duration::from_millis(100);

/// Serves `config`, which came from `source`, until a signal stops the process.
///
/// # Errors
/// Returns why the process could not start or continue, with the remedy.
pub fn run(config: Config, source: &ConfigSource, describe: Describe) -> Result<(), String> {
    log::info!(
        "pg-witness {}, {}",
        env!("CARGO_PKG_VERSION"),
        config.source
    );
    log_skipped(&config);
    if let Source::Demo = config.source {
        introduce(&config);
    }
    if container::engine().is_some() && config.http.as_ref().is_some_and(HttpConfig::is_loopback) {
        log::info!(
            "http: the status page listens on loopback, which a published port does not reach; to let the network read it, create the container with -e PG_WITNESS_HTTP_LISTEN=0.0.0.0:8272 -e PG_WITNESS_HTTP_READ_ONLY=true"
        );
    }
    // A separate task, because `block_on` polls its own future after every event.
    reactor::block_on(reactor::spawn(serve(config, source.clone(), describe)))
}

fn log_skipped(config: &Config) {
    for skipped in &config.skipped {
        let (kept, error) = (skipped.kept.join(", "), &skipped.error);
        if kept.is_empty() {
            log::error!("configuration file skipped: {error}");
        } else {
            log::error!("{kept}: configuration not reloaded: {error}");
        }
    }
}

/// Explains the demonstration cluster that runs if there is no configuration.
fn introduce(config: &Config) {
    let Some(cluster) = config.clusters.first() else {
        return;
    };
    log::info!(
        "no configuration was found: running a single-member demonstration cluster on {}, with its Raft state in {}",
        cluster.self_addr,
        cluster.data_dir.display()
    );
    log::info!(
        "to set up a real cluster, press Ctrl-C and see pg-witness help getting-started; pg-witness --help lists the commands"
    );
}

async fn serve(config: Config, source: ConfigSource, describe: Describe) -> Result<(), String> {
    memory::check(&config);
    descriptors::raise(&config);
    // If the kernel gives huge pages to every process (`always`), each touched region takes 2 MB.
    let _ = disable_transparent_huge_pages(true);
    // This must happen while the process has a single thread.
    let sandbox = Sandbox::enter(&config);
    let worker = Worker::start()
        .map_err(|error| format!("cannot start the thread for disk writes: {error}"))?;
    let _awake = updates::stay_awake_on_trial(worker.clone());
    let notify = Rc::new(ServiceNotifier::new(&Env::of_process()));
    let certificates = Rc::new(Certificates::default());
    let loaded = certificates.load(&config, &config).await;
    loaded.map_err(|refusal| refusal.why)?;
    let mut witness = Witness::new(config, worker, sandbox, certificates, describe);
    witness.review(None);
    witness.serve_http();
    // Before the start, which takes seconds if a key is derived: an unhandled signal would
    // terminate the process.
    let mut signals = Signals::listen()
        .map_err(|error| format!("cannot install the signal handlers: {error}"))?;
    let mut reload_wanted = false;
    let clusters = witness.config.borrow().clusters.clone();
    let start = async { Some(witness.clusters.start(clusters).await) };
    let told_to_end = async {
        ended_early(&mut signals, &mut reload_wanted).await;
        None
    };
    match smol::future::or(start, told_to_end).await {
        None => return Ok(()),
        Some(started) => started?,
    }
    if reload_wanted {
        witness.reload(&source).await;
    }
    notify.ready();
    #[cfg(feature = "test-hooks")]
    reactor::spawn(stop_engines_when_told(witness.clusters.clone())).detach();
    let _updates = witness.updates(&notify);
    let watched = reactor::spawn(watch_over(witness.clusters.clone(), notify.clone()));
    let told = async {
        witness.until_told(&mut signals, &source, &notify).await;
        Ok(())
    };
    let stopped = async { Err(watched.await) };
    // A stalled cluster cannot be stopped cleanly either.
    if let Err(clusters) = smol::future::or(told, stopped).await {
        return Err(given_up(&clusters));
    }
    notify.stopping();
    witness.clusters.stop().await;
    Ok(())
}

/// Resolves when a termination signal arrives during the start. Sets `reload_wanted` if a reload is
/// requested meanwhile.
async fn ended_early(signals: &mut Signals, reload_wanted: &mut bool) {
    loop {
        match signals.next().await {
            Signal::Reload => *reload_wanted = true,
            Signal::End(name) => {
                log::info!("shutting down: received {name}");
                return;
            }
        }
    }
}

/// Sends watchdog notifications (`WatchdogSec=`) and the vote state to the service manager while
/// every cluster makes progress. If a stall lasts and no service manager kills the process, returns
/// the stalled clusters, so that the caller exits.
async fn watch_over(clusters: RunningClusters, notify: Rc<ServiceNotifier>) -> Vec<Rc<str>> {
    let asked = notify
        .watchdog_period()
        .unwrap_or(limits::ENGINE_CHECK_PERIOD);
    let pause = asked.clamp(WATCH_PAUSE_MIN, limits::ENGINE_CHECK_PERIOD);
    let mut stopped = Duration::ZERO;
    let mut told = None;
    let is_board = host::is_board();
    loop {
        let stalled = clusters.progress.stalled();
        if stalled.is_empty() {
            stopped = Duration::ZERO;
            notify.watchdog(|| {
                let state = clusters.vote_state();
                if told.replace(state) != Some(state) && state.needs_person() {
                    clusters.members().iter().for_each(|it| it.show_problems());
                }
                match is_board {
                    true => format!("{state}\n{TRIAL_STATE}={}", clusters.trial_state()),
                    false => state.to_string(),
                }
            });
            if is_board && let Some(obstacle) = clusters.main_obstacle() {
                notify.send(&format!("{}{obstacle}", host::OBSTACLE));
            }
        } else {
            if stopped.is_zero() {
                log::error!("{}", no_progress(&stalled));
            }
            stopped = stopped.saturating_add(pause);
            if stopped > limits::LAST_RESORT {
                return stalled;
            }
        }
        // Up to 0.45 s late, which matters only to a `WATCHDOG_USEC` below 0.9 s; an appliance uses
        // 4 s.
        Timer::some_time_after(pause).await;
        clusters.progress.pass(pause);
    }
}

fn no_progress(clusters: &[Rc<str>]) -> String {
    let seconds = limits::ENGINE_SILENCE_MAX.as_secs();
    format!(
        "Raft processing has made no progress for {seconds} s in cluster {}",
        clusters.join(", ")
    )
}

fn given_up(clusters: &[Rc<str>]) -> String {
    let why = no_progress(clusters);
    format!("{why}; exiting so that the service manager restarts pg-witness")
}

/// Test hook: stops the engines after the number of milliseconds in an environment variable.
#[cfg(feature = "test-hooks")]
async fn stop_engines_when_told(clusters: RunningClusters) {
    let after = std::env::var("PG_WITNESS_STOP_ENGINES_AFTER_MS");
    let Some(after) = after.ok().and_then(|ms| ms.parse().ok()) else {
        return;
    };
    Timer::after(Duration::from_millis(after)).await;
    for member in clusters.members() {
        member.stop_engine_tasks();
    }
}

/// Reads the configuration for a reload, without the `refused` files.
async fn read_again(
    mut source: ConfigSource,
    running: Config,
    refused: Vec<(PathBuf, String)>,
) -> Result<Config, String> {
    // An appliance reloads only what PID 1 has received, even if it has started from the card.
    if host::is_board() {
        source.file = Some(
            [remote::UNPACKED, remote::CURRENT, remote::CONFIGURATION]
                .iter()
                .collect(),
        );
    }
    // Reading may block on a disk or a name server, which must not delay Raft on this thread.
    let read = smol::unblock(move || {
        let rules = SelectionRules {
            claim: Some(state_claim),
            running: Some(&running),
            refused: &refused,
        };
        let mut config = config::load_usable(&source, &Env::of_process(), rules)?;
        disk::relocation::redirect(&mut config.clusters);
        Ok::<_, config::ConfigError>(config)
    });
    read.await.map_err(|error| error.to_string())
}

/// Notifies the configured targets of what happens to the clusters.
fn notifier(
    config: &Rc<RefCell<Config>>,
    clusters: &RunningClusters,
    alarms: &Rc<RefCell<Vec<Note>>>,
) -> ClusterNotifier {
    let (running, absent, shared) = (clusters.clone(), clusters.clone(), config.clone());
    let config = config.borrow();
    let sources = NotifierSources {
        configured: Box::new(move || {
            let config = shared.borrow();
            let clusters = config.clusters.iter();
            clusters
                .map(|c| (c.name.clone(), c.data_dir.clone()))
                .collect()
        }),
        members: Box::new(move || running.members()),
        absence: Box::new(move |name| absent.absence(name)),
        alarms: alarms.clone(),
        progress: clusters.progress.clone(),
        prober: clusters.prober.clone(),
    };
    ClusterNotifier::new(&config.notify, sources)
}

/// A setting that the running process cannot apply.
#[derive(Debug)]
struct Refusal {
    /// The cluster that has the setting, unless it concerns the whole process.
    cluster: Option<String>,
    why: String,
}

struct Witness {
    sandbox: Sandbox,
    /// Shared with the status page.
    config: Rc<RefCell<Config>>,
    clusters: RunningClusters,
    notifier: Rc<ClusterNotifier>,
    /// Serves the status page and the API, unless they are disabled.
    http: Option<smol::Task<()>>,
    started: Instant,
    /// The alarms about the configuration, for the status and the notifications.
    alarms: Rc<RefCell<Vec<Note>>>,
    describe: Describe,
}

impl Witness {
    fn new(
        config: Config,
        worker: Worker,
        sandbox: Sandbox,
        certificates: Rc<Certificates>,
        describe: Describe,
    ) -> Self {
        let clusters = RunningClusters::new(worker, Prober::new(&config.probe), certificates);
        let config = Rc::new(RefCell::new(config));
        let alarms = Rc::default();
        Self {
            notifier: Rc::new(notifier(&config, &clusters, &alarms)),
            sandbox,
            clusters,
            config,
            http: None,
            started: Instant::now(),
            alarms,
            describe,
        }
    }

    /// Starts or restarts the status page and the API with the current configuration.
    fn serve_http(&mut self) {
        // Drop the old server first, to free its port.
        self.http = None;
        let config = self.config.borrow().http.clone();
        self.http = config.map(|config| {
            let site = Rc::new(self.site(&config));
            reactor::spawn(http::server::serve(site, config))
        });
    }

    /// Builds the site that the HTTP server serves.
    fn site(&self, http: &HttpConfig) -> Site {
        let clusters = self.clusters.clone();
        let (shared, describe) = (self.config.clone(), self.describe);
        let about = move || {
            let config = shared.borrow().clone();
            Box::pin(smol::unblock(move || describe(&config))) as Pin<Box<_>>
        };
        let (shared, absent) = (self.config.clone(), self.clusters.clone());
        let configured = move || {
            let config = shared.borrow();
            let clusters = config.clusters.iter().map(|cluster| ConfiguredCluster {
                name: cluster.name.clone(),
                self_addr: cluster.self_addr.to_string(),
                absence: absent.absence(&cluster.name),
            });
            clusters.collect()
        };
        let notifier = self.notifier.clone();
        let mut site = Site::new(
            http,
            configured,
            self.clusters.prober.clone(),
            move || clusters.members(),
            self.clusters.progress.clone(),
        );
        site.about = Box::new(about);
        site.alarms = self.alarms.clone();
        site.notifications = Box::new(move || notifier.overview());
        let certificates = self.clusters.certificates.clone();
        site.tls = certificates.server(None);
        site.certificates = Box::new(move || (certificates.overview(), certificates.notes()));
        site.started = self.started;
        site
    }

    /// On an appliance, starts the tasks that download and permit updates.
    fn updates(&self, notify: &Rc<ServiceNotifier>) -> Option<[smol::Task<()>; 2]> {
        let config = self.config.borrow();
        let settings = config.appliance.as_ref().filter(|_| host::is_board())?;
        let permit = updates::permit(self.clusters.clone(), notify.clone());
        let fetch = updates::fetch(settings.update.clone());
        Some([reactor::spawn(permit), reactor::spawn(fetch)])
    }

    /// Handles signals until one terminates the process.
    async fn until_told(
        &mut self,
        signals: &mut Signals,
        source: &ConfigSource,
        notify: &ServiceNotifier,
    ) {
        loop {
            match signals.next().await {
                Signal::Reload => {
                    notify.reloading();
                    self.reload(source).await;
                    notify.ready();
                }
                Signal::End(name) => {
                    log::info!("shutting down: received {name}");
                    return;
                }
            }
        }
    }

    /// Publishes the problems of the configuration in effect, and the `refusal` of the last reload.
    fn review(&self, refusal: Option<&str>) {
        let report = ConfigurationReport::new(&self.config.borrow(), refusal);
        self.alarms.replace(report.alarms);
        self.clusters.report(report.clusters);
    }

    /// Reads the configuration, and installs its certificates if it is accepted. A file of `conf.d` that
    /// this process cannot apply is skipped like an invalid one.
    async fn accept_reload(&self, source: &ConfigSource) -> Result<(Config, ReloadPlan), String> {
        let old = self.config.borrow().clone();
        let mut refused: Vec<(PathBuf, String)> = Vec::new();
        loop {
            let new = read_again(source.clone(), old.clone(), refused.clone()).await?;
            let plan = reload(&old, &new)?;
            let mut refusals = self.sandbox.refusals(&new);
            if refusals.is_empty() {
                match self.clusters.certificates.load(&old, &new).await {
                    Ok(()) => return Ok((new, plan)),
                    Err(refusal) => refusals.push(refusal),
                }
            }
            for Refusal { cluster, why } in refusals {
                let file = cluster.and_then(|name| new.files.get(&name));
                match file.filter(|file| refused.iter().all(|(known, _)| known != *file)) {
                    Some(file) => refused.push((file.clone(), why)),
                    None => return Err(why),
                }
            }
        }
    }

    /// Handles SIGHUP: applies a new configuration. A rejected configuration changes nothing.
    async fn reload(&mut self, source: &ConfigSource) {
        let (new, plan) = match self.accept_reload(source).await {
            Ok(planned) => planned,
            Err(error) => {
                log::error!("configuration not reloaded: {error}");
                return self.review(Some(&error));
            }
        };
        logging::set_level(new.log.level);
        logging::set_format(new.log.format, new.cluster_names());
        for warning in &new.warnings {
            if !self.config.borrow().warnings.contains(warning) {
                log::warn!("configuration: {warning}");
            }
        }
        log_skipped(&new);
        memory::check(&new);
        descriptors::raise(&new);
        if let Some(probe) = &plan.probe {
            self.clusters.prober.configure(probe);
        }
        if let Some(notify) = &plan.notify {
            self.notifier.configure(notify);
        }
        let summary = plan.summary();
        let names: Vec<String> = new.cluster_names().collect();
        let old = self.config.replace(new);
        self.review(None);
        self.clusters.change(plan.clusters, &names).await;
        // An appliance has no shell in which an operator could do this, and little space.
        for removed in old
            .clusters
            .into_iter()
            .filter(|it| host::is_board() && !names.contains(&it.name))
        {
            if let Err(error) = smol::unblock(move || disk::remove_state(&removed.data_dir)).await {
                log::warn!(
                    "{}: cannot delete the state of the removed cluster: {error}",
                    removed.name
                );
            }
        }
        if plan.http_changed {
            self.serve_http();
        }
        log::info!("configuration reloaded{summary}");
    }
}

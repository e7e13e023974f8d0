//! The data that the server reports: this process, its clusters and their probes.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::UNIX_EPOCH;

use super::request::{HttpRequest, INTENDED_MAX, Policy};
use super::usage::Usage;
use crate::appliance::host;
use crate::appliance::host::start::StartCause;
use crate::config::HttpConfig;
use crate::driver::Driver;
use crate::driver::liveness::ProgressWatch;
use crate::failover::{Absence, Assessment, Note};
use crate::net::tls::TlsServer;
use crate::probe::Prober;
use crate::reactor::{self, Instant};
use crate::status::summary::{ClusterSummary, Summary};
use crate::status::{CertificateOverview, NotificationOverview, Overview, Watcher};
use crate::util::logging;
use crate::util::logging::throttle::LogThrottles;

/// Produces the text of `/diagnose.txt`: host, configuration and state, without secrets. This may
/// be slow.
pub type About = Box<dyn Fn() -> Pin<Box<dyn Future<Output = String>>>>;

type CertificateSource = dyn Fn() -> (Vec<CertificateOverview>, Vec<String>);

/// A configured cluster, which may not have started.
#[derive(Debug, Clone)]
pub struct ConfiguredCluster {
    /// The cluster's name.
    pub name: String,
    /// The address of this witness in the cluster.
    pub self_addr: String,
    /// The cause, if no member runs for the cluster.
    pub absence: Absence,
}

/// The clusters that a request asks for.
pub(super) struct AskedClusters {
    pub(super) running: Vec<Rc<Driver>>,
    /// The configured clusters whose member has not started.
    pub(super) not_started: Vec<ConfiguredCluster>,
}

/// The server's data sources and access policy.
pub struct Site {
    /// The members that run.
    members: Box<dyn Fn() -> Vec<Rc<Driver>>>,
    /// Returns the configured clusters, including those that have not started. The list is empty if
    /// no witness runs.
    configured: Box<dyn Fn() -> Vec<ConfiguredCluster>>,
    /// Whether every cluster makes progress.
    progress: Rc<ProgressWatch>,
    prober: Prober,
    pub(super) policy: Policy,
    /// The source of `/diagnose.txt`. By default it describes only the host.
    pub about: About,
    /// The start time of the witness.
    pub started: Instant,
    /// The last reported start time by the wall clock, in seconds since the epoch.
    started_at_s: Cell<u64>,
    /// The alarms about the configuration, which change at a reload.
    pub alarms: Rc<RefCell<Vec<Note>>>,
    /// The results of the notifications.
    pub notifications: Box<dyn Fn() -> Vec<NotificationOverview>>,
    /// The port's certificate, if the caller reloads it. Otherwise the server reads it once.
    pub tls: Option<Rc<TlsServer>>,
    /// The certificates of all ports, and the notes about them.
    pub certificates: Box<CertificateSource>,
    throttles: LogThrottles,
}

impl Site {
    /// Returns a site that calls `configured` and `members` to get the current clusters and members
    /// for each request.
    pub fn new(
        config: &HttpConfig,
        configured: impl Fn() -> Vec<ConfiguredCluster> + 'static,
        prober: Prober,
        members: impl Fn() -> Vec<Rc<Driver>> + 'static,
        progress: Rc<ProgressWatch>,
    ) -> Self {
        Self {
            members: Box::new(members),
            about: Box::new(|| Box::pin(smol::unblock(host::system))),
            configured: Box::new(configured),
            alarms: Rc::default(),
            notifications: Box::new(Vec::new),
            tls: None,
            certificates: Box::new(Default::default),
            progress,
            prober,
            policy: Policy::new(config),
            started: Instant::now(),
            started_at_s: Cell::default(),
            throttles: LogThrottles::default(),
        }
    }

    /// Returns a message that identifies this witness, if the request is intended for another one.
    pub(super) fn mistaken(&self, request: &HttpRequest) -> Option<String> {
        let intended = request.intended_for.as_deref()?;
        let mut intended_addrs = intended.split(',').map(str::trim);
        let ours = (self.configured)();
        let is_ours = |address: &str| ours.iter().any(|cluster| cluster.self_addr == address);
        if ours.is_empty() || intended_addrs.any(is_ours) {
            return None;
        }
        let clusters = ours.iter().take(INTENDED_MAX);
        let names: Vec<String> = clusters
            .map(|cluster| format!("{} ({})", cluster.name, cluster.self_addr))
            .collect();
        let this = match self.policy.may_read(request) {
            true => format!("the one for {}", names.join(", ")),
            false => "another".into(),
        };
        Some(format!(
            "The witness on this port is {this}. The witness with self_addr {} is not running, or \
             has another http.listen address.",
            crate::util::format::shown(intended)
        ))
    }

    /// Logs that a request was refused because too many are being answered.
    pub fn report_busy(&self) {
        if let Some(times) = self.throttles.count("busy") {
            log::warn!("http: request refused: too many requests are in progress{times}");
        }
    }

    /// Logs that a client's TLS handshake has failed.
    pub fn report_tls(&self, client: IpAddr, why: &dyn std::fmt::Display) {
        if let Some(times) = self.throttles.count("tls") {
            log::warn!("http: TLS handshake with {client} failed: {why}{times}");
        }
    }

    /// Logs that a connection could not be accepted.
    pub fn report_accept(&self, error: &io::Error) {
        if let Some(times) = self.throttles.count("accept") {
            log::warn!("http: cannot accept a connection: {error}{times}");
        }
    }

    /// All clusters, or the one of that name.
    pub(super) fn asked(&self, cluster: Option<&str>) -> AskedClusters {
        let is_asked = |name: &str| cluster.is_none_or(|only| only == name);
        let mut running = (self.members)();
        running.retain(|member| is_asked(&member.name));
        let mut not_started = (self.configured)();
        not_started.retain(|cluster| {
            let mut running = running.iter();
            is_asked(&cluster.name) && !running.any(|member| *member.name == *cluster.name)
        });
        AskedClusters {
            running,
            not_started,
        }
    }

    /// Probes every PostgreSQL server of these members now. The clusters are probed concurrently,
    /// because an unresponsive server takes seconds.
    pub(super) async fn probe(&self, members: &[Rc<Driver>]) {
        let probes = members.iter().map(|member| {
            let (prober, name) = (self.prober.clone(), member.name.clone());
            reactor::spawn(async move { prober.probe_now(&name).await })
        });
        for probe in probes.collect::<Vec<_>>() {
            probe.await;
        }
    }

    /// Returns the full assessment of each cluster. Other tasks run between two clusters.
    pub(super) async fn overview(&self, asked: &AskedClusters) -> Overview {
        let mut clusters = Vec::new();
        self.look_at(asked, |it| clusters.push(it)).await;
        let watcher = self.watcher();
        Overview { watcher, clusters }
    }

    /// A line for each cluster. Only one cluster's overview is held at a time: there may be
    /// hundreds.
    pub(super) async fn summary(&self, asked: &AskedClusters) -> Summary {
        let mut clusters = Vec::new();
        let keep = |cluster| clusters.push(ClusterSummary::from(cluster));
        self.look_at(asked, keep).await;
        Summary::new(self.watcher(), clusters)
    }

    /// Assesses each cluster and passes it to `keep`, yielding in between.
    async fn look_at(&self, asked: &AskedClusters, mut keep: impl FnMut(Assessment)) {
        Driver::refresh_clusters(&asked.running).await;
        for it in &asked.not_started {
            keep(Assessment::not_started(&it.name, &it.self_addr, it.absence));
        }
        for member in &asked.running {
            let reports = self.prober.reports(&member.name);
            keep(member.assess(&reports, self.prober.fresh()));
            smol::future::yield_now().await;
        }
    }

    /// Whether several clusters are configured.
    pub(super) fn has_several(&self) -> bool {
        (self.configured)().len() > 1
    }

    fn watcher(&self) -> Watcher {
        let usage = Usage::now();
        let time = reactor::wall_clock().duration_since(UNIX_EPOCH);
        let started = time
            .ok()
            .and_then(|now| now.checked_sub(self.started.elapsed()));
        let (certificates, tls_notes) = (self.certificates)();
        let notes = [host::notes(), tls_notes].concat();
        Watcher {
            start_time_s: started.map(|started| self.started_at(started.as_secs())),
            version: env!("CARGO_PKG_VERSION"),
            time: logging::now(),
            uptime_s: self.started.elapsed().as_secs(),
            start_cause: StartCause::of_this_board(),
            stalled: self.stalled(),
            alarms: self.alarms.borrow().clone(),
            notes,
            memory_bytes: usage.memory_bytes,
            cpu_ms: usage.cpu_ms,
            open_files: usage.open_files,
            notifications: (self.notifications)(),
            certificates,
        }
    }

    /// Returns the start time of the process, in seconds since the epoch. Prometheus interprets a
    /// new value as a restart, so it changes only if the wall clock was set.
    fn started_at(&self, found: u64) -> u64 {
        let before = self.started_at_s.get();
        if found.abs_diff(before) > 2 {
            self.started_at_s.set(found);
        }
        self.started_at_s.get()
    }

    /// Returns a message that names the stalled clusters, if there are any.
    pub(super) fn stalled(&self) -> Option<String> {
        let stalled = self.progress.stalled();
        (!stalled.is_empty()).then(|| {
            format!(
                "Raft processing has made no progress in cluster {}",
                stalled.join(", ")
            )
        })
    }

    /// Returns the reason why this witness is not a connected voter, or `None` if it is one.
    pub(super) async fn unready(&self) -> Option<String> {
        let members = (self.members)();
        Driver::refresh_clusters(&members).await;
        for ConfiguredCluster { name, .. } in (self.configured)() {
            let why = match members.iter().find(|member| *member.name == *name) {
                Some(member) => member.unready(),
                None => Some("not started yet; see the log for the cause".into()),
            };
            if let Some(why) = why {
                return Some(format!("{name}: {why}"));
            }
            smol::future::yield_now().await;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_for_another_witness_is_detected() {
        let site = |self_addrs: &[&str]| {
            let configured: Vec<ConfiguredCluster> = self_addrs
                .iter()
                .map(|self_addr| ConfiguredCluster {
                    name: "orders".into(),
                    self_addr: (*self_addr).into(),
                    absence: Absence::Starting,
                })
                .collect();
            Site::new(
                &HttpConfig::default(),
                move || configured.clone(),
                Prober::default(),
                Vec::new,
                Rc::default(),
            )
        };
        let request = |intended: Option<&str>| HttpRequest {
            intended_for: intended.map(str::to_owned),
            ..HttpRequest::default()
        };
        let site_of_two = site(&["127.0.0.19:2222", "127.0.0.19:2224"]);
        for (intended, ours) in [
            (None, true),
            (Some("127.0.0.19:2222"), true),
            // A cluster was added to the file, and the witness not restarted yet.
            (Some("127.0.0.19:2223, 127.0.0.19:2224"), true),
            (Some("127.0.0.19:2223"), false),
            (Some(""), false),
        ] {
            let mistaken = site_of_two.mistaken(&request(intended));
            assert_eq!(mistaken.is_none(), ours, "{intended:?}");
        }
        let told = site_of_two.mistaken(&request(Some("127.0.0.19:2223")));
        let told = told.unwrap();
        assert!(told.contains("orders (127.0.0.19:2222)"), "{told}");
        assert!(told.contains("with self_addr 127.0.0.19:2223"), "{told}");
        // An appliance serves its status page before its witness runs.
        assert_eq!(site(&[]).mistaken(&request(Some("127.0.0.19:2223"))), None);
    }
}

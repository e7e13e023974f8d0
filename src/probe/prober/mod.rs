//! Knows which servers the clusters have, and hands out the results of their probes.
//!
//! Members with the same addresses share a [`server`], also across clusters.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use smol::lock::Semaphore;

use self::server::{Server, ServerAddresses};
use super::ask::{ProbeOptions, ProbeRunner};
use super::audit::{AuditReport, Auditor};
use super::mark::{self, Mark, Marker, Possession};
use super::schedule::Schedule;
use super::sync_check::SyncCheck;
use super::{Health, MemberReport, ProbeAnswer, Report, Target};
use crate::config::{ProbeConfig, shown};
use crate::patroni::conn_url::{self, Host, UrlError};
use crate::patroni::servers::PostgresServer;
use crate::util::limits;

mod server;

/// Probes the servers of all clusters, each on its own schedule and never twice at a
/// time. Clones share one prober. Probing ends when the last clone is dropped.
#[derive(Clone)]
pub struct Prober {
    inner: Rc<Inner>,
}

struct Inner {
    settings: RefCell<Settings>,
    clusters: RefCell<BTreeMap<Rc<str>, Vec<ProbedMember>>>,
    /// Servers by their addresses. Servers that no cluster lists any more are removed.
    servers: RefCell<BTreeMap<ServerAddresses, Weak<Server>>>,
    runner: ProbeRunner,
    /// Opens the sessions of the two checks and of the mark, which must not wait for a probe of the same address.
    session_runner: Rc<ProbeRunner>,
    /// Opens the sessions of the audit, `readers` and `rewind_slot`, which must delay neither a probe nor a check.
    audit_runner: Rc<ProbeRunner>,
    turns: Semaphore,
    rest_api_retries: Semaphore,
}

struct Settings {
    enabled: bool,
    schedule: Schedule,
    /// Age at which a result is old.
    fresh: Duration,
    options: ProbeOptions,
    /// The interval of the write check, if that is enabled.
    write_interval: Option<Duration>,
    /// Whether `probe.sync_check` is on.
    requires_sync_check: bool,
}

/// A member and its server.
struct ProbedMember {
    target: Target,
    server: Result<Rc<Server>, UrlError>,
}

impl From<&ProbeConfig> for Settings {
    fn from(config: &ProbeConfig) -> Self {
        Self {
            enabled: config.enabled,
            schedule: Schedule {
                interval: config.interval,
                retry_pause: config.retry_pause,
                tries: config.tries,
            },
            fresh: config.fresh(),
            options: config.into(),
            write_interval: (config.enabled && config.write_check).then_some(config.write_interval),
            requires_sync_check: config.enabled && config.sync_check,
        }
    }
}

impl Default for Prober {
    fn default() -> Self {
        Self::new(&ProbeConfig::default())
    }
}

impl Prober {
    /// Creates a prober. If probing is disabled, it keeps the targets but probes
    /// nothing.
    pub fn new(config: &ProbeConfig) -> Self {
        let runner = ProbeRunner::default();
        let inner = Inner {
            settings: RefCell::new(config.into()),
            clusters: RefCell::default(),
            servers: RefCell::default(),
            session_runner: runner.with_own_limits().into(),
            audit_runner: runner.with_own_limits().into(),
            runner,
            turns: Semaphore::new(limits::PROBES_AT_ONCE),
            rest_api_retries: Semaphore::new(limits::REST_API_RETRIES_AT_ONCE),
        };
        Self {
            inner: Rc::new(inner),
        }
    }

    /// Applies a new configuration at once.
    pub fn configure(&self, config: &ProbeConfig) {
        *self.inner.settings.borrow_mut() = config.into();
        for server in self.inner.servers() {
            if !config.enabled {
                server.forget();
            }
            server.configure_sessions(&self.inner);
            server.ask_soon();
        }
    }

    /// Age at which a result is old, as configured now.
    pub fn fresh(&self) -> Duration {
        self.inner.settings.borrow().fresh
    }

    /// Returns `true` if the write check is enabled.
    pub fn checks_writes(&self) -> bool {
        self.inner.settings.borrow().write_interval.is_some()
    }

    /// Returns `true` if the first synchronous standby is recorded only after the sync check.
    pub fn requires_sync_check(&self) -> bool {
        self.inner.settings.borrow().requires_sync_check
    }

    /// Returns `true` if the sync check runs, and marks are committed. The write check permits those commits too.
    pub fn checks_sync(&self) -> bool {
        self.requires_sync_check() || self.checks_writes()
    }

    /// Starts the sync check on the server at `host`.
    pub fn start_sync_check(&self, host: Host) -> SyncCheck {
        let inner = Rc::downgrade(&self.inner);
        let options = move || Some(inner.upgrade()?.settings.borrow().options.clone());
        SyncCheck::start(self.inner.session_runner.clone(), host, options)
    }

    /// Commits a mark if one is needed, and tells the write check of that server.
    ///
    /// # Errors
    /// The login or the commit has failed, for this reason. It is bounded and printable.
    pub async fn commit_mark(&self, marker: &mut Marker) -> Result<Option<Mark>, Rc<str>> {
        let mut servers = self.inner.servers();
        servers.retain(|it| it.is_at(&marker.host));
        if !servers.iter().all(|it| it.may_commit_mark()) {
            return Ok(None);
        }
        let options = self.inner.settings.borrow().options.clone();
        let servers = Vec::from_iter(servers.into_iter().map(|it| Rc::downgrade(&it)));
        let mark = marker.commit(&self.inner.session_runner, options).await?;
        for server in servers
            .iter()
            .filter(|_| mark.is_some())
            .filter_map(Weak::upgrade)
        {
            server.on_mark();
        }
        Ok(mark)
    }

    /// Tests whether `server` has the mark. `is_author`: whether that server has committed it.
    pub async fn examine(
        &self,
        server: &PostgresServer,
        mark: Mark,
        is_author: bool,
    ) -> Possession {
        let options = self.inner.settings.borrow().options.clone();
        mark::examine(&self.inner.session_runner, options, server, mark, is_author).await
    }

    /// Returns one audit with the current settings. The future does not keep the prober alive.
    pub fn audit<'a>(
        &self,
        auditor: &'a mut Auditor,
    ) -> impl Future<Output = Option<AuditReport>> + use<'a> {
        let options = self.inner.settings.borrow().options.clone();
        let runner = self.inner.audit_runner.clone();
        // Boxed, so that its memory is only allocated while it runs.
        Box::pin(async move { auditor.run(&runner, options).await })
    }

    /// Replaces the servers of `cluster`; results of remaining servers are kept.
    /// Servers beyond [`limits::PROBE_MEMBERS_MAX`] and [`limits::PROBE_SERVERS_MAX`]
    /// are ignored, with a log line. Without targets the cluster is removed.
    pub fn set_targets(&self, cluster: &str, mut targets: Vec<Target>) {
        if targets.len() > limits::PROBE_MEMBERS_MAX {
            log::warn!(
                "{cluster}: too many PostgreSQL servers: probing only {} of {}",
                limits::PROBE_MEMBERS_MAX,
                targets.len()
            );
            targets.truncate(limits::PROBE_MEMBERS_MAX);
        }
        let mut members: Vec<ProbedMember> = Vec::with_capacity(targets.len());
        for target in targets {
            let server = match conn_url::hosts(&target.conn_url) {
                Ok(hosts) => match self.server((hosts, target.api_url.clone())) {
                    Some(server) => Ok(server),
                    None => continue,
                },
                Err(error) => Err(error),
            };
            if let Ok(server) = &server {
                server.defer_login(target.defers_login, &self.inner);
                server.set_rewind_slot(target.has_rewind_slot, &self.inner);
            }
            members.push(ProbedMember { target, server });
        }
        let old = if members.is_empty() {
            self.inner.clusters.borrow_mut().remove(cluster)
        } else {
            let mut clusters = self.inner.clusters.borrow_mut();
            clusters.insert(cluster.into(), members)
        };
        // Dropping the last reference to a server ends its task.
        drop(old);
        let mut servers = self.inner.servers.borrow_mut();
        servers.retain(|_, server| server.strong_count() > 0);
    }

    /// The reports on the servers of `cluster`, ordered by scope and member.
    pub fn reports(&self, cluster: &str) -> Vec<MemberReport> {
        let clusters = self.inner.clusters.borrow();
        let mut reports: Vec<MemberReport> = clusters
            .get(cluster)
            .into_iter()
            .flatten()
            .map(|member| MemberReport {
                scope: member.target.scope.clone(),
                member: member.target.member.clone(),
                report: member.report(),
            })
            .collect();
        reports.sort_by(|a, b| (&a.scope, &a.member).cmp(&(&b.scope, &b.member)));
        reports
    }

    /// Probes all servers of `cluster` now, and resolves when each has completed a
    /// probe that began after this call. If the future is dropped, the probes continue.
    /// Resolves at once if probing is disabled.
    pub async fn probe_now(&self, cluster: &str) {
        self.probe_selected_now(cluster, |_| true).await;
    }

    /// Like [`Self::probe_now`], for the servers whose names pass `is_selected`.
    pub async fn probe_selected_now(&self, cluster: &str, is_selected: impl Fn(&str) -> bool) {
        if !self.inner.settings.borrow().enabled {
            return;
        }
        let servers: Vec<Weak<Server>> = {
            let clusters = self.inner.clusters.borrow();
            let all = clusters.get(cluster).into_iter().flatten();
            let selected = all.filter(|it| is_selected(&it.target.member));
            let servers = selected.filter_map(|member| member.server.as_ref().ok());
            servers.map(Rc::downgrade).collect()
        };
        let marks: Vec<u64> = servers
            .iter()
            .map(|server| server.upgrade().map_or(0, |server| server.ask_soon()))
            .collect();
        for (server, mark) in servers.iter().zip(marks) {
            loop {
                // Do not wait for servers that were removed.
                let enabled = self.inner.settings.borrow().enabled;
                let pending = server.upgrade().and_then(|server| server.pending(mark));
                let Some(listener) = pending.filter(|_| enabled) else {
                    break;
                };
                listener.await;
            }
        }
    }

    /// The server with these addresses; none if there are too many servers.
    fn server(&self, addresses: ServerAddresses) -> Option<Rc<Server>> {
        let mut servers = self.inner.servers.borrow_mut();
        if let Some(known) = servers.get(&addresses).and_then(Weak::upgrade) {
            return Some(known);
        }
        if servers.len() >= limits::PROBE_SERVERS_MAX {
            log::warn!(
                "too many PostgreSQL servers: probing only the first {}",
                limits::PROBE_SERVERS_MAX
            );
            return None;
        }
        let server = Server::start(addresses.clone(), Rc::downgrade(&self.inner));
        server.configure_sessions(&self.inner);
        servers.insert(addresses, Rc::downgrade(&server));
        Some(server)
    }
}

impl ProbedMember {
    fn report(&self) -> Report {
        match &self.server {
            Ok(server) => server.report(),
            Err(error) => Report {
                answer: Some(ProbeAnswer::NoTarget(error.to_string().into())),
                ..Report::unknown("".into())
            },
        }
    }
}

impl Inner {
    fn servers(&self) -> Vec<Rc<Server>> {
        let servers = self.servers.borrow();
        servers.values().filter_map(Weak::upgrade).collect()
    }

    /// Logs one line for each member whose server's health or TLS failure has changed.
    fn log_change(&self, server: &Server, before: &Report) {
        let report = server.report();
        let Some(answer) = &report.answer else { return };
        let clusters = self.clusters.borrow();
        for (cluster, members) in clusters.iter() {
            for member in members {
                let same = member
                    .server
                    .as_ref()
                    .is_ok_and(|s| std::ptr::eq(&**s, server));
                if !same {
                    continue;
                }
                let who = format!(
                    "{cluster}: PostgreSQL of {} at {}",
                    shown(&member.target.member),
                    report.target
                );
                if let Some(why) = &report.tls_failure
                    && report.tls_failure != before.tls_failure
                {
                    log::warn!("{who}: TLS failed: {why}");
                }
                if let Some(why) = report.rest_api_tls_failure()
                    && Some(why) != before.rest_api_tls_failure()
                {
                    let member = shown(&member.target.member);
                    log::warn!("{cluster}: the REST API of {member}: TLS failed: {why}");
                }
                match report.health {
                    health if health == before.health => {}
                    Health::Healthy => log::info!("{who} accepts connections: {answer}"),
                    Health::Suspect if before.health == Health::Unhealthy => {}
                    Health::Suspect => {
                        log::info!("{who} did not accept a connection: {answer}; retrying");
                    }
                    Health::Unhealthy => log::warn!(
                        "{who} accepts no connections: {answer} ({} attempts)",
                        report.tries
                    ),
                    Health::Unknown => {}
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_interval_makes_no_result_old() {
        let mut config = ProbeConfig::default();
        let prober = Prober::new(&config);
        config.interval = prober.fresh() * 2;
        prober.configure(&config);
        assert!(prober.fresh() > config.interval);
    }
}

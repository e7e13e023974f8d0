//! Asks Patroni's REST API for the current role and WAL position of each server, because the Raft
//! state may be outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::config::{ClusterConfig, ProbeConfig};
use crate::driver::recover::Choice;
use crate::patroni::recovery::PatroniCluster;
use crate::probe::ask::{ProbeOptions, ProbeRunner};
use crate::probe::rest_api::{self, PatroniAnswer};
use crate::reactor;
use crate::util::format::shown;
use crate::util::limits::STATUS_SERVERS_MAX;
use crate::util::text::authority;

/// The responses of the running Patronis, by key prefix and server name.
#[derive(Default)]
pub(super) struct Reports(BTreeMap<(String, String), Rc<PatroniAnswer>>);

/// Returns the URLs at which a server may respond: the recorded one, and the same port on each
/// configured host, because the addresses may have changed.
fn urls(recorded: &str, config: &ClusterConfig) -> BTreeSet<String> {
    let Ok((host, is_tls)) = rest_api::host(Some(recorded)) else {
        return BTreeSet::new();
    };
    let scheme = if is_tls { "https" } else { "http" };
    let members = config.partner_addrs.iter().chain([&config.self_addr]);
    let moved = members.map(|it| format!("{scheme}://{}", authority(it.host(), host.port)));
    moved.chain([recorded.to_owned()]).collect()
}

impl Reports {
    pub(super) async fn request(
        probe: &ProbeConfig,
        config: &ClusterConfig,
        clusters: &[PatroniCluster],
    ) -> Self {
        let (runner, options) = (Rc::new(ProbeRunner::default()), ProbeOptions::from(probe));
        let mut requests = Vec::new();
        let servers = clusters
            .iter()
            .filter(|_| probe.enabled)
            .flat_map(|cluster| {
                let servers = cluster.servers.iter();
                servers.filter_map(|(name, it)| Some((&cluster.path, name, it.api_url.as_ref()?)))
            });
        for (path, name, recorded) in servers.take(STATUS_SERVERS_MAX) {
            for url in urls(recorded, config) {
                let (runner, options, is_recorded) =
                    (runner.clone(), options.clone(), url == *recorded);
                let request = async move { runner.ask_patroni(Some(&url), &options).await };
                requests.push((path, name, is_recorded, reactor::spawn(request)));
            }
        }
        let mut reports = Self::default();
        for (path, name, is_recorded, request) in requests {
            // Older releases of Patroni do not report their name.
            if let Ok(report) = request.await
                && report.name.as_ref().map_or(is_recorded, |it| it == name)
            {
                reports.insert(path, name, report);
            }
        }
        reports
    }

    pub(super) fn insert(&mut self, path: &str, name: &str, report: Rc<PatroniAnswer>) {
        self.0.insert((path.into(), name.into()), report);
    }

    pub(super) fn get(&self, cluster: &PatroniCluster, name: &str) -> Option<&PatroniAnswer> {
        let report = self.0.get(&(cluster.path.clone(), name.to_owned()));
        report.map(AsRef::as_ref)
    }

    /// Returns an error if a server other than the chosen one runs as a primary.
    pub(super) fn conflict(&self, choice: &Choice<'_>) -> Option<String> {
        let is_primary = |name: &&String| {
            let report = self.get(choice.cluster, name);
            **name != choice.primary && report.is_some_and(|it| it.is_primary)
        };
        let other = shown(choice.cluster.servers.keys().find(is_primary)?);
        Some(format!(
            "{other} is running as a primary, so promoting {} would cause split brain. Recover on {other}, or stop Patroni and PostgreSQL there",
            shown(&choice.primary)
        ))
    }
}

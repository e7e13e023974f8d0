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
use crate::util::format::in_sentence;
use crate::util::limits::STATUS_SERVERS_MAX;
use crate::util::text::authority;

/// The responses of the running Patronis, by key prefix and server name.
#[derive(Default)]
pub(super) struct Reports(BTreeMap<(String, String), Rc<PatroniAnswer>>);

/// Returns the URLs at which a server may respond: the recorded one, and the same port on each
/// configured host. The addresses may have changed, and another server's key may have expired.
fn urls(recorded: &str, config: &ClusterConfig) -> BTreeSet<String> {
    let Ok((host, is_tls)) = rest_api::host(Some(recorded)) else {
        return BTreeSet::new();
    };
    let scheme = if is_tls { "https" } else { "http" };
    let members = config.partner_addrs.iter().chain([&config.self_addr]);
    let moved = members.map(|it| format!("{scheme}://{}", authority(it.host(), host.port)));
    moved.chain([recorded.to_owned()]).collect()
}

/// Returns the name of the server that sent `report` from `url`, if it belongs to `cluster`.
fn responder<'a>(
    cluster: &'a PatroniCluster,
    url: &str,
    report: &PatroniAnswer,
) -> Option<&'a str> {
    // With Citus, a group follows the scope in the path.
    let is_in_path = |scope: &String| format!("{}/", cluster.path).contains(&format!("/{scope}/"));
    let is_same_scope = report.scope.as_ref().is_some_and(is_in_path);
    let server = cluster.servers.iter().find(|(name, record)| {
        let is_recorded = record.api_url.as_deref() == Some(url);
        match &report.name {
            Some(reported) => reported == *name && (is_recorded || is_same_scope),
            // Older releases of Patroni do not report their name.
            None => is_recorded,
        }
    });
    server.map(|(name, _)| name.as_str())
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
                let servers = cluster.servers.values();
                servers.filter_map(move |it| Some((cluster, it.api_url.as_ref()?)))
            });
        for (cluster, recorded) in servers.take(STATUS_SERVERS_MAX) {
            for url in urls(recorded, config) {
                let (runner, options, asked) = (runner.clone(), options.clone(), url.clone());
                let request = async move { runner.ask_patroni(Some(&asked), &options).await };
                requests.push((cluster, url, reactor::spawn(request)));
            }
        }
        let mut reports = Self::default();
        for (cluster, url, request) in requests {
            if let Ok(report) = request.await
                && let Some(name) = responder(cluster, &url, &report)
            {
                reports.insert(&cluster.path, name, report);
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
        let other = in_sentence(choice.cluster.servers.keys().find(is_primary)?);
        Some(format!(
            "{other} is running as a primary, so promoting {} would cause split brain. Recover on {other}, or stop Patroni and PostgreSQL there",
            in_sentence(&choice.primary)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patroni::recovery::clusters;

    #[test]
    fn server_is_identified_by_its_name_and_scope_or_by_its_url() {
        let keys = [
            ("/service/orders/sync", r#"{"leader":"pg1"}"#),
            ("/service/orders/members/pg2", r#"{"api_url":"http://b:1"}"#),
        ];
        let cluster = &clusters(keys.into_iter())[0];
        for (url, name, scope, expected) in [
            ("http://a:1", Some("pg1"), "orders", Some("pg1")),
            ("http://a:1", Some("pg2"), "orders", Some("pg2")),
            ("http://b:1", Some("pg1"), "orders", Some("pg1")),
            ("http://b:1", None, "orders", Some("pg2")),
            ("http://a:1", None, "orders", None),
            ("http://a:1", Some("pg3"), "orders", None),
            ("http://a:1", Some("pg1"), "order", None),
            ("http://a:1", Some("pg2"), "billing", None),
        ] {
            let report = PatroniAnswer {
                name: name.map(Into::into),
                scope: Some(scope.into()),
                ..PatroniAnswer::default()
            };
            let found = responder(cluster, url, &report);
            assert_eq!(found, expected, "{url} {name:?} {scope}");
        }
    }
}

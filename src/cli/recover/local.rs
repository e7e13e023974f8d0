//! Identifies the PostgreSQL server on this host.

use std::path::Path;

use crate::config::{ClusterConfig, PatroniServer};
use crate::driver::recover::Choice;
use crate::patroni::api_host;
use crate::patroni::recovery::PatroniCluster;

/// The evidence for the server on this host. A witness has none.
#[derive(Default)]
pub(super) struct LocalServer {
    /// The host in `self_addr`.
    host: Option<String>,
    /// The server in Patroni's file, which is still right after a change of address.
    configured: Option<PatroniServer>,
    /// Whether the data directory in that file contains no database.
    is_empty: bool,
}

impl LocalServer {
    pub(super) fn find(config: &ClusterConfig) -> Self {
        if config.etcd3.is_none() {
            return Self::default();
        }
        let configured = PatroniServer::read(Path::new(config.commands.patroni_file()));
        let data_dir = configured.as_ref().and_then(|it| it.data_dir.as_ref());
        let exists = data_dir.and_then(|it| it.join("PG_VERSION").try_exists().ok());
        Self {
            host: Some(config.self_addr.host().into()),
            is_empty: exists == Some(false),
            configured,
        }
    }

    fn configured_in(&self, cluster: &PatroniCluster) -> Option<&str> {
        let configured = self.configured.as_ref()?;
        (configured.scope == cluster.scope()).then_some(&configured.name)
    }

    /// Returns the name of the server of `cluster` on this host.
    pub(super) fn name_in<'a>(&'a self, cluster: &'a PatroniCluster) -> Option<&'a str> {
        let mut here = cluster.servers.iter().filter(|(_, server)| {
            self.host.is_some() && server.api_url.as_deref().and_then(api_host) == self.host
        });
        let only = here.next().filter(|_| here.next().is_none());
        let by_address = only.map(|(name, _)| name.as_str());
        self.configured_in(cluster).or(by_address)
    }

    /// Returns the servers on this host as the value of `--primary`, if each cluster has one.
    pub(super) fn names(&self, clusters: &[PatroniCluster]) -> Option<String> {
        if let [only] = clusters {
            return self.name_in(only).map(Into::into);
        }
        let existing = clusters.iter().filter(|it| !it.servers.is_empty());
        let names = existing.map(|it| Some(format!("{}/{}", it.scope(), self.name_in(it)?)));
        Some(names.collect::<Option<Vec<_>>>()?.join(","))
    }

    /// Returns `true` if the chosen server is on this host, and has no database.
    pub(super) fn lacks_database(&self, choice: &Choice<'_>) -> bool {
        self.is_empty && self.configured_in(choice.cluster) == Some(&choice.primary)
    }
}

//! Detects settings that two clusters must not have in common. Pure.

use std::collections::BTreeMap;

use pysyncobj::address::Address;

use crate::config::error::{ConfigError, Place, shown};
use crate::config::values::address::ip;
use crate::config::{Bind, ClusterConfig, Config};

/// The name, address, directory and ports that belong to one cluster alone.
pub struct Resources {
    name: String,
    unique: [(&'static str, String); 3],
    /// Each port, with the path of its key.
    ports: Vec<(&'static [&'static str], Bind)>,
}

impl Resources {
    pub fn of(cluster: &ClusterConfig) -> Self {
        let mut ports = vec![(["bind_addr"].as_slice(), cluster.bind())];
        if let Some(etcd3) = &cluster.etcd3 {
            ports.push((&["etcd3", "listen"], etcd3.listen.clone()));
        }
        Self {
            name: cluster.name.clone(),
            unique: [
                ("name", cluster.name.clone()),
                ("self_addr", cluster.self_addr.to_string()),
                ("data_dir", cluster.data_dir.display().to_string()),
            ],
            ports,
        }
    }

    /// Returns the error for this cluster, which is written at `place`, if it conflicts with `other`.
    pub fn conflict(&self, place: &Place, other: &Self) -> Option<ConfigError> {
        let name = &other.name;
        let mut pairs = self.unique.iter().zip(&other.unique);
        if let Some(((key, value), _)) = pairs.find(|(ours, theirs)| ours.1 == theirs.1) {
            let value = shown(value);
            let why =
                format!("{value} is already used by cluster {name}; each cluster needs its own");
            return Some(place.key(key).refuse(why));
        }
        let mut ports = other.ports.iter();
        ports.find_map(|(_, port)| self.collision(place, port, &format_args!("cluster {name}")))
    }

    /// Returns the error if one of this cluster's ports collides with `port`, which `owner` uses.
    pub fn collision(
        &self,
        place: &Place,
        port: &Bind,
        owner: &dyn std::fmt::Display,
    ) -> Option<ConfigError> {
        let (keys, bind) = self.ports.iter().rfind(|(_, it)| it.collides(port))?;
        let place = keys.iter().fold(place.clone(), |place, key| place.key(key));
        Some(place.refuse(format!(
            "{bind} is already used by {owner}; choose another port"
        )))
    }

    /// Returns the error if the cluster's own two ports collide.
    pub fn own_collision(&self, place: &Place) -> Option<ConfigError> {
        let [(_, raft), (_, etcd3)] = self.ports.as_slice() else {
            return None;
        };
        let error = self.collision(place, raft, &format_args!("cluster {}", self.name));
        error.filter(|_| raft.collides(etcd3))
    }
}

/// The number of clusters that the warning about a shared partner names.
const NAMED_MAX: usize = 5;

/// A host and port that several clusters list in `partner_addrs`. It leads to the member of at most one
/// of them, as if two sites have the same private addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedPartner {
    /// The name of each cluster, and the address as that cluster writes it.
    pub clusters: Vec<(String, Address)>,
}

impl SharedPartner {
    /// The next step.
    pub const REMEDY: &str = "Give each site its own addresses, for example in a tunnel; see pg-witness help several-clusters";

    /// Describes the problem, without a full stop.
    pub fn sentence(&self) -> String {
        let named = self.clusters.iter().take(NAMED_MAX);
        let names: Vec<&str> = named.map(|(name, _)| name.as_str()).collect();
        let more = match self.clusters.len().saturating_sub(NAMED_MAX) {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let address = self.clusters.first().map_or("", |(_, it)| it.as_str());
        format!(
            "The clusters {}{more} have the same partner {address}, so this host can reach the member of only one of them",
            names.join(", ")
        )
    }
}

impl Config {
    /// Returns the partners that several clusters have in common. Host names are not resolved.
    pub fn shared_partners(&self) -> Vec<SharedPartner> {
        let mut by_port: BTreeMap<(String, u16), Vec<(String, Address)>> = BTreeMap::new();
        for cluster in &self.clusters {
            for partner in &cluster.partner_addrs {
                let host = partner.host();
                // Link-local addresses on different interfaces are different hosts.
                let host = match ip(host).filter(|_| !host.contains('%')) {
                    Some(ip) => ip.to_canonical().to_string(),
                    None => host.trim_end_matches('.').to_ascii_lowercase(),
                };
                let users = by_port.entry((host, partner.port())).or_default();
                if users.last().is_none_or(|(name, _)| *name != cluster.name) {
                    users.push((cluster.name.clone(), partner.clone()));
                }
            }
        }
        let shared = by_port.into_values().filter(|users| users.len() > 1);
        shared.map(|clusters| SharedPartner { clusters }).collect()
    }
}

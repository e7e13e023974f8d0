//! What `pg-witness new-cluster` is asked for. Pure. What passes here needs no escapes in a path,
//! a shell, JSON or quoted YAML.

use std::net::IpAddr;

use crate::cli::arguments::Arguments;
use crate::cli::failure::UsageError;
use crate::config::shown;

/// Patroni names a replication slot after each server, and PostgreSQL's names end here.
const NAME_BYTES_MAX: usize = 63;

/// Two servers and their witness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    /// Patroni's `scope`, and the name of the folder.
    pub(super) name: String,
    /// Where PostgreSQL runs.
    pub(super) servers: [NewMachine; 2],
    /// The third vote.
    pub(super) witness: NewMachine,
}

/// One of the three.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NewMachine {
    /// Patroni's `name`, and the name of the machine's folder.
    pub(super) name: String,
    /// By which the others reach it.
    pub(super) ip: IpAddr,
}

impl NewCluster {
    /// The servers, and then the witness.
    pub(super) fn machines(&self) -> [&NewMachine; 3] {
        let [first, second] = &self.servers;
        [first, second, &self.witness]
    }
}

/// The order of `new-cluster CLUSTER SERVER=IP SERVER=IP WITNESS=IP`.
pub(in crate::cli) fn order(arguments: &mut Arguments) -> Result<NewCluster, UsageError> {
    let words = std::iter::from_fn(|| arguments.word());
    let words: Vec<String> = words.map(|word| word.to_string_lossy().into()).collect();
    let [cluster, first, second, witness] = words.as_slice() else {
        return Err(UsageError::new(
            "name the cluster, two servers and the witness: pg-witness new-cluster orders \
             pg1=10.0.1.1 pg2=10.0.2.1 witness=10.0.3.9",
        ));
    };
    let cluster = NewCluster {
        name: name(cluster)?,
        servers: [machine(first)?, machine(second)?],
        witness: machine(witness)?,
    };
    let [first, second, witness] = cluster.machines();
    for (one, other) in [(first, second), (first, witness), (second, witness)] {
        if let Some(why) = conflict(one, other) {
            return Err(UsageError::new(format!(
                "{} and {} {why}",
                one.name, other.name
            )));
        }
    }
    if cluster.servers.iter().any(|it| it.name == "witness") {
        return Err(refused(
            "witness",
            "the servers come first, and the witness last",
        ));
    }
    Ok(cluster)
}

fn refused(word: &str, why: &str) -> UsageError {
    UsageError::new(format!("\"{}\": {why}", shown(word)))
}

fn name(word: &str) -> Result<String, UsageError> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_name = word.starts_with(is_plain)
        && word.chars().all(|c| is_plain(c) || c == '-' || c == '_')
        && word.len() <= NAME_BYTES_MAX;
    is_name.then(|| word.into()).ok_or_else(|| {
        let why = format!(
            "a name has up to {NAME_BYTES_MAX} small letters, digits, hyphens and underscores, \
             the first a letter or digit"
        );
        refused(word, &why)
    })
}

/// `NAME=IP`. No host name: `pg_hba.conf` would need its reverse lookup, and on Debian a machine's
/// own name leads to the loopback.
fn machine(word: &str) -> Result<NewMachine, UsageError> {
    let named = word.split_once('=');
    let (called, ip) = named.ok_or_else(|| refused(word, "write NAME=IP, such as pg1=10.0.1.1"))?;
    let ip = ip.parse().map(|ip: IpAddr| ip.to_canonical());
    let why = "write an IP address without a port, such as 10.0.1.1 or fd00::1";
    let ip = ip.map_err(|_| refused(word, why))?;
    let is_special = match ip {
        IpAddr::V4(ip) => ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    if is_special || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() {
        let why = "write the address by which the two other machines reach this one";
        return Err(refused(word, why));
    }
    let name = name(called)?;
    Ok(NewMachine { name, ip })
}

/// Why two machines cannot be in one cluster.
fn conflict(one: &NewMachine, other: &NewMachine) -> Option<&'static str> {
    // As Patroni names their replication slots.
    if one.name.replace('-', "_") == other.name.replace('-', "_") {
        Some("count as the same name; give each machine its own")
    } else if one.ip == other.ip {
        Some("have the same address; a failover needs three machines")
    } else if one.ip.is_ipv4() != other.ip.is_ipv4() {
        Some("mix IPv4 and IPv6; use one of them for all three")
    } else {
        None
    }
}

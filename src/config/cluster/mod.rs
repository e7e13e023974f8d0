//! Converts the settings of one cluster, from any file or environment variable, to validated
//! addresses, names, durations and secrets.

use std::path::{Path, PathBuf};

use pysyncobj::address::Address;

use super::error::{ConfigError, Located};
use super::schema::section::Section;
use super::source::env::Env;
use super::source::{file, variables};
use super::values::{address, network};
use super::{Bootstrap, ClusterConfig, Commands, DEFAULT_PATRONI_FILE, Election, RepairRequest};
use super::{Etcd3Config, PlacementConfig, Timing};
use crate::util::limits::{CLUSTER_NAME_BYTES_MAX, PARTNERS_MAX};
use crate::util::secret::Secret;

pub(super) mod clusters;
pub(super) mod conflicts;
pub(super) mod etcd3;
pub(super) mod placement;
pub(super) mod selection;
pub(super) mod timing;

/// Linux's `PATH_MAX`.
const PATH_BYTES_MAX: usize = 4096;

/// The format of the configuration, which determines the defaults of missing values.
#[derive(Clone, Copy)]
pub enum Dialect<'a> {
    /// Patroni's `raft:` section or environment variables, with the `scope`. Patroni allows any
    /// scope, so it labels log lines but is never used as a directory name.
    Patroni(Option<&'a str>),
    /// pg-witness's JSON format, with the top-level `data_dir`.
    Own(Option<&'a Path>),
}

/// Validates a cluster after applying the `PG_WITNESS_*` variables. `top` is the top level of its
/// file.
pub fn read(
    cluster: &mut Section,
    top: &Section,
    dialect: Dialect<'_>,
    env: &Env,
) -> Result<ClusterConfig, ConfigError> {
    variables::overlay(cluster, env)?;
    let etcd3 = cluster.take_all("etcd3").pop();
    let remedy = "set the address at which the servers reach this witness, such as 10.0.0.9:2222";
    let said = cluster.required("self_addr", remedy)?;
    let self_addr = address::member(&said.value, &said.place)?;
    let bind_addr = cluster.text("bind_addr").map(address::bind).transpose()?;
    let partner_addrs = partners(cluster, &self_addr)?;
    let name = match dialect {
        Dialect::Patroni(scope) => scope.unwrap_or(self_addr.as_str()).to_owned(),
        Dialect::Own(_) => {
            safe_name(cluster.required("name", "give the cluster a short name, such as main")?)?
        }
    };
    let bootstrap = bootstrap(cluster, dialect, partner_addrs.is_empty())?;
    let election = election(cluster, etcd3.is_some())?;
    let data_dir = data_dir(cluster, dialect, &name)?;
    let password = password(cluster, env)?;
    let etcd3 = etcd3.map(|etcd3| Etcd3Config::read(&etcd3, &self_addr, env));
    let etcd3 = etcd3.transpose()?;
    let placement = match (&etcd3, cluster.text("vote")) {
        (None, _) => PlacementConfig::read(cluster, top)?,
        // Zones affect only the vote of a witness.
        (Some(_), None) => PlacementConfig::default(),
        (Some(_), Some(vote)) => {
            let why = "not allowed with etcd3, because the member on a server always votes; remove \
                 this setting";
            return Err(vote.place.refuse(why));
        }
    };
    let code = |key| cluster.text(key).map(|said| said.value.clone());
    let mut config = ClusterConfig {
        name,
        self_addr,
        bind_addr,
        partner_addrs,
        data_dir,
        password,
        password_file: cluster.path("password_file").map(|said| said.value),
        replaced_password: None,
        seal: None,
        bootstrap,
        election,
        timing: Timing::read(cluster)?,
        placement,
        allow_from: network::networks(cluster.texts("allow_from"))?,
        etcd3,
        patroni_config: cluster
            .text("patroni_config")
            .map(patroni_config)
            .transpose()?,
        repair: RepairRequest {
            adopt: code("adopt"),
            reset: code("reset"),
            recover: code("recover"),
        },
        commands: Commands::default(),
    };
    file::take_credential(&mut config, env)?;
    Ok(config)
}

/// Returns the partners without `self_addr` and without duplicates. PySyncObj keeps them in a set
/// and drops its own address, so that all nodes can use the same list.
fn partners(cluster: &Section, self_addr: &Address) -> Result<Vec<Address>, ConfigError> {
    let Some(said) = cluster.texts("partner_addrs") else {
        return Ok(Vec::new());
    };
    if said.value.len() > PARTNERS_MAX {
        let why = format!("more than the limit of {PARTNERS_MAX} partners");
        return Err(said.place.refuse(why));
    }
    let mut partners: Vec<Address> = Vec::new();
    for (index, text) in said.value.iter().enumerate() {
        let partner = address::member(text, &said.place.element(index))?;
        if partner != *self_addr && !partners.contains(&partner) {
            partners.push(partner);
        }
    }
    Ok(partners)
}

/// Reads `bootstrap`. Without partners there is no group to join: Patroni's controller then creates
/// a new one, whereas the JSON format requires an explicit `new`.
fn bootstrap(
    cluster: &Section,
    dialect: Dialect<'_>,
    alone: bool,
) -> Result<Bootstrap, ConfigError> {
    let words = [("join", Bootstrap::Join), ("new", Bootstrap::New)];
    match (cluster.word("bootstrap", &words)?, dialect) {
        (Some(Bootstrap::Join), _) | (None, Dialect::Own(_)) if alone => Err(cluster.missing(
            "partner_addrs",
            "list the servers, such as [\"10.0.0.1:2222\", \"10.0.0.2:2222\"], or set \
             bootstrap to \"new\" to create a Raft group with only this member",
        )),
        (said, _) => Ok(said.unwrap_or(Bootstrap::Unset)),
    }
}

/// Reads `election`. By default, the member on a data node campaigns as readily as its partners.
fn election(cluster: &Section, is_data_node: bool) -> Result<Election, ConfigError> {
    let words = [
        ("reluctant", Election::Reluctant),
        ("equal", Election::Equal),
    ];
    Ok(match cluster.word("election", &words)? {
        Some(election) => election,
        None if is_data_node => Election::Equal,
        None => Election::Reluctant,
    })
}

fn data_dir(cluster: &Section, dialect: Dialect<'_>, name: &str) -> Result<PathBuf, ConfigError> {
    match (cluster.text("data_dir"), dialect) {
        (Some(said), _) if said.value.contains('\0') => {
            Err(said.refuse("a path cannot contain a zero byte"))
        }
        (Some(said), _) if !said.value.is_empty() => Ok(PathBuf::from(&said.value)),
        // PySyncObj defaults to the current directory, which Patroni writes as an empty string.
        (Some(_), _) | (None, Dialect::Patroni(_)) => Ok(PathBuf::from(".")),
        (None, Dialect::Own(Some(folder))) => Ok(folder.join(name)),
        (None, Dialect::Own(None)) => Err(cluster.missing(
            "data_dir",
            "set the directory for the Raft state, such as /var/lib/pg-witness, in this cluster \
             or at the top level",
        )),
    }
}

/// Validates the path of Patroni's configuration. It is printed in commands that are pasted on
/// other hosts, so it must be absolute and fit on one line.
fn patroni_config(said: &Located<String>) -> Result<String, ConfigError> {
    let path = &said.value;
    said.check_length(PATH_BYTES_MAX)?;
    if path.starts_with('/') && !path.contains(char::is_control) {
        return Ok(path.clone());
    }
    Err(said.refuse(format!(
        "write the absolute path of Patroni's configuration on the servers, such as \
         {DEFAULT_PATRONI_FILE}"
    )))
}

/// Returns `password`, which may be empty in Patroni's file, or the content of `password_file`.
pub(super) fn password(cluster: &Section, env: &Env) -> Result<Option<Secret>, ConfigError> {
    match (cluster.text("password"), cluster.path("password_file")) {
        (Some(_), Some(file)) => Err(file
            .place
            .refuse("password and password_file are both set; remove one of them")),
        (Some(password), None) => Ok(Some(Secret::verbatim(&password.value))),
        (None, Some(file)) => Ok(Some(file::password_of(&file, env)?)),
        (None, None) => Ok(None),
    }
}

/// Validates a cluster name, which must be safe to use as one path component.
fn safe_name(said: &Located<String>) -> Result<String, ConfigError> {
    let name = &said.value;
    let harmless = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    let first = name
        .bytes()
        .next()
        .is_some_and(|b| b.is_ascii_alphanumeric());
    if first && name.bytes().all(harmless) && name.len() <= CLUSTER_NAME_BYTES_MAX {
        return Ok(name.clone());
    }
    Err(said.refuse(format!(
        "a cluster name must have up to {CLUSTER_NAME_BYTES_MAX} letters, digits, dots, hyphens \
         and underscores, and begin with a letter or digit"
    )))
}

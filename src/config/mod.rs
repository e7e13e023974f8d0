//! What the operator said: file, environment and flags, parsed once, validated
//! and typed. Nothing outside this module reads a file of the operator's, except that `net` reads
//! certificates.
//!
//! There are two formats: Patroni's own YAML, so that a witness can replace `patroni_raft_controller`,
//! and our JSON, for many clusters and for settings that Patroni lacks.
//!
//! 1. `source` finds the files and environment variables, and `syntax` parses them.
//! 2. `schema` has the table of all keys, and the tree of the values that were written.
//! 3. `cluster`, `http`, `probe`, `notify` and `appliance` turn that tree into validated types, with the
//!    parsers in `values`. `warnings` lists likely mistakes.
//!
//! `patroni` reads and edits Patroni's configuration, `reload` decides what a new configuration changes,
//! and `remedy_commands` writes the commands that fit the way in which the witness was started.

use std::net::IpAddr;
use std::path::PathBuf;

use log::LevelFilter;
use pysyncobj::address::Address;

use crate::util::logging::LogFormat;
use crate::util::secret::Secret;

pub mod appliance;
mod cluster;
mod error;
mod http;
mod notify;
mod patroni;
mod probe;
mod reload;
mod remedy_commands;
mod schema;
mod source;
mod syntax;
#[cfg(test)]
mod tests;
mod values;
mod warnings;

pub use appliance::addressing::Addressing;
pub use appliance::card::{BOOT, CONFIG_DIRECTORY};
pub use appliance::mistakes::CardMistake;
pub use appliance::update::UpdateConfig;
pub use appliance::wireguard::{WireguardConfig, WireguardPeer, key as wireguard_key};
pub use appliance::{ApplianceConfig, Ntp};
pub use cluster::etcd3::Etcd3Config;
pub use cluster::placement::{PlacementConfig, VotePolicy, ZonePolicy};
pub use cluster::timing::Timing;
pub use error::{ConfigError, Place, shown};
pub use http::{FormerPort, HttpConfig, file_token};
pub use notify::{Channel, HttpFormat, MailRelay, NotifyConfig, NotifyTarget, SHELL};
pub(crate) use patroni::etcd_leftovers;
pub use patroni::etcd3_section::Etcd3Section;
pub use patroni::migration::PatroniFile;
pub use patroni::server::{PatroniAccess, PatroniServer};
pub use probe::{LoginHost, ProbeConfig, SslMode};
pub use reload::port::{PortChange, PortFiles, port_change};
pub use reload::{ClusterChange, ReloadPlan, reload};
pub(crate) use remedy_commands::action::ActionKind;
pub use remedy_commands::action::RemedyAction;
pub use schema::keys::PASSWORD_FILE;
pub use schema::suggest::nearest;
pub use source::demo::DEMO_CLUSTER;
pub use source::env::Env;
pub use source::file::{is_configuration, read_password};
pub use source::load::{DEMO, appliance_alone, load, load_unwritten};
pub use source::variables::ON_A_BOARD;
pub use values::network::Subnet;
pub use values::remote::{HttpUrl, endpoint};
pub use values::tls::TlsListener;

pub use self::remedy_commands::{Commands, RemedyStep};

/// Everything that was configured.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// The clusters to vote in, at least one.
    pub clusters: Vec<ClusterConfig>,
    /// How to log.
    pub log: LogConfig,
    /// Where to serve the status; none if it is switched off.
    pub http: Option<HttpConfig>,
    /// How PostgreSQL servers are probed.
    pub probe: ProbeConfig,
    /// Who is notified that a failover would not work.
    pub notify: NotifyConfig,
    /// How the machine is to be set up, where it is ours.
    pub appliance: Option<ApplianceConfig>,
    /// Where all this came from.
    pub source: Source,
    /// The file of the service's variables that were read too, if it was.
    pub environment_file: Option<PathBuf>,
    /// What is odd but no reason to stop; to be logged at start.
    pub warnings: Vec<String>,
}

impl Config {
    /// The names of the clusters, in their order.
    pub fn cluster_names(&self) -> impl Iterator<Item = String> {
        self.clusters.iter().map(|cluster| cluster.name.clone())
    }
}

/// One cluster: a field for each of its keys.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterConfig {
    /// How logs and commands call it; in our file also its folder.
    pub name: String,
    /// The address by which the others know this member.
    pub self_addr: Address,
    /// Where to listen, when that is not what `self_addr` implies; see
    /// [`ClusterConfig::bind`].
    pub bind_addr: Option<Bind>,
    /// The other members as configured, without `self_addr`, without repetition.
    pub partner_addrs: Vec<Address>,
    /// The folder of this cluster's state.
    pub data_dir: PathBuf,
    /// The password, whichever way it was given.
    pub password: Option<Secret>,
    /// The file it came from, if it came from one.
    pub password_file: Option<PathBuf>,
    /// What an empty state means (S7).
    pub bootstrap: Bootstrap,
    /// How eagerly to start elections.
    pub election: Election,
    /// The times.
    pub timing: Timing,
    /// Where the members stand, and what follows from it.
    pub placement: PlacementConfig,
    /// Who may reach the Raft port; all, if none is named.
    pub allow_from: Vec<Subnet>,
    /// Where the store is served to Patroni's `etcd3:`, if it is.
    pub etcd3: Option<Etcd3Config>,
    /// The absolute path of Patroni's configuration on the database servers, if it is configured.
    pub patroni_config: Option<String>,
    /// What is to be done with its state before it starts.
    pub repair: RepairRequest,
    /// The commands that an operator may need for this cluster.
    pub commands: Commands,
}

/// Repairs of a state, each by the code of the state that is meant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairRequest {
    /// Vote again although the state was lost.
    pub adopt: Option<String>,
    /// Set the state aside and begin anew.
    pub reset: Option<String>,
    /// Rebuild the Raft group from this state. The primary's name follows the code and a colon.
    pub recover: Option<String>,
}

impl ClusterConfig {
    /// Listens in a tunnel alone, if `self_addr` is there and nothing else was configured.
    /// `address`: that of this machine in the tunnel.
    fn stay_within(&mut self, address: IpAddr) {
        if self.bind_addr.is_none() && self.self_addr.host().parse() == Ok(address) {
            self.bind_addr = Some(Bind {
                host: address.to_string(),
                port: self.self_addr.port(),
            });
        }
    }

    /// Where to listen: `bind_addr`, else the port of `self_addr` on every
    /// interface of its family (spec 1.1).
    pub fn bind(&self) -> Bind {
        self.bind_addr.clone().unwrap_or_else(|| Bind {
            host: if self.self_addr.host().contains(':') {
                "::".into()
            } else {
                "0.0.0.0".into()
            },
            port: self.self_addr.port(),
        })
    }
}

/// An address to listen on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bind {
    /// A name, an IPv4 or a bare IPv6 address.
    pub host: String,
    /// The TCP port, not 0.
    pub port: u16,
}

impl Bind {
    /// Whether only this machine can reach it.
    pub fn is_loopback(&self) -> bool {
        let host = self.host.as_str();
        host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// Whether two sockets could not listen on both.
    fn collides(&self, other: &Self) -> bool {
        let wild = |host: &str| matches!(host, "0.0.0.0" | "::");
        self.port == other.port
            && (self.host == other.host || wild(&self.host) || wild(&other.host))
    }
}

impl std::fmt::Display for Bind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// What an empty state means (S7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bootstrap {
    /// Nobody says: a first deployment in steps is possible, where the hosts of
    /// the nodes that are missing refuse connections for a while.
    Unset,
    /// The cluster exists: only all members together can show that it is new.
    Join,
    /// The operator says that the cluster is new: refused once is enough.
    New,
}

impl std::fmt::Display for Bootstrap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Unset => "unset",
            Self::Join => "join",
            Self::New => "new",
        })
    }
}

/// How eagerly to start elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// Three times the peers' timeout: lead only when nobody else does.
    Reluctant,
    /// As any other member.
    Equal,
}

impl std::fmt::Display for Election {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Reluctant => "reluctant",
            Self::Equal => "equal",
        })
    }
}

/// How to log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogConfig {
    /// The least important level that is written.
    pub level: LevelFilter,
    /// How a record is written.
    pub format: LogFormat,
}

/// Where a configuration came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// Nothing was configured: one cluster to try.
    Demo,
    /// The variables `PATRONI_RAFT_*` alone.
    Environment,
    /// The YAML in `PATRONI_CONFIGURATION`.
    PatroniVariable,
    /// Patroni's YAML file, or a folder of them.
    Patroni(PathBuf),
    /// Our JSON file.
    Own(PathBuf),
}

impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Demo => f.write_str("nothing configured: the demo cluster"),
            Self::Environment => f.write_str("the environment, PATRONI_RAFT_*"),
            Self::PatroniVariable => f.write_str("the environment, PATRONI_CONFIGURATION"),
            Self::Patroni(path) => write!(f, "{}, Patroni's YAML", path.display()),
            Self::Own(path) => write!(f, "{}, JSON", path.display()),
        }
    }
}

/// Where a package keeps the configuration: what every command reads when no file
/// is named.
pub const DEFAULT_FILE: &str = "/etc/pg-witness/config";

/// The location of Patroni's configuration in Debian's package and in a cluster from `new-cluster`.
pub const DEFAULT_PATRONI_FILE: &str = "/etc/patroni/config.yml";

/// What the command line says about the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigSource {
    /// The file or folder named.
    pub file: Option<PathBuf>,
    /// The file that is read if none is named, it exists, and the environment alone
    /// configures nothing. The variables of its service are in `environment` beside it.
    pub default_file: Option<PathBuf>,
    /// Whether we stand in for `patroni_raft_controller`: then a file that does
    /// not exist leaves the word to the environment, and nothing configured is
    /// an error, no demo.
    pub as_controller: bool,
    /// The log format, if the command line sets it.
    pub log_format: Option<LogFormat>,
}

impl ConfigSource {
    /// What an operator's command reads: the file named, else the package's.
    pub fn named(file: Option<PathBuf>) -> Self {
        Self {
            file,
            default_file: Some(DEFAULT_FILE.into()),
            as_controller: false,
            log_format: None,
        }
    }
}

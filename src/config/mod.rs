//! Parses and validates the configuration once, from files, environment variables and flags. No
//! other module of the service reads the operator's files, except that `net` reads certificates.
//!
//! There are two formats: Patroni's own YAML, so that a witness can replace `patroni_raft_controller`,
//! and our JSON, for many clusters and for settings that Patroni lacks.
//!
//! 1. `source` finds the files and environment variables, and `syntax` parses them.
//! 2. `schema` has the table of all keys, and the tree of the values that were written.
//! 3. `cluster`, `http`, `probe`, `notify` and `appliance` turn that tree into validated types, with the
//!    parsers in `values`. `warnings` lists likely mistakes.
//!
//! `patroni` reads Patroni's configuration, `reload` decides what a new configuration changes,
//! and `remedy_commands` writes the commands that fit the way in which the witness was started.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use log::LevelFilter;
use pysyncobj::address::Address;
use pysyncobj::utility::MissingPasswords;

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
pub mod replaced;
mod schema;
pub mod seal;
mod source;
pub(crate) mod syntax;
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
pub use cluster::conflicts::SharedPartner;
pub use cluster::etcd3::{Etcd3Config, LOOPBACK_KEY_PAIR};
pub use cluster::placement::{PlacementConfig, VotePolicy, ZonePolicy};
pub use cluster::selection::{SelectionRules, SkippedFile, StateClaim};
pub use cluster::timing::Timing;
pub use error::{ConfigError, Place, shown};
pub use http::{HttpConfig, file_token};
pub use notify::{Channel, HttpFormat, MailRelay, NotifyConfig, NotifyTarget, SHELL};
pub use patroni::dcs::PatroniDcs;
pub(crate) use patroni::etcd_leftovers;
pub use patroni::etcd3_section::Etcd3Section;
pub use patroni::file::PatroniFile;
pub use patroni::server::{PatroniAccess, PatroniServer};
pub use probe::{LoginHost, ProbeConfig, SslMode};
pub use reload::port::{PortChange, PortFiles, port_change};
pub use reload::{ClusterChange, ReloadPlan, reload};
pub(crate) use remedy_commands::action::ActionKind;
pub use remedy_commands::action::RemedyAction;
pub use schema::keys::PASSWORD_FILE;
pub use schema::suggest::nearest;
pub use source::demo::DEMO_CLUSTER;
pub(crate) use source::dialect::check_edited_json;
pub use source::env::Env;
pub use source::file::{is_configuration, read as read_file, read_password};
pub use source::load::{DEMO, appliance_alone, load, load_unwritten, load_usable};
pub use source::variables::{ALLOW_NO_PASSWORD, ON_A_BOARD};
pub use values::network::Subnet;
pub use values::remote::{HttpUrl, endpoint};
pub use values::tls::TlsListener;

pub use self::remedy_commands::{Commands, RemedyStep};

/// The complete, validated configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// The clusters to vote in, at least one.
    pub clusters: Vec<ClusterConfig>,
    /// The file of each cluster that is in `conf.d`, by the cluster's name.
    pub files: BTreeMap<String, PathBuf>,
    /// The files that are not applied. Only [`load_usable`] skips any.
    pub skipped: Vec<SkippedFile>,
    /// How to log.
    pub log: LogConfig,
    /// The settings of the status server, or `None` if it is disabled.
    pub http: Option<HttpConfig>,
    /// How PostgreSQL servers are probed.
    pub probe: ProbeConfig,
    /// The targets that are notified when a failover would not work.
    pub notify: NotifyConfig,
    /// The host settings of an appliance.
    pub appliance: Option<ApplianceConfig>,
    /// The source of this configuration.
    pub source: Source,
    /// The service's environment file, if it was read too.
    pub environment_file: Option<PathBuf>,
    /// Problems that do not prevent a start. They are logged at startup.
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
    /// The name in logs and commands. In the JSON format it also names the default data directory.
    pub name: String,
    /// The address that identifies this member to its peers.
    pub self_addr: Address,
    /// Where to listen, when that is not what `self_addr` implies; see
    /// [`ClusterConfig::bind`].
    pub bind_addr: Option<Bind>,
    /// The other members as configured, without `self_addr`, without repetition.
    pub partner_addrs: Vec<Address>,
    /// The directory of this cluster's state.
    pub data_dir: PathBuf,
    /// The Raft password, from any source.
    pub password: Option<Secret>,
    /// The file that contains the password, if there is one.
    pub password_file: Option<PathBuf>,
    /// The digest of the Raft password that a replaced host knows; see [`replaced`].
    pub replaced_password: Option<String>,
    /// The secrets with which the `etcd3` port seals values, if the server has any.
    pub seal: Option<seal::SealSecrets>,
    /// How the member starts without Raft state; see S7 (voter eligibility).
    pub bootstrap: Bootstrap,
    /// How eagerly to start elections.
    pub election: Election,
    /// The Raft timeouts and intervals.
    pub timing: Timing,
    /// The members' zones, and the voting policy.
    pub placement: PlacementConfig,
    /// The networks that may connect to the Raft port. An empty list allows all.
    pub allow_from: Vec<Subnet>,
    /// The port on which the key-value store is served to Patroni's `etcd3:`, if any.
    pub etcd3: Option<Etcd3Config>,
    /// The absolute path of Patroni's configuration on the database servers, if it is configured.
    pub patroni_config: Option<String>,
    /// The repairs to apply to the state before the cluster starts.
    pub repair: RepairRequest,
    /// The commands that an operator may need for this cluster.
    pub commands: Commands,
}

/// The requested repairs. Each contains the repair code that identifies the state to which it
/// applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairRequest {
    /// Vote again although the state was lost.
    pub adopt: Option<String>,
    /// Archive the state and restart with an empty log.
    pub reset: Option<String>,
    /// Rebuild the Raft group from this state. The primary's name follows the code and a colon.
    pub recover: Option<String>,
}

impl ClusterConfig {
    /// Listens only in the tunnel, if `self_addr` is this host's tunnel `address` and `bind_addr`
    /// is not set.
    fn stay_within(&mut self, address: IpAddr) {
        if self.bind_addr.is_none() && self.self_addr.host().parse() == Ok(address) {
            self.bind_addr = Some(Bind {
                host: address.to_string(),
                port: self.self_addr.port(),
            });
        }
    }

    /// Returns the passwords that a member with an `etcd3` port lacks, unless they are declined. Client
    /// certificates count as a login.
    pub fn missing_passwords(&self) -> MissingPasswords {
        let etcd3 = self.etcd3.as_ref().filter(|it| !it.allows_no_password);
        let password = self.password.as_ref();
        etcd3.map_or_else(MissingPasswords::default, |etcd3| MissingPasswords {
            raft: password.is_none_or(|it| it.expose().is_empty()),
            etcd3: etcd3.is_open(),
        })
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
    /// Returns `true` if only this host can reach the address.
    pub fn is_loopback(&self) -> bool {
        let host = self.host.as_str();
        host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// Returns `true` if the two addresses cannot be bound at the same time.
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

/// How a member starts without Raft state (S7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bootstrap {
    /// Not configured. The first deployment can proceed in steps, if the hosts of the missing nodes
    /// refuse connections for a while.
    Unset,
    /// The cluster is expected to exist. Only all members together can prove that it is new.
    Join,
    /// The operator declares that the cluster is new, so one refused connection is sufficient
    /// evidence.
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
    /// Waits three times the peers' timeout, and so leads only if no other member does.
    Reluctant,
    /// Uses the same timeout as any other member.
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
    /// Nothing was configured, so the demo cluster runs.
    Demo,
    /// The variables `PATRONI_RAFT_*` alone.
    Environment,
    /// The YAML in `PATRONI_CONFIGURATION`.
    PatroniVariable,
    /// Patroni's YAML file, or a directory of such files.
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

/// The package's configuration file, which every command reads if no file is named.
pub const DEFAULT_FILE: &str = "/etc/pg-witness/config";

/// The location of Patroni's configuration in Debian's package and in a cluster from `new-cluster`.
pub const DEFAULT_PATRONI_FILE: &str = "/etc/patroni/config.yml";

/// The command that shows how to add the Raft password and the login of the `etcd3` port.
pub const ADDING_PASSWORDS: &str = "pg-witness help adding-the-missing-passwords";

/// The command-line options that select the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigSource {
    /// The file or directory that was specified.
    pub file: Option<PathBuf>,
    /// The file that is read if none is specified, it exists, and the environment alone configures
    /// nothing. The service's variables are in the file `environment` in the same directory.
    pub default_file: Option<PathBuf>,
    /// Whether this process replaces `patroni_raft_controller`. If so, a missing file falls back to
    /// the environment, and a missing configuration is an error instead of starting the demo.
    pub as_controller: bool,
    /// The log format, if the command line sets it.
    pub log_format: Option<LogFormat>,
}

impl ConfigSource {
    /// Returns the source for an operator's command: the specified file, or else the package's.
    pub fn named(file: Option<PathBuf>) -> Self {
        Self {
            file,
            default_file: Some(DEFAULT_FILE.into()),
            as_controller: false,
            log_format: None,
        }
    }
}

//! The arguments of `pg-witness new-cluster`. Pure. An accepted value needs no escaping in a path,
//! a shell, JSON or quoted YAML.

use super::existing::ExistingServer;
use super::host::NewHost;
use super::os::{Distribution, POSTGRESQL_VERSIONS};
use super::platform::{Platform, StaticAddress};
use super::ports::{POSTGRESQL_PORT, RAFT_PORT};
use super::tls::{CLUSTER, ISSUER_FILE, OwnCertificate};
use crate::cli::failure::UsageError;
use crate::config::{Subnet, shown};
use crate::net::tls::Issuer;

/// Patroni names a replication slot after each server, and PostgreSQL limits that name.
const NAME_BYTES_MAX: usize = 63;

/// Two servers and their witness.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    /// Patroni's `scope`.
    pub(super) name: String,
    pub(super) servers: [NewHost; 2],
    pub(super) witness: NewHost,
    pub(super) platform: Platform,
    pub(super) os: Distribution,
    /// The major version.
    pub(super) postgresql: u8,
    /// The values of `--os` and `--postgresql`, where they were given.
    pub(super) requested: (Option<Distribution>, Option<u8>),
    /// `true` if the surviving server has Patroni from PyPI, as after an upgrade of its system.
    pub(super) keeps_pinned_patroni: bool,
    /// The value of `--tls`.
    pub(super) tls: bool,
    /// The files of key pairs that are the same on both servers. A successor gets those of the survivor.
    pub(super) shared_keys: Vec<&'static str>,
    /// `false` if the survivor of a replacement has no seal, which the successor then must not enforce.
    pub(super) has_seal: bool,
    /// `Some` if PostgreSQL presents the operator's certificate.
    pub(super) own_certificate: Option<OwnCertificate>,
    pub(super) fast_failover: bool,
    pub(super) stall_failover: bool,
    /// The choices for fast failover and stall failover, where they were given.
    pub(super) requested_failover: [Option<bool>; 2],
    /// The networks of the applications.
    pub(super) clients: Vec<Subnet>,
    /// The database that already runs on the first server.
    pub(super) existing: Option<Box<ExistingServer>>,
    /// With `replace-host`, the lost host. The host with the same name replaces it.
    pub(super) replaced: Option<NewHost>,
}

impl NewCluster {
    /// Makes `server` the first server. An early failover loses commits that do not wait for the
    /// standby, so a server with such commits gets fast failover and stall failover only on request.
    pub(super) fn with_database(
        mut self,
        server: ExistingServer,
        own_certificate: Option<OwnCertificate>,
    ) -> Self {
        self.own_certificate = own_certificate;
        self.shared_keys
            .extend(self.issuer_pem().map(|_| ISSUER_FILE));
        let is_safe = server.commits_wait();
        let [fast_failover, stall_failover] =
            self.requested_failover.map(|it| it.unwrap_or(is_safe));
        Self {
            fast_failover,
            stall_failover,
            postgresql: server.version,
            existing: Some(Box::new(server)),
            ..self
        }
    }

    /// Returns the text of [`ISSUER_FILE`], if the servers need it.
    pub(super) fn issuer_pem(&self) -> Option<&str> {
        match &self.own_certificate {
            Some(OwnCertificate::Verified(Issuer::Pem(text))) => Some(text),
            _ => None,
        }
    }

    /// Returns `true` if each server's script sizes PostgreSQL for its host.
    pub(super) fn is_sized(&self) -> bool {
        self.existing.as_ref().is_none_or(|it| it.is_sized)
    }

    /// Returns the name of the generated directory.
    pub(super) fn directory(&self) -> String {
        match &self.replaced {
            Some(old) => format!("{}-{}", self.name, old.name),
            None => self.name.clone(),
        }
    }

    /// Returns the lost host, if its replacement has another address.
    pub(super) fn moved(&self) -> Option<&NewHost> {
        self.replaced
            .as_ref()
            .filter(|old| !self.hosts().contains(old))
    }

    /// Fails if two of the hosts cannot be in one cluster.
    pub(super) fn check_hosts(&self) -> Result<(), String> {
        let [first, second, witness] = self.hosts();
        for (one, other) in [(first, second), (first, witness), (second, witness)] {
            if let Some(why) = conflict(one, other) {
                return Err(format!("{} and {} {why}", one.name, other.name));
            }
        }
        Ok(())
    }

    /// Returns the servers, and then the witness.
    pub(super) fn hosts(&self) -> [&NewHost; 3] {
        let [first, second] = &self.servers;
        [first, second, &self.witness]
    }

    /// Returns the two hosts other than `host`.
    pub(super) fn partners(&self, host: &NewHost) -> impl Iterator<Item = &NewHost> {
        self.hosts().into_iter().filter(move |it| *it != host)
    }

    pub(super) fn is_server(&self, host: &NewHost) -> bool {
        *host != self.witness
    }

    /// Returns `true` if the network reaches the status page of `host`, which therefore needs a token.
    pub(super) fn has_status_token(&self, host: &NewHost) -> bool {
        self.tls || (!self.is_server(host) && matches!(self.platform, Platform::Appliance(_)))
    }

    /// Returns `true` if `host` already runs the database.
    pub(super) fn has_database(&self, host: &NewHost) -> bool {
        let [first, _] = &self.servers;
        self.existing.is_some() && host == first
    }

    /// Returns `true` if Patroni comes from the distribution, and not from PyPI.
    pub(super) fn has_packaged_patroni(&self) -> bool {
        self.os.has_patroni_for(self.postgresql) && !self.keeps_pinned_patroni
    }

    pub(super) fn data_dir(&self) -> String {
        match &self.existing {
            Some(server) => server.data_dir.clone(),
            None => format!("{}/patroni/{}", self.os.postgres_home(), self.name),
        }
    }

    /// Returns the directories of the data, the configuration, the WAL and the tablespaces.
    pub(super) fn database_directories(&self) -> Vec<String> {
        let mut directories = vec![self.data_dir()];
        if let Some(server) = &self.existing {
            directories.push(server.config_dir.clone());
            directories.push(format!("{}/pg_wal", server.data_dir));
            directories.extend(server.wal_dir.iter().chain(&server.tablespaces).cloned());
        }
        directories
    }

    pub(super) fn postgresql_port(&self) -> u16 {
        self.existing.as_ref().map_or(POSTGRESQL_PORT, |it| it.port)
    }
}

/// The usual values of `--os`.
pub(in crate::cli) const OS_NAMES: [&str; 7] = [
    "debian-12",
    "debian-13",
    "ubuntu-22.04",
    "ubuntu-24.04",
    "ubuntu-26.04",
    "rhel-9",
    "rhel-10",
];

#[derive(Debug, Clone, clap::Args)]
pub(in crate::cli) struct NewClusterArgs {
    /// The name of the cluster.
    #[arg(value_name = "CLUSTER", value_parser = name)]
    name: String,
    /// The first server.
    #[arg(value_name = "PG1=HOST", value_parser = host)]
    pub first: NewHost,
    /// The second server.
    #[arg(value_name = "PG2=HOST", value_parser = host)]
    second: NewHost,
    /// The witness.
    #[arg(value_name = "WITNESS=HOST", value_parser = witness_host)]
    third: NewHost,
    /// Keep the database that runs on the first server, and take the system and the version from it. Run
    /// new-cluster there. See pg-witness help existing-server.
    #[arg(long, conflicts_with_all = ["os", "postgresql"])]
    pub existing: bool,
    /// Let applications in these networks log in with a password.
    #[arg(long, value_name = "NETWORK,...", value_delimiter = ',', value_parser = network)]
    clients: Vec<Subnet>,
    /// Write for debian-12, ubuntu-22.04, rhel-9 or a later release. The default is the system of the server that
    /// writes the files, and elsewhere debian-12.
    #[arg(long, value_name = "SYSTEM", value_parser = system)]
    os: Option<Distribution>,
    /// Install this major version, from 14 to 19. The default depends on --os.
    #[arg(long, value_name = "N", value_parser = major_version)]
    postgresql: Option<u8>,
    #[command(flatten)]
    platform: PlatformOptions,
    /// Give each host a certificate from a CA, and open the status pages with TLS.
    #[arg(long)]
    tls: bool,
    /// Fail over without waiting for Patroni's ttl. This is the default, except for an existing server whose
    /// synchronous_commit is off or local.
    #[arg(long, conflicts_with = "no_fast_failover")]
    fast_failover: bool,
    /// Wait for Patroni's ttl, so that a short interruption of the primary causes no failover.
    #[arg(long)]
    no_fast_failover: bool,
    /// Check that the primary commits, and fail over if it cannot for 10 s. This is the default, with the same
    /// exception as for --fast-failover.
    #[arg(long, conflicts_with = "no_stall_failover")]
    stall_failover: bool,
    /// Omit the write check, so that a freeze of the primary's storage causes no failover.
    #[arg(long)]
    no_stall_failover: bool,
}

impl NewClusterArgs {
    pub(in crate::cli) fn cluster(self) -> Result<NewCluster, UsageError> {
        let os = self.os.unwrap_or(Distribution::DEFAULT);
        let choice = |is_on: bool, is_off: bool| (is_on || is_off).then_some(is_on);
        let cluster = NewCluster {
            name: self.name,
            servers: [self.first, self.second],
            platform: self.platform.platform(&self.third)?,
            witness: self.third,
            os,
            postgresql: self.postgresql.unwrap_or(os.postgresql),
            requested: (self.os, self.postgresql),
            keeps_pinned_patroni: false,
            tls: self.tls,
            shared_keys: vec![CLUSTER.certificate, CLUSTER.key],
            has_seal: true,
            own_certificate: None,
            fast_failover: !self.no_fast_failover,
            stall_failover: !self.no_stall_failover,
            requested_failover: [
                choice(self.fast_failover, self.no_fast_failover),
                choice(self.stall_failover, self.no_stall_failover),
            ],
            clients: self.clients,
            existing: None,
            replaced: None,
        };
        cluster.check_hosts().map_err(UsageError::new)?;
        if cluster.servers.iter().any(|it| it.name == "witness") {
            return Err(refused(
                "witness",
                "list the two servers first, and the witness last",
            ));
        }
        Ok(cluster)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub(super) struct PlatformOptions {
    /// Print the steps for this kind of witness. The default is package.
    #[arg(long, value_name = "KIND", value_parser = ["package", "appliance", "container"])]
    witness: Option<String>,
    /// Give the appliance this address instead of DHCP. Its DNS server is the gateway, unless a third address
    /// follows. Implies --witness appliance.
    #[arg(long, value_name = "IP/PREFIX,GATEWAY")]
    static_address: Option<String>,
}

impl PlatformOptions {
    pub(super) fn platform(&self, witness: &NewHost) -> Result<Platform, UsageError> {
        match (self.witness.as_deref(), &self.static_address) {
            (None | Some("appliance"), Some(text)) => StaticAddress::parse(text, &witness.address)
                .map(|it| Platform::Appliance(Some(it)))
                .map_err(|why| refused(text, &why)),
            (_, Some(_)) => Err(UsageError::new(
                "--static-address applies only to --witness appliance",
            )),
            (Some("appliance"), None) => Ok(Platform::Appliance(None)),
            (Some("container"), None) => Ok(Platform::Container),
            (_, None) => Ok(Platform::Package),
        }
    }
}

fn refused(word: &str, why: &str) -> UsageError {
    UsageError::new(format!("\"{}\": {why}", shown(word)))
}

pub(in crate::cli) fn name(word: &str) -> Result<String, UsageError> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_name = word.starts_with(is_plain)
        && word.chars().all(|c| is_plain(c) || c == '-' || c == '_')
        && word.len() <= NAME_BYTES_MAX;
    is_name.then(|| word.into()).ok_or_else(|| {
        let why = format!(
            "a name must have up to {NAME_BYTES_MAX} lowercase letters, digits, hyphens and \
             underscores, and begin with a letter or digit"
        );
        refused(word, &why)
    })
}

fn system(word: &str) -> Result<Distribution, UsageError> {
    let why = "--os must be debian-12, ubuntu-22.04, rhel-9 or a later release; for other systems, see pg-witness help other-systems";
    Distribution::named(word).ok_or_else(|| refused(word, why))
}

fn major_version(word: &str) -> Result<u8, UsageError> {
    let version = word
        .parse()
        .ok()
        .filter(|it| POSTGRESQL_VERSIONS.contains(it));
    version.ok_or_else(|| {
        let (oldest, newest) = POSTGRESQL_VERSIONS.into_inner();
        refused(
            word,
            &format!("--postgresql takes a major version from {oldest} to {newest}"),
        )
    })
}

/// Parses `NAME=HOST`.
pub(super) fn host(word: &str) -> Result<NewHost, UsageError> {
    let why = "write NAME=HOST, such as pg1=10.0.1.1 or pg1=pg1.example.org";
    let (called, address) = word.split_once('=').ok_or_else(|| refused(word, why))?;
    Ok(NewHost {
        address: address.parse().map_err(|why| refused(word, why))?,
        name: name(called)?,
        raft_port: RAFT_PORT,
    })
}

/// Parses `NAME=HOST[:PORT]`. A witness of several clusters needs a port for each.
pub(super) fn witness_host(word: &str) -> Result<NewHost, UsageError> {
    let has_port = |(rest, _): &(&str, &str)| rest.ends_with(']') || !rest.contains(':');
    let Some((rest, port)) = word.rsplit_once(':').filter(has_port) else {
        return host(word);
    };
    let raft_port = port.parse().ok().filter(|it| *it >= 1024);
    let raft_port =
        raft_port.ok_or_else(|| refused(word, "the port must be from 1024 to 65535"))?;
    Ok(NewHost {
        raft_port,
        ..host(&rest.replace(['[', ']'], ""))?
    })
}

pub(super) fn network(word: &str) -> Result<Subnet, UsageError> {
    let why = |why| format!("this {why}; write networks such as 10.0.4.0/24,10.0.5.7");
    word.parse().map_err(|it| refused(word, &why(it)))
}

/// Returns the reason why two hosts cannot be in one cluster.
fn conflict(one: &NewHost, other: &NewHost) -> Option<&'static str> {
    // Patroni replaces hyphens in the name of a replication slot.
    if one.name.replace('-', "_") == other.name.replace('-', "_") {
        Some("have the same name (Patroni treats - and _ alike); give each host a different name")
    } else if one.address == other.address {
        Some("have the same address; a failover needs three hosts")
    } else if one.address.is_ipv6() != other.address.is_ipv6() {
        Some("mix IPv4 and IPv6; use one of them for all three (a host name counts as IPv4)")
    } else {
        None
    }
}

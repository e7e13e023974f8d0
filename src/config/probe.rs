//! The settings for probing the PostgreSQL servers of all clusters: `probe` of the JSON file, and
//! the `PG_WITNESS_PROBE_*` variables, which override it. With Patroni's YAML only the variables
//! are available, because we cannot add keys to Patroni's format.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use pysyncobj::address::Address;

use super::cluster;
use super::error::{ConfigError, Located};
use super::schema::keys;
use super::schema::section::Section;
use super::source::env::Env;
use super::source::variables;
use super::values::list::each;
use super::values::network::Subnet;
use super::values::{address, tls};
use crate::net::tls::{CertificateCheck, TlsClient};
use crate::util::limits::{NETWORKS_MAX, PROBE_TRIES_MAX, SECONDS_MAX};
use crate::util::secret::Secret;

/// PostgreSQL's limit for the name of a role or a database.
const NAME_BYTES_MAX: usize = 63;

/// The minimum of each duration, so that a server is probed at most once a second.
const SECONDS_MIN: f64 = 1.0;

/// How PostgreSQL servers are probed.
#[derive(Debug, Clone, PartialEq)]
pub struct ProbeConfig {
    /// Enables probing of the PostgreSQL servers.
    pub enabled: bool,
    /// The interval between the starts of two probes of a server.
    pub interval: Duration,
    /// The timeout for one host.
    pub timeout: Duration,
    /// The number of consecutive failures after which a server is unhealthy.
    pub tries: u32,
    /// The interval between attempts after a failure.
    pub retry_pause: Duration,
    /// The role of the startup packet.
    pub user: String,
    /// The database of the startup packet.
    pub database: String,
    /// The password with which the probe logs in.
    pub password: Option<Secret>,
    /// The file that contains the password.
    pub password_file: Option<PathBuf>,
    /// Enables the write check, which needs the password.
    pub write_check: bool,
    /// Makes the `etcd3` store wait for the sync check, which needs the password too.
    pub sync_check: bool,
    /// The pause between two commits of the write check.
    pub write_interval: Duration,
    /// The hosts to which the probe may log in: the data nodes and the entries of `allow`.
    pub login_to: Vec<LoginHost>,
    /// Allows MD5 authentication if a server requests it.
    pub md5: bool,
    /// Whether connections to PostgreSQL use TLS.
    pub sslmode: SslMode,
    /// The TLS settings for PostgreSQL.
    pub postgresql_tls: TlsClient,
    /// The TLS settings for a Patroni whose `api_url` is `https`.
    pub rest_api_tls: TlsClient,
}

/// libpq's `sslmode`. `verify-ca` and `verify-full` are [`Self::Require`] with a stricter check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SslMode {
    /// Plain text only.
    Disable,
    /// Plain text first, then TLS.
    Allow,
    /// TLS first, then plain text.
    Prefer,
    /// TLS only.
    Require,
}

/// The values of `sslmode`.
const SSL_MODES: [(&str, (SslMode, CertificateCheck)); 6] = [
    ("disable", (SslMode::Disable, CertificateCheck::None)),
    ("allow", (SslMode::Allow, CertificateCheck::None)),
    ("prefer", (SslMode::Prefer, CertificateCheck::None)),
    ("require", (SslMode::Require, CertificateCheck::None)),
    ("verify-ca", (SslMode::Require, CertificateCheck::Issuer)),
    ("verify-full", (SslMode::Require, CertificateCheck::Full)),
];

/// A host to which the probe may log in. The DCS names servers too, but is not trusted: any member
/// can write to it, and so can anyone else if there is no password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginHost {
    /// The addresses in a network.
    Network(Subnet),
    /// A host name as it appears in `conn_url`, in lower case.
    Name(String),
}

impl LoginHost {
    fn new(text: &str) -> Result<Self, &'static str> {
        match text.parse() {
            Ok(network) => Ok(Self::Network(network)),
            Err(_) if address::not_a_host(text).is_none() => {
                Ok(Self::Name(text.to_ascii_lowercase()))
            }
            Err(_) => Err("write a network such as 10.0.0.0/8, an IP address, or a host name"),
        }
    }

    /// Returns `true` for a loopback address or name, which means that the cluster is on this host.
    pub fn is_loopback(&self) -> bool {
        match self {
            Self::Network(network) => network.is_loopback(),
            Self::Name(name) => address::is_loopback(name),
        }
    }

    /// Returns `true` if this entry matches the host `name`, which resolved to `address`.
    pub fn is(&self, name: &str, address: IpAddr) -> bool {
        match self {
            Self::Network(network) => network.contains(address),
            Self::Name(known) => name.eq_ignore_ascii_case(known),
        }
    }
}

impl ProbeConfig {
    /// Allows the probe to log in to the data nodes of a cluster.
    pub fn trust(&mut self, partners: &[Address]) {
        for partner in partners {
            // A member's address always has a valid host, so this never fails.
            let Ok(host) = LoginHost::new(partner.host()) else {
                continue;
            };
            if !self.login_to.contains(&host) {
                self.login_to.push(host);
            }
        }
    }

    /// Returns the value of `sslmode` that is in effect.
    pub fn sslmode_name(&self) -> &'static str {
        let find = |check| SSL_MODES.iter().find(|it| it.1 == (self.sslmode, check));
        let found = find(self.postgresql_tls.check).or_else(|| find(CertificateCheck::None));
        found.map_or("", |(name, _)| name)
    }

    /// Returns the age after which a result is reported as stale: two rounds with all their
    /// attempts.
    pub fn fresh(&self) -> Duration {
        let tries = (self.timeout + self.retry_pause).saturating_mul(self.tries);
        (self.interval + tries).saturating_mul(2)
    }
}

impl Default for ProbeConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(5),
            tries: 3,
            retry_pause: Duration::from_secs(7),
            // This role and database exist nearly everywhere. With `trust` in `pg_hba.conf`, an
            // unknown name would put an error in the server's log at each probe.
            user: "postgres".into(),
            database: "postgres".into(),
            password: None,
            password_file: None,
            write_check: false,
            sync_check: false,
            write_interval: Duration::from_secs(2),
            login_to: Vec::new(),
            md5: false,
            sslmode: SslMode::Prefer,
            postgresql_tls: TlsClient::unverified(),
            rest_api_tls: TlsClient::unverified(),
        }
    }
}

impl ProbeConfig {
    /// Validates the section `probe`, which environment variables override.
    pub(super) fn read(mut probe: Section, env: &Env) -> Result<Self, ConfigError> {
        variables::overlay_checked(&mut probe, &mut [], keys::PROBE_PREFIX, env)?;
        let default = Self::default();
        let user = probe.text("user").map_or(Ok(default.user), name)?;
        let database = probe.text("database").map_or(Ok(default.database), name)?;
        let password_file = probe.path("password_file");
        let password = password(&probe, env)?;
        let check = |key| match probe.flag(key) {
            Some(true) if password.is_none() => {
                let remedy =
                    format!("{key} needs a login; set user, and name the file with its password");
                Err(probe.missing("password_file", &remedy))
            }
            flag => Ok(flag == Some(true)),
        };
        let (write_check, sync_check) = (check("write_check")?, check("sync_check")?);
        let (sslmode, postgresql_tls) = postgresql_tls(&probe)?;
        let time = |key, default| probe.seconds(key).map_or(Ok(default), seconds);
        Ok(Self {
            enabled: probe.flag("enabled").unwrap_or(default.enabled),
            interval: time("interval", default.interval)?,
            timeout: time("timeout", default.timeout)?,
            tries: probe.whole("tries").map_or(Ok(default.tries), tries)?,
            retry_pause: time("retry_pause", default.retry_pause)?,
            user,
            database,
            password,
            password_file: password_file.map(|said| said.value),
            write_check,
            sync_check,
            write_interval: time("write_interval", default.write_interval)?,
            login_to: each(probe.texts("allow"), NETWORKS_MAX, LoginHost::new)?,
            md5: probe.flag("md5").unwrap_or(default.md5),
            sslmode,
            postgresql_tls,
            rest_api_tls: rest_api_tls(&probe)?,
        })
    }
}

/// Reads `password` or `password_file`.
fn password(probe: &Section, env: &Env) -> Result<Option<Secret>, ConfigError> {
    if let Some(empty) = probe.text("password").filter(|it| it.value.is_empty()) {
        return Err(empty.place.refuse("empty; write the role's password"));
    }
    let given = probe
        .text("password_file")
        .or_else(|| probe.text("password"));
    if let Some(given) = given.filter(|_| !probe.has("user")) {
        return Err(given
            .place
            .refuse("a password requires a user; set probe.user too"));
    }
    cluster::password(probe, env)
}

/// Reads `sslmode`, `sslrootcert`, `sslcert` and `sslkey` by the rules of libpq.
fn postgresql_tls(probe: &Section) -> Result<(SslMode, TlsClient), ConfigError> {
    use CertificateCheck::{Full, Issuer};
    let written = probe.word("sslmode", &SSL_MODES)?;
    let root = probe.text("sslrootcert");
    let (mode, check) = match (written, root) {
        (None | Some((_, Full)), Some(root)) if root.value == "system" => (SslMode::Require, Full),
        (_, Some(root)) if root.value == "system" => {
            return Err(root.refuse("sslrootcert=system requires sslmode verify-full"));
        }
        (Some((_, Issuer | Full)), None) => {
            let remedy = "sslmode verify-ca and verify-full require a CA; set the path of its file, or \
                 system for the system's CAs";
            return Err(probe.missing("sslrootcert", remedy));
        }
        (Some((SslMode::Disable, _)), _) => return Ok((SslMode::Disable, TlsClient::unverified())),
        (Some((mode, Full)), _) => (mode, Full),
        // With a CA, every mode verifies the issuer.
        (written, root) => (
            written.map_or(SslMode::Prefer, |(mode, _)| mode),
            root.map_or(CertificateCheck::None, |_| Issuer),
        ),
    };
    let client = TlsClient {
        check,
        ca_file: root
            .filter(|it| it.value != "system")
            .map(|it| it.value.clone().into()),
        identity: tls::key_pair(probe, "sslcert", "sslkey")?,
    };
    Ok((mode, client))
}

fn rest_api_tls(probe: &Section) -> Result<TlsClient, ConfigError> {
    let ca_file = probe.path("rest_api_ca_file").map(|it| it.value);
    Ok(TlsClient {
        check: ca_file
            .as_ref()
            .map_or(CertificateCheck::None, |_| CertificateCheck::Full),
        ca_file,
        identity: tls::key_pair(probe, "rest_api_cert_file", "rest_api_key_file")?,
    })
}

fn seconds(said: &Located<f64>) -> Result<Duration, ConfigError> {
    said.duration(SECONDS_MIN).ok_or_else(|| {
        said.place.refuse(format!(
            "{} is out of range; write a number of seconds from {SECONDS_MIN} to {SECONDS_MAX}",
            said.value
        ))
    })
}

fn tries(said: &Located<u32>) -> Result<u32, ConfigError> {
    if (1..=PROBE_TRIES_MAX).contains(&said.value) {
        return Ok(said.value);
    }
    let why = format!("must be from 1 to {PROBE_TRIES_MAX}");
    Err(said.place.refuse(why))
}

fn name(said: &Located<String>) -> Result<String, ConfigError> {
    if (1..=NAME_BYTES_MAX).contains(&said.value.len()) && !said.value.contains('\0') {
        return Ok(said.value.clone());
    }
    let why = format!("must be a name of 1 to {NAME_BYTES_MAX} bytes");
    Err(said.place.refuse(why))
}

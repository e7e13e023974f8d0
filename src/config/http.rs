//! The section `http`: the address of the status server, and its authentication. A loopback address
//! needs none. Any other address requires a token, a client certificate, or an explicit
//! `read_only`.

use std::path::{Path, PathBuf};

use super::error::{ConfigError, Place};
use super::schema::section::{Section, Written};
use super::source::env::Env;
use super::source::{file, variables};
use super::values::list::each;
use super::values::{address, tls};
use super::{Bind, ClusterConfig};
use crate::net::tls::TlsServerFiles;
use crate::util::limits::SERVERS_MAX;
use crate::util::secret::Secret;

/// The default port, on a card too. It must differ from every port of a Patroni on
/// the same host: REST APIs are numbered upward from 8008, and Patroni's own
/// acceptance suite uses 8008 to 8010.
pub const PORT: u16 = 8272;

/// The default address: this host only.
const HOST: &str = "127.0.0.1";

/// The settings of the status server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpConfig {
    /// The address to listen on.
    pub listen: Bind,
    /// The token that clients must present.
    pub token: Option<Secret>,
    /// The file that contains the token.
    pub token_file: Option<PathBuf>,
    /// Allows every client to read. A request that changes state still needs the token, and is
    /// rejected if no token is configured.
    pub read_only: bool,
    /// The host names, in lower case, that are accepted in addition to this host's addresses. A web
    /// page under any other name may belong to an attacker (DNS rebinding).
    pub hosts: Vec<String>,
    /// The certificate files, if the port uses TLS.
    pub tls: Option<TlsServerFiles>,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            listen: Bind {
                host: HOST.into(),
                port: PORT,
            },
            token: None,
            token_file: None,
            read_only: false,
            hosts: Vec::new(),
            tls: None,
        }
    }
}

impl HttpConfig {
    /// Returns `true` if only this host can reach the server.
    pub fn is_loopback(&self) -> bool {
        self.listen.is_loopback()
    }

    /// Returns `true` if every client must present a certificate.
    pub fn verifies_clients(&self) -> bool {
        self.tls
            .as_ref()
            .is_some_and(|it| it.client_ca_file.is_some())
    }
}

/// Validates the section `http`, which environment variables override. Returns `None` if the server
/// is disabled. The place of the address is `None` for a default that yields to a cluster's port.
fn read(
    mut http: Section,
    card: Option<HttpConfig>,
    env: &Env,
) -> Result<Option<(HttpConfig, Option<Place>)>, ConfigError> {
    let mut place = card.as_ref().map(|_| http.place.key("listen"));
    let mut config = card.unwrap_or_default();
    // An appliance defaults to read-only access only if its file names no token.
    config.read_only &= !http.has("token_file");
    variables::overlay(&mut http, env)?;
    if let Some(listen) = http.text("listen") {
        // A template in YAML turns an unquoted `off` into `False`.
        if variables::flag(&listen.value) == Some(false) {
            return Ok(None);
        }
        config.listen = address::bind(listen)?;
        place = Some(listen.place.clone());
    }
    if let Some(file) = http.path("token_file") {
        config.token = Some(file::password_of(&file, env)?);
        config.token_file = Some(file.value);
    }
    config.read_only = http.flag("read_only").unwrap_or(config.read_only);
    config.hosts = each(http.texts("hosts"), SERVERS_MAX, host)?;
    config.tls = tls::server(&http)?;
    let is_guarded = config.token.is_some() || config.verifies_clients();
    match place {
        Some(place) if !is_guarded && !config.read_only && !config.is_loopback() => Err(place
            .refuse(format!(
                "{} is reachable from the network without authentication; set token_file, or set \
                 read_only to true",
                config.listen
            ))),
        place => Ok(Some((config, place))),
    }
}

fn host(name: &str) -> Result<String, &'static str> {
    match address::not_a_host(name) {
        None => Ok(name.to_ascii_lowercase()),
        Some(_) => Err("write a host name without a port, such as witness.example.org"),
    }
}

/// Returns the address that no cluster may use, or `None` if it is invalid or yields to a cluster.
/// `card` contains the defaults of an appliance.
pub(super) fn reserved_address(
    top: &mut Section,
    card: Option<HttpConfig>,
    env: &Env,
) -> Option<Bind> {
    let mut http = top.take("http");
    // `beside_clusters` reports the errors.
    let _ = variables::overlay(&mut http, env);
    let written = http.text("listen").map(|it| address::bind(it).ok());
    top.set("http", Some(Written::Sections(vec![http])));
    written.unwrap_or(card.map(|it| it.listen))
}

/// Reads the section `http` and checks its address against the clusters' ports. A conflict is an
/// error for a configured address, and disables the server for the default address. `card` contains
/// the defaults of an appliance.
pub(super) fn beside_clusters(
    http: Section,
    card: Option<HttpConfig>,
    clusters: &[ClusterConfig],
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<Option<HttpConfig>, ConfigError> {
    let Some((mut http, place)) = read(http, card, env)? else {
        return Ok(None);
    };
    let listen = http.listen.host.clone();
    let ours = clusters.iter().map(|c| c.self_addr.host().to_owned());
    let names = ours
        .chain([listen])
        .filter(|host| address::ip(host).is_none());
    http.hosts
        .extend(names.map(|name| name.to_ascii_lowercase()));
    // Reordering the clusters must not count as a change of the server's settings.
    http.hosts.sort();
    http.hosts.dedup();
    let takes_it = |cluster: &&ClusterConfig| {
        let etcd3 = cluster.etcd3.as_ref().map(|etcd3| &etcd3.listen);
        cluster.bind().collides(&http.listen) || etcd3.is_some_and(|l| l.collides(&http.listen))
    };
    let Some(cluster) = clusters.iter().find(takes_it) else {
        return Ok(Some(http));
    };
    let why = format!(
        "{} is already used by cluster {}",
        http.listen, cluster.name
    );
    match place {
        Some(place) => Err(place.refuse(format!("{why}; choose another port"))),
        None => {
            warnings.push(format!("http: {why}, so the status page and API are disabled; set http.listen to another port"));
            Ok(None)
        }
    }
}

/// Reads the token from a file that is named on the command line.
pub fn file_token(path: &Path, env: &Env) -> Result<Secret, ConfigError> {
    file::read_password(path, "--token-file", env)
}

//! Describes the PostgreSQL server and the REST API on this host, from Patroni's configuration.

use std::path::{Path, PathBuf};

use crate::config::error::{ConfigError, Place};
use crate::config::syntax::node::{YamlKey, YamlNode};
use crate::config::values::tls::RestApiFiles;
use crate::config::{PatroniFile, endpoint};
use crate::net::Endpoint;
use crate::net::tls::TlsClient;
use crate::util::secret::Secret;

const POSTGRESQL_PORT: u16 = 5432;
const REST_API_PORT: u16 = 8008;

/// The server that a Patroni configuration describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PatroniServer {
    /// Patroni's `scope`.
    pub scope: String,
    /// Patroni's `name`.
    pub name: String,
    /// PostgreSQL's data directory, if the file names it.
    pub data_dir: Option<PathBuf>,
}

impl PatroniServer {
    /// Returns `None` if the configuration at `path` cannot be read, or lacks the scope or the name.
    pub fn read(path: &Path) -> Option<Self> {
        let file = PatroniFile::read_any(path).ok()?;
        let data_dir = text(&file, &["postgresql", "data_dir"]);
        Some(Self {
            scope: text(&file, &["scope"])?.into(),
            name: text(&file, &["name"])?.into(),
            data_dir: data_dir.map(PathBuf::from).filter(|it| it.is_absolute()),
        })
    }

    /// Returns `true` if the tags in the configuration at `path` exclude a promotion.
    pub fn has_nofailover(path: &Path) -> bool {
        let Ok(file) = PatroniFile::read_any(path) else {
            return false;
        };
        let tag = |name| node(&file, &["tags", name]);
        match (tag("nofailover"), tag("failover_priority")) {
            (Some(YamlNode::Bool(nofailover)), _) => *nofailover,
            (_, Some(YamlNode::Int(Some(priority)))) => *priority <= 0,
            _ => false,
        }
    }
}

/// The addresses, paths and login with which a command reaches Patroni and PostgreSQL on this host.
pub struct PatroniAccess {
    /// Patroni's REST API, with the certificates that `patronictl` uses.
    pub rest_api: Endpoint,
    /// PostgreSQL's data directory.
    pub data_dir: PathBuf,
    /// The directory of PostgreSQL's programs. It is empty if they are in `PATH`.
    pub bin_dir: PathBuf,
    /// The directory of `postgresql.conf`.
    pub config_dir: PathBuf,
    /// The first directory of the Unix socket, if the file names one.
    pub socket: Option<String>,
    /// The value that Patroni gives PostgreSQL's `listen_addresses`.
    pub listen_addresses: String,
    /// PostgreSQL's port.
    pub port: u16,
    /// The name of the superuser, if the file has it.
    pub superuser: Option<String>,
    /// The superuser's password, if the file has it.
    pub password: Option<Secret>,
}

impl PatroniAccess {
    /// Reads the configuration at `path`, whichever DCS it names.
    ///
    /// # Errors
    /// The configuration cannot be read, or lacks the REST API or the data directory.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let file = PatroniFile::read_any(path)?;
        let place = Place::top(path.display().to_string());
        let missing = |section, key| {
            let key = place.key(section).key(key);
            key.refuse("missing; specify the configuration of the Patroni on this host")
        };
        let address = file.rest_api();
        let address = address.ok_or_else(|| missing("restapi", "listen"))?;
        let rest_api = endpoint(address, REST_API_PORT);
        let mut rest_api = rest_api.map_err(|why| place.key("restapi").refuse(why))?;
        if file.rest_api_uses_tls() {
            let [ctl, restapi] = ["ctl", "restapi"].map(|name| node(&file, &[name]));
            let client = rest_api.tls.insert(TlsClient::unverified());
            RestApiFiles::of(ctl, restapi, &place).complete(client, &mut Vec::new());
        }
        let postgresql = |key| text(&file, &["postgresql", key]);
        let superuser = |key| text(&file, &["postgresql", "authentication", "superuser", key]);
        let data_dir = postgresql("data_dir").ok_or_else(|| missing("postgresql", "data_dir"))?;
        let sockets = text(
            &file,
            &["postgresql", "parameters", "unix_socket_directories"],
        );
        let listen = postgresql("listen").unwrap_or_default();
        let (addresses, port) = listen.rsplit_once(':').unwrap_or((listen, ""));
        Ok(Self {
            rest_api,
            config_dir: postgresql("config_dir").unwrap_or(data_dir).into(),
            socket: sockets.and_then(|it| Some(it.split(',').next()?.trim().into())),
            listen_addresses: addresses.replace(['[', ']'], ""),
            port: port.parse().unwrap_or(POSTGRESQL_PORT),
            data_dir: data_dir.into(),
            bin_dir: postgresql("bin_dir").unwrap_or_default().into(),
            superuser: superuser("username").map(Into::into),
            password: superuser("password").map(Secret::verbatim),
        })
    }
}

pub(super) fn node<'a>(file: &'a PatroniFile, keys: &[&str]) -> Option<&'a YamlNode> {
    let (section, keys) = keys.split_first()?;
    let section = file.sections().get(&YamlKey::text(section))?;
    keys.iter().try_fold(section, |node, key| node.get(key))
}

pub(super) fn text<'a>(file: &'a PatroniFile, keys: &[&str]) -> Option<&'a str> {
    node(file, keys)?.as_str()
}

//! Where the status is served, and to whom. On the loopback to everybody; on
//! another address with a token, or, said explicitly, for reading only.

use std::path::{Path, PathBuf};

use super::env::Env;
use super::error::{ConfigError, Located, Place};
use super::list::each;
use super::{Bind, ClusterConfig, address, file};
use crate::limits::SERVERS_MAX;
use crate::secret::Secret;

/// The keys of `http`.
pub const KEYS: [&str; 4] = ["listen", "token_file", "read_only", "hosts"];

/// The default port, on a card too. It must differ from every port of a Patroni on
/// the same host: REST APIs are numbered upward from 8008, and Patroni's own
/// acceptance suite uses 8008 to 8010.
pub const PORT: u16 = 8272;

/// The default port of version 0.1. It is served beside [`PORT`] where it is free.
const FORMER_PORT: u16 = 8010;

/// The default address: this host only.
const HOST: &str = "127.0.0.1";

/// Where the status is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpConfig {
    /// The address to listen on.
    pub listen: Bind,
    /// Whether the default port of version 0.1 is served too: no address was said.
    pub former_port: bool,
    /// What whoever asks must show.
    pub token: Option<Secret>,
    /// The file it came from.
    pub token_file: Option<PathBuf>,
    /// Whether all may read, and what changes something needs the token, or is
    /// refused where there is none.
    pub read_only: bool,
    /// Names, in small letters, by which it may be asked for beside this machine's
    /// addresses: a page of any other name may be somebody else's (DNS rebinding).
    pub hosts: Vec<String>,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            listen: Bind {
                host: HOST.into(),
                port: PORT,
            },
            former_port: true,
            token: None,
            token_file: None,
            read_only: false,
            hosts: Vec::new(),
        }
    }
}

impl HttpConfig {
    /// Whether only this machine can reach it.
    pub fn is_loopback(&self) -> bool {
        self.listen.is_loopback()
    }

    /// The address that is served beside `listen`, if it is free.
    pub fn former(&self) -> Option<Bind> {
        self.former_port.then(|| Bind {
            port: FORMER_PORT,
            ..self.listen.clone()
        })
    }
}

/// What was written about it.
#[derive(Default)]
pub struct RawHttp {
    /// `listen`: an address, or `off`.
    pub listen: Option<Located<String>>,
    /// Whether `listen` is a card's default, which nobody wrote.
    pub is_default: bool,
    /// `token_file`
    pub token_file: Option<Located<PathBuf>>,
    /// `read_only`
    pub read_only: Option<Located<bool>>,
    /// `hosts`
    pub hosts: Option<Located<Vec<String>>>,
}

impl RawHttp {
    /// Checks and types it, the environment over what was written. None if it is
    /// switched off; else with whether an address was said.
    pub fn validate(
        mut self,
        env: &Env,
    ) -> Result<Option<(HttpConfig, Option<Place>)>, ConfigError> {
        self.overlay(env)?;
        let said = match &self.listen {
            Some(listen) if listen.value == "off" => return Ok(None),
            listen => listen.as_ref(),
        };
        let mut config = HttpConfig::default();
        if let Some(listen) = said {
            config.listen = address::bind(listen)?;
            config.former_port = self.is_default;
        }
        if let Some(file) = &self.token_file {
            config.token = Some(file::password_of(file, env)?);
            config.token_file = Some(file.value.clone());
        }
        config.read_only = self.read_only.is_some_and(|said| said.value);
        if let Some(hosts) = &self.hosts {
            config.hosts = each(hosts, SERVERS_MAX, |host| match address::not_a_host(host) {
                None => Ok(host.to_ascii_lowercase()),
                Some(_) => Err("write a name without a port, such as witness.example.org"),
            })?;
        }
        let place = said.map(|said| said.place.clone());
        match place {
            Some(place) if config.token.is_none() && !config.read_only && !config.is_loopback() => {
                Err(place.refuse(format!(
                    "{} is open to the network: name a token_file, or set read_only to true",
                    config.listen
                )))
            }
            place => Ok(Some((config, place))),
        }
    }

    /// Where nothing was said, what `default` says.
    pub fn default_to(&mut self, default: &HttpConfig, place: &Place) {
        let place = &place.key("http");
        if self.listen.is_none() {
            self.is_default = true;
            self.listen = Some(Located {
                value: default.listen.to_string(),
                place: place.key("listen"),
            });
        }
        if self.read_only.is_none() && self.token_file.is_none() {
            self.read_only = Some(Located {
                value: default.read_only,
                place: place.key("read_only"),
            });
        }
    }

    fn overlay(&mut self, env: &Env) -> Result<(), ConfigError> {
        if let Some(said) = env.located("PG_WITNESS_HTTP_LISTEN")? {
            self.listen = Some(said);
            self.is_default = false;
        }
        if let Some(said) = env.list("PG_WITNESS_HTTP_HOSTS")? {
            self.hosts = Some(said);
        }
        if let Some(said) = env.located("PG_WITNESS_HTTP_TOKEN_FILE")? {
            self.token_file = Some(said.map(PathBuf::from));
        }
        if let Some(said) = env.located("PG_WITNESS_HTTP_READ_ONLY")? {
            self.read_only = Some(said.truth()?);
        }
        Ok(())
    }
}

/// Where the status is served. An address that was said must be free; the
/// default gives way to a cluster that was there before it.
pub(super) fn beside_clusters(
    raw: RawHttp,
    clusters: &[ClusterConfig],
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<Option<HttpConfig>, ConfigError> {
    let Some((mut http, place)) = raw.validate(env)? else {
        return Ok(None);
    };
    let listen = http.listen.host.clone();
    let ours = clusters.iter().map(|c| c.self_addr.host().to_owned());
    let names = ours
        .chain([listen])
        .filter(|host| address::ip(host).is_none());
    http.hosts
        .extend(names.map(|name| name.to_ascii_lowercase()));
    // The same clusters in another order are no other page.
    http.hosts.sort();
    http.hosts.dedup();
    if let Some(former) = http.former() {
        // With `etcd3` this is a data node, and the port may be that of a Patroni that starts later.
        let may_need_it = |it: &ClusterConfig| it.etcd3.is_some() || it.bind().collides(&former);
        http.former_port = !clusters.iter().any(may_need_it);
    }
    let takes_it = |cluster: &&ClusterConfig| {
        let etcd3 = cluster.etcd3.as_ref().map(|etcd3| &etcd3.listen);
        cluster.bind().collides(&http.listen) || etcd3.is_some_and(|l| l.collides(&http.listen))
    };
    let Some(cluster) = clusters.iter().find(takes_it) else {
        return Ok(Some(http));
    };
    let why = format!("{} is where cluster {} listens", http.listen, cluster.name);
    match place {
        Some(place) => Err(place.refuse(format!("{why}; give another port"))),
        None => {
            warnings.push(format!("http: {why}; no status is served"));
            Ok(None)
        }
    }
}

/// The token in a file named on the command line.
pub fn file_token(path: &Path, env: &Env) -> Result<Secret, ConfigError> {
    let said = Located {
        value: path.to_path_buf(),
        place: Place::top("--token-file"),
    };
    file::password_of(&said, env)
}

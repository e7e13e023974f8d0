//! Reads Patroni's file, or its directory of files, for the commands. Patroni uses the first DCS in alphabetical
//! order, so `etcd3` takes precedence over `raft`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::directory;
use crate::config::Bind;
use crate::config::error::{ConfigError, Place, shown};
use crate::config::patroni;
use crate::config::source::file;
use crate::config::syntax::node::{YamlKey, YamlNode};
use crate::config::syntax::yaml;
use crate::util::secret::Secret;

/// The stores, besides `etcd3`, that Patroni prefers to `raft`.
const PREFERRED: [&str; 4] = ["consul", "etcd", "exhibitor", "kubernetes"];

/// The keys by which a section `etcd3` names its servers.
const SERVER_KEYS: [&str; 7] = [
    "host",
    "hosts",
    "url",
    "proxy",
    "srv",
    "srv_domain",
    "discovery_srv",
];

/// The port of a server that is named without one.
const ETCD_PORT: u16 = 2379;

/// Patroni's file, or its directory of files.
#[derive(Clone)]
pub struct PatroniFile {
    place: Place,
    /// The path and the text of each file.
    parts: Vec<(PathBuf, String)>,
    sections: BTreeMap<YamlKey, YamlNode>,
}

impl PatroniFile {
    /// Reads the file, or the files of the directory.
    ///
    /// # Errors
    /// The file is not a Patroni configuration, or names a DCS that takes precedence over `raft`.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let patroni = Self::read_any(path)?;
        if let Some(other) = PREFERRED.iter().find(|name| has(&patroni.sections, name)) {
            let why = "Patroni uses the DCS in this section instead of raft; remove the section if it \
                 is obsolete";
            return Err(patroni.place.key(other).refuse(why));
        }
        Ok(patroni)
    }

    /// Reads the configuration, whichever store it names.
    pub(super) fn read_any(path: &Path) -> Result<Self, ConfigError> {
        let (mut parts, mut sections) = (Vec::new(), BTreeMap::new());
        for part in directory::files(path)? {
            let file = file::read(&part)?;
            let document = yaml::parse(&file.text, &file.place)?;
            if path.is_dir() {
                directory::merge(&mut sections, document, &file.place)?;
            } else {
                sections = patroni::sections(document, &file.place)?;
            }
            parts.push((part, file.text.as_str().into()));
        }
        Ok(Self {
            place: Place::top(path.display().to_string()),
            parts,
            sections,
        })
    }

    /// Returns the path and the text of each file, in the order in which Patroni merges them.
    pub fn parts(&self) -> &[(PathBuf, String)] {
        &self.parts
    }

    /// Returns PostgreSQL's data directory.
    pub fn data_dir(&self) -> Option<&Path> {
        let postgresql = self.sections.get(&YamlKey::text("postgresql"))?;
        postgresql.get("data_dir")?.as_str().map(Path::new)
    }

    /// Returns the sections, merged if there are several files.
    pub(in crate::config) const fn sections(&self) -> &BTreeMap<YamlKey, YamlNode> {
        &self.sections
    }

    /// Returns `true` if Patroni will use `etcd3` after its next start.
    pub fn has_etcd3(&self) -> bool {
        has(&self.sections, "etcd3")
    }

    /// Returns `raft.self_addr`.
    pub fn raft_address(&self) -> Option<&str> {
        let raft = self.sections.get(&YamlKey::text("raft"))?;
        raft.get("self_addr")?.as_str()
    }

    /// Returns the comments that precede the first section of each file.
    pub fn header(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().flat_map(|(_, text)| {
            let lines = text.lines().map(str::trim);
            let lines = lines.filter(|line| !matches!(*line, "" | "---"));
            lines
                .map_while(|line| line.strip_prefix('#'))
                .map(str::trim)
        })
    }

    /// Returns the address of Patroni's REST API, as `host:port`.
    pub fn rest_api(&self) -> Option<&str> {
        let api = self.sections.get(&YamlKey::text("restapi"))?;
        let address = |key| api.get(key)?.as_str();
        address("connect_address").or_else(|| address("listen"))
    }

    /// Refuses a section `etcd3` that does not lead to pg-witness, which listens at `listen`.
    ///
    /// # Errors
    /// The section names no server, or a server for which `is_ours` returns `false`.
    pub fn check_etcd3(
        &self,
        listen: &Bind,
        is_ours: impl Fn(&Bind) -> bool,
    ) -> Result<(), ConfigError> {
        let Some(section) = self.sections.get(&YamlKey::text("etcd3")) else {
            return Ok(());
        };
        let servers = servers(section);
        let others = servers.iter().filter(|server| !is_ours(server));
        let others: Vec<String> = others.map(|other| shown(&other.to_string())).collect();
        let named = match (servers.is_empty(), others.is_empty()) {
            (true, _) => "no server".into(),
            (false, true) => return Ok(()),
            (false, false) => others.join(", "),
        };
        Err(self.place.key("etcd3").refuse(format!(
            "lists {named}, but pg-witness on this server listens on {listen}. Patroni uses this \
             section instead of raft; correct it, or remove it if it is obsolete"
        )))
    }

    /// Verifies that Patroni will use TLS exactly if the store does.
    ///
    /// # Errors
    /// The section `etcd3` disagrees with the store, or is missing although the store uses TLS.
    pub fn check_tls(&self, store_uses_tls: bool) -> Result<(), ConfigError> {
        let section = self.sections.get(&YamlKey::text("etcd3"));
        let place = self.place.key("etcd3");
        match (section.and_then(tls_key), store_uses_tls) {
            (Some(key), false) => Err(place.key(key).refuse(
                "Patroni connects with TLS, and pg-witness on this server has no certificate; set \
                 etcd3.cert_file and key_file in its configuration, or use http here",
            )),
            (None, true) => Err(place.refuse(
                "pg-witness on this server uses TLS; write this section with hosts, protocol: https \
                 and cacert",
            )),
            _ => Ok(()),
        }
    }

    /// Returns `etcd3.username` and `password`, unless Patroni ignores them because of a URL.
    pub fn etcd3_login(&self) -> Option<(String, Secret)> {
        let section = self.sections.get(&YamlKey::text("etcd3"))?;
        let text = |key| section.get(key)?.as_str().filter(|it| !it.is_empty());
        let login = (text("username")?.into(), Secret::new(text("password")?)?);
        text("url").or(text("proxy")).is_none().then_some(login)
    }

    /// Returns `etcd3.cert`, the file of Patroni's client certificate.
    pub fn etcd3_certificate(&self) -> Option<&Path> {
        let section = self.sections.get(&YamlKey::text("etcd3"))?;
        section.get("cert")?.as_str().map(Path::new)
    }

    /// Returns `true` if the section `etcd3` names a server with this port.
    pub fn uses_etcd3_port(&self, port: u16) -> bool {
        let section = self.sections.get(&YamlKey::text("etcd3"));
        section.is_some_and(|it| servers(it).iter().any(|server| server.port == port))
    }

    /// Returns `true` if Patroni's REST API uses TLS.
    pub fn rest_api_uses_tls(&self) -> bool {
        let api = self.sections.get(&YamlKey::text("restapi"));
        api.and_then(|it| it.get("certfile")?.as_str()).is_some()
    }
}

/// The servers that a section `etcd3` names.
fn servers(section: &YamlNode) -> Vec<Bind> {
    let value = |key| section.get(key);
    let port = match value("port") {
        Some(YamlNode::Int(Some(port))) => u16::try_from(*port).unwrap_or(ETCD_PORT),
        _ => ETCD_PORT,
    };
    let mut servers = Vec::new();
    for named in SERVER_KEYS.into_iter().filter_map(value) {
        let list = match named {
            YamlNode::List(list) => list.as_slice(),
            one => std::slice::from_ref(one),
        };
        for text in list.iter().filter_map(YamlNode::as_str) {
            // A URL may hold a password, which must not be shown.
            let text = text.rsplit('@').next().unwrap_or_default();
            servers.extend(text.split(',').map(|one| server(one.trim(), port)));
        }
    }
    servers
}

/// Host and port of `host`, `host:port` or a URL.
fn server(text: &str, default_port: u16) -> Bind {
    let text = text.split_once("://").map_or(text, |(_, rest)| rest);
    let text = text.split_once('/').map_or(text, |(server, _)| server);
    let (host, port) = text
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)))
        .unwrap_or((text, default_port));
    let host = host.trim_matches(['[', ']']).into();
    Bind { host, port }
}

fn has(sections: &BTreeMap<YamlKey, YamlNode>, name: &str) -> bool {
    sections.contains_key(&YamlKey::text(name))
}

/// Returns the key of a section `etcd3` that selects TLS. As in Patroni, the scheme of `proxy` or `url`
/// overrides `protocol`.
fn tls_key(etcd3: &YamlNode) -> Option<&'static str> {
    let text = |key| Some((key, etcd3.get(key)?.as_str()?));
    let (key, value) = ["proxy", "url", "protocol"].into_iter().find_map(text)?;
    (value == "https" || value.starts_with("https://")).then_some(key)
}

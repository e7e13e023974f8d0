//! Edits Patroni's configuration for `pg-witness migrate`: the section `etcd3` is added or removed,
//! and every other byte is preserved. Patroni uses the first DCS in alphabetical order, so `etcd3`
//! takes precedence over `raft`, and removing it makes Patroni use `raft` again. A file with a password
//! is also closed to other accounts.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::directory;
use super::ownership::{self, Accounts, Ownership};
use crate::config::error::{ConfigError, Place, shown};
use crate::config::patroni;
use crate::config::source::file;
use crate::config::syntax::node::{YamlKey, YamlNode};
use crate::config::syntax::yaml;
use crate::config::{Bind, Etcd3Section};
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
    is_directory: bool,
    parts: Vec<Part>,
    sections: BTreeMap<YamlKey, YamlNode>,
}

/// One file of the configuration.
#[derive(Clone)]
struct Part {
    path: PathBuf,
    place: Place,
    text: String,
    is_changed: bool,
    /// Whether every account has access to the file.
    is_public: bool,
    /// The new owner and mode, if the present ones expose a password.
    restriction: Option<Ownership>,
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
        let mut parts = Vec::new();
        for path in directory::files(path)? {
            let file = file::read(&path)?;
            parts.push(Part {
                path,
                place: file.place,
                text: file.text.as_str().into(),
                is_changed: false,
                is_public: file.mode & file::USED_BY_ALL != 0,
                restriction: None,
            });
        }
        Self::of_parts(Place::top(path.display().to_string()), path.is_dir(), parts)
    }

    fn of_parts(place: Place, is_directory: bool, parts: Vec<Part>) -> Result<Self, ConfigError> {
        let mut sections = BTreeMap::new();
        for part in &parts {
            let document = yaml::parse(&part.text, &part.place)?;
            if is_directory {
                directory::merge(&mut sections, document, &part.place)?;
            } else {
                sections = patroni::sections(document, &part.place)?;
            }
        }
        Ok(Self {
            place,
            is_directory,
            parts,
            sections,
        })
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
    pub(super) fn raft_address(&self) -> Option<&str> {
        let raft = self.sections.get(&YamlKey::text("raft"))?;
        raft.get("self_addr")?.as_str()
    }

    /// Returns the comments that precede the first section of each file.
    pub fn header(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().flat_map(|part| {
            let lines = part.text.lines().map(str::trim);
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

    /// Returns the configuration with each file that has a password closed to other accounts than Patroni's.
    /// That account owns PostgreSQL's data directory, or else `journal`. Nothing is written.
    #[must_use]
    pub fn restricted(mut self, journal: &Path, accounts: &Accounts) -> Self {
        let postgresql = self.sections.get(&YamlKey::text("postgresql"));
        let data_dir = postgresql.and_then(|it| it.get("data_dir")?.as_str());
        let patroni = ownership::first_owner(data_dir.map(Path::new).into_iter().chain([journal]));
        for part in &mut self.parts {
            let present = part.path.metadata().ok().map(|it| Ownership::of(&it));
            let present = present.filter(|_| ownership::has_password(&part.text));
            let wanted = present.map(|it| it.restricted(patroni, accounts));
            part.restriction = wanted.filter(|_| wanted != present);
        }
        self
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

    /// Returns the configuration with this section `etcd3` in place of any other. In a directory, it
    /// goes into the last file that can take it; with a password, preferably a private one. Nothing
    /// is written.
    ///
    /// # Errors
    /// The layout of the file does not allow a section to be appended.
    pub fn with_etcd3(&self, new: &Etcd3Section) -> Result<Self, ConfigError> {
        let entry = |key, value: &str| (YamlKey::text(key), YamlNode::text(value));
        let mut keys = BTreeMap::from([entry("hosts", &new.address)]);
        if let Some((user, password)) = &new.login {
            let password = String::from_utf8_lossy(password.expose());
            keys.extend([entry("username", user), entry("password", &password)]);
        }
        let etcd3 = YamlNode::Map(keys);
        let mut parts = self.without_etcd3(&new.address)?.parts;
        let mut candidates: Vec<_> = parts.iter_mut().rev().collect();
        candidates.sort_by_key(|part| part.is_public && new.login.is_some());
        for part in candidates {
            let line_end = if part.text.ends_with('\n') { "" } else { "\n" };
            let text = format!("{}{line_end}{}", part.text, section(new));
            if part.edit(text, Some(&etcd3)) {
                break;
            }
        }
        self.changed(parts, Some(&etcd3))
    }

    /// Returns the configuration without its section `etcd3`. A section from [`Self::with_etcd3`]
    /// is removed, and one that the operator wrote is commented out. Nothing is written.
    ///
    /// # Errors
    /// The section shares its lines with other content.
    pub fn without_etcd3(&self, address: &str) -> Result<Self, ConfigError> {
        let generated = section(&Etcd3Section {
            address: address.into(),
            login: self.etcd3_login(),
        });
        let mut parts = self.parts.clone();
        for part in &mut parts {
            let commented = etcd3_as_comment(&part.text);
            // Patroni rejects a file that has only comments.
            let emptied = format!("{commented}\n{{}}\n");
            let removed = part.text.replacen(&generated, "", 1);
            for text in [removed, commented, emptied] {
                if part.edit(text, None) {
                    break;
                }
            }
        }
        self.changed(parts, None)
    }

    /// Returns the configuration of the edited files, if its section `etcd3` is the expected one.
    fn changed(&self, parts: Vec<Part>, etcd3: Option<&YamlNode>) -> Result<Self, ConfigError> {
        let changed = Self::of_parts(self.place.clone(), self.is_directory, parts)?;
        if changed.sections.get(&YamlKey::text("etcd3")) == etcd3 {
            return Ok(changed);
        }
        Err(self.place.refuse(
            "this file cannot be changed automatically; begin each section at the start of a line, \
             without braces around them all, and end it with neither a block scalar (|) nor an end \
             marker (...)",
        ))
    }

    /// Returns the files that [`Self::write`] replaces, each with its new ownership if that changes.
    pub fn changed_files(&self) -> impl Iterator<Item = (&Path, Option<Ownership>)> {
        self.changed_parts()
            .map(|part| (part.path.as_path(), part.restriction))
    }

    fn changed_parts(&self) -> impl Iterator<Item = &Part> {
        let parts = self.parts.iter();
        parts.filter(|part| part.is_changed || part.restriction.is_some())
    }

    /// Writes the files that have changed.
    ///
    /// # Errors
    /// One of them cannot be written.
    pub fn write(&self) -> Result<(), ConfigError> {
        for part in self.changed_parts() {
            let replace = |path: PathBuf| {
                let present = Ownership::of(&path.metadata()?);
                part.restriction.unwrap_or(present).write(&path, &part.text)
            };
            fs::canonicalize(&part.path)
                .and_then(replace)
                .map_err(|error| part.place.refuse(format!("cannot be written: {error}")))?;
        }
        Ok(())
    }
}

impl Part {
    /// Adopts `text` and returns `true` if it has this section `etcd3` and changes no other
    /// section.
    fn edit(&mut self, text: String, etcd3: Option<&YamlNode>) -> bool {
        let parsed = (
            sections(&self.text, &self.place),
            sections(&text, &self.place),
        );
        let (Ok(mut before), Ok(mut after)) = parsed else {
            return false;
        };
        let key = YamlKey::text("etcd3");
        before.remove(&key);
        let is_expected = after.remove(&key).as_ref() == etcd3 && before == after;
        if is_expected {
            self.is_changed |= text != self.text;
            self.text = text;
        }
        is_expected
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

/// Returns the text with the section `etcd3` commented out.
fn etcd3_as_comment(text: &str) -> String {
    let (mut changed, mut is_inside) = (String::new(), false);
    for line in text.split_inclusive('\n') {
        if !line.starts_with([' ', '#', '\r', '\n']) {
            is_inside = line.starts_with("etcd3:");
        }
        if is_inside && !line.starts_with(['#', '\r', '\n']) {
            changed += "# ";
        }
        changed += line;
    }
    changed
}

fn has(sections: &BTreeMap<YamlKey, YamlNode>, name: &str) -> bool {
    sections.contains_key(&YamlKey::text(name))
}

fn section(etcd3: &Etcd3Section) -> String {
    format!(
        "\n# Added by pg-witness migrate. Without this section Patroni uses raft again.\n{}\n",
        etcd3.yaml()
    )
}

fn sections(text: &str, place: &Place) -> Result<BTreeMap<YamlKey, YamlNode>, ConfigError> {
    patroni::sections(yaml::parse(text, place)?, place)
}

/// Returns the key of a section `etcd3` that selects TLS. As in Patroni, the scheme of `proxy` or `url`
/// overrides `protocol`.
fn tls_key(etcd3: &YamlNode) -> Option<&'static str> {
    let text = |key| Some((key, etcd3.get(key)?.as_str()?));
    let (key, value) = ["proxy", "url", "protocol"].into_iter().find_map(text)?;
    (value == "https" || value.starts_with("https://")).then_some(key)
}

#[cfg(test)]
mod tests;

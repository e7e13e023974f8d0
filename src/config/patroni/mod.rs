//! Reads Patroni's configuration: the `raft:` section of its YAML and its environment variables
//! (spec 8.1, 8.2). The rest of the file belongs to Patroni and is not validated.

use std::collections::BTreeMap;

use log::LevelFilter;

use super::error::{ConfigError, Place};
use super::schema::keys;
use super::schema::section::{Section, Written};
use super::schema::setting::{RaftKind, Setting};
use super::schema::suggest::{nearest, unknown};
use super::source::env::Env;
use super::source::variables;
use super::syntax::node::{YamlKey, YamlNode};
use super::syntax::yaml;
use super::values::level;
use super::values::tls::RestApiFiles;

pub(super) mod dcs;
pub(super) mod directory;
pub(super) mod etcd3_section;
pub(crate) mod etcd_leftovers;
pub(super) mod file;
pub(super) mod raft_conflict;
pub(super) mod server;
pub(super) mod value_lints;

/// Keys of the JSON format that an operator may put into Patroni's YAML by mistake, each with the
/// supported alternative.
const OWN_SECTIONS: [(&str, &str); 6] = [
    (
        "appliance",
        "write the configuration in pg-witness's JSON format",
    ),
    (
        "clusters",
        "write the configuration in pg-witness's JSON format",
    ),
    (
        "http",
        "set the PG_WITNESS_HTTP_* environment variables instead, such as PG_WITNESS_HTTP_LISTEN",
    ),
    (
        "probe",
        "set the PG_WITNESS_PROBE_* environment variables instead, such as PG_WITNESS_PROBE_ENABLED",
    ),
    ("zone", "set PG_WITNESS_ZONE"),
    ("zone_policy", "set PG_WITNESS_ZONE_POLICY"),
];

/// The prefix of the environment variables for the `raft:` section.
const PREFIX: &str = "PATRONI_RAFT_";

/// The settings that pg-witness takes from Patroni's configuration.
pub struct Patroni {
    /// The `raft:` section.
    pub cluster: Section,
    /// `scope`, which names the cluster.
    pub scope: Option<String>,
    /// `log.level`, when it was given.
    pub level: Option<LevelFilter>,
    /// The hosts of `restapi.connect_address` and `postgresql.connect_address`, which identify a
    /// data node.
    pub server_hosts: Vec<String>,
    /// The certificate files of `ctl` and `restapi`.
    pub(super) rest_api_files: RestApiFiles,
}

/// The sections of a file.
pub fn sections(root: YamlNode, place: &Place) -> Result<BTreeMap<YamlKey, YamlNode>, ConfigError> {
    match root {
        YamlNode::Map(sections) => Ok(sections),
        other => Err(place.wrong_type(
            &format!("not a Patroni configuration ({})", other.kind()),
            "the file must consist of sections, including raft:",
        )),
    }
}

/// Extracts the settings from a YAML document. Harmless problems are added to `warnings`.
pub fn read(
    root: YamlNode,
    place: &Place,
    warnings: &mut Vec<String>,
) -> Result<Patroni, ConfigError> {
    let mut root = sections(root, place)?;
    for (name, advice) in OWN_SECTIONS {
        if root.contains_key(&YamlKey::text(name)) {
            let place = place.key(name);
            warnings.push(format!(
                "{place}: ignored, because Patroni's YAML does not support this setting; {advice}"
            ));
        }
    }
    warnings.extend(etcd_leftovers::warnings(&root, place));
    let [ctl, restapi] = ["ctl", "restapi"].map(|name| root.get(&YamlKey::text(name)));
    let rest_api_files = RestApiFiles::of(ctl, restapi, place);
    let mut section = |name: &str| root.remove(&YamlKey::text(name));
    let mut cluster = Section::new(place.key("raft"), keys::CLUSTER);
    match section("raft") {
        Some(YamlNode::Map(raft)) => read_raft(raft, &mut cluster, warnings)?,
        Some(other) => {
            let remedy = "raft must be a section with keys such as self_addr and partner_addrs";
            return Err(cluster.place.wrong_type(other.kind(), remedy));
        }
        None => {}
    }
    let scope = match section("scope") {
        Some(YamlNode::Text(scope)) => {
            warnings.extend(value_lints::of_value(&scope, &place.key("scope")));
            printable(&scope)
        }
        _ => None,
    };
    let level = section("log").and_then(|log| log_level(&log, place, warnings));
    let server_hosts = ["restapi", "postgresql"].into_iter();
    let server_hosts = server_hosts
        .filter_map(|name| connect_host(&section(name)?))
        .collect();
    Ok(Patroni {
        cluster,
        scope,
        level,
        server_hosts,
        rest_api_files,
    })
}

/// The host of a section's `connect_address`.
fn connect_host(section: &YamlNode) -> Option<String> {
    Some(host_of(section.get("connect_address")?.as_str()?).into())
}

fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

impl Patroni {
    /// Returns empty settings, for a configuration that consists only of environment variables.
    pub fn of_variables() -> Self {
        Self {
            cluster: Section::new(Place::variables(PREFIX), keys::CLUSTER),
            scope: None,
            level: None,
            server_hosts: Vec::new(),
            rest_api_files: RestApiFiles::default(),
        }
    }

    /// Rejects a data node's file that was copied unchanged to another host, because the witness
    /// would vote under that node's address. `is_ours` returns whether a host is the local one, or
    /// `None` if that is unknown.
    pub fn refuse_copy(&self, is_ours: impl Fn(&str) -> Option<bool>) -> Result<(), ConfigError> {
        let Some(self_addr) = self.cluster.text("self_addr") else {
            return Ok(());
        };
        let host = host_of(&self_addr.value);
        let is_of_server = self
            .server_hosts
            .iter()
            .any(|it| it.eq_ignore_ascii_case(host));
        match is_of_server && is_ours(host) == Some(false) {
            true => Err(self_addr.refuse(
                "this is the host of connect_address and not a local address, so this seems to be a server's file. Set self_addr to this host's address, and move the old \
                 value to partner_addrs; if self_addr is correct (NAT), remove connect_address",
            )),
            false => Ok(()),
        }
    }
}

/// Returns the scope if it is safe to print in a log line and on a command line.
fn printable(scope: &str) -> Option<String> {
    let harmless = |c: char| !c.is_control() && !c.is_whitespace();
    ((1..=255).contains(&scope.len()) && scope.chars().all(harmless)).then(|| scope.into())
}

/// Reads `log.level`. The section belongs to Patroni, so an unknown level causes only a warning.
fn log_level(log: &YamlNode, place: &Place, warnings: &mut Vec<String>) -> Option<LevelFilter> {
    let place = place.key("log").key("level");
    match log.get("level")? {
        YamlNode::Null => None,
        YamlNode::Text(value) => level::level(&place.with(value.as_str().into()))
            .map_err(|error| warnings.push(format!("{error}; using the log level info")))
            .ok(),
        other => {
            warnings.push(format!(
                "{place}: {}; using the log level info",
                other.kind()
            ));
            None
        }
    }
}

fn read_raft(
    raft: BTreeMap<YamlKey, YamlNode>,
    cluster: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    for (key, node) in raft {
        let key = key.as_str();
        let place = cluster.place.key(key);
        let setting = keys::CLUSTER.iter().find(|setting| setting.name == key);
        let Some((name, kind)) = setting.and_then(|it| Some((it.name, it.in_raft?))) else {
            return Err(unknown(place, key, &keys::of_raft()));
        };
        cluster.set(name, value(node, kind, &place, warnings)?);
    }
    Ok(())
}

/// Converts the value of a key of `raft:`. Returns `None` if the key is to be treated as absent.
fn value(
    node: YamlNode,
    kind: RaftKind,
    place: &Place,
    warnings: &mut Vec<String>,
) -> Result<Option<Written>, ConfigError> {
    use RaftKind::{Address, Addresses, Folder, Password, Time, TimeOrDigits};
    let seconds = |value| Written::Seconds(place.with(value));
    Ok(Some(match (kind, node) {
        // A null `partner_addrs` is an error: forgotten partners must not bootstrap a new cluster.
        (Address | Password | Time | TimeOrDigits, YamlNode::Null) => return Ok(None),
        (Address | Folder | Password, YamlNode::Text(text)) => {
            Written::Text(place.with(text.as_str().into()))
        }
        (Password, YamlNode::Bytes(bytes)) => {
            let why = "the !!binary value is not UTF-8; write the password as a string";
            Written::Text(place.with(String::from_utf8(bytes).map_err(|_| place.refuse(why))?))
        }
        (Addresses, YamlNode::List(list)) => partners(&list, place)?,
        // Patroni rejects a comma-separated string, but its meaning is clear, so it is accepted.
        (Addresses, YamlNode::Text(text)) => {
            warnings.push(format!(
                "{place}: Patroni needs a list here, not a string; write it as [{}]",
                text.as_str()
            ));
            partners_text(&text, place)?
        }
        // The limit is one day, so a value that exceeds an i32 is rejected as too long.
        (Time | TimeOrDigits, YamlNode::Int(value)) => {
            let value = value.and_then(|value| i32::try_from(value).ok());
            seconds(value.map_or(f64::INFINITY, f64::from))
        }
        (Time | TimeOrDigits, YamlNode::Float(value)) => seconds(value),
        (TimeOrDigits, YamlNode::Text(digits)) if digits.parse::<u16>().is_ok() => {
            seconds(digits.parse().unwrap_or(f64::NAN))
        }
        (kind, other) => return Err(wrong_type(&other, kind, place)),
    }))
}

fn wrong_type(found: &YamlNode, wanted: RaftKind, place: &Place) -> ConfigError {
    let remedy = match wanted {
        RaftKind::Address => "write host:port as one string, in quotes if necessary",
        RaftKind::Addresses => {
            "list the servers, such as [10.0.0.1:2222, 10.0.0.2:2222], or write [] to create a \
             Raft group with only this member"
        }
        RaftKind::Folder => "write a path, in quotes if necessary, such as /var/lib/pg-witness",
        RaftKind::Time | RaftKind::TimeOrDigits => keys::GIVE_SECONDS,
        // PySyncObj calls `password.encode()`, which only a string has. The value is not shown
        // (S11).
        RaftKind::Password => {
            let remedy = "Patroni also fails with such a password; put it in quotes, here and on the servers";
            return place.wrong_type(found.kind(), remedy);
        }
    };
    place.wrong_type(&found.reading(), remedy)
}

fn partners(list: &[YamlNode], place: &Place) -> Result<Written, ConfigError> {
    let mut texts = Vec::new();
    for (index, node) in list.iter().enumerate() {
        let YamlNode::Text(text) = node else {
            return Err(wrong_type(node, RaftKind::Address, &place.element(index)));
        };
        texts.push(text.as_str().into());
    }
    Ok(Written::Texts(place.with(texts)))
}

/// Parses a list in an environment variable. The value is YAML, and is wrapped in brackets unless
/// it starts with a hyphen or contains a bracket (Patroni 4.1.5, `_parse_list`).
fn partners_text(text: &str, place: &Place) -> Result<Written, ConfigError> {
    let wrapped = match text.trim().starts_with('-') || text.contains('[') {
        true => text.into(),
        false => format!("[{text}]"),
    };
    let remedy = "list the servers, such as 10.0.0.1:2222,10.0.0.2:2222";
    match yaml::parse(&wrapped, place)? {
        YamlNode::List(list) => partners(&list, place),
        other => Err(place.wrong_type(other.kind(), remedy)),
    }
}

/// Returns `true` if any known `PATRONI_RAFT_*` variable is set.
pub fn configured(env: &Env) -> bool {
    env.names(PREFIX).any(|name| setting(name).is_some())
}

/// Returns `true` if the environment sets this member's address, so that no file is needed.
pub fn names_a_member(env: &Env) -> bool {
    env.path("PATRONI_RAFT_SELF_ADDR").is_some()
}

/// The key that a variable sets.
fn setting(variable: &str) -> Option<&'static Setting> {
    let mut settings = keys::CLUSTER.iter();
    settings.find(|setting| setting.variable == Some(variable))
}

/// Handles an unknown variable. A likely typo is an error, so that the demo does not start instead
/// of the intended cluster. Any other name causes only a warning, because Kubernetes sets such
/// variables for a service named patroni-raft, and Patroni ignores them.
fn stray(variable: &str, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    let place = Place::variable(variable);
    let key = variable.strip_prefix(PREFIX).unwrap_or(variable);
    let meant = nearest(key, &keys::of_raft()).map(|key| format!("{PREFIX}{}", key.to_uppercase()));
    if let Some(meant) = meant.filter(|meant| setting(meant).is_some()) {
        let why = format!("unknown setting; did you mean {meant}?");
        return Err(place.refuse(why));
    }
    warnings.push(format!(
        "{place}: unknown setting in the raft section; ignored"
    ));
    Ok(())
}

/// Checks the unknown `PATRONI_RAFT_*` variables, for an environment that configures no cluster.
pub fn strays(env: &Env, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    env.names(PREFIX)
        .filter(|variable| setting(variable).is_none())
        .try_for_each(|variable| stray(variable, warnings))
}

/// Applies the `PATRONI_RAFT_*` variables to a cluster.
pub fn overlay(
    cluster: &mut Section,
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    for variable in env.names(PREFIX) {
        let Some(setting) = setting(variable) else {
            stray(variable, warnings)?;
            continue;
        };
        let Some(said) = env.located(variable)? else {
            continue;
        };
        // Each password variable overrides both `password` and `password_file` of the file.
        match variable {
            keys::PASSWORD => cluster.set("password_file", None),
            keys::PASSWORD_FILE if env.path(keys::PASSWORD).is_some() => {
                let why = "PATRONI_RAFT_PASSWORD is set too; unset one of them";
                return Err(said.place.refuse(why));
            }
            keys::PASSWORD_FILE => cluster.set("password", None),
            _ => {}
        }
        let value = match setting.in_raft {
            Some(RaftKind::Addresses) => partners_text(&said.value, &said.place)?,
            _ => variables::value(said, setting.kind)?,
        };
        cluster.set(setting.name, Some(value));
    }
    Ok(())
}

/// Returns `PATRONI_SCOPE`, which overrides `scope:` as the cluster's name.
pub fn scope(env: &Env) -> Result<Option<String>, ConfigError> {
    Ok(env.text("PATRONI_SCOPE")?.and_then(printable))
}

/// Reads `PATRONI_LOG_LEVEL`, or the older `PATRONI_LOGLEVEL`.
pub fn level_variable(env: &Env) -> Result<Option<LevelFilter>, ConfigError> {
    for name in ["PATRONI_LOG_LEVEL", "PATRONI_LOGLEVEL"] {
        if let Some(said) = env.located(name)? {
            return level::level(&said).map(Some);
        }
    }
    Ok(None)
}

/// Merges one more file of a directory into `config`. The later file wins key by key, and a null
/// removes the key (Patroni's `patch_config`).
pub fn patch(config: &mut BTreeMap<YamlKey, YamlNode>, over: BTreeMap<YamlKey, YamlNode>) {
    for (key, value) in over {
        match (config.get_mut(&key), value) {
            (_, YamlNode::Null) => {
                config.remove(&key);
            }
            (Some(YamlNode::Map(inner)), YamlNode::Map(over)) => patch(inner, over),
            (_, value) => {
                config.insert(key, value);
            }
        }
    }
}

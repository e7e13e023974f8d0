//! Selects the files and environment variables to read, and defines their precedence.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use log::LevelFilter;

use super::env::Env;
use super::variables::{NOTIFY_SOCKET, PATRONI_CONFIGURATION};
use super::{demo, dialect, file, service, variables};
use crate::config::appliance::{self, ApplianceConfig};
use crate::config::appliance::{card, salvage};
use crate::config::cluster::clusters;
use crate::config::cluster::conflicts::SharedPartner;
use crate::config::cluster::selection::{Selection, SelectionRules, SkippedFile};
use crate::config::cluster::{self, Dialect};
use crate::config::error::{ConfigError, Place};
use crate::config::patroni::{self, Patroni};
use crate::config::patroni::{directory, raft_conflict, value_lints};
use crate::config::remedy_commands::{Commands, Process};
use crate::config::schema::keys;
use crate::config::schema::section::{Section, Written};
use crate::config::syntax::json;
use crate::config::syntax::node::YamlNode;
use crate::config::values::level;
use crate::config::{
    ClusterConfig, Config, ConfigSource, DEFAULT_FILE, LogConfig, NotifyConfig, ProbeConfig, Source,
};
use crate::config::{http, seal, warnings};
use crate::reactor;
use crate::util::logging::LogFormat;
use crate::util::{container, limits};

/// The variable that disables the demo with `off`, so that a missing configuration is an error. The
/// container image sets it.
pub const DEMO: &str = "PG_WITNESS_DEMO";

/// Reads the configuration from the first available source: the specified file,
/// `PATRONI_CONFIGURATION`, the environment variables alone, the default file, or the demo. As in
/// Patroni 4.1.5, `PATRONI_RAFT_*` overrides a file but not `PATRONI_CONFIGURATION`. The default
/// file is read together with the service's environment file, and a JSON file together with the
/// clusters in `conf.d` next to it.
pub fn load(source: &ConfigSource, env: &Env) -> Result<Config, ConfigError> {
    load_usable(source, env, SelectionRules::default()).and_then(complete)
}

/// Refuses a configuration that has a skipped file.
fn complete(config: Config) -> Result<Config, ConfigError> {
    match config.skipped.first() {
        Some(skipped) => Err(skipped.error.clone()),
        None => Ok(config),
    }
}

/// Reads the configuration like [`load`], but skips the unusable files of `conf.d`.
///
/// # Errors
/// The main file or the environment is invalid, or no cluster is usable.
pub fn load_usable(
    source: &ConfigSource,
    env: &Env,
    rules: SelectionRules<'_>,
) -> Result<Config, ConfigError> {
    let env = &card::of_received(source, service::with_credentials(source, env)?);
    let service = service::of_command(source, env)?;
    let (source, in_effect) = match &service {
        Some(service) => (&service.source, &service.env),
        None => (source, env),
    };
    let mut config = read(source, in_effect, rules)?;
    let format = source.log_format.or(level::format_variable(in_effect)?);
    config.log.format = format.unwrap_or(config.log.format);
    for cluster in &config.clusters {
        config.probe.trust(&cluster.partner_addrs);
        // A member that serves `etcd3` is on a data node itself.
        if cluster.etcd3.is_some() {
            config.probe.trust(std::slice::from_ref(&cluster.self_addr));
        }
    }
    config.warnings.extend(variables::strays(in_effect));
    if let Some(service) = service {
        config.warnings.extend(service.warnings);
        config.environment_file = Some(service.file);
    }
    // Generated commands omit the service's variables, because they read that file automatically.
    let process = Process::this(env);
    for cluster in &mut config.clusters {
        cluster.commands = Commands::new(cluster, &config.source, env, &process);
        config.warnings.extend(raft_conflict::warning(cluster));
        if let Source::Own(file) = &config.source {
            cluster.replaced_password =
                crate::config::replaced::read(file, &cluster.name, &mut config.warnings);
            if cluster.etcd3.is_some() {
                let path = seal::path(file, &cluster.name);
                cluster.seal = seal::read(&path, env, &mut config.warnings)?;
            }
        }
    }
    Ok(config)
}

/// Reads `text` as the service would if it were the file at `path`, which need not exist.
///
/// # Errors
/// The configuration would be refused.
pub fn load_unwritten(path: &Path, text: &str, env: &Env) -> Result<Config, ConfigError> {
    let source = ConfigSource::named(Some(path.into()));
    let is_default = source.default_file == source.file;
    let service = is_default.then(|| service::beside(path, &source, env));
    let service = service.transpose()?.flatten();
    let env = service.as_ref().map_or(env, |service| &service.env);
    let more = file::cluster_files(path)?;
    let (file, rules) = (unwritten(path, text), SelectionRules::default());
    load_file(&file, &more, path, env, rules, Vec::new()).and_then(complete)
}

fn read(
    source: &ConfigSource,
    env: &Env,
    rules: SelectionRules<'_>,
) -> Result<Config, ConfigError> {
    let mut warnings = Vec::new();
    if let Some(path) = &source.file {
        if !source.as_controller || path.exists() {
            if env.text(PATRONI_CONFIGURATION)?.is_some() {
                warnings.push(format!(
                    "environment: {PATRONI_CONFIGURATION}: ignored, because a configuration file \
                     was specified"
                ));
            }
            return load_path(path, env, rules, warnings);
        }
        warnings.push(format!(
            "{}: no such file; the environment is used instead, as Patroni does",
            path.display()
        ));
    }
    if let Some(text) = env.text(PATRONI_CONFIGURATION)? {
        let place = Place::variable(PATRONI_CONFIGURATION);
        if text.len() > limits::CONFIG_BYTES_MAX {
            return Err(place.too_large(limits::CONFIG_BYTES_MAX));
        }
        if patroni::configured(env) {
            warnings.push(format!(
                "environment: PATRONI_RAFT_*: ignored, because {PATRONI_CONFIGURATION} is set"
            ));
        }
        let root = value_lints::parse_yaml(text, &place, &mut warnings)?;
        let read = patroni::read(root, &place, &mut warnings)?;
        read.refuse_copy(|host| is_this_machine(host, env))?;
        return one(read, Source::PatroniVariable, env, warnings);
    }
    let default_file = source.default_file.as_deref();
    let default_file = default_file.filter(|file| file::is_given(file));
    if let Some(path) = default_file.filter(|_| !patroni::names_a_member(env)) {
        return load_path(path, env, rules, warnings);
    }
    if patroni::configured(env) {
        let read = Patroni::of_variables();
        return load_patroni(read, Source::Environment, env, warnings);
    }
    patroni::strays(env, &mut warnings)?;
    if source.as_controller {
        return Err(Place::top("configuration").missing(
            "specify Patroni's configuration file, or set PATRONI_CONFIGURATION or PATRONI_RAFT_SELF_ADDR",
        ));
    }
    // A service or a container is meant to vote, and its operator would not notice that it runs the
    // demo.
    if env.text(DEMO)?.and_then(variables::flag) == Some(false)
        || env.text(NOTIFY_SOCKET)?.is_some()
    {
        let file = if container::engine().is_some() {
            let uid = rustix::process::geteuid().as_raw();
            format!(
                "mount a file that uid {uid} can read as {DEFAULT_FILE} (see pg-witness help containers)"
            )
        } else {
            format!("create {DEFAULT_FILE}, specify a configuration file")
        };
        return Err(Place::top("configuration").missing(&format!(
            "{file}, or set PATRONI_RAFT_SELF_ADDR, PATRONI_RAFT_PARTNER_ADDRS and \
             PATRONI_RAFT_DATA_DIR, and PATRONI_RAFT_PASSWORD if the servers have a password"
        )));
    }
    let clusters = vec![demo::cluster(env)?];
    let log = log(patroni::level_variable(env)?, None);
    whole(no_file(), clusters, log, None, Source::Demo, env, warnings)
}

/// Reads only the appliance's host settings from a file that may be invalid otherwise, so that the
/// error can be shown at the configured address.
pub fn appliance_alone(path: &Path, env: &Env) -> ApplianceConfig {
    let text = file::read(path).ok();
    let top = text.and_then(|file| json::read(&file.text, &file.place, keys::FILE).ok());
    let bytes = file::read_bytes(path).unwrap_or_default();
    let mut candidates = top.into_iter().chain(salvage::candidates(&bytes));
    let found = candidates.find_map(|mut top| appliance::read(&mut top, env).ok());
    found.flatten().unwrap_or_default()
}

/// Returns an empty top-level section, to which environment variables can be applied.
fn no_file() -> Section {
    Section::new(Place::top("environment"), keys::FILE)
}

/// The content that is assumed for a missing JSON file if `conf.d` next to it contains clusters.
const WITHOUT_FILE: &str = "{\"data_dir\": \"/var/lib/pg-witness\"}";

fn unwritten(path: &Path, text: &str) -> file::Text {
    file::Text {
        place: Place::top(path.display().to_string()),
        text: text.to_owned().into(),
        mode: 0o600,
    }
}

fn load_path(
    path: &Path,
    env: &Env,
    rules: SelectionRules<'_>,
    warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    if path.is_dir() {
        return load_directory(path, env, warnings);
    }
    let more = file::cluster_files_or_directory(path)?;
    let file = match file::read(path) {
        Err(_) if !more.is_empty() && !path.exists() => unwritten(path, WITHOUT_FILE),
        read => read?,
    };
    load_file(&file, &more, path, env, rules, warnings)
}

/// Reads Patroni's directory. A value is checked only if no later file replaces it.
fn load_directory(
    path: &Path,
    env: &Env,
    mut warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    let place = Place::top(path.display().to_string());
    let mut sections = BTreeMap::new();
    // The error of each file alone, attributed to the directory and to that file.
    let mut errors = Vec::new();
    for path in file::yaml_files(path)? {
        let file = file::read(&path)?;
        let root = value_lints::parse_yaml(&file.text, &file.place, &mut warnings)?;
        let error_at = |place| patroni::read(root.clone(), place, &mut Vec::new()).err();
        errors.extend(error_at(&place).and_then(|error| Some((error, error_at(&file.place)?))));
        let password = root.get("raft").and_then(|raft| raft.get("password"));
        if password.is_some_and(|password| *password != YamlNode::Null) {
            warnings.extend(file.exposure(&path, env));
        }
        directory::merge(&mut sections, root, &file.place)?;
    }
    let read = patroni::read(YamlNode::Map(sections), &place, &mut warnings).map_err(|error| {
        let source = errors.into_iter().rfind(|(alone, _)| *alone == error);
        source.map_or(error, |(_, in_file)| in_file)
    })?;
    load_patroni(read, Source::Patroni(path.into()), env, warnings)
}

/// Reads a file in either dialect. `more` lists the files of `conf.d` next to it.
fn load_file(
    file: &file::Text,
    more: &[PathBuf],
    path: &Path,
    env: &Env,
    rules: SelectionRules<'_>,
    warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    if dialect::suggests_json(file, path) {
        let loaded = load_json(file, more, path, env, rules, warnings.clone());
        if loaded.is_ok() || !dialect::is_patronis(file) {
            return loaded;
        }
    }
    load_yaml(file, more, path, env, warnings)
        .map_err(|error| dialect::misread_json(file).unwrap_or(error))
}

fn load_yaml(
    file: &file::Text,
    more: &[PathBuf],
    path: &Path,
    env: &Env,
    mut warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    if let Some(ignored) = more.first() {
        warnings.push(format!(
            "{}: ignored, because {} is not JSON; move its cluster into a JSON file too",
            ignored.display(),
            path.display()
        ));
    }
    let mut root = value_lints::parse_yaml(&file.text, &file.place, &mut warnings)?;
    // Patroni drops empty sections, so variables may stand in for an empty `raft:`.
    if let YamlNode::Map(sections) = &mut root
        && patroni::names_a_member(env)
    {
        sections.retain(|_, section| *section != YamlNode::Null);
    }
    let read = patroni::read(root, &file.place, &mut warnings)?;
    check_privacy(&read.cluster, file, path, env, &mut warnings);
    load_patroni(read, Source::Patroni(path.into()), env, warnings)
}

/// Applies Patroni's environment variables to its settings, and builds the configuration.
fn load_patroni(
    mut read: Patroni,
    source: Source,
    env: &Env,
    mut warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    patroni::overlay(&mut read.cluster, env, &mut warnings)?;
    read.refuse_copy(|host| is_this_machine(host, env))?;
    read.scope = patroni::scope(env)?.or(read.scope);
    read.level = patroni::level_variable(env)?.or(read.level);
    one(read, source, env, warnings)
}

/// Returns whether `host` is the local host, or `None` if that is unknown. For example, an
/// appliance reads its file before it has an address.
fn is_this_machine(host: &str, env: &Env) -> Option<bool> {
    if env.path(variables::ON_A_BOARD).is_some() {
        return None;
    }
    let addresses = reactor::resolve_blocking(host, 0).ok()?;
    let mut addresses = addresses.iter().peekable();
    addresses.peek()?;
    addresses.try_fold(false, |found, it| Some(found || reactor::is_ours(it.ip())?))
}

/// Warns of a file with a password that others may read.
fn check_privacy(
    cluster: &Section,
    file: &file::Text,
    path: &Path,
    env: &Env,
    warnings: &mut Vec<String>,
) {
    if cluster.has_anywhere("password") {
        warnings.extend(file.exposure(path, env));
    }
}

/// The configuration of Patroni's one cluster.
fn one(
    mut read: Patroni,
    source: Source,
    env: &Env,
    mut warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    if !read.cluster.has("data_dir") {
        warnings.push(format!(
            "{}: not set, so the Raft state is stored in the current directory, as in Patroni",
            read.cluster.place.key("data_dir")
        ));
    }
    let mut top = no_file();
    variables::overlay(&mut top, env)?;
    let dialect = Dialect::Patroni(read.scope.as_deref());
    let cluster = cluster::read(&mut read.cluster, &top, dialect, env)?;
    warnings.extend(warnings::of_cluster(&read.cluster, &cluster));
    let log = log(read.level, None);
    let mut config = whole(top, vec![cluster], log, None, source, env, warnings)?;
    if config.probe.enabled {
        let (client, warnings) = (&mut config.probe.rest_api_tls, &mut config.warnings);
        read.rest_api_files.complete(client, warnings);
    }
    Ok(config)
}

fn log(level: Option<LevelFilter>, format: Option<LogFormat>) -> LogConfig {
    LogConfig {
        level: level.unwrap_or(LevelFilter::Info),
        format: format.unwrap_or_default(),
    }
}

/// The configuration of these clusters, with the sections of `top` that are the same in every dialect.
fn whole(
    mut top: Section,
    clusters: Vec<ClusterConfig>,
    log: LogConfig,
    appliance: Option<ApplianceConfig>,
    source: Source,
    env: &Env,
    mut warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    let page = appliance.as_ref().map(|_| appliance::page());
    Ok(Config {
        http: http::beside_clusters(top.take("http"), page, &clusters, env, &mut warnings)?,
        probe: ProbeConfig::read(top.take("probe"), env)?,
        notify: NotifyConfig::read(top.take("notify"), appliance.is_some(), env, &mut warnings)?,
        clusters,
        files: BTreeMap::new(),
        skipped: Vec::new(),
        log,
        appliance,
        source,
        environment_file: None,
        warnings,
    })
}

/// Rejects an empty password, which protects nothing and is a mistake in the JSON format.
fn refuse_empty_password(cluster: &Section) -> Result<(), ConfigError> {
    let why = "the password is empty; remove this key if the cluster has no Raft password";
    match cluster.text("password").filter(|it| it.value.is_empty()) {
        Some(said) => Err(said.place.refuse(why)),
        None => Ok(()),
    }
}

/// Reads a cluster from a file in `conf.d`. The cluster's name defaults to the file's stem.
fn cluster_file(
    path: &Path,
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<Section, ConfigError> {
    let file = file::read(path)?;
    let mut cluster = json::read(&file.text, &file.place, keys::CLUSTER)?;
    card::translate(&mut cluster, env)?;
    refuse_empty_password(&cluster)?;
    check_privacy(&cluster, &file, path, env, warnings);
    if !cluster.has("name") {
        cluster.set("name", Some(Written::Text(file.place.with(stem(path)))));
    }
    Ok(cluster)
}

fn stem(path: &Path) -> String {
    path.file_stem()
        .unwrap_or_default()
        .to_string_lossy()
        .into()
}

fn load_json(
    file: &file::Text,
    more: &[PathBuf],
    path: &Path,
    env: &Env,
    rules: SelectionRules<'_>,
    mut warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    let mut top = json::read(&file.text, &file.place, keys::FILE)?;
    card::translate(&mut top, env)?;
    let written = top.take_all("clusters");
    for cluster in &written {
        refuse_empty_password(cluster)?;
        check_privacy(cluster, file, path, env, &mut warnings);
    }
    check_privacy(&top, file, path, env, &mut warnings);
    warnings.dedup();
    let logging = top.take("log");
    let level = logging.text("level").map(level::level).transpose()?;
    let format = level::format(&logging)?;
    let count = written.len().saturating_add(more.len());
    clusters::check_count(count, &file.place)?;
    let mut written: Vec<_> = written.into_iter().map(|it| (it, None)).collect();
    let mut selection = Selection {
        main_file: path,
        candidates: Vec::new(),
        skipped: Vec::new(),
    };
    for path in more {
        match cluster_file(path, env, &mut warnings) {
            Ok(cluster) => written.push((cluster, Some(path.clone()))),
            Err(error) => (selection.skipped).push(SkippedFile::new(path, &stem(path), error)),
        }
    }
    clusters::overlay(&mut written, count, path, env, &mut warnings)?;
    variables::overlay(&mut top, env)?;
    let appliance = appliance::read(&mut top, env)?;
    let card = appliance.as_ref();
    clusters::read(written, &top, card, env, &mut selection, &mut warnings)?;
    let status_port = http::reserved_address(&mut top, card.map(|_| appliance::page()), env);
    let selected = selection.settle(rules, status_port.as_ref())?;
    let log = log(patroni::level_variable(env)?.or(level), format);
    let (clusters, source) = (selected.clusters, Source::Own(path.into()));
    let mut config = whole(top, clusters, log, appliance, source, env, warnings)?;
    (config.files, config.skipped) = (selected.files, selected.skipped);
    for shared in config.shared_partners() {
        let warning = format!(
            "partner_addrs: {}. {}",
            shared.sentence(),
            SharedPartner::REMEDY
        );
        config.warnings.push(warning);
    }
    Ok(config)
}

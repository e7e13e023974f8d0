//! Which file or variables are read, and what must hold between the clusters.

use std::collections::{BTreeMap, HashMap};
use std::net::ToSocketAddrs as _;
use std::path::{Path, PathBuf};

use log::LevelFilter;

use super::appliance::{self, ApplianceConfig};
use super::commands::{Commands, Process};
use super::demo::demo;
use super::env::Env;
use super::error::{ConfigError, Located, Place, shown};
use super::http::{RawHttp, beside_clusters};
use super::node::YamlNode;
use super::notify::RawNotify;
use super::probe::RawProbe;
use super::raw::{Dialect, RawCluster};
use super::variables::{NOTIFY_SOCKET, PATRONI_CONFIGURATION};
use super::{Bind, ClusterConfig, Config, ConfigSource, LogConfig};
use super::{Source, doubts, file, json, level, patroni, service, slips, variables};
use crate::logging::LogFormat;
use crate::{limits, reactor};

/// `off`: whatever is not configured is missing, and no demo runs in its stead. The
/// container image sets it.
pub const DEMO: &str = "PG_WITNESS_DEMO";

/// Reads the configuration: the file named, else `PATRONI_CONFIGURATION`, else
/// the variables alone, else the default file, else the demo. The variables
/// `PATRONI_RAFT_*` go over a file but not over `PATRONI_CONFIGURATION`, as in
/// Patroni 4.1.5. With the default file go the variables of its service, and with a
/// JSON file the clusters in `conf.d` beside it.
pub fn load(source: &ConfigSource, env: &Env) -> Result<Config, ConfigError> {
    let env = &service::with_credentials(source, env)?;
    let service = service::of_command(source, env)?;
    let (source, in_effect) = match &service {
        Some(service) => (&service.source, &service.env),
        None => (source, env),
    };
    let mut config = read(source, in_effect)?;
    let format = source.log_format.or(level::format_variable(in_effect)?);
    config.log.format = format.unwrap_or(config.log.format);
    for cluster in &config.clusters {
        config.probe.trust(&cluster.partner_addrs);
    }
    config.warnings.extend(variables::strays(in_effect));
    if let Some(service) = service {
        config.warnings.extend(service.warnings);
        config.environment_file = Some(service.file);
    }
    // A command reads the service's variables by itself.
    let process = Process::this(env);
    for cluster in &mut config.clusters {
        cluster.commands = Commands::new(cluster, &config.source, env, &process);
    }
    Ok(config)
}

fn read(source: &ConfigSource, env: &Env) -> Result<Config, ConfigError> {
    let mut warnings = Vec::new();
    if let Some(path) = &source.file {
        if !source.as_controller || path.exists() {
            if env.text(PATRONI_CONFIGURATION)?.is_some() {
                warnings.push(format!(
                    "environment: {PATRONI_CONFIGURATION}: ignored, for a file is named"
                ));
            }
            return load_path(path, env, warnings);
        }
        warnings.push(format!(
            "{}: no such file; the environment is used instead, as Patroni does",
            path.display()
        ));
    }
    if let Some(text) = env.text(PATRONI_CONFIGURATION)? {
        let place = Place::variable(PATRONI_CONFIGURATION);
        if text.len() > limits::CONFIG_BYTES_MAX {
            return Err(ConfigError::TooLarge {
                place,
                bytes_max: limits::CONFIG_BYTES_MAX,
            });
        }
        if patroni::configured(env) {
            warnings.push(format!(
                "environment: PATRONI_RAFT_*: ignored, for {PATRONI_CONFIGURATION} is set"
            ));
        }
        let root = slips::parse_yaml(text, &patroni::RAFT_KEYS, &place, &mut warnings)?;
        let read = patroni::read(root, &place, &mut warnings)?;
        read.refuse_copy(|host| is_this_machine(host, env))?;
        let level = read.level;
        return one(read.cluster, level, Source::PatroniVariable, env, warnings);
    }
    let default_file = source.default_file.as_deref();
    let default_file = default_file.filter(|file| file::is_given(file));
    if let Some(path) = default_file.filter(|_| !patroni::names_a_member(env)) {
        return load_path(path, env, warnings);
    }
    if patroni::configured(env) {
        let mut cluster = RawCluster::empty(Place::variables("PATRONI_RAFT_"));
        patroni::overlay(&mut cluster, env, &mut warnings)?;
        cluster.name = patroni::scope(env)?;
        let level = patroni::level_variable(env)?;
        return one(cluster, level, Source::Environment, env, warnings);
    }
    patroni::strays(env, &mut warnings)?;
    if source.as_controller {
        return Err(Place::top("configuration").missing(
            "name Patroni's file, or set PATRONI_CONFIGURATION or PATRONI_RAFT_SELF_ADDR",
        ));
    }
    // A service or a container is started to vote, and nobody reads there that it is
    // a demonstration.
    if env.text(DEMO)? == Some("off") || env.text(NOTIFY_SOCKET)?.is_some() {
        return Err(Place::top("configuration").missing(
            "name a file, or set PATRONI_RAFT_SELF_ADDR, PATRONI_RAFT_PARTNER_ADDRS and \
             PATRONI_RAFT_DATA_DIR, and PATRONI_RAFT_PASSWORD if the data nodes have a password",
        ));
    }
    demo(env, warnings)
}

/// How the machine is to be set up as far as a file says so that may be wrong
/// elsewhere: what is shown of the mistake is shown at the address it names.
pub fn appliance_alone(path: &Path, env: &Env) -> ApplianceConfig {
    let text = file::read(path).ok();
    let raw = text.and_then(|file| json::appliance(&file.text, &file.place));
    let found = raw.unwrap_or_default().validate(env);
    found.ok().flatten().unwrap_or_default()
}

/// What stands for a JSON file that is not there while `conf.d` beside it has clusters.
const WITHOUT_FILE: &str = "{\"data_dir\": \"/var/lib/pg-witness\"}";

fn load_path(path: &Path, env: &Env, mut warnings: Vec<String>) -> Result<Config, ConfigError> {
    if path.is_dir() {
        let mut root = BTreeMap::new();
        for path in file::yaml_files(path)? {
            let file = file::read(&path)?;
            let node =
                slips::parse_yaml(&file.text, &patroni::RAFT_KEYS, &file.place, &mut warnings)?;
            // Read for its own sake first, so that an error names this file.
            let alone = patroni::read(node.clone(), &file.place, &mut Vec::new())?;
            check_privacy(&alone.cluster, &file, &path, env, &mut warnings);
            if let YamlNode::Map(over) = node {
                patroni::patch(&mut root, over);
            }
        }
        let place = Place::top(path.display().to_string());
        let read = patroni::read(YamlNode::Map(root), &place, &mut warnings)?;
        return load_patroni(read, path, env, warnings);
    }
    let more = file::cluster_files(path)?;
    let file = match file::read(path) {
        Err(_) if !more.is_empty() && !path.exists() => file::Text {
            place: Place::top(path.display().to_string()),
            text: WITHOUT_FILE.to_owned().into(),
            mode: 0o600,
        },
        read => read?,
    };
    if file::is_json(path) || (!file::is_yaml(path) && file.text.trim_start().starts_with('{')) {
        return load_json(&file, &more, path, env, warnings);
    }
    if let Some(ignored) = more.first() {
        warnings.push(format!(
            "{}: ignored, because {} is not JSON; move its cluster into a JSON file too",
            ignored.display(),
            path.display()
        ));
    }
    let root = slips::parse_yaml(&file.text, &patroni::RAFT_KEYS, &file.place, &mut warnings)?;
    let read = patroni::read(root, &file.place, &mut warnings)?;
    check_privacy(&read.cluster, &file, path, env, &mut warnings);
    load_patroni(read, path, env, warnings)
}

fn load_patroni(
    mut read: patroni::Patroni,
    path: &Path,
    env: &Env,
    mut warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    patroni::overlay(&mut read.cluster, env, &mut warnings)?;
    read.refuse_copy(|host| is_this_machine(host, env))?;
    if let Some(scope) = patroni::scope(env)? {
        read.cluster.name = Some(scope);
    }
    let level = patroni::level_variable(env)?.or(read.level);
    let source = Source::Patroni(path.into());
    one(read.cluster, level, source, env, warnings)
}

/// Whether a host is this machine. None if that cannot be told: a board reads its file before it has
/// an address.
fn is_this_machine(host: &str, env: &Env) -> Option<bool> {
    if env.path(variables::ON_A_BOARD).is_some() {
        return None;
    }
    let mut addresses = (host, 0).to_socket_addrs().ok()?.peekable();
    addresses.peek()?;
    addresses.try_fold(false, |found, it| Some(found || reactor::is_ours(it.ip())?))
}

/// Warns of a file with a password that others may read.
fn check_privacy(
    cluster: &RawCluster,
    file: &file::Text,
    path: &Path,
    env: &Env,
    warnings: &mut Vec<String>,
) {
    if cluster.password.is_some() {
        warnings.extend(file.exposure(path, env));
    }
}

/// The configuration of Patroni's one cluster.
fn one(
    mut cluster: RawCluster,
    level: Option<LevelFilter>,
    source: Source,
    env: &Env,
    mut warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    cluster.placement.overlay(env, true)?;
    if cluster.data_dir.is_none() {
        warnings.push(format!(
            "{}: not given; the state goes to the current directory, as Patroni's would",
            cluster.place.key("data_dir")
        ));
    }
    let name = cluster.name.clone();
    let cluster = RawCluster {
        name: None,
        ..cluster
    };
    let mut valid = cluster.validate(Dialect::Patroni, None, env)?;
    // A scope is Patroni's to choose: it names log lines, never a folder.
    if let Some(name) = name {
        valid.name = name.value;
    }
    file::take_credential(&mut valid, env)?;
    warnings.extend(doubts::of_cluster(&cluster, &valid));
    let clusters = vec![valid];
    let http = beside_clusters(RawHttp::default(), &clusters, env, &mut warnings)?;
    Ok(Config {
        clusters,
        log: LogConfig {
            level: level.unwrap_or(LevelFilter::Info),
            format: LogFormat::default(),
        },
        http,
        probe: RawProbe::default().validate(env)?,
        notify: RawNotify::default().validate(env, false)?,
        appliance: None,
        source,
        environment_file: None,
        warnings,
    })
}

/// Adds the clusters of `files`, one in each, which is named like its file unless it says
/// otherwise.
fn add_clusters(
    clusters: &mut Vec<RawCluster>,
    files: &[PathBuf],
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    for path in files {
        let file = file::read(path)?;
        let mut cluster = json::read_cluster(&file.text, &file.place)?;
        check_privacy(&cluster, &file, path, env, warnings);
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        cluster.name.get_or_insert(Located {
            value: stem.into_owned(),
            place: file.place.clone(),
        });
        clusters.push(cluster);
    }
    Ok(())
}

/// Refuses no clusters at all, and more than one process may serve.
fn check_count(clusters: &[RawCluster], place: &Place) -> Result<(), ConfigError> {
    let place = place.key("clusters");
    match clusters.len() {
        0 => {
            let example = "\"clusters\": [{\"name\": \"main\", ...}]";
            Err(place.missing(format!("list at least one cluster: {example}")))
        }
        1..=limits::CLUSTERS_MAX => Ok(()),
        _ => Err(place.refuse(format!(
            "more than {} clusters; start a second witness",
            limits::CLUSTERS_MAX
        ))),
    }
}

fn load_json(
    file: &file::Text,
    more: &[PathBuf],
    path: &Path,
    env: &Env,
    mut warnings: Vec<String>,
) -> Result<Config, ConfigError> {
    let mut read = json::read(&file.text, &file.place)?;
    for cluster in &read.clusters {
        check_privacy(cluster, file, path, env, &mut warnings);
    }
    warnings.dedup();
    add_clusters(&mut read.clusters, more, env, &mut warnings)?;
    check_count(&read.clusters, &file.place)?;
    for cluster in &mut read.clusters {
        cluster.placement.zone = read.zone.clone();
        cluster.placement.zone_policy = read.zone_policy.clone();
    }
    overlay(&mut read.clusters, path, env, &mut warnings)?;
    let appliance = read.appliance.validate(env)?;
    if let Some(said) = &read.data_dir {
        warnings.extend(slips::of_value(&said.value, &said.place));
    }
    let data_dir = read.data_dir.map(|said| PathBuf::from(said.value));
    let data_dir = data_dir.or_else(|| appliance.as_ref().map(|_| appliance::data_dir()));
    let mut clusters = Vec::new();
    let mut places = Vec::new();
    let alone = read.clusters.len() == 1;
    for mut cluster in read.clusters {
        cluster.placement.overlay(env, alone)?;
        let mut valid = cluster.validate(Dialect::Own, data_dir.clone(), env)?;
        if let Some(tunnel) = appliance.as_ref().and_then(|it| it.wireguard.as_ref()) {
            valid.stay_within(tunnel.address);
        }
        file::take_credential(&mut valid, env)?;
        warnings.extend(doubts::of_cluster(&cluster, &valid));
        places.push(cluster.place);
        clusters.push(valid);
    }
    if let Some(card) = &appliance {
        warnings.extend(doubts::of_card(card, clusters.iter().zip(&places)));
    }
    check_distinct(&clusters, &places)?;
    if appliance.is_some() {
        read.http.default_to(&appliance::page(), &file.place);
    }
    let http = beside_clusters(read.http, &clusters, env, &mut warnings)?;
    Ok(Config {
        clusters,
        log: LogConfig {
            level: patroni::level_variable(env)?
                .or(read.level)
                .unwrap_or(LevelFilter::Info),
            format: read.format.unwrap_or_default(),
        },
        http,
        probe: read.probe.validate(env)?,
        notify: read.notify.validate(env, appliance.is_some())?,
        appliance,
        source: Source::Own(path.into()),
        environment_file: None,
        warnings,
    })
}

/// What the environment says goes over the only cluster of a file. Of several it would not be clear
/// which one is meant.
fn overlay(
    clusters: &mut [RawCluster],
    path: &Path,
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    match clusters {
        [cluster] => patroni::overlay(cluster, env, warnings),
        clusters if patroni::configured(env) => {
            Err(Place::variable("PATRONI_RAFT_*").refuse(format!(
                "ambiguous: {} has {} clusters; unset the variables and write their values in the \
                 file",
                path.display(),
                clusters.len()
            )))
        }
        _ => Ok(()),
    }
}

/// What must differ from cluster to cluster: name, address, folder and port.
fn check_distinct(clusters: &[ClusterConfig], places: &[Place]) -> Result<(), ConfigError> {
    let mut seen: HashMap<(&str, String), &str> = HashMap::new();
    let mut listens: HashMap<u16, Vec<(Bind, &str)>> = HashMap::new();
    for (cluster, place) in clusters.iter().zip(places) {
        let unique = [
            ("name", cluster.name.clone()),
            ("self_addr", cluster.self_addr.to_string()),
            ("data_dir", cluster.data_dir.display().to_string()),
        ];
        for (key, value) in unique {
            if let Some(other) = seen.insert((key, value.clone()), &cluster.name) {
                let value = shown(&value);
                let why = format!("{value} is cluster {other}'s already; give another");
                return Err(place.key(key).refuse(why));
            }
        }
        let etcd3 = cluster.etcd3.as_ref();
        let etcd3 = etcd3.map(|etcd3| (place.key("etcd3").key("listen"), etcd3.listen.clone()));
        for (place, bind) in [Some((place.key("bind_addr"), cluster.bind())), etcd3]
            .into_iter()
            .flatten()
        {
            let taken = listens.entry(bind.port).or_default();
            if let Some((_, other)) = taken.iter().find(|(other, _)| other.collides(&bind)) {
                let why = format!("{bind} is where cluster {other} listens; give another port");
                return Err(place.refuse(why));
            }
            taken.push((bind, &cluster.name));
        }
    }
    Ok(())
}

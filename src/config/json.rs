//! Our own configuration file: JSON, read by `serde-json-core` into fixed buffers. `explain`
//! reads and explains what is refused.

use std::collections::BTreeMap;

use log::LevelFilter;
use serde::Deserialize;
use serde::de::Visitor;
use zeroize::Zeroizing;

use self::explain::{explain, parse};
pub use self::keys::CLUSTER_KEYS;
use self::keys::FILE_KEYS;
use self::surrogates::with_pairs_joined;
use super::RepairOrder;
use super::appliance::RawAppliance;
use super::error::{ConfigError, Located, Place, located};
use super::etcd3::JsonEtcd3;
use super::http::RawHttp;
use super::level;
use super::notify::{JsonNotify, RawNotify};
use super::placement::RawPlacement;
use super::probe::RawProbe;
use super::raw::RawCluster;
use super::update::RawUpdate;
use super::wireguard::JsonWireguard;
use crate::logging::LogFormat;
use crate::secret::Secret;

mod explain;
mod keys;
mod surrogates;

/// What our file says.
pub struct JsonConfig {
    /// `data_dir` for all clusters.
    pub data_dir: Option<Located<String>>,
    /// `log.level`
    pub level: Option<LevelFilter>,
    /// `log.format`
    pub format: Option<LogFormat>,
    /// `http`
    pub http: RawHttp,
    /// `probe`
    pub probe: RawProbe,
    /// `notify`
    pub notify: RawNotify,
    /// `appliance`
    pub appliance: RawAppliance,
    /// `zone` of the witness, for all clusters.
    pub zone: Option<Located<String>>,
    /// `zone_policy`, likewise.
    pub zone_policy: Option<Located<String>>,
    /// `clusters`
    pub clusters: Vec<RawCluster>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonFile {
    appliance: Option<Appliance>,
    data_dir: Option<String>,
    log: Option<JsonLog>,
    clusters: Option<Vec<JsonCluster>>,
    http: Option<Http>,
    probe: Option<JsonProbe>,
    notify: Option<JsonNotify>,
    zone: Option<String>,
    zone_policy: Option<String>,
}

/// `appliance`: a field for each key of the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Appliance {
    hostname: Option<String>,
    address: Option<String>,
    gateway: Option<String>,
    address6: Option<String>,
    gateway6: Option<String>,
    dns: Option<Vec<String>>,
    ntp: Option<Vec<String>>,
    update_keys: Option<Vec<String>>,
    update_from: Option<String>,
    update_hour: Option<u8>,
    wireguard: Option<JsonWireguard>,
    mdns: Option<bool>,
    factory_reset: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonProbe {
    enabled: Option<bool>,
    interval: Option<f64>,
    timeout: Option<f64>,
    tries: Option<u32>,
    retry_pause: Option<f64>,
    user: Option<String>,
    database: Option<String>,
    password_file: Option<String>,
    allow: Option<Vec<String>>,
    md5: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonLog {
    level: Option<String>,
    format: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Http {
    listen: Option<String>,
    token_file: Option<String>,
    read_only: Option<bool>,
    hosts: Option<Vec<String>>,
}

/// One of `clusters`: a field for each key of the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonCluster {
    allow_from: Option<Vec<String>>,
    name: Option<String>,
    self_addr: Option<String>,
    bind_addr: Option<String>,
    partner_addrs: Option<Vec<String>>,
    data_dir: Option<String>,
    password: Option<String>,
    password_file: Option<String>,
    bootstrap: Option<String>,
    election: Option<String>,
    append_entries_period: Option<f64>,
    min_timeout: Option<f64>,
    max_timeout: Option<f64>,
    connection_timeout: Option<f64>,
    connection_retry_time: Option<f64>,
    leader_fallback_timeout: Option<f64>,
    ttl: Option<f64>,
    loop_wait: Option<f64>,
    retry_timeout: Option<f64>,
    vote: Option<String>,
    vote_withdraws_after: Option<f64>,
    member_zones: Option<Zones>,
    etcd3: Option<JsonEtcd3>,
    adopt: Option<String>,
    reset: Option<String>,
}

/// Zones by member. `serde-json-core` 0.7.0 panics when it is asked for a key as
/// a `String`, and not when it is asked for a `str`.
struct Zones(BTreeMap<String, String>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct JsonName(String);

impl<'de> Deserialize<'de> for JsonName {
    fn deserialize<D: serde::Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        struct TextVisitor;

        impl Visitor<'_> for TextVisitor {
            type Value = JsonName;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a text")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<JsonName, E> {
                Ok(JsonName(text.into()))
            }
        }

        reader.deserialize_str(TextVisitor)
    }
}

impl<'de> Deserialize<'de> for Zones {
    fn deserialize<D: serde::Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        let zones = BTreeMap::<JsonName, String>::deserialize(reader)?.into_iter();
        Ok(Self(
            zones.map(|(JsonName(name), zone)| (name, zone)).collect(),
        ))
    }
}

/// Reads a file's text.
pub fn read(text: &str, place: &Place) -> Result<JsonConfig, ConfigError> {
    let text = &*with_pairs_joined(text);
    let file: JsonFile = parse(text.as_bytes())
        .map_err(|fault| explain::<JsonFile>(text, fault, place, &FILE_KEYS))?;
    let clusters = file.clusters.unwrap_or_default().into_iter().enumerate();
    let clusters = clusters
        .map(|(index, cluster)| cluster.raw(&place.key("clusters").element(index)))
        .collect::<Result<_, ConfigError>>()?;
    let log = file.log.unwrap_or_default();
    let log_place = place.key("log");
    let level = located(log.level, &log_place, "level");
    let format = located(log.format, &log_place, "format");
    Ok(JsonConfig {
        data_dir: located(file.data_dir, place, "data_dir"),
        level: level.as_ref().map(level::level).transpose()?,
        format: format.as_ref().map(level::format).transpose()?,
        http: file.http.unwrap_or_default().raw(&place.key("http")),
        probe: file.probe.unwrap_or_default().raw(&place.key("probe")),
        notify: file.notify.unwrap_or_default().raw(&place.key("notify")),
        appliance: raw_appliance(file.appliance, place),
        zone: located(file.zone, place, "zone"),
        zone_policy: located(file.zone_policy, place, "zone_policy"),
        clusters,
    })
}

/// Reads the text of a file that holds one cluster.
pub fn read_cluster(text: &str, place: &Place) -> Result<RawCluster, ConfigError> {
    let text = &*with_pairs_joined(text);
    let cluster: JsonCluster = parse(text.as_bytes())
        .map_err(|fault| explain::<JsonCluster>(text, fault, place, &CLUSTER_KEYS))?;
    cluster.raw(place)
}

/// The section `appliance` alone, of a file that may be wrong elsewhere.
pub fn appliance(text: &str, place: &Place) -> Option<RawAppliance> {
    let file: JsonFile = parse(with_pairs_joined(text).as_bytes()).ok()?;
    Some(raw_appliance(file.appliance, place))
}

fn raw_appliance(section: Option<Appliance>, place: &Place) -> RawAppliance {
    let Some(section) = section else {
        return RawAppliance::default();
    };
    let place = &place.key("appliance");
    RawAppliance {
        present: true,
        hostname: located(section.hostname, place, "hostname"),
        address: located(section.address, place, "address"),
        gateway: located(section.gateway, place, "gateway"),
        address6: located(section.address6, place, "address6"),
        gateway6: located(section.gateway6, place, "gateway6"),
        dns: located(section.dns, place, "dns"),
        ntp: located(section.ntp, place, "ntp"),
        update: RawUpdate {
            keys: located(section.update_keys, place, "update_keys"),
            from: located(section.update_from, place, "update_from"),
            hour: located(section.update_hour, place, "update_hour"),
        },
        wireguard: located(section.wireguard, place, "wireguard"),
        mdns: section.mdns,
        factory_reset: located(section.factory_reset, place, "factory_reset"),
    }
}

impl JsonCluster {
    fn raw(self, place: &Place) -> Result<RawCluster, ConfigError> {
        let at = |key| place.key(key);
        // An empty password is no secret, and in our file a slip.
        let password = match self.password {
            None => None,
            Some(text) => Some(Located {
                value: Secret::new(&Zeroizing::new(text)).ok_or_else(|| {
                    at("password").refuse("empty; remove it if the cluster has none")
                })?,
                place: at("password"),
            }),
        };
        Ok(RawCluster {
            name: located(self.name, place, "name"),
            self_addr: located(self.self_addr, place, "self_addr"),
            bind_addr: located(self.bind_addr, place, "bind_addr"),
            partner_addrs: located(self.partner_addrs, place, "partner_addrs"),
            data_dir: located(self.data_dir, place, "data_dir"),
            password,
            password_file: located(self.password_file.map(Into::into), place, "password_file"),
            repair: RepairOrder {
                adopt: self.adopt,
                reset: self.reset,
            },
            bootstrap: located(self.bootstrap, place, "bootstrap"),
            election: located(self.election, place, "election"),
            timing: [
                located(self.append_entries_period, place, "append_entries_period"),
                located(self.min_timeout, place, "min_timeout"),
                located(self.max_timeout, place, "max_timeout"),
                located(self.connection_timeout, place, "connection_timeout"),
                located(self.connection_retry_time, place, "connection_retry_time"),
                located(
                    self.leader_fallback_timeout,
                    place,
                    "leader_fallback_timeout",
                ),
                located(self.ttl, place, "ttl"),
                located(self.loop_wait, place, "loop_wait"),
                located(self.retry_timeout, place, "retry_timeout"),
            ],
            placement: RawPlacement {
                vote: located(self.vote, place, "vote"),
                vote_withdraws_after: located(
                    self.vote_withdraws_after,
                    place,
                    "vote_withdraws_after",
                ),
                member_zones: located(
                    self.member_zones.map(|Zones(zones)| zones),
                    place,
                    "member_zones",
                ),
                ..RawPlacement::default()
            },
            allow_from: located(self.allow_from, place, "allow_from"),
            etcd3: self.etcd3.map(|etcd3| etcd3.raw(at("etcd3"))),
            place: place.clone(),
        })
    }
}

impl JsonProbe {
    fn raw(self, place: &Place) -> RawProbe {
        RawProbe {
            enabled: located(self.enabled, place, "enabled"),
            interval: located(self.interval, place, "interval"),
            timeout: located(self.timeout, place, "timeout"),
            tries: located(self.tries, place, "tries"),
            retry_pause: located(self.retry_pause, place, "retry_pause"),
            user: located(self.user, place, "user"),
            database: located(self.database, place, "database"),
            password_file: located(self.password_file.map(Into::into), place, "password_file"),
            allow: located(self.allow, place, "allow"),
            md5: located(self.md5, place, "md5"),
        }
    }
}

impl Http {
    fn raw(self, place: &Place) -> RawHttp {
        RawHttp {
            listen: located(self.listen, place, "listen"),
            is_default: false,
            token_file: located(self.token_file.map(Into::into), place, "token_file"),
            read_only: located(self.read_only, place, "read_only"),
            hosts: located(self.hosts, place, "hosts"),
        }
    }
}

//! Validates the list of clusters in pg-witness's JSON file: their number, the environment
//! variables that override them, and the settings that must be unique.

use std::collections::HashMap;
use std::path::Path;

use crate::config::appliance::{self, ApplianceConfig};
use crate::config::cluster::{self, Dialect};
use crate::config::error::{ConfigError, Place, shown};
use crate::config::patroni::value_lints;
use crate::config::schema::section::Section;
use crate::config::source::env::Env;
use crate::config::source::variables;
use crate::config::{Bind, ClusterConfig, patroni, warnings};
use crate::util::limits;

/// Rejects an empty list, and more clusters than one process may serve.
pub fn check_count(clusters: &[Section], place: &Place) -> Result<(), ConfigError> {
    let place = place.key("clusters");
    match clusters.len() {
        0 => {
            let example = "\"clusters\": [{\"name\": \"main\", ...}]";
            Err(place.missing(&format!("list at least one cluster: {example}")))
        }
        1..=limits::CLUSTERS_MAX => Ok(()),
        _ => Err(place.refuse(format!(
            "more than the limit of {} clusters; move some to a second pg-witness process",
            limits::CLUSTERS_MAX
        ))),
    }
}

/// Applies the environment variables to the only cluster of a file. With several clusters, the
/// variables for a single cluster are ambiguous and are rejected.
pub fn overlay(
    clusters: &mut [Section],
    path: &Path,
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    match clusters {
        [cluster] => patroni::overlay(cluster, env, warnings),
        clusters if patroni::configured(env) => {
            Err(Place::variable("PATRONI_RAFT_*").refuse(format!(
                "these variables configure a single cluster, but {} has {} clusters; unset the \
                 variables and write their values in the file",
                path.display(),
                clusters.len()
            )))
        }
        _ => variables::refuse_those_of_one(env),
    }
}

/// Validates the clusters of the JSON file, individually and against each other.
pub fn read(
    written: &mut [Section],
    top: &Section,
    card: Option<&ApplianceConfig>,
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<Vec<ClusterConfig>, ConfigError> {
    let folder = top.text("data_dir");
    warnings.extend(folder.and_then(|said| value_lints::of_value(&said.value, &said.place)));
    let folder = folder.map(|said| said.value.as_str());
    let folder = folder.or(card.map(|_| appliance::DATA)).map(Path::new);
    let mut clusters = Vec::new();
    for written in written.iter_mut() {
        let mut cluster = cluster::read(written, top, Dialect::Own(folder), env)?;
        if let Some(tunnel) = card.and_then(|card| card.wireguard.as_ref()) {
            cluster.stay_within(tunnel.address);
        }
        warnings.extend(warnings::of_cluster(written, &cluster));
        clusters.push(cluster);
    }
    let placed = || clusters.iter().zip(written.iter().map(|it| &it.place));
    if let Some(card) = card {
        warnings.extend(warnings::of_card(card, placed()));
    }
    check_distinct(placed())?;
    Ok(clusters)
}

/// Verifies that each cluster has its own name, address, data directory and ports.
fn check_distinct<'a>(
    clusters: impl Iterator<Item = (&'a ClusterConfig, &'a Place)>,
) -> Result<(), ConfigError> {
    let mut seen: HashMap<(&str, String), &str> = HashMap::new();
    let mut listens: HashMap<u16, Vec<(Bind, &str)>> = HashMap::new();
    for (cluster, place) in clusters {
        let unique = [
            ("name", cluster.name.clone()),
            ("self_addr", cluster.self_addr.to_string()),
            ("data_dir", cluster.data_dir.display().to_string()),
        ];
        for (key, value) in unique {
            if let Some(other) = seen.insert((key, value.clone()), &cluster.name) {
                let value = shown(&value);
                let why = format!(
                    "{value} is already used by cluster {other}; each cluster needs its own"
                );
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
                let why = format!("{bind} is already used by cluster {other}; choose another port");
                return Err(place.refuse(why));
            }
            taken.push((bind, &cluster.name));
        }
    }
    Ok(())
}

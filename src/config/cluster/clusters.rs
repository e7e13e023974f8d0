//! Validates the list of clusters in pg-witness's JSON file and in `conf.d`: their number, the
//! environment variables that override them, and each cluster's settings.

use std::path::{Path, PathBuf};

use super::conflicts::Resources;
use super::selection::{Candidate, Selection, SkippedFile};
use crate::config::appliance::{self, ApplianceConfig};
use crate::config::cluster::{self, Dialect};
use crate::config::error::{ConfigError, Place};
use crate::config::patroni::value_lints;
use crate::config::schema::section::Section;
use crate::config::source::env::Env;
use crate::config::source::variables;
use crate::config::{patroni, warnings};
use crate::util::limits;

/// Rejects an empty list, and more clusters than one process may serve.
pub fn check_count(count: usize, place: &Place) -> Result<(), ConfigError> {
    let place = place.key("clusters");
    match count {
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

/// A cluster as it is written, and its file in `conf.d` unless it is in the main file.
pub type WrittenCluster = (Section, Option<PathBuf>);

/// Applies the environment variables to the only cluster of a file. With several clusters, the
/// variables for a single cluster are ambiguous and are rejected. `count` includes the skipped files.
pub fn overlay(
    clusters: &mut [WrittenCluster],
    count: usize,
    path: &Path,
    env: &Env,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    match (clusters, count) {
        ([(cluster, _)], 1) => patroni::overlay(cluster, env, warnings),
        (_, 1) => Ok(()),
        _ if patroni::configured(env) => Err(Place::variable("PATRONI_RAFT_*").refuse(format!(
            "these variables configure a single cluster, but {} has {count} clusters; unset the \
             variables and write their values in the file",
            path.display()
        ))),
        _ => variables::refuse_those_of_one(env),
    }
}

/// Validates each cluster, and adds it to `selection` as a candidate or as a skipped file.
///
/// # Errors
/// A cluster of the main file is invalid, or conflicts with another one there.
pub fn read(
    written: Vec<WrittenCluster>,
    top: &Section,
    card: Option<&ApplianceConfig>,
    env: &Env,
    selection: &mut Selection<'_>,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let folder = top.text("data_dir");
    warnings.extend(folder.and_then(|said| value_lints::of_value(&said.value, &said.place)));
    let folder = folder.map(|said| said.value.as_str());
    let folder = folder.or(card.map(|_| appliance::DATA)).map(Path::new);
    for (mut section, file) in written {
        let read = cluster::read(&mut section, top, Dialect::Own(folder), env);
        let candidate = read.and_then(|mut cluster| {
            if let Some(tunnel) = card.and_then(|card| card.wireguard.as_ref()) {
                cluster.stay_within(tunnel.address);
            }
            let (resources, place) = (Resources::of(&cluster), section.place.clone());
            let mut same_file = selection.candidates.iter().filter(|_| file.is_none());
            let conflict = same_file.find_map(|it| resources.conflict(&place, &it.resources));
            if let Some(error) = conflict.or_else(|| resources.own_collision(&place)) {
                return Err(error);
            }
            warnings.extend(warnings::of_cluster(&section, &cluster));
            Ok(Candidate {
                cluster,
                resources,
                place,
                file: file.clone(),
            })
        });
        match (candidate, file) {
            (Ok(candidate), _) => selection.candidates.push(candidate),
            (Err(error), None) => return Err(error),
            (Err(error), Some(file)) => {
                let name = section.text("name").map_or("", |it| &it.value);
                selection.skipped.push(SkippedFile::new(&file, name, error));
            }
        }
    }
    if let Some(card) = card {
        let placed = selection.candidates.iter();
        let placed = placed.map(|it| (&it.cluster, &it.place));
        warnings.extend(warnings::of_card(card, placed));
    }
    Ok(())
}

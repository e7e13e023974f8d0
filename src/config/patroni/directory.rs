//! Patroni's configuration may be a directory, whose YAML files are merged in the order of their names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::config::error::{ConfigError, Place};
use crate::config::patroni;
use crate::config::source::file;
use crate::config::syntax::node::{YamlKey, YamlNode};
use crate::config::syntax::yaml;

/// Returns the files of the configuration at `path`, which is a file or a directory.
pub fn files(path: &Path) -> Result<Vec<PathBuf>, ConfigError> {
    if path.is_dir() {
        file::yaml_files(path)
    } else {
        Ok(vec![path.into()])
    }
}

/// Merges the document of one more file into `sections`. `place` is that file.
pub fn merge(
    sections: &mut BTreeMap<YamlKey, YamlNode>,
    document: YamlNode,
    place: &Place,
) -> Result<(), ConfigError> {
    patroni::patch(sections, patroni::sections(document, place)?);
    let values = sections.values().map(|it| 1 + yaml::measure(it).values);
    yaml::check_values(values.sum())
        .map_err(|why| place.refuse(format!("together with the files before it, {why}")))
}

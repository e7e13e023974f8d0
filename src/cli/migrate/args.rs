//! What `pg-witness migrate` is asked for.

use std::path::{Path, PathBuf};

use clap::ArgAction;
use clap::builder::{BoolValueParser, TypedValueParser as _};

use super::plan::PatroniStore;
use crate::config::DEFAULT_FILE;
use crate::util::text::shell_word;

/// The unit of Debian's clusters, whose names are those of their files.
const UNIT_TEMPLATE: &str = "/usr/lib/systemd/system/patroni@.service";

#[derive(Debug, Clone, clap::Args)]
pub struct MigrateArgs {
    /// Switch from etcd3 back to raft.
    #[arg(long = "back", action = ArgAction::SetTrue, value_parser = BoolValueParser::new().map(store))]
    pub(super) target: PatroniStore,
    /// Write the configuration files. Without this option nothing is changed.
    #[arg(long = "write")]
    pub(super) writes: bool,
    /// Patroni's configuration file or directory.
    #[arg(value_name = "FILE")]
    pub(super) patroni: PathBuf,
    /// The configuration of pg-witness on this server.
    #[arg(short, long, value_name = "FILE", default_value = DEFAULT_FILE)]
    pub(super) config: PathBuf,
}

fn store(is_back: bool) -> PatroniStore {
    if is_back {
        PatroniStore::Raft
    } else {
        PatroniStore::Etcd3
    }
}

impl MigrateArgs {
    /// The systemd unit of this Patroni.
    pub(super) fn unit(&self) -> String {
        // An instance of the template reads a single file.
        let has_template = Path::new(UNIT_TEMPLATE).exists() && !self.patroni.is_dir();
        unit(&self.patroni, has_template)
    }
}

/// The systemd unit of the Patroni with this file.
fn unit(patroni: &Path, has_template: bool) -> String {
    let name = patroni.file_stem().unwrap_or_default().to_string_lossy();
    let is_instance = has_template && patroni.parent() == Some(Path::new("/etc/patroni"));
    match is_instance && !matches!(&*name, "config" | "patroni") {
        true => shell_word(&format!("patroni@{name}")),
        false => "patroni".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debian_names_a_clusters_unit_by_its_file() {
        for (file, has_template, wanted) in [
            ("/etc/patroni/config.yml", true, "patroni"),
            ("/etc/patroni/15-main.yml", true, "patroni@15-main"),
            ("/etc/patroni/15-main.yml", false, "patroni"),
            ("/etc/patroni/patroni.yml", true, "patroni"),
            ("/etc/patroni.yml", true, "patroni"),
        ] {
            assert_eq!(unit(Path::new(file), has_template), wanted, "{file}");
        }
    }
}

//! Identifies the PostgreSQL server on this host from Patroni's configuration.

use std::path::{Path, PathBuf};

use super::PatroniFile;
use super::node::YamlKey;

/// The server that a Patroni configuration describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PatroniServer {
    /// Patroni's `scope`.
    pub scope: String,
    /// Patroni's `name`.
    pub name: String,
    /// PostgreSQL's data directory, if the file names it.
    pub data_dir: Option<PathBuf>,
}

impl PatroniServer {
    /// Returns `None` if the configuration at `path` cannot be read, or lacks the scope or the name.
    pub fn read(path: &Path) -> Option<Self> {
        let file = PatroniFile::read_any(path).ok()?;
        let section = |key| file.sections().get(&YamlKey::text(key));
        let data_dir = section("postgresql").and_then(|it| it.get("data_dir")?.as_str());
        Some(Self {
            scope: section("scope")?.as_str()?.into(),
            name: section("name")?.as_str()?.into(),
            data_dir: data_dir.map(PathBuf::from).filter(|it| it.is_absolute()),
        })
    }
}

//! Stores the state of an appliance on its data partition if `data_dir` is in RAM, as everything
//! outside `/data` and `/boot` is. The state of `/var/lib/pg-witness/orders` is in
//! `/data/relocated/root/var/lib/pg-witness/orders`.
//!
//! No outdated copy may remain, because it could vote twice in one term.

use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use super::persistence::is_volatile;
use super::{create_folder, has_state, set_aside};
use crate::appliance::host;
use crate::config::ClusterConfig;
use crate::config::appliance::DATA;
use crate::util::limits::DISK_SEGMENT_BYTES;

#[cfg(test)]
mod tests;

/// The stored state, and state that is being deleted.
const STORED: &str = "/data/relocated/root";
const DISCARDED: &str = "/data/relocated/temporary";

/// The name of the archive with the state of a cluster's default directory.
const OUTDATED: &str = "stale-relocated";

/// Space for one cluster: two log segments, and a margin for its small files.
const CLUSTER_BYTES: u64 = 2 * DISK_SEGMENT_BYTES + (64 << 10);

/// Returns where an appliance stores the state of `data_dir`, or `None` if that is not in its RAM.
pub fn location_on_appliance(data_dir: &Path) -> Option<PathBuf> {
    Some(Path::new(STORED).join(in_ram(data_dir)?))
}

/// Prepares the stored state of `clusters` if this host is an appliance, and sets their `data_dir` to it. State
/// that does not fit on the data partition stays in RAM until the next boot.
///
/// # Errors
/// An outdated copy of the state cannot be deleted.
pub fn relocate(clusters: &mut [ClusterConfig]) -> io::Result<()> {
    Appliance::this().map_or(Ok(()), |it| it.relocate(clusters))
}

/// Sets the `data_dir` of reloaded `clusters` as [`relocate`] has done at the start.
pub fn redirect(clusters: &mut [ClusterConfig]) {
    Appliance::this().inspect(|it| it.redirect(clusters));
}

/// Returns `data_dir` relative to the root, without `.` and `..`, if it is in an appliance's RAM.
/// The root is also the witness's working directory.
fn in_ram(data_dir: &Path) -> Option<PathBuf> {
    let mut path = PathBuf::new();
    for component in data_dir.components() {
        match component {
            Component::Normal(name) => path.push(name),
            Component::ParentDir => drop(path.pop()),
            _ => {}
        }
    }
    (!path.starts_with("data") && !path.starts_with("boot")).then_some(path)
}

/// The file system of an appliance.
struct Appliance<'a> {
    root: &'a Path,
}

impl Appliance<'_> {
    fn this() -> Option<Self> {
        let root = Path::new("/");
        (host::is_board() && is_volatile(root) && !is_volatile(Path::new(DATA)))
            .then_some(Self { root })
    }

    fn relocate(&self, clusters: &mut [ClusterConfig]) -> io::Result<()> {
        self.retire_unconfigured(clusters)?;
        let paths = Vec::from_iter(clusters.iter().filter_map(|it| in_ram(&it.data_dir)));
        let stored = self.resolve(STORED);
        // Version 0.9.0 links `data_dir` to the stored state. The link lasts until the next boot, through any updates.
        let is_in_ram = |it: PathBuf| has_state(&it) && !it.starts_with(&stored);
        let mut directories = paths.iter().flat_map(|it| self.resolve(it).canonicalize());
        if directories.any(is_in_ram) {
            return self.discard();
        }
        if let Err(error) = self.create(&paths) {
            log::warn!("cannot store the Raft state on the data partition: {error}");
        }
        self.redirect(clusters);
        Ok(())
    }

    fn redirect(&self, clusters: &mut [ClusterConfig]) {
        for cluster in clusters
            .iter_mut()
            .filter(|_| self.resolve(STORED).exists())
        {
            if let Some(stored) = location_on_appliance(&cluster.data_dir) {
                cluster.data_dir = stored;
            }
        }
    }

    /// Makes the state unusable that remains after `data_dir` was added to the configuration or
    /// removed from it. It would be outdated if that edit were reverted.
    fn retire_unconfigured(&self, clusters: &[ClusterConfig]) -> io::Result<()> {
        let is_configured = |directory: &Path| {
            let directory = self.resolve(directory);
            clusters
                .iter()
                .any(|it| self.resolve(&it.data_dir).starts_with(&directory))
        };
        let mut relocated = clusters
            .iter()
            .filter(|it| in_ram(&it.data_dir).is_some())
            .peekable();
        if relocated.peek().is_none() && !is_configured(Path::new(STORED)) {
            self.discard()?;
        }
        for default in relocated.map(|it| Path::new(DATA).join(&it.name)) {
            if has_state(&self.resolve(&default)) && !is_configured(&default) {
                set_aside(&self.resolve(default), OUTDATED).map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    fn discard(&self) -> io::Result<()> {
        let (stored, discarded) = (self.resolve(STORED), self.resolve(DISCARDED));
        let _ = fs::remove_dir_all(&discarded);
        if stored.exists() {
            fs::rename(&stored, &discarded)?;
            rustix::fs::syncfs(fs::File::open(&discarded)?)?;
            fs::remove_dir_all(&discarded)?;
        }
        Ok(())
    }

    fn create(&self, paths: &[PathBuf]) -> io::Result<()> {
        let stored = self.resolve(STORED);
        let partition = rustix::fs::statvfs(self.resolve(DATA))?;
        let clusters_max = partition.f_bavail.saturating_mul(partition.f_frsize) / CLUSTER_BYTES;
        if !stored.exists() && usize::try_from(clusters_max).is_ok_and(|it| it < paths.len()) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        paths
            .iter()
            .try_for_each(|it| create_folder(&stored.join(it)).map(drop))
    }

    fn resolve(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }
}

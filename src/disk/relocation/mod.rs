//! Stores the state of an appliance on its data partition if `data_dir` is in RAM, as everything
//! outside `/data` and `/boot` is. The witness does this itself before it opens a cluster, because
//! an update of the binary does not replace PID 1.
//!
//! The state of `/var/lib/pg-witness/orders` is stored in `/data/relocated/root/var/lib/pg-witness/orders`,
//! and `/var` becomes a symbolic link. An older binary, to which PID 1 may roll back at any time,
//! therefore continues with the same state. After a reboot the link is gone, and an older binary
//! votes in RAM again. The stored state is then outdated and must never be used, because it could
//! vote twice in one term. `plan` decides when that may have happened.
//!
//! The cluster's default directory, `/data/NAME`, is not used for this: an older binary would accept
//! outdated state there as soon as `data_dir` is removed from the configuration.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use self::plan::{Found, Step};
use super::directory::is_our_file;
use super::persistence::is_volatile;
use super::{create_folder, has_state, is_in_use, set_aside};
use crate::appliance::{host, update};
use crate::config::ClusterConfig;
use crate::config::appliance::DATA;
use crate::util::limits::DISK_SEGMENT_BYTES;

mod plan;
#[cfg(test)]
mod tests;

/// The directory for everything that this module stores.
pub const DIRECTORY: &str = "/data/relocated";

/// The file in [`DIRECTORY`] that marks the stored state as provisional. PID 1 removes it when it
/// confirms an OS image.
pub const PROVISIONAL: &str = "provisional";

/// Subdirectories of [`DIRECTORY`]: the stored state, and state that is being created or deleted.
const STORED: &str = "root";
const TEMPORARY: &str = "temporary";

/// An empty archive directory, from which every release concludes that state was lost.
const LOST: &str = "stale-relocated";

/// Space for one cluster: two log segments, and a margin for its small files.
const CLUSTER_BYTES: u64 = 2 * DISK_SEGMENT_BYTES + (64 << 10);

/// Returns where an appliance stores the state of `data_dir`, or `None` if that is not in its RAM.
pub fn location_on_appliance(data_dir: &Path) -> Option<PathBuf> {
    Some(Path::new(DIRECTORY).join(STORED).join(in_ram(data_dir)?))
}

/// Relocates the state of `clusters` if this host is an appliance. Changes `data_dir` where the
/// configured path cannot be made a link. State that does not fit on the data partition stays in RAM.
///
/// # Errors
/// There are two copies of the state, and the obsolete one cannot be deleted.
pub fn relocate(clusters: &mut [ClusterConfig]) -> io::Result<()> {
    let root = Path::new("/");
    if !host::is_board() || !is_volatile(root) || is_volatile(Path::new(DATA)) {
        return Ok(());
    }
    Relocation::new(root, clusters).run(clusters)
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

/// Returns the ancestor of `path` that is to become a link: the highest that the witness can own.
/// An older binary's sandbox permits writes only below the parent of `data_dir`, so the link must be
/// that parent or above it, unless the parent is the root.
fn link_of(path: &Path) -> Option<PathBuf> {
    let is_shared = path.starts_with("tmp") || path.starts_with("run");
    let (link_depth, depth_min) = if is_shared { (2, 3) } else { (1, 1) };
    (path.iter().count() >= depth_min).then(|| path.iter().take(link_depth).collect())
}

/// The clusters whose `data_dir` is in RAM, on an appliance whose root directory is `root`.
struct Relocation<'a> {
    root: &'a Path,
    /// The results of [`in_ram`].
    paths: Vec<PathBuf>,
}

impl<'a> Relocation<'a> {
    fn new(root: &'a Path, clusters: &[ClusterConfig]) -> Self {
        let paths = clusters.iter().filter_map(|it| in_ram(&it.data_dir));
        Self {
            root,
            paths: paths.collect(),
        }
    }

    fn run(&self, clusters: &mut [ClusterConfig]) -> io::Result<()> {
        self.retire_unconfigured(clusters)?;
        if self.paths.iter().all(|path| self.is_linked(path)) {
            return Ok(());
        }
        let steps = plan::steps(self.found());
        if let Err(error) = steps.into_iter().try_for_each(|step| self.execute(step)) {
            if self.own(STORED).exists() {
                return Err(error);
            }
            let _ = fs::remove_dir_all(self.own(TEMPORARY));
            log::warn!(
                "cannot store the Raft state on the data partition; it stays in RAM: {error}"
            );
            return Ok(());
        }
        for cluster in clusters {
            let Some(path) = in_ram(&cluster.data_dir) else {
                continue;
            };
            let stored = self.own(STORED).join(&path);
            log::info!(
                "{}: data_dir is in RAM; storing the Raft state on the data partition: {}",
                cluster.name,
                stored.display()
            );
            if !self.link(&path) {
                // An older binary cannot reach the stored state, and must know that it lost some.
                let _ = create_folder(&self.root.join(&path).join(LOST));
                cluster.data_dir = stored;
            }
        }
        Ok(())
    }

    /// Makes the state unusable that remains after `data_dir` was added to the configuration or
    /// removed from it. It would be outdated if that edit were reverted.
    fn retire_unconfigured(&self, clusters: &[ClusterConfig]) -> io::Result<()> {
        let is_configured = |directory: &Path| {
            let mut all = clusters.iter();
            all.any(|it| self.resolve(&it.data_dir).starts_with(directory))
        };
        let stored = self.own(STORED);
        if self.paths.is_empty() && stored.exists() && !is_configured(&stored) {
            self.execute(Step::Discard)?;
        }
        for cluster in clusters.iter().filter(|it| in_ram(&it.data_dir).is_some()) {
            let default = self.resolve(DATA).join(&cluster.name);
            if has_state(&default) && !is_configured(&default) {
                set_aside(&default, LOST).map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    fn found(&self) -> Found {
        let in_ram = |path: &PathBuf| !self.is_linked(path) && has_state(&self.root.join(path));
        Found {
            is_in_ram: self.paths.iter().any(in_ram),
            is_stored: self.own(STORED).exists(),
            is_provisional: self.own(PROVISIONAL).exists(),
            is_on_trial: self.resolve(update::FOLDER).join("trying").exists(),
        }
    }

    fn execute(&self, step: Step) -> io::Result<()> {
        let (stored, temporary) = (self.own(STORED), self.own(TEMPORARY));
        let mut paths = self.paths.iter();
        match step {
            Step::Discard => {
                ignore_missing(fs::remove_dir_all(&temporary))?;
                if stored.exists() {
                    fs::rename(&stored, &temporary)?;
                    self.sync()?;
                    fs::remove_dir_all(&temporary)?;
                }
                Ok(())
            }
            Step::MarkProvisional => {
                create_folder(&self.resolve(DIRECTORY))?;
                File::create(self.own(PROVISIONAL)).map(drop)
            }
            Step::Confirm => ignore_missing(fs::remove_file(self.own(PROVISIONAL))),
            Step::Stage => {
                self.check_space()?;
                paths.try_for_each(|path| copy(&self.root.join(path), &temporary.join(path)))
            }
            Step::MarkLost => {
                paths.try_for_each(|path| create_folder(&temporary.join(path).join(LOST)).map(drop))
            }
            Step::Commit => {
                self.sync()?;
                fs::rename(&temporary, &stored)?;
                self.sync()
            }
            Step::ClearRam => paths
                .filter(|path| !self.is_linked(path))
                .try_for_each(|path| self.clear(path)),
        }
    }

    fn check_space(&self) -> io::Result<()> {
        let partition = rustix::fs::statvfs(self.resolve(DATA))?;
        let free = partition.f_bavail.saturating_mul(partition.f_frsize);
        let count = u64::try_from(self.paths.len()).unwrap_or(u64::MAX);
        if free < count.saturating_mul(CLUSTER_BYTES) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Deletes a cluster's files in RAM, and the directories that are then empty.
    fn clear(&self, path: &Path) -> io::Result<()> {
        for file in our_files(&self.root.join(path))? {
            if file.is_dir() {
                fs::remove_dir_all(file)?;
            } else {
                fs::remove_file(file)?;
            }
        }
        let link = link_of(path);
        let is_replaced = |it: &&Path| link.as_ref().is_some_and(|link| it.starts_with(link));
        for directory in path.ancestors().take_while(is_replaced) {
            let _ = fs::remove_dir(self.root.join(directory));
        }
        Ok(())
    }

    /// Makes `path` lead to its stored state. Returns `false` if that is impossible.
    fn link(&self, path: &Path) -> bool {
        let stored = self.own(STORED);
        if let Some(link) = link_of(path)
            && create_folder(&stored.join(path)).is_ok()
            && self.sync().is_ok()
        {
            // It exists already if another cluster shares it.
            let _ = symlink(stored.join(&link), self.root.join(&link));
        }
        self.is_linked(path)
    }

    fn is_linked(&self, path: &Path) -> bool {
        link_of(path).is_some_and(|link| self.root.join(link).is_symlink())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(File::open(self.resolve(DATA))?)?)
    }

    /// Returns the path of an entry of [`DIRECTORY`].
    fn own(&self, name: &str) -> PathBuf {
        self.resolve(DIRECTORY).join(name)
    }

    fn resolve(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }
}

/// Lists the witness's files and archives in `directory`, which may be shared or missing.
fn our_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    if directory.is_dir() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(is_our_file) {
                files.push(entry.path());
            }
        }
    }
    Ok(files)
}

/// Copies a cluster's files. Of an archive only the name is copied, which shows that state was lost.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if is_in_use(from) {
        return Err(io::ErrorKind::ResourceBusy.into());
    }
    create_folder(to)?;
    for file in our_files(from)? {
        let copy = to.join(file.file_name().unwrap_or_default());
        if file.is_dir() {
            create_folder(&copy)?;
        } else {
            fs::copy(&file, &copy)?;
            // The modification time of `notified` is the start of the reported problem.
            File::open(&copy)?.set_modified(file.metadata()?.modified()?)?;
        }
    }
    Ok(())
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

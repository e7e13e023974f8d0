//! Compares the memory limit of the process with what its clusters need. The kernel kills a service
//! or a container that exceeds its limit.

use std::fs;
use std::path::Path;

use crate::appliance::host;
use crate::config::Config;

/// Memory for the process itself, in MiB. It may receive a message of the largest size.
const OF_PROCESS: usize = 80;

/// The memory that one cluster may need, in MiB.
const OF_CLUSTER: usize = 2;

/// Returns the lowest limit of a cgroup and its ancestors, in bytes, and the cgroup that sets it.
/// Returns `None` if there is no limit.
fn limit(root: &Path, group: &str) -> Option<(usize, String)> {
    let group = root.join(group.strip_prefix('/')?);
    let groups = group
        .ancestors()
        .take_while(|group| group.starts_with(root));
    let limits = groups.filter_map(|group| {
        let limit = fs::read_to_string(group.join("memory.max")).ok()?;
        let limit: usize = limit.trim().parse().ok()?;
        let path = group.strip_prefix(root).ok()?;
        Some((limit, format!("/{}", path.display())))
    });
    limits.min_by_key(|(limit, _)| *limit)
}

/// Logs the remedy if the memory limit is lower than the clusters need.
pub fn check(config: &Config) {
    let count = config.clusters.len();
    let needed = count.saturating_mul(OF_CLUSTER).saturating_add(OF_PROCESS);
    if let Some(group) = host::control_group()
        && let Some((limit, group)) = limit(Path::new("/sys/fs/cgroup"), &group)
        && limit >> 20 < needed
    {
        let clusters = if count == 1 { "cluster" } else { "clusters" };
        log::warn!(
            "the memory limit of the cgroup {group} is too low for {count} {clusters}; set MemoryMax={needed}M in its systemd unit, or the container's limit to {needed} MiB"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_limit_among_ancestor_cgroups_applies() {
        let root = tempfile::tempdir().unwrap();
        let slice = root.path().join("system.slice");
        let service = slice.join("pg-witness.service");
        fs::create_dir_all(&service).unwrap();
        let found = || limit(root.path(), "/system.slice/pg-witness.service");
        assert_eq!(found(), None);
        fs::write(service.join("memory.max"), "max\n").unwrap();
        assert_eq!(found(), None);
        fs::write(slice.join("memory.max"), "500\n").unwrap();
        assert_eq!(found(), Some((500, "/system.slice".into())));
        fs::write(service.join("memory.max"), "400\n").unwrap();
        let of_service = (400, "/system.slice/pg-witness.service".into());
        assert_eq!(found(), Some(of_service));
        // As in a container.
        assert_eq!(limit(&service, "/"), Some((400, "/".into())));
    }
}

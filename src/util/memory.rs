//! The size of this host's memory.

use std::fs::read_to_string;
use std::sync::LazyLock;

/// Returns the memory of this host or container in MB, as it was at the first call. The limit of this
/// process's own cgroup does not apply to PostgreSQL.
pub fn host_mb() -> Option<u64> {
    static MEGABYTES: LazyLock<Option<u64>> = LazyLock::new(|| {
        let info = read_to_string("/proc/meminfo").ok()?;
        let total = info.strip_prefix("MemTotal:")?.split_whitespace().next()?;
        let limits = ["memory.max", "memory/memory.limit_in_bytes"].map(|file| {
            let bytes = read_to_string(format!("/sys/fs/cgroup/{file}")).ok()?;
            Some(bytes.trim().parse::<u64>().ok()? >> 20)
        });
        Some(
            limits
                .into_iter()
                .flatten()
                .fold(total.parse::<u64>().ok()? >> 10, u64::min),
        )
    });
    *MEGABYTES
}

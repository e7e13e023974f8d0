//! Measures this host's memory and disk, and applies `rule` to them. See pg-witness help sizing.

use std::fs;
use std::path::Path;

pub(super) use self::rule::{Disk, in_place_of_slot, size};
pub use self::rule::{
    RESERVED_CONNECTIONS, UNSIZED_CONNECTIONS, UNSIZED_SLOT_LIMIT, UNSIZED_WAL_KEEP, wal_keep_size,
};
use super::{Outcome, Report, edit};
use crate::config::PatroniAccess;
use crate::host::paths::MEMORY_FILE;
use crate::host::{file, patronictl};

mod rule;

fn megabytes(bytes: u64) -> i64 {
    (bytes >> 20).cast_signed()
}

/// Returns this host's memory in MB, or the lowest limit of this process's cgroups.
fn memory() -> Result<i64, String> {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let total = read("/proc/meminfo".as_ref()).lines().find_map(|line| {
        let kilobytes = line.strip_prefix("MemTotal:")?.strip_suffix("kB")?;
        kilobytes.trim().parse::<u64>().ok()
    });
    let mut bytes = total.ok_or("cannot read MemTotal in /proc/meminfo")? << 10;
    for line in read("/proc/self/cgroup".as_ref()).lines() {
        let (_, line) = line.split_once(':').unwrap_or_default();
        let (controllers, group) = line.split_once(":/").unwrap_or_default();
        let (top, limit) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => continue,
        };
        let files = (Path::new(group).ancestors()).map(|it| Path::new(top).join(it).join(limit));
        bytes = (files.filter_map(|it| read(&it).trim().parse().ok())).fold(bytes, u64::min);
    }
    Ok(megabytes(bytes))
}

/// Measures the file system that has the WAL, or will have it.
pub(super) fn disk(patroni: &PatroniAccess) -> Result<Disk, String> {
    let wal = patroni.data_dir.join("pg_wal");
    let found = wal.ancestors().find_map(|it| rustix::fs::statvfs(it).ok());
    let found = found.ok_or(format!("cannot measure the disk of {}", wal.display()))?;
    let files = fs::read_dir(&wal).ok();
    let sizes = files.map(|it| it.filter_map(|it| Some(it.ok()?.metadata().ok()?.len())));
    Ok(Disk {
        size: megabytes(found.f_blocks.saturating_mul(found.f_frsize)),
        free: megabytes(found.f_bavail.saturating_mul(found.f_frsize)),
        wal: sizes.map(|it| megabytes(it.sum())),
    })
}

/// An existing file may have been edited, so it is kept.
pub(super) fn keep_or_size_memory(report: &mut Report) -> Result<(), String> {
    if Path::new(MEMORY_FILE).exists() {
        return Ok(());
    }
    size_memory(report)
}

/// The settings take effect at PostgreSQL's next start.
pub(super) fn size_memory(report: &mut Report) -> Result<(), String> {
    let memory = memory()?;
    let lines = rule::memory_settings(memory);
    let text = format!(
        "# For {memory} MB of memory. patronictl edit-config overrides these; see pg-witness help sizing.\n{}\n",
        lines.join("\n")
    );
    if file::update(MEMORY_FILE, text.as_bytes(), 0o644)? {
        report.push(Outcome::Changed(format!(
            "for this host's {memory} MB of memory, {MEMORY_FILE} has {}.",
            lines.join(", ")
        )));
    }
    Ok(())
}

pub(super) fn limit_bootstrap(
    path: &Path,
    patroni: &PatroniAccess,
    report: &mut Report,
) -> Result<(), String> {
    let (memory, disk, mut limits) = (memory()?, disk(patroni)?, Vec::new());
    let has_changed = edit(path, |file| {
        limits = rule::limit_bootstrap(file, memory, disk)?;
        Ok(())
    })?;
    report.extend(has_changed.then(|| {
        let limits = limits.join(", ");
        Outcome::Changed(format!(
            "if this server creates the cluster, both servers get {limits}."
        ))
    }));
    Ok(())
}

pub(super) fn check_disk(patroni: &PatroniAccess, report: &mut Report) -> Result<(), String> {
    let dynamic = patronictl::dynamic()?;
    if !dynamic.has("postgresql") {
        return Err("the cluster has no dynamic configuration yet".into());
    }
    report.extend(rule::disk_warning(&dynamic, disk(patroni)?).map(Outcome::Warning));
    Ok(())
}

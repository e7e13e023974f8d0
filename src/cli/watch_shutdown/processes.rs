//! Reads what `/proc` shows of a postmaster's children to their own account.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use super::rule::{Child, OutputPlugin};
use super::senders::{Connection, Sender, Usage};

/// Each output plugin of logical decoding exports this function.
const PLUGIN_SYMBOL: &[u8] = b"_PG_output_plugin_init";

/// A library has the names of its symbols near its start.
const LIBRARY_HEAD_BYTES: u64 = 256 << 10;

/// Scans all processes, because not every kernel has `/proc/PID/task/PID/children`.
pub(super) fn children(parent: i32) -> Vec<Child> {
    let parent = parent.to_string();
    let child = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let stat = read(pid, "stat")?;
        stat_field(&stat, 4).filter(|it| *it == parent)?;
        Some((pid, read(pid, "cmdline")?.replace('\0', " ")))
    };
    entries(Path::new("/proc")).filter_map(child).collect()
}

pub(super) fn usage(pid: i32) -> Option<Usage> {
    let (stat, io) = (read(pid, "stat")?, read(pid, "io")?);
    let counter = |name| {
        io.lines()
            .find_map(|it| it.strip_prefix(name)?.parse().ok())
    };
    Some(Usage {
        read_bytes: counter("rchar: ")?,
        written_bytes: counter("wchar: ")?,
        user_ticks: stat_field(&stat, 14)?.parse().ok()?,
        system_ticks: stat_field(&stat, 15)?.parse().ok()?,
        waits_for_disk: stat_field(&stat, 3)? == "D",
    })
}

/// Returns `None` unless the process has one of the `connections`, and its counters are readable.
pub(super) fn sender(pid: i32, connections: &BTreeMap<u32, Connection>) -> Option<Sender> {
    let (mut files, mut connection) = (BTreeMap::new(), None);
    let links = entries(&path(pid, "fd")).filter_map(|it| {
        let target = fs::read_link(it.path()).ok()?;
        Some((it.path(), target))
    });
    for (link, target) in links {
        let inode = target.to_str().and_then(|it| it.strip_prefix("socket:["));
        if let Some(inode) = inode.and_then(|it| it.strip_suffix(']')?.parse().ok()) {
            // Standard error can be a socket too, to the journal.
            let is_inherited = ["0", "1", "2"].iter().any(|it| link.ends_with(it));
            connection = connection.or(connections.get(&inode).filter(|_| !is_inherited));
        } else if let Ok(metadata) = fs::metadata(link) {
            files.insert(target, metadata.len());
        }
    }
    Some(Sender {
        connection: *connection?,
        usage: usage(pid)?,
        files,
    })
}

/// Returns the output plugin whose code the process has executed. A fork inherits no such pages.
pub(super) fn output_plugin(pid: i32, postmaster: i32) -> Option<OutputPlugin> {
    let (mappings, mut library) = (read(pid, "smaps")?, None);
    let mut executed = mappings.lines().filter_map(|line| {
        if let Some(size) = line.strip_prefix("Rss:") {
            return library.take().filter(|_| size.trim() != "0 kB");
        }
        if line.contains(" r-xp ") {
            // An update can have replaced the file.
            library = line.find('/').and_then(|it| line.get(it..));
            library = library.map(|it| it.trim_end_matches(" (deleted)"));
        }
        None
    });
    let plugin = executed.find(|it| is_output_plugin(Path::new(it)))?;
    Some(if read(postmaster, "maps")?.contains(plugin) {
        OutputPlugin::Preloaded
    } else {
        OutputPlugin::Loaded
    })
}

fn is_output_plugin(library: &Path) -> bool {
    let mut head = Vec::new();
    let read = |file: File| file.take(LIBRARY_HEAD_BYTES).read_to_end(&mut head);
    library.extension().is_some_and(|it| it == "so")
        && File::open(library).and_then(read).is_ok()
        && head.split(|it| *it == 0).any(|it| it == PLUGIN_SYMBOL)
}

/// Returns a field by its number in proc(5). The second is a name, which may contain spaces.
fn stat_field(stat: &str, number: usize) -> Option<&str> {
    let (_, fields) = stat.rsplit_once(") ")?;
    fields.split(' ').nth(number.checked_sub(3)?)
}

fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

fn read(pid: i32, name: &str) -> Option<String> {
    let bytes = fs::read(path(pid, name)).ok()?;
    Some(String::from_utf8_lossy_owned(bytes))
}

fn path(pid: i32, name: &str) -> PathBuf {
    format!("/proc/{pid}/{name}").into()
}

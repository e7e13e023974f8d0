//! The kernel's network timers. A value that the operator has chosen stays, and the others are saved for the next boot.

use std::fs;
use std::path::{Path, PathBuf};

use super::{Outcome, Report};
use crate::host::file;

/// A name, in which `*` stands for every interface, the kernel's default, and our value.
type Setting = (&'static str, &'static str, &'static str);

/// Ends a connection to a host that has lost power after a minute instead of two hours. Patroni has no timeout of
/// its own for that.
const KEEPALIVE: [Setting; 3] = [
    ("net.ipv4.tcp_keepalive_time", "7200", "30"),
    ("net.ipv4.tcp_keepalive_intvl", "75", "10"),
    ("net.ipv4.tcp_keepalive_probes", "9", "3"),
];

/// A host that regains its link stays mute until its next ARP request. These settings send five a second instead of
/// one, and still give up after 3 s. The kernel must forget its neighbors when the link fails: only then does it queue
/// the packets, and keep TCP from doubling the time between its retransmissions.
const NEIGHBORS: [Setting; 6] = [
    ("net.ipv4.neigh.*.mcast_solicit", "3", "15"),
    ("net.ipv4.neigh.*.ucast_solicit", "3", "15"),
    ("net.ipv4.neigh.*.retrans_time_ms", "1000", "200"),
    ("net.ipv6.neigh.*.mcast_solicit", "3", "15"),
    ("net.ipv6.neigh.*.ucast_solicit", "3", "15"),
    ("net.ipv6.neigh.*.retrans_time_ms", "1000", "200"),
];

pub(super) fn tune(report: &mut Report) -> Result<(), String> {
    apply("keepalive", "dead-connections", &KEEPALIVE, report)?;
    apply("neighbors", "a-link-that-flaps", &NEIGHBORS, report)
}

/// `topic` is the section of the manual. Files with later names than ours take precedence at a boot.
fn apply(name: &str, topic: &str, settings: &[Setting], report: &mut Report) -> Result<(), String> {
    let path = format!("/etc/sysctl.d/10-patroni-{name}.conf");
    if Path::new(&path).exists() {
        return Ok(());
    }
    let (configured, mut lines) = (configured_names(), String::new());
    for (name, default, value) in settings {
        let (start, end) = name.split_once('*').unwrap_or((name, ""));
        let is_configured = |it: &String| {
            it == name || it.starts_with(start) && !end.is_empty() && it.ends_with(end)
        };
        let files = proc_files(start, end);
        let mut present = files.iter().filter_map(|it| fs::read_to_string(it).ok());
        if present.any(|it| ![*default, *value].contains(&it.trim()))
            || configured.iter().any(is_configured)
        {
            report.push(Outcome::Kept(format!("your value of {name}.")));
        } else if !files.is_empty() && files.iter().all(|it| fs::write(it, value).is_ok()) {
            lines += &format!("{name}={value}\n");
        } else {
            report.push(Outcome::Note(format!(
                "cannot set {name} to {value} on this host; see pg-witness help {topic}."
            )));
        }
    }
    if !lines.is_empty() {
        let text = format!("# See pg-witness help {topic}.\n{lines}");
        file::update(&path, text.as_bytes(), 0o644)?;
        report.push(Outcome::Changed(format!(
            "the kernel has the settings in {path}."
        )));
    }
    Ok(())
}

fn entries(directory: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|it| it.path())
}

/// Returns the files of a setting whose name has `start` and `end` around an interface, or is `start` alone.
fn proc_files(start: &str, end: &str) -> Vec<PathBuf> {
    let path = Path::new("/proc/sys").join(start.replace('.', "/"));
    match end.strip_prefix('.') {
        Some(name) => entries(path).map(|it| it.join(name)).collect(),
        None => vec![path],
    }
}

/// Returns the names that the host's files set at a boot.
fn configured_names() -> Vec<String> {
    let files = ["/etc/sysctl.d", "/usr/lib/sysctl.d"]
        .into_iter()
        .flat_map(entries);
    let files = files.filter(|it| it.extension().is_some_and(|it| it == "conf"));
    let texts = files
        .chain(["/etc/sysctl.conf".into()])
        .filter_map(|it| fs::read(it).ok());
    let text = String::from_iter(texts.map(|it| String::from_utf8_lossy_owned(it) + "\n"));
    let names = text.lines().filter_map(|it| Some(it.split_once('=')?.0));
    names
        .map(|it| it.trim().trim_start_matches('-').replace('/', "."))
        .collect()
}

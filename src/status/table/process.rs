//! The process and its host.

use super::layout::{Style, wrap};
use super::{Detail, notes};
use crate::failover::Note;
use crate::status::{Overview, Watcher};
use crate::util::format::seconds;

/// Returns the last section of `status`. The resource figures appear only with `--verbose`, or if the
/// process is stalled.
pub(super) fn text(overview: &Overview, detail: Detail, style: Style) -> String {
    let watcher = &overview.watcher;
    let has_figures = detail == Detail::Verbose || watcher.stalled.is_some();
    let alarms: Vec<Note> = further_alarms(overview).cloned().collect();
    notes::warnings(&alarms, style)
        + &lines(
            watcher,
            has_figures.then(|| figures(watcher, &disk(overview))),
        )
}

/// Returns the last section of the list of clusters.
pub(super) fn below_list(watcher: &Watcher, style: Style) -> String {
    let alarms: Vec<Note> = watcher.listed_alarms().cloned().collect();
    notes::warnings(&alarms, style) + &lines(watcher, Some(figures(watcher, "")))
}

/// Returns the alarms of the process that are not among the notes of a cluster.
pub(super) fn further_alarms(overview: &Overview) -> impl Iterator<Item = &Note> {
    overview.watcher.listed_alarms().filter(|alarm| {
        let mut notes = overview.clusters.iter().flat_map(|it| &it.notes);
        !notes.any(|note| note.text == alarm.text)
    })
}

/// Appends an alarm of the process to the line of `status --short`.
pub(super) fn with_alarm(line: String, alarm: Option<&Note>, style: Style) -> String {
    let Some(alarm) = alarm else { return line };
    let text = style.level(Some(alarm.level), &format!("Alarm: {}", alarm.text));
    format!("{} {text}\n", line.trim_end())
}

fn lines(watcher: &Watcher, figures: Option<String>) -> String {
    let mut out = String::new();
    for note in &watcher.notes {
        wrap("this host: ", note, &mut out);
    }
    if let Some(figures) = figures {
        wrap("", &figures, &mut out);
    }
    if let Some(cause) = watcher.start_cause {
        wrap("", &format!("This appliance started {cause}."), &mut out);
    }
    out
}

fn figures(watcher: &Watcher, disk: &str) -> String {
    let memory = watcher.memory_bytes.map_or_else(String::new, |memory| {
        let tenths = memory / 100_000;
        format!(", {}.{} MB of memory", tenths / 10, tenths % 10)
    });
    let stalled = watcher
        .stalled
        .as_ref()
        .map_or_else(String::new, |why| format!("; STALLED: {why}"));
    format!(
        "pg-witness {}, up {}{memory}{disk}; clock {}{stalled}",
        watcher.version,
        seconds(watcher.uptime_s.saturating_mul(1_000)),
        watcher.time,
    )
}

/// Returns the disk usage of all clusters together.
fn disk(overview: &Overview) -> String {
    let disks = || overview.clusters.iter().map(|cluster| &cluster.raft.disk);
    let sectors: u64 = disks().map(|disk| disk.sectors_today).sum();
    let last = disks().map(|disk| disk.sync_last_us).max().unwrap_or(0);
    let slowest = disks().map(|disk| disk.sync_max_us).max().unwrap_or(0);
    format!(
        "; disk: {sectors} sectors written today, fsync {} ms, slowest {} ms",
        last.div_ceil(1_000),
        slowest.div_ceil(1_000)
    )
}

//! Notes and remedies. Warnings and alarms are always printed in full; advice only with `--verbose`.

use std::fmt::Write as _;

use super::Detail;
use super::layout::{Style, caption, wrap};
use crate::status::{Level, Note, Remedy};

/// Advice that a default setup gets permanently, by the note's reason, and its summary.
const SUMMARIES: [(&str, &str); 9] = [
    ("no-password", "set a Raft password"),
    ("old-pysyncobj", "upgrade PySyncObj"),
    ("no-failsafe-mode", "enable failsafe_mode"),
    ("wal-sender-timeout", TUNE),
    ("lag-limit", TUNE),
    ("no-slot-limit", TUNE),
    ("member-slots-ttl", TUNE),
    ("wal-keep-size", TUNE),
    ("primary-start-timeout", TUNE),
];

/// The shared summary that keeps the advice on one line. Its rows above must be adjacent.
const TUNE: &str = "tune Patroni";

pub(super) fn warnings(notes: &[Note], style: Style) -> String {
    let mut out = String::new();
    for note in notes.iter().filter(|note| note.level > Level::Advice) {
        let mut text = String::new();
        wrap("  ! ", &note.text, &mut text);
        let _ = writeln!(out, "{}", style.level(Some(note.level), text.trim_end()));
        if let Some(found) = &note.remedy {
            remedy(found, &mut out);
        }
    }
    out
}

pub(super) fn advice(notes: &[Note], detail: Detail) -> String {
    let notes = || notes.iter().filter(|note| note.level == Level::Advice);
    let mut out = String::new();
    if detail == Detail::Verbose {
        out.push_str(notes().next().map_or("", |_| "Advice:\n"));
        for note in notes() {
            wrap("  - ", &note.text, &mut out);
            if let Some(found) = &note.remedy {
                remedy(found, &mut out);
            }
        }
        return out;
    }
    let is_about = |note: &Note, reason| note.reason == Some(reason);
    for note in notes().filter(|note| !SUMMARIES.iter().any(|(it, _)| is_about(note, *it))) {
        let more = note.remedy.as_ref().map_or("", |_| " (see status -v)");
        caption(&format!("Note: {}{more}", note.text), &mut out);
    }
    let mut summaries: Vec<&str> = SUMMARIES
        .iter()
        .filter(|(reason, _)| notes().any(|note| is_about(note, *reason)))
        .map(|(_, summary)| *summary)
        .collect();
    summaries.dedup();
    if !summaries.is_empty() {
        let line = format!("Advice: {} (see status -v)", summaries.join(", "));
        caption(&line, &mut out);
    }
    out
}

/// Prints a remedy. Its command has a line of its own, however long, so that it can be pasted.
pub(super) fn remedy(remedy: &Remedy, out: &mut String) {
    let end = if remedy.action.is_some() { ":" } else { "." };
    wrap("    ", &format!("{}{end}", remedy.advice), out);
    if let Some(action) = &remedy.action {
        let _ = writeln!(out, "      {}", action.command);
        wrap("    ", action.costs, out);
    }
}

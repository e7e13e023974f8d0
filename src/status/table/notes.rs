//! Notes and remedies. Warnings and alarms are always printed in full; advice only with `--verbose`.

use std::fmt::Write as _;

use super::Detail;
use super::layout::{Style, caption, wrap};
use crate::failover::NoteReason::{Cluster, Member};
use crate::failover::{Concern, Level, Note, NoteReason, Remedy, Topic};

/// Advice that a default setup gets permanently, and its summary.
const SUMMARIES: [(NoteReason, &str); 16] = [
    (Member(Concern::NoPassword), "set a Raft password"),
    (Member(Concern::NoSeal), "add the seal"),
    (Cluster(Topic::OldPysyncobj), "upgrade PySyncObj"),
    (Cluster(Topic::NoFailsafeMode), "enable failsafe_mode"),
    (Cluster(Topic::NoSyncCheck), "enable the sync check"),
    (Cluster(Topic::CatchUpDue), "run the catch-up script"),
    (Cluster(Topic::StorePlainText), "run pg-witness maintain"),
    (
        Cluster(Topic::NoClusterKey),
        "secure the cluster with 0.10.0",
    ),
    (Cluster(Topic::WalSenderTimeout), TUNE),
    (Cluster(Topic::LagLimit), TUNE),
    (Cluster(Topic::NoSlotLimit), TUNE),
    (Cluster(Topic::MemberSlotsTtl), TUNE),
    (Cluster(Topic::PrimaryStartTimeout), TUNE),
    (Cluster(Topic::NoShutdownWatch), TUNE),
    (Cluster(Topic::PromotionNeedsPassword), TUNE),
    (Cluster(Topic::UnboundedArchiver), TUNE),
];

/// Advice about a permanent choice, which needs no action. Unguarded logical replication has an alarm unless
/// it is a choice.
const CHOICES: [Topic; 3] = [
    Topic::SizingDiffers,
    Topic::SmallBuffers,
    Topic::UnguardedLogicalReplication,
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
    let notes = || notes().filter(|note| !CHOICES.iter().any(|it| note.is_about(*it)));
    for note in notes().filter(|note| !SUMMARIES.iter().any(|(it, _)| note.is_about(*it))) {
        // Ordinary tuning causes this note, and its consequence appears only after a failover.
        let shown = note
            .remedy
            .as_ref()
            .filter(|_| note.is_about(Topic::WalKeepSize));
        let is_hidden = note.remedy.is_some() && shown.is_none();
        let more = if is_hidden { " (see status -v)" } else { "" };
        caption(&format!("Note: {}{more}", note.text), &mut out);
        if let Some(found) = shown {
            remedy(found, &mut out);
        }
    }
    let mut summaries: Vec<&str> = SUMMARIES
        .iter()
        .filter(|(reason, _)| notes().any(|note| note.is_about(*reason)))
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

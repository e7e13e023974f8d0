//! The model as text for a terminal. Colour only adds to what the words say.
//!
//! This file orders the sections of `status`: verdict and writes (`verdict`), warnings (`notes`),
//! `servers`, `checks`, `raft`, advice, and the `process`. `list` has one line per cluster, and
//! `views` has the texts of the other commands.

pub use self::layout::Style;
pub(crate) use self::layout::{Columns, wrap};
#[cfg(test)]
pub use self::layout::{TABLE_WIDTH, WIDTH};
pub use self::list::summary;
use self::verdict::TimePosition;
pub use self::views::{health, members, topology};
use super::Overview;
use crate::failover::{Assessment, what_if};

mod checks;
mod layout;
mod list;
mod notes;
mod process;
mod raft;
mod servers;
#[cfg(test)]
mod tests;
mod verdict;
mod views;

/// The length of the text of `status`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Detail {
    /// One line.
    Short,
    /// The state of the cluster and all problems. During an outage, it omits the checks and the advice.
    #[default]
    Normal,
    /// Also the checks that passed, the what-if rows, all advice, and the process.
    Verbose,
}

/// The number of lines in which the text of a healthy cluster fits.
const HEALTHY_LINES_MAX: usize = 15;

/// Returns the text of `status`. Like all texts here, it is produced lazily, one cluster at a time,
/// so that other tasks can run in between.
pub fn status(overview: &Overview, detail: Detail, style: Style) -> impl Iterator<Item = String> {
    let clusters = overview.clusters.iter().enumerate();
    clusters
        .map(move |(at, cluster)| {
            if detail == Detail::Short {
                let alarm = process::further_alarms(overview).next();
                return process::with_alarm(verdict::short(cluster, style), alarm, style);
            }
            let mut sections = sections(cluster, detail, style);
            if at + 1 == overview.clusters.len() {
                sections.push(process::text(overview, detail, style));
            }
            let separator = if at == 0 { "" } else { "\n" };
            format!("{separator}{}", joined(sections))
        })
        .chain(std::iter::once_with(move || {
            if overview.clusters.is_empty() {
                format!("{}\n", overview.worst().sentence) + &process::text(overview, detail, style)
            } else {
                String::new()
            }
        }))
}

fn sections(cluster: &Assessment, detail: Detail, style: Style) -> Vec<String> {
    let is_verbose = detail == Detail::Verbose;
    let mut sections = Vec::new();
    let scopes = || cluster.postgresql.iter();
    sections.extend(scopes().map(|scope| servers::text(scope, detail, style)));
    // During an outage, the operator must find the cause and the remedy. A warning can name either.
    let is_brief = !is_verbose && cluster.writes.level.is_some();
    if !is_brief {
        sections.push(checks::text(&cluster.failover, detail, style));
    }
    sections.push(raft::text(&cluster.raft, detail, style));
    for assessed in scopes().filter(|_| is_verbose) {
        let risks = what_if::foresee(&cluster.raft, assessed);
        if risks.machines.is_empty() {
            continue;
        }
        let mut rows = format!("Further failures in {}:\n", assessed.scope.name());
        for what_if in risks.what_ifs() {
            wrap("  ", &what_if.sentence, &mut rows);
        }
        sections.push(rows);
    }
    if !is_brief {
        sections.push(notes::advice(&cluster.notes, detail));
    }
    let warnings = notes::warnings(&cluster.notes, style);
    let first = |position| verdict::text(cluster, position, is_brief, style) + &warnings;
    let mut head = first(TimePosition::OwnLine);
    if head.lines().count() + line_count(&sections) == HEALTHY_LINES_MAX + 1 {
        head = first(TimePosition::AfterWrites);
    }
    sections.insert(0, head);
    sections
}

fn line_count(sections: &[String]) -> usize {
    sections.iter().map(|it| it.lines().count()).sum()
}

/// Separates the sections by empty lines. Omits those, the last one first, if that makes the text fit
/// in [`HEALTHY_LINES_MAX`].
fn joined(mut sections: Vec<String>) -> String {
    sections.retain(|section| !section.is_empty());
    let lines = line_count(&sections);
    let spare = HEALTHY_LINES_MAX.checked_sub(lines).unwrap_or(usize::MAX);
    let mut text = String::new();
    for (at, section) in sections.iter().enumerate() {
        if (1..=spare).contains(&at) {
            text.push('\n');
        }
        text.push_str(section);
    }
    text
}

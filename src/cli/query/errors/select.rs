//! Selects the lines of a log that explain why a server does not run or stream. Pure.
//!
//! A log contains statements and configuration, and so secrets. `postgres` and `patroni` therefore select
//! errors by their writer, whatever the message, and `harmless` cuts them.

use super::translation::Dictionary;
use super::{patroni, postgres};
use crate::util::text::escaped;

pub(super) const LINES_MAX: usize = 6;
pub(super) const LINE_CHARS_MAX: usize = 240;

/// The lines at the end of a file that count as recent if their time is unknown.
const UNDATED_LINES_MAX: usize = 40;

/// The journal splits a line after this many bytes.
const JOURNAL_LINE_BYTES: usize = 48 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LogSource {
    /// The journal has only the lines since the fault began.
    Journal,
    File,
}

/// The start of the fault, as `2027-01-04 21:00:00 CET` in two time zones.
pub(super) struct Since {
    pub(super) local: String,
    pub(super) utc: String,
}

impl Since {
    /// Returns whether a line was logged since then, if it has a time in a known zone. Patroni names none.
    fn includes(&self, line: &str) -> Option<bool> {
        let mut years = line.match_indices("20").take(4);
        let is_time = |it: &&str| it.get(4..5) == Some("-") && it.get(13..14) == Some(":");
        let dated = years.find_map(|(at, _)| line.get(at..).filter(is_time))?;
        let (time, rest) = dated.split_at_checked(19)?;
        let zone = rest.split([' ', ':', ',']).nth(1)?;
        let start = match zone {
            "UTC" | "GMT" => &self.utc,
            _ if rest.starts_with(',') || self.local.get(20..) == Some(zone) => &self.local,
            _ => return None,
        };
        Some(time >= start.get(..19)?)
    }
}

/// Returns the last few distinct errors, escaped, the oldest first.
pub(super) fn errors(
    log: &str,
    source: LogSource,
    since: &Since,
    dictionary: &Dictionary<'_>,
) -> Vec<String> {
    let english = Vec::from_iter(first_lines(log).map(|it| dictionary.line(it)));
    let lines = Vec::from_iter(english.iter().map(AsRef::as_ref));
    let mut errors = postgres::errors(&lines);
    if source == LogSource::Journal {
        errors.extend(patroni::errors(&lines));
        errors.sort();
    }
    let first_undated = match source {
        LogSource::Journal => 0,
        LogSource::File => lines.len().saturating_sub(UNDATED_LINES_MAX),
    };
    let is_recent = lines.iter().scan(None, |last, line| {
        *last = since.includes(line).or(*last);
        Some(*last)
    });
    let is_recent = Vec::from_iter(is_recent);
    let mut found = Vec::<String>::new();
    for (line, error) in errors {
        if is_recent
            .get(line)
            .copied()
            .flatten()
            .unwrap_or(line >= first_undated)
        {
            let error = escaped(&String::from_iter(error.chars().take(LINE_CHARS_MAX)));
            found.retain(|it| !is_repetition(it, &error));
            found.push(error);
            found.drain(..found.len().saturating_sub(LINES_MAX));
        }
    }
    found
}

/// Omits the continuations of lines, which can have any text. PostgreSQL begins them with a tab.
fn first_lines(log: &str) -> impl Iterator<Item = &str> {
    let with_previous = log.lines().zip(std::iter::once("").chain(log.lines()));
    let first = with_previous
        .filter(|(line, previous)| !line.starts_with('\t') && previous.len() < JOURNAL_LINE_BYTES);
    first.map(|(line, _)| output_of_program(line).unwrap_or(line))
}

/// Patroni logs the first line of a program's output after its own prefix.
fn output_of_program(line: &str) -> Option<&str> {
    let (prefix, output) = line.split_once("INFO:  stderr=")?;
    postgres::labeled(prefix).is_none().then_some(output)
}

/// A repeated error has other positions and process IDs.
fn is_repetition(one: &str, other: &str) -> bool {
    let words = |it: &'_ str| String::from_iter(it.chars().filter(|c| !c.is_ascii_hexdigit()));
    words(one) == words(other)
}

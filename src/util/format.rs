//! Formats durations, sizes and untrusted text for messages.

use std::time::Duration;

use crate::util::limits::{AUDIT_TEXT_MAX, STATUS_TEXT_MAX};
pub use crate::util::text::capital;
use crate::util::text::is_harmful;

/// The characters that look like a space, but are no white space in Unicode.
const BLANK_LETTERS: [char; 5] = ['\u{115f}', '\u{1160}', '\u{2800}', '\u{3164}', '\u{ffa0}'];

/// Returns whole milliseconds, the unit of the status model.
pub fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Whole microseconds.
pub fn us(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Formats milliseconds as whole seconds, minutes, hours or days.
pub fn seconds(ms: u64) -> String {
    let s = ms / 1_000;
    match s {
        0..=119 => format!("{s} s"),
        120..=7_199 => format!("{} min", s / 60),
        7_200..=172_799 => format!("{} h", s / 3_600),
        _ => format!("{} days", s / 86_400),
    }
}

/// Formats a size in decimal units.
pub fn bytes(count: u64) -> String {
    match count {
        0..=9_999 => format!("{count} B"),
        10_000..=9_999_999 => format!("{} kB", count / 1_000),
        10_000_000..=9_999_999_999 => format!("{} MB", count / 1_000_000),
        _ => format!("{} GB", count / 1_000_000_000),
    }
}

/// Formats a size that an operator has set. A multiple of PostgreSQL's binary units is shown in them.
pub fn setting_size(count: u64) -> String {
    let units = [(40, "TB"), (30, "GB"), (20, "MB")].into_iter();
    let mut exact = units.filter(|(shift, _)| count > 0 && count.trailing_zeros() >= *shift);
    let exact = exact
        .next()
        .map(|(shift, unit)| format!("{} {unit}", count >> shift));
    exact.unwrap_or_else(|| bytes(count))
}

/// Capitalizes a clause, unless it begins with the name pg-witness.
pub fn sentence_case(clause: &str) -> String {
    if clause.starts_with("pg-witness") {
        clause.into()
    } else {
        capital(clause)
    }
}

/// Formats a WAL position as PostgreSQL does: `0/3000060`.
pub fn lsn(position: u64) -> String {
    format!("{:X}/{:X}", position >> 32, position & 0xFFFF_FFFF)
}

/// Truncates untrusted text and replaces its control characters, so that it cannot move a
/// terminal's cursor or fill a page.
pub fn shown(text: &str) -> String {
    let mut short = harmless(text.chars().take(STATUS_TEXT_MAX));
    if text.chars().nth(STATUS_TEXT_MAX).is_some() {
        short.push('…');
    }
    short
}

/// Returns untrusted text between “ and ”, so that a reader cannot take it for a remedy of this host. The text
/// can neither end the quotation, nor indent a wrapped line like a command.
pub fn quotation(text: &str) -> String {
    let text = harmless(text.chars().take(AUDIT_TEXT_MAX)).replace(['“', '”'], "\"");
    let is_blank = |c: char| c.is_whitespace() || BLANK_LETTERS.contains(&c);
    let words = Vec::from_iter(text.split(is_blank).filter(|it| !it.is_empty()));
    format!("“{}”", words.join(" "))
}

/// Returns an untrusted name for use in a sentence. It is a [`quotation`] unless it is one plain word.
pub fn in_sentence(name: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_-.,:/@%+=*[]…".contains(c);
    let name = shown(name);
    if name.chars().all(is_plain) && !name.contains(BLANK_LETTERS) {
        name
    } else {
        quotation(&name)
    }
}

/// Replaces control characters, so that untrusted text stays on one line.
pub fn harmless(text: impl Iterator<Item = char>) -> String {
    let harmless = |c: char| {
        if is_harmful(c) { '\u{fffd}' } else { c }
    };
    text.map(harmless).collect()
}

//! Colours, columns and line breaks.

use std::fmt::Write as _;

use crate::failover::{FailoverAnswer, Level};

/// The width of running text, in characters.
pub const WIDTH: usize = 80;

/// The width of the tables of `status` and of their captions.
pub const TABLE_WIDTH: usize = 100;

/// Whether to colour.
#[derive(Debug, Clone, Copy, Default)]
pub struct Style {
    /// With ANSI sequences.
    pub colour: bool,
}

impl Style {
    fn paint(self, code: &str, text: &str) -> String {
        if self.colour {
            format!("\u{1b}[{code}m{text}\u{1b}[0m")
        } else {
            text.into()
        }
    }

    pub(super) fn answer(self, answer: FailoverAnswer, text: &str) -> String {
        let code = match answer {
            FailoverAnswer::Yes => "1;32",
            FailoverAnswer::Unknown | FailoverAnswer::UnderWay => "1;33",
            FailoverAnswer::No => "1;31",
        };
        self.paint(code, text)
    }

    pub(super) fn level(self, level: Option<Level>, text: &str) -> String {
        match level {
            Some(Level::Alarm) => self.paint("1;31", text),
            Some(Level::Warning) => self.paint("33", text),
            Some(Level::Advice) | None => text.into(),
        }
    }

    pub(super) fn heading(self, text: &str) -> String {
        self.paint("2", text)
    }

    pub(super) fn bad(self, text: &str) -> String {
        self.paint("31", text)
    }
}

/// Columns of text, each as wide as it needs, together no wider than a line.
pub(crate) struct Columns {
    rows: Vec<Vec<String>>,
    /// Columns of numbers, which stand to the right.
    right: &'static [usize],
}

impl Columns {
    pub(crate) fn new(titles: &[&str], right: &'static [usize]) -> Self {
        let titles = titles.iter().map(|title| (*title).to_owned()).collect();
        Self {
            rows: vec![titles],
            right,
        }
    }

    pub(crate) fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.into());
    }

    /// Removes all columns but the first `count`.
    pub(super) fn truncate(&mut self, count: usize) {
        self.rows.iter_mut().for_each(|row| row.truncate(count));
    }

    /// Returns `true` if the table fits in `limit` characters without cutting a cell.
    pub(super) fn fits(&self, limit: usize) -> bool {
        self.widths(limit) == self.widths(usize::MAX)
    }

    fn widths(&self, limit: usize) -> Vec<usize> {
        let columns = self.rows.first().map_or(0, Vec::len);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let mut widths: Vec<usize> = (0..columns).map(width).collect();
        let gaps = columns.saturating_sub(1) * 2 + 2;
        // The widest gives way until the line fits.
        while widths.iter().sum::<usize>() + gaps > limit {
            match widths.iter_mut().max_by_key(|width| **width) {
                Some(widest) if *widest > 4 => *widest -= 1,
                _ => break,
            }
        }
        widths
    }

    pub(crate) fn print(&self, limit: usize, style: Style, out: &mut String) {
        let widths = self.widths(limit);
        for (number, row) in self.rows.iter().enumerate() {
            let mut line = String::from("  ");
            for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
                let cell = cut(cell, *width);
                let pad = " ".repeat(width.saturating_sub(cell.chars().count()));
                let right = self.right.contains(&column);
                let (before, after) = if right { (&*pad, "") } else { ("", &*pad) };
                // Writing to a String cannot fail.
                let _ = write!(line, "{before}{cell}{after}  ");
            }
            let line = line.trim_end();
            match number {
                0 => out.push_str(&style.heading(line)),
                _ => out.push_str(line),
            }
            out.push('\n');
        }
    }
}

/// At most `width` characters of a text; the last says so if there are more.
pub fn cut(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.into();
    }
    let mut short: String = text.chars().take(width.saturating_sub(1)).collect();
    short.push('…');
    short
}

/// Prints running text after `indent`.
pub(crate) fn wrap(indent: &str, text: &str, out: &mut String) {
    wrap_to(WIDTH, indent, text, out);
}

/// Prints a line that may be as wide as a table.
pub(super) fn caption(text: &str, out: &mut String) {
    wrap_to(TABLE_WIDTH, "", text, out);
}

/// Prints a text in lines of at most `limit` characters. Further lines are aligned with the first.
fn wrap_to(limit: usize, indent: &str, text: &str, out: &mut String) {
    let blanks = " ".repeat(indent.chars().count());
    let options = textwrap::Options::new(limit)
        .initial_indent(indent)
        .subsequent_indent(&blanks)
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .break_words(false);
    for line in textwrap::wrap(text, options) {
        out.extend([line.trim_end(), "\n"]);
    }
}

/// Wraps a text and appends an aside, which is never split. There is no final line break.
pub(super) fn paragraph(limit: usize, indent: &str, text: &str, aside: &str) -> String {
    let mut lines = String::new();
    wrap_to(limit, indent, text, &mut lines);
    let lines = lines.trim_end();
    let last = lines.lines().last().map_or(0, |line| line.chars().count());
    if aside.is_empty() || last + aside.len() <= TABLE_WIDTH {
        format!("{lines}{aside}")
    } else {
        format!(
            "{lines}\n{}{}",
            " ".repeat(indent.len()),
            aside.trim_start()
        )
    }
}

pub(super) fn some(text: Option<&str>) -> String {
    text.unwrap_or("-").into()
}

pub(super) fn number(value: Option<u64>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

pub(super) fn yes(is: bool, text: &'static str) -> &'static str {
    if is { text } else { "" }
}

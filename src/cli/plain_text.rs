//! Turns the manual's Markdown into text for a terminal. Pure.

use std::iter::Peekable;
use std::str::Lines;

use super::manual;

/// Longest line of a help text, in characters.
const WIDTH: usize = 80;

const FENCE: &str = "```";

/// The indentation of a code block.
const CODE: &str = "    ";

/// Returns `markdown`, which is part of `page`, with wrapped paragraphs, and without the markup of
/// fences, links and emphasis. Code is never wrapped, so that it can be copied.
pub(super) fn shown(markdown: &str, page: &str) -> String {
    let markdown = markdown.replace("](#", &format!("]({page}.md#"));
    let (mut text, mut lines) = (String::new(), markdown.lines().peekable());
    while let Some(line) = lines.next() {
        if line.trim_start().starts_with(FENCE) {
            let code = lines.by_ref().take_while(|it| it.trim() != FENCE);
            text.extend(code.flat_map(|it| [if it.is_empty() { "" } else { CODE }, it, "\n"]));
        } else if line.is_empty() || line.starts_with('#') || line.starts_with(CODE) {
            text.extend([line, "\n"]);
        } else if is_row(&line) {
            text += &table(line, &mut lines);
        } else {
            text += &paragraph(line, &mut lines);
        }
    }
    text
}

/// Wraps the paragraph or list item that begins with `first`.
fn paragraph(first: &str, lines: &mut Peekable<Lines>) -> String {
    let continues = |line: &&str| {
        let (margin, content) = split_margin(line);
        margin.trim().is_empty() && !content.is_empty() && !content.starts_with(FENCE)
    };
    let (margin, content) = split_margin(first);
    let mut words = content.to_owned();
    while let Some(line) = lines.next_if(continues) {
        words.extend([" ", line.trim_start()]);
    }
    let indent = " ".repeat(margin.len());
    wrapped(&without_markup(&words), &indent).replacen(&indent, margin, 1)
}

/// Splits a line after its indentation and any list marker.
fn split_margin(line: &str) -> (&str, &str) {
    let is_number = |word: &str| word.len() <= 2 && word.parse::<u8>().is_ok();
    let content = match line.trim_start().split_once(' ') {
        Some((word, rest)) if word == "*" || word.strip_suffix('.').is_some_and(is_number) => rest,
        _ => line.trim_start(),
    };
    (line.strip_suffix(content).unwrap_or_default(), content)
}

/// Removes emphasis, and replaces each link by its text and by the command or URL of its target.
fn without_markup(mut rest: &str) -> String {
    let mut text = String::new();
    while let Some((before, after)) = rest.split_once("](")
        && let Some((before, label)) = before.rsplit_once('[')
        && let Some((target, after)) = after.split_once(')')
    {
        text.extend([before, label]);
        match manual::find(target) {
            Some(topic) => text.extend([" (`help ", &topic.name(), "`)"]),
            None => text.extend([" (", target.trim_start_matches("../"), ")"]),
        }
        rest = after;
    }
    (text + rest).replace("**", "")
}

/// A terminal is narrower than most tables, so each row becomes a record, with the column's heading
/// before each cell.
fn table(first: &str, lines: &mut Peekable<Lines>) -> String {
    let headings = cells(first);
    let rows = std::iter::from_fn(|| lines.next_if(is_row));
    rows.skip(1)
        .map(|row| record(&headings, &cells(row)))
        .collect()
}

fn is_row(line: &&str) -> bool {
    line.trim_start().starts_with('|')
}

fn cells(row: &str) -> Vec<&str> {
    let row = row.trim().trim_start_matches('|').trim_end_matches('|');
    row.split(" |").map(str::trim).collect()
}

/// Returns one row of a table, with a dash for each empty cell.
fn record(headings: &[&str], cells: &[&str]) -> String {
    let mut text = String::new();
    for (column, (heading, &cell)) in headings.iter().zip(cells).enumerate() {
        let cell = if cell.is_empty() { "-" } else { cell };
        let separator = if heading.is_empty() { "" } else { ": " };
        let field = without_markup(&format!("{heading}{separator}{cell}"));
        text += &wrapped(&field, if column == 0 { "  " } else { "      " });
    }
    text
}

/// Returns a paragraph in lines of at most [`WIDTH`], each after `indent`. Text in backquotes stays on
/// one line, so that a search for a message finds it.
pub(super) fn wrapped(paragraph: &str, indent: &str) -> String {
    fn words(line: &str) -> Box<dyn Iterator<Item = textwrap::core::Word<'_>> + '_> {
        let mut is_code = false;
        let ends_word = move |c: char| {
            is_code ^= c == '`';
            c == ' ' && !is_code
        };
        Box::new(
            line.split_inclusive(ends_word)
                .map(textwrap::core::Word::from),
        )
    }
    let options = textwrap::Options::new(WIDTH)
        .initial_indent(indent)
        .subsequent_indent(indent)
        .word_separator(textwrap::WordSeparator::Custom(words))
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .break_words(false);
    let lines: Vec<_> = paragraph.lines().map(str::trim).collect();
    textwrap::fill(&lines.join(" "), options) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::manual::all;

    #[test]
    fn step_keeps_its_number_and_loses_its_markup() {
        let long = "x".repeat(60);
        let page = format!(
            "1. **See** [a](clients.md#go), [d](#jdbc) and\n   [f](https://g). {long}\n\n   ```text\n   * h\n   ```\n2. i\n"
        );
        assert_eq!(
            shown(&page, "clients"),
            format!(
                "1. See a (`help go`), d (`help jdbc`) and f (https://g).\n   {long}\n\n       * h\n2. i\n"
            )
        );
    }

    #[test]
    fn every_page_is_wrapped_and_keeps_its_commands() {
        for page in all() {
            let (source, text) = (page.text(), shown(&page.text(), page.name));
            for line in text.lines() {
                let is_code = line.starts_with(CODE) && source.contains(line.trim());
                let is_one_word = wrapped(line, &" ".repeat(WIDTH)).lines().count() == 1;
                let fits =
                    line.len() <= WIDTH || is_one_word || split_margin(line).1.starts_with('`');
                assert!(
                    is_code || (fits && !line.contains("](")),
                    "{}: {line}",
                    page.name
                );
                assert!(!line.contains(FENCE), "{}: {line}", page.name);
            }
            for block in source.split("\n\n").filter(|it| it.starts_with(CODE)) {
                assert!(
                    block.lines().all(|it| it == FENCE || text.contains(it)),
                    "{block}"
                );
            }
        }
    }

    #[test]
    fn each_cell_of_a_table_is_shown_with_its_heading() {
        let page = "# T\n\n| | default | means |\n|---|--:|---|\n| `a` | | one |\n| `b` | 2 | |\n\n\
                    | key | means |\n|---|---|\n| `c` | three |\n";
        assert_eq!(
            shown(page, "clients"),
            "# T\n\n  `a`\n      default: -\n      means: one\n  `b`\n      default: 2\n      means: -\n\n  \
             key: `c`\n      means: three\n"
        );
    }

    #[test]
    fn every_row_of_the_manual_has_as_many_cells_as_its_heading() {
        for page in all() {
            for table in page.text().split("\n\n") {
                let rows = table.lines().filter(|it| it.starts_with("| "));
                let counts: Vec<_> = rows.map(|row| cells(row).len()).collect();
                assert!(counts.is_sorted_by(|a, b| a == b), "{}: {table}", page.name);
            }
        }
    }
}

//! Finds the edits of a text that turn its tree into another one, in the style of the surrounding text. Pure.
//! The edits can be wrong for an unusual layout, so the caller must parse the result.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::value::{flow, plain};
use crate::config::syntax::yaml::outline::{Span, Style, outline};

const LINE_BREAKS: [char; 2] = ['\n', '\r'];

/// The place of a new key in its section.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement {
    First,
    Last,
}

pub(super) struct Edit {
    bytes: Range<usize>,
    text: String,
    /// `true` if the present value comes from an alias or a merge key.
    pub(super) is_inherited: bool,
}

impl Edit {
    pub(super) fn line(&self, text: &str) -> usize {
        let through = text.get(..text.ceil_char_boundary(self.bytes.start + 1));
        through.unwrap_or_default().lines().count().max(1)
    }
}

/// Returns the edits in the order of the text, which has the tree `old`.
pub(super) fn find(text: &str, old: &Value, new: &Value, placement: Placement) -> Vec<Edit> {
    let newline = ["\r\n", "\n", "\r"]
        .into_iter()
        .find(|it| text.contains(it));
    let mut editor = Editor {
        text,
        newline: newline.unwrap_or("\n"),
        placement,
        edits: Vec::new(),
    };
    match (outline(text), new) {
        (Some(root), Value::Object(new)) if root.bytes.is_empty() => {
            let lines = new.iter().map(|(key, it)| editor.entry(key, it, 0));
            editor.insert_lines(text.len(), 0, &Vec::from_iter(lines), false);
        }
        (Some(root), _) => editor.value(None, &root, root.style == Style::Flow, old, new),
        (None, _) => {}
    }
    editor
        .edits
        .sort_by_key(|it| (it.bytes.start, it.bytes.end));
    editor.edits
}

pub(super) fn apply(text: &str, edits: &[Edit]) -> Zeroizing<String> {
    let (mut new, mut done) = (Zeroizing::new(String::new()), 0);
    for edit in edits {
        new.extend([
            text.get(done..edit.bytes.start).unwrap_or_default(),
            &edit.text,
        ]);
        done = edit.bytes.end;
    }
    new.push_str(text.get(done..).unwrap_or_default());
    new
}

struct Editor<'a> {
    text: &'a str,
    newline: &'static str,
    placement: Placement,
    edits: Vec<Edit>,
}

/// The changes to the entries of one section or list.
#[derive(Default)]
struct Splice {
    /// The bytes of each present entry, and whether it stays.
    entries: Vec<(Range<usize>, bool)>,
    added: Vec<String>,
    /// The index of the entry before which the added ones go.
    index: usize,
    is_inherited: bool,
}

impl Editor<'_> {
    fn push(&mut self, bytes: Range<usize>, text: String, is_inherited: bool) {
        self.edits.push(Edit {
            bytes,
            text,
            is_inherited,
        });
    }

    /// `key` is that of `span` in its section, and `is_flow` tells whether brackets surround both.
    fn value(&mut self, key: Option<&Span>, span: &Span, is_flow: bool, old: &Value, new: &Value) {
        let has_entries = !span.children.is_empty();
        match (old, new) {
            _ if old == new => {}
            (Value::Object(old), Value::Object(new))
                if has_entries && old.keys().any(|it| new.contains_key(it)) =>
            {
                self.section(span, old, new);
            }
            (Value::Array(old), Value::Array(new)) if has_entries && !new.is_empty() => {
                self.list(span, old, new);
            }
            _ => self.overwrite(key, span, is_flow, new),
        }
    }

    fn overwrite(&mut self, key: Option<&Span>, span: &Span, is_flow: bool, new: &Value) {
        let is_quoted = self.after(span.bytes.start).starts_with(['"', '\'']);
        let is_inline = is_flow || is_quoted || span.style == Style::Flow;
        let is_collection = span.style == Style::Block || new.is_object() || new.is_array();
        let is_inherited = span.style == Style::Alias;
        match key {
            // The comments above the removed entries stay.
            Some(key) if span.style == Style::Block && ["{}", "[]"].contains(&&*flow(new)) => {
                let colon = key.bytes.end..key.bytes.end + 1;
                self.push(colon, format!(": {}", flow(new)), false);
                let lines = self.line_start(span.bytes.start)..self.line_end(span.bytes.end);
                self.push(lines, String::new(), false);
            }
            Some(key) if !is_inline && is_collection => {
                let text = self.after_key(new, self.column(key.bytes.start));
                self.push(key.bytes.end..span.bytes.end, text, is_inherited);
            }
            _ => {
                let space = if span.bytes.is_empty() { " " } else { "" };
                let text = if is_inline { flow(new) } else { plain(new) };
                self.push(span.bytes.clone(), format!("{space}{text}"), is_inherited);
            }
        }
    }

    fn section(&mut self, span: &Span, old: &Map<String, Value>, new: &Map<String, Value>) {
        let is_flow = span.style == Style::Flow;
        let (mut splice, mut written) = (Splice::default(), BTreeMap::new());
        for [key, value] in span.children.as_chunks().0 {
            let mut is_kept = true;
            if let Style::Scalar(name) = &key.style {
                // Of two equal keys, the last one applies.
                written.insert(name, (key, value));
                is_kept = new.contains_key(name) || !old.contains_key(name);
            }
            let bytes = key.bytes.start..value.bytes.end;
            splice.entries.push((bytes, is_kept));
        }
        if old
            .keys()
            .any(|it| !new.contains_key(it) && !written.contains_key(it))
        {
            self.push(span.bytes.start..span.bytes.start, String::new(), true);
        }
        splice.is_inherited = true;
        for (name, wanted) in new {
            match (written.get(name), old.get(name)) {
                (Some((key, value)), Some(present)) => {
                    self.value(Some(key), value, is_flow, present, wanted);
                }
                (_, present) if present == Some(wanted) => {}
                (_, present) => {
                    splice.is_inherited &= present.is_some();
                    splice.added.push(if is_flow {
                        format!("{}: {}", flow(&name.as_str().into()), flow(wanted))
                    } else {
                        self.entry(name, wanted, self.column(span.bytes.start))
                    });
                }
            }
        }
        if self.placement == Placement::Last {
            splice.index = splice.entries.len();
        }
        self.splice(span, &splice);
    }

    /// Keeps the items at the end that are equal, changes the others in place, and adds or removes the surplus.
    fn list(&mut self, span: &Span, old: &[Value], new: &[Value]) {
        let is_flow = span.style == Style::Flow;
        let backwards = old.iter().rev().zip(new.iter().rev());
        let equal = backwards.take_while(|(old, new)| old == new).count();
        let paired = old.len().min(new.len()) - equal;
        for ((item, old), new) in span.children.iter().zip(old).zip(new).take(paired) {
            self.value(None, item, is_flow, old, new);
        }
        let entry = |(index, item): (usize, &Span)| {
            let dash = (!is_flow).then(|| self.before(item.bytes.start).rfind('-'));
            let start = dash.flatten().unwrap_or(item.bytes.start);
            let is_kept = !(paired..old.len() - equal).contains(&index);
            (start..item.bytes.end, is_kept)
        };
        let added = new.get(paired..new.len() - equal).unwrap_or_default();
        let item = |it| {
            if is_flow {
                flow(it)
            } else {
                format!("- {}", plain(it))
            }
        };
        let splice = Splice {
            entries: span.children.iter().enumerate().map(entry).collect(),
            added: added.iter().map(item).collect(),
            index: paired,
            is_inherited: false,
        };
        self.splice(span, &splice);
    }

    fn splice(&mut self, span: &Span, splice: &Splice) {
        let (entries, is_flow) = (&splice.entries, span.style == Style::Flow);
        let bytes_of = |index: usize| entries.get(index).map(|it| it.0.clone());
        let last_kept = entries.iter().rposition(|it| it.1).unwrap_or_default();
        for (index, (bytes, _)) in entries.iter().enumerate().filter(|(_, it)| !it.1) {
            let neighbor = bytes_of(if index < last_kept {
                index + 1
            } else {
                index.saturating_sub(1)
            });
            let neighbor = neighbor.unwrap_or_default();
            let removed = if !is_flow && self.indentation(bytes.start).trim_ascii().is_empty() {
                self.line_start(bytes.start)..self.line_end(bytes.end)
            } else if index < last_kept {
                bytes.start..neighbor.start
            } else {
                neighbor.end..bytes.end
            };
            // An entry in brackets stays if a comment would go with it, and the change is then refused.
            let gaps = [removed.start..bytes.start, bytes.end..removed.end];
            let has_comment = |gap| self.text.get(gap).is_some_and(|it: &str| it.contains('#'));
            let keeps_entry = is_flow && gaps.into_iter().any(has_comment);
            let removed = if keeps_entry {
                bytes.start..bytes.start
            } else {
                removed
            };
            self.push(removed, String::new(), false);
        }
        let (Some((first, _)), Some((last, _)), false) =
            (entries.first(), entries.last(), splice.added.is_empty())
        else {
            return;
        };
        let next = bytes_of(splice.index).map(|it| it.start);
        if !is_flow {
            let at = next.map_or(self.line_end(last.end), |it| self.comments_start(it));
            return self.insert_lines(
                at,
                self.column(first.start),
                &splice.added,
                splice.is_inherited,
            );
        }
        let before = self.before(first.start);
        let space = before
            .strip_prefix(before.trim_ascii_end())
            .filter(|it| !it.is_empty());
        let separator = format!(",{}", space.unwrap_or(" "));
        let added = splice.added.join(&separator);
        let (at, text) = match next {
            Some(start) => (start, added + &separator),
            None => (last.end, separator + &added),
        };
        self.push(at..at, text, splice.is_inherited);
    }

    fn insert_lines(&mut self, at: usize, column: usize, lines: &[String], is_inherited: bool) {
        let newline = self.newline;
        let start = if self.line_start(at) == at {
            ""
        } else {
            newline
        };
        let lines = lines
            .iter()
            .map(|it| format!("{:column$}{it}{newline}", ""));
        self.push(
            at..at,
            start.to_owned() + &String::from_iter(lines),
            is_inherited,
        );
    }

    /// Returns the text of an entry in a block, whose keys are in `column`.
    fn entry(&self, key: &str, value: &Value, column: usize) -> String {
        plain(&key.into()) + &self.after_key(value, column)
    }

    fn after_key(&self, value: &Value, column: usize) -> String {
        let inner = column + 2;
        let lines: Vec<_> = match value {
            Value::Object(section) => section
                .iter()
                .map(|(key, it)| self.entry(key, it, inner))
                .collect(),
            Value::Array(items) => items.iter().map(|it| format!("- {}", plain(it))).collect(),
            _ => Vec::new(),
        };
        if lines.is_empty() {
            return format!(": {}", plain(value));
        }
        let lines = lines
            .iter()
            .map(|it| format!("{}{:inner$}{it}", self.newline, ""));
        format!(":{}", String::from_iter(lines))
    }

    fn before(&self, at: usize) -> &str {
        self.text.get(..at).unwrap_or_default()
    }

    fn after(&self, at: usize) -> &str {
        self.text.get(at..).unwrap_or_default()
    }

    fn line_start(&self, at: usize) -> usize {
        self.before(at).rfind(LINE_BREAKS).map_or(0, |it| it + 1)
    }

    /// Returns the start of the next line, or the end of the text.
    fn line_end(&self, at: usize) -> usize {
        let rest = self
            .after(at)
            .trim_start_matches(|c| !LINE_BREAKS.contains(&c));
        let next = rest.strip_prefix("\r\n").or(rest.strip_prefix(LINE_BREAKS));
        self.text.len() - next.unwrap_or(rest).len()
    }

    /// Returns the part of a line that precedes `at`.
    fn indentation(&self, at: usize) -> &str {
        self.text.get(self.line_start(at)..at).unwrap_or_default()
    }

    fn column(&self, at: usize) -> usize {
        self.indentation(at).chars().count()
    }

    /// Returns the start of the comments directly above the line of `at`, which belong to that line.
    fn comments_start(&self, at: usize) -> usize {
        let above = self.before(self.line_start(at)).split_inclusive('\n').rev();
        let comments = above.take_while(|it| it.trim_start().starts_with('#'));
        self.line_start(at) - comments.map(str::len).sum::<usize>()
    }
}

//! The position of each node in the text of a YAML or JSON document, for an editor.

use std::ops::Range;

use super::parser::{self, YamlEvent};

/// The way in which a node is written.
#[derive(Clone, PartialEq, Eq)]
pub enum Style {
    /// A scalar with this text.
    Scalar(String),
    /// A reference to an anchor.
    Alias,
    /// A list or a section with one entry on each line.
    Block,
    /// A list or a section in brackets.
    Flow,
}

/// A node and its descendants.
pub struct Span {
    /// The node's bytes. A block begins at its first key or dash.
    pub bytes: Range<usize>,
    pub style: Style,
    /// The items of a list, or alternately the keys and values of a section.
    pub children: Vec<Span>,
}

/// Returns the span of the document, unless no edit of it is safe. Another parser must have limited the depth of `text`.
pub fn outline(text: &str) -> Option<Span> {
    let offset = |rest: &str| text.len() - rest.len();
    let (mut open, mut root, mut last_end) = (Vec::<Span>::new(), None, 0);
    let parsed = parser::parse(text, &mut |event, properties, [from, rest]| {
        let written = from.strip_suffix(rest).unwrap_or_default().trim_ascii_end();
        let leaf = |style| Span {
            bytes: offset(from)..offset(from) + written.len(),
            style,
            children: Vec::new(),
        };
        let mut span = match event {
            YamlEvent::Alias(_) => leaf(Style::Alias),
            // PyYAML would read a comma directly after the tag of an omitted value as a part of that tag.
            YamlEvent::Scalar { text, is_plain }
                if is_plain && text.is_empty() && properties.tag.is_some() =>
            {
                return Err(String::new());
            }
            YamlEvent::Scalar { text, .. } => leaf(Style::Scalar(text.as_str().into())),
            YamlEvent::Sequence | YamlEvent::Mapping => {
                let is_nested = open.last().is_some_and(|it| it.style == Style::Flow);
                let is_flow = is_nested || rest.starts_with(['[', '{']);
                open.push(Span {
                    bytes: offset(rest)..offset(rest),
                    ..leaf(if is_flow { Style::Flow } else { Style::Block })
                });
                return Ok(());
            }
            YamlEvent::End => {
                let mut span = open.pop().ok_or_else(String::new)?;
                let is_flow = span.style == Style::Flow;
                span.bytes.end = if is_flow { offset(rest) } else { last_end };
                span
            }
        };
        // The parser reports an omitted value at the next token, but its place is after the colon.
        if span.bytes.is_empty() {
            let after = text.get(last_end..).unwrap_or_default();
            let end = after
                .trim_start()
                .strip_prefix(':')
                .map_or(last_end, offset);
            span.bytes = end..end;
        }
        last_end = span.bytes.end;
        match open.last_mut() {
            Some(parent) => parent.children.push(span),
            None => root = Some(span),
        }
        Ok(())
    });
    parsed.ok().and(root)
}

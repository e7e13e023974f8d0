//! The structure of a YAML document, as a sequence of events. The parser is recursive; the receiver
//! of the events limits the depth by refusing one.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use super::cursor::{YamlCursor, YamlError, is_blank, is_break, is_flow_indicator, is_space};
use super::strings::{self, YamlContext};

/// The anchor and the tag of a node.
#[derive(Default)]
pub struct YamlProperties<'a> {
    /// The name after `&`.
    pub anchor: Option<&'a str>,
    /// The full name of the tag, such as `tag:yaml.org,2002:str`.
    pub tag: Option<String>,
}

/// One element of a document.
pub enum YamlEvent<'a> {
    /// A reference to the anchor with this name.
    Alias(&'a str),
    /// A scalar. An omitted value is an empty plain one.
    Scalar {
        /// The text, with escapes and line breaks resolved.
        text: Zeroizing<String>,
        /// Whether the scalar has neither quotes nor `|` or `>`.
        is_plain: bool,
    },
    /// The start of a sequence.
    Sequence,
    /// The start of a mapping. Its keys and values follow alternately.
    Mapping,
    /// The end of the innermost sequence or mapping.
    End,
}

/// Receives each event with its node's properties, the text from the node's start on, and the text that
/// follows the event. Returns a reason to refuse the document.
pub type YamlReceiver<'a, 'r> =
    &'r mut dyn FnMut(YamlEvent<'a>, YamlProperties<'a>, [&'a str; 2]) -> Result<(), String>;

/// The token that precedes a node outside of brackets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Introducer {
    /// The start of the document.
    Document,
    /// The `-` of a sequence entry.
    Dash,
    /// The colon after a key on the same line.
    Colon,
    /// The `?` of an explicit key, or the colon that belongs to it.
    Explicit,
}

const COLON: &str =
    "unexpected colon; check the indentation, and put a value with \": \" in quotes";

struct Parser<'a, 'r> {
    cursor: YamlCursor<'a>,
    /// The prefix of each tag handle.
    handles: BTreeMap<String, String>,
    receiver: YamlReceiver<'a, 'r>,
}

/// Parses a text with at most one document.
pub fn parse<'a>(text: &'a str, receiver: YamlReceiver<'a, '_>) -> Result<(), YamlError> {
    let mut parser = Parser {
        cursor: YamlCursor::new(text),
        handles: BTreeMap::new(),
        receiver,
    };
    parser.document()
}

impl<'a> Parser<'a, '_> {
    fn document(&mut self) -> Result<(), YamlError> {
        self.handles.insert("!".into(), "!".into());
        self.handles
            .insert("!!".into(), "tag:yaml.org,2002:".into());
        self.cursor.skip_to_token();
        let start = self.cursor;
        while self.cursor.column == 0 && self.cursor.eat('%') {
            let mut words = self.cursor.take_while(|c| !is_break(c)).split_whitespace();
            if let (Some("TAG"), Some(handle), Some(prefix)) =
                (words.next(), words.next(), words.next())
            {
                self.handles.insert(handle.into(), prefix.into());
            }
            self.cursor.skip_to_token();
        }
        if !self.marker("---") && start.column == 0 && start.peek() == Some('%') {
            return Err(start.malformed("a line that begins with % must be followed by ---"));
        }
        self.block_node(0, Introducer::Document)?;
        self.cursor.skip_to_token();
        if !self.cursor.is_at_document_boundary() {
            return Err(self.unexpected());
        }
        while self.marker("...") {
            self.cursor.skip_to_token();
        }
        if self.cursor.rest.is_empty() {
            return Ok(());
        }
        let reason = "a second document; one file is one configuration";
        Err(self.cursor.refuse(reason))
    }

    /// Consumes this document marker if it is next.
    fn marker(&mut self, marker: &str) -> bool {
        let is_next = self.cursor.column == 0 && self.cursor.is_at(marker);
        if is_next {
            self.cursor.take_while(|c| !is_space(c));
        }
        is_next
    }

    /// Parses a node outside of brackets. On a line of its own it starts at `column_min` or later.
    fn block_node(&mut self, column_min: usize, after: Introducer) -> Result<(), YamlError> {
        let context = YamlContext::Block(column_min);
        let mut properties = YamlProperties::default();
        let mut is_compact = matches!(after, Introducer::Dash | Introducer::Explicit);
        self.cursor.skip_to_token();
        let start = self.cursor;
        loop {
            let at = self.cursor;
            if at.is_at_document_boundary() {
                return self.empty(&start, properties);
            }
            self.check_indentation(column_min)?;
            let is_block_scalar = matches!(at.peek(), Some('|' | '>'));
            if at.starts_line && at.column < column_min {
                // These two may be in the column of their parent.
                let is_sequence = at.is_at("-") && after != Introducer::Dash;
                if at.column + 1 < column_min || !(is_sequence || is_block_scalar) {
                    return self.empty(&start, properties);
                }
            }
            if at.starts_line || is_compact {
                if at.is_at("-") {
                    return self.block_sequence(&start, properties);
                }
                if at.is_at("?") || self.is_at_key(context) {
                    return self.block_mapping(&start, properties);
                }
            }
            if is_block_scalar {
                let text = strings::block(&mut self.cursor, column_min)?;
                let is_plain = false;
                return self.emit(&start, YamlEvent::Scalar { text, is_plain }, properties);
            }
            if !self.property(&mut properties, context)? {
                return self.content(&start, properties, context);
            }
            is_compact = false;
            self.cursor.skip_to_token();
        }
    }

    fn block_sequence(
        &mut self,
        start: &YamlCursor<'a>,
        properties: YamlProperties<'a>,
    ) -> Result<(), YamlError> {
        let column = self.cursor.column;
        self.emit(start, YamlEvent::Sequence, properties)?;
        loop {
            self.cursor.advance();
            self.block_node(column + 1, Introducer::Dash)?;
            if !self.has_entry(column)? || !self.cursor.is_at("-") {
                return self.emit_here(YamlEvent::End);
            }
        }
    }

    fn block_mapping(
        &mut self,
        start: &YamlCursor<'a>,
        properties: YamlProperties<'a>,
    ) -> Result<(), YamlError> {
        let column = self.cursor.column;
        let context = YamlContext::Block(column + 1);
        self.emit(start, YamlEvent::Mapping, properties)?;
        loop {
            let at = self.cursor;
            if at.is_at("?") {
                self.cursor.advance();
                self.block_node(column + 1, Introducer::Explicit)?;
                if self.has_entry(column)? && self.cursor.is_at(":") {
                    self.cursor.advance();
                    self.block_node(column + 1, Introducer::Explicit)?;
                } else {
                    self.empty(&at, YamlProperties::default())?;
                }
            } else if self.is_at_key(context) {
                self.inline_node(context)?;
                self.cursor.skip_to_token();
                self.cursor.advance();
                self.block_node(column + 1, Introducer::Colon)?;
            } else {
                return Err(at.malformed("expected a key, followed by a colon and a space"));
            }
            if !self.has_entry(column)? {
                return self.emit_here(YamlEvent::End);
            }
        }
    }

    /// Moves to the next token. Returns `true` if it starts a line in this column.
    fn has_entry(&mut self, column: usize) -> Result<bool, YamlError> {
        self.cursor.skip_to_token();
        if self.cursor.is_at_document_boundary() {
            return Ok(false);
        }
        self.check_indentation(column)?;
        if !self.cursor.starts_line || self.cursor.column > column {
            return Err(self.unexpected());
        }
        Ok(self.cursor.column == column)
    }

    /// Refuses a line with a tab before `column`.
    fn check_indentation(&self, column: usize) -> Result<(), YamlError> {
        let at = &self.cursor;
        if at.starts_line && at.leading_tab.is_some_and(|tab| tab < column) {
            return Err(at.malformed("a tab in the indentation; use spaces"));
        }
        Ok(())
    }

    /// Returns the error for a token that follows a complete node.
    fn unexpected(&self) -> YamlError {
        let at = &self.cursor;
        at.malformed(if at.peek() == Some(':') {
            COLON
        } else if !at.starts_line {
            "unexpected text after a value; put the whole value in quotes"
        } else if at.leading_tab.is_some() {
            "a tab in the indentation; use spaces"
        } else {
            "the indentation of this line does not match the lines above"
        })
    }

    /// Returns `true` if a key and its colon follow on this line. A collection is never a key,
    /// because Python cannot hash it.
    fn is_at_key(&self, context: YamlContext) -> bool {
        let mut ahead = self.cursor;
        for _ in 0..2 {
            if ahead.eat('&') {
                anchor_name(&mut ahead);
            } else if ahead.peek() == Some('!') {
                tag_text(&mut ahead, context);
            }
            ahead.take_while(is_blank);
        }
        let has_properties = ahead.rest.len() < self.cursor.rest.len();
        if ahead.eat('*') {
            anchor_name(&mut ahead);
        } else if matches!(ahead.peek(), Some('\'' | '"')) {
            if strings::quoted(&mut ahead).is_err() {
                return false;
            }
        } else if !(has_properties && is_at_colon(&ahead, context))
            && strings::starts_plain(&ahead, context)
        {
            strings::plain(&mut ahead, context);
        }
        ahead.take_while(is_blank);
        let is_on_this_line =
            ahead.line == self.cursor.line && ahead.rest.len() < self.cursor.rest.len();
        is_on_this_line && is_at_colon(&ahead, context)
    }

    /// Parses a node that is not a block collection or a block scalar.
    fn inline_node(&mut self, context: YamlContext) -> Result<(), YamlError> {
        let start = self.cursor;
        let mut properties = YamlProperties::default();
        while self.property(&mut properties, context)? {
            self.cursor.skip_to_token();
        }
        self.content(&start, properties, context)
    }

    /// Parses an anchor or a tag. Returns `false` if neither is next.
    fn property(
        &mut self,
        properties: &mut YamlProperties<'a>,
        context: YamlContext,
    ) -> Result<bool, YamlError> {
        let at = self.cursor;
        let is_invalid = if self.cursor.eat('&') {
            let name = anchor_name(&mut self.cursor);
            name.is_empty() || properties.anchor.replace(name).is_some()
        } else if at.peek() == Some('!') {
            let written = tag_text(&mut self.cursor, context);
            properties.tag.replace(self.full_tag(written)).is_some()
        } else {
            return Ok(false);
        };
        if is_invalid {
            return Err(at.malformed("a value that begins with & or ! needs quotes"));
        }
        Ok(true)
    }

    /// Replaces the handle of a tag by its prefix. An unknown handle is kept.
    fn full_tag(&self, written: &str) -> String {
        let verbatim = written.strip_prefix("!<");
        if let Some(name) = verbatim.and_then(|name| name.strip_suffix('>')) {
            return percent_decoded(name);
        }
        let handle_length = written.match_indices('!').nth(1).map_or(1, |it| it.0 + 1);
        let (handle, suffix) = written.split_at_checked(handle_length).unwrap_or_default();
        match self.handles.get(handle) {
            Some(prefix) if !suffix.is_empty() => percent_decoded(&format!("{prefix}{suffix}")),
            _ => written.into(),
        }
    }

    /// Parses an alias, a flow collection, or a plain or quoted scalar.
    fn content(
        &mut self,
        start: &YamlCursor<'a>,
        properties: YamlProperties<'a>,
        context: YamlContext,
    ) -> Result<(), YamlError> {
        let at = self.cursor;
        let has_properties = properties.anchor.is_some() || properties.tag.is_some();
        let ends_entry = context == YamlContext::Flow && matches!(at.peek(), Some(',' | ']' | '}'));
        let (text, is_plain) = match at.peek() {
            Some('[') => return self.flow_collection(start, properties, ']'),
            Some('{') => return self.flow_collection(start, properties, '}'),
            Some('*') if !has_properties => {
                self.cursor.advance();
                let name = anchor_name(&mut self.cursor);
                return self.emit(start, YamlEvent::Alias(name), properties);
            }
            Some('\'' | '"') => (strings::quoted(&mut self.cursor)?, false),
            _ if has_properties && (ends_entry || is_at_colon(&at, context)) => {
                return self.empty(start, properties);
            }
            _ if strings::starts_plain(&at, context) => {
                (strings::plain(&mut self.cursor, context), true)
            }
            _ => {
                let reason = "a value is missing, or begins with a character that needs quotes";
                return Err(at.malformed(reason));
            }
        };
        self.emit(start, YamlEvent::Scalar { text, is_plain }, properties)
    }

    /// Parses a sequence in brackets or a mapping in braces.
    fn flow_collection(
        &mut self,
        start: &YamlCursor<'a>,
        properties: YamlProperties<'a>,
        closer: char,
    ) -> Result<(), YamlError> {
        let opener = self.cursor;
        let is_mapping = closer == '}';
        let event = if is_mapping {
            YamlEvent::Mapping
        } else {
            YamlEvent::Sequence
        };
        self.emit(start, event, properties)?;
        self.cursor.advance();
        let mut is_separated = true;
        loop {
            self.cursor.skip_to_token();
            if self.cursor.eat(closer) {
                return self.emit_here(YamlEvent::End);
            }
            if self.cursor.is_at_document_boundary() {
                return Err(opener.malformed(&format!("the closing {closer} is missing")));
            }
            if !is_separated {
                let reason = format!("a comma or {closer} is missing");
                return Err(self.cursor.malformed(&reason));
            }
            if is_mapping {
                self.flow_pair()?;
            } else if self.cursor.peek() == Some('?') || self.is_at_key(YamlContext::Flow) {
                self.emit_here(YamlEvent::Mapping)?;
                self.flow_pair()?;
                self.emit_here(YamlEvent::End)?;
            } else {
                self.inline_node(YamlContext::Flow)?;
            }
            self.cursor.skip_to_token();
            is_separated = self.cursor.eat(',');
        }
    }

    /// Parses a key and its value inside brackets or braces.
    fn flow_pair(&mut self) -> Result<(), YamlError> {
        if self.cursor.eat('?') {
            self.optional_flow_node(":,]}")?;
        } else {
            self.inline_node(YamlContext::Flow)?;
        }
        self.cursor.skip_to_token();
        let at = self.cursor;
        if self.cursor.eat(':') {
            self.optional_flow_node(",]}")
        } else {
            self.empty(&at, YamlProperties::default())
        }
    }

    /// Parses a node that is empty if one of the `terminators` is next.
    fn optional_flow_node(&mut self, terminators: &str) -> Result<(), YamlError> {
        self.cursor.skip_to_token();
        let at = self.cursor;
        if at.peek().is_none_or(|c| terminators.contains(c)) {
            self.empty(&at, YamlProperties::default())
        } else {
            self.inline_node(YamlContext::Flow)
        }
    }

    fn empty(
        &mut self,
        start: &YamlCursor<'a>,
        properties: YamlProperties<'a>,
    ) -> Result<(), YamlError> {
        let (text, is_plain) = (Zeroizing::default(), true);
        self.emit(start, YamlEvent::Scalar { text, is_plain }, properties)
    }

    fn emit_here(&mut self, event: YamlEvent<'a>) -> Result<(), YamlError> {
        let at = self.cursor;
        self.emit(&at, event, YamlProperties::default())
    }

    /// Passes an event to the receiver. A refusal is reported at `start`.
    fn emit(
        &mut self,
        start: &YamlCursor<'a>,
        event: YamlEvent<'a>,
        properties: YamlProperties<'a>,
    ) -> Result<(), YamlError> {
        let texts = [start.rest, self.cursor.rest];
        (self.receiver)(event, properties, texts).map_err(|reason| start.refuse(reason))
    }
}

/// Returns `true` at a colon that ends a key. Inside brackets it needs no space after it.
fn is_at_colon(cursor: &YamlCursor<'_>, context: YamlContext) -> bool {
    cursor.is_at(":") || (context == YamlContext::Flow && cursor.peek() == Some(':'))
}

/// Reads the name after `&` or `*`. It ends where PyYAML ends it, but may contain more characters.
fn anchor_name<'a>(cursor: &mut YamlCursor<'a>) -> &'a str {
    cursor.take_while(|c| !is_space(c) && !is_flow_indicator(c) && !matches!(c, ':' | '?'))
}

/// Reads a tag, including its leading `!`.
fn tag_text<'a>(cursor: &mut YamlCursor<'a>, context: YamlContext) -> &'a str {
    if context == YamlContext::Flow && !cursor.rest.starts_with("!<") {
        cursor.take_while(|c| !is_space(c) && !is_flow_indicator(c))
    } else {
        cursor.take_while(|c| !is_space(c))
    }
}

fn percent_decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text)
        .decode_utf8_lossy()
        .into()
}

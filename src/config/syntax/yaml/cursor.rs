//! A position in YAML text, and the white space and comments between tokens.

/// Why a text is refused, and where. The reason never contains a part of the text (S11).
pub struct YamlError {
    /// The line, counted from 1.
    pub line: usize,
    /// The column, counted from 1.
    pub column: usize,
    /// The cause, and the remedy if there is one.
    pub reason: String,
}

/// The unread part of a text. A copy is used to look ahead.
#[derive(Clone, Copy)]
pub struct YamlCursor<'a> {
    /// The text from this position on.
    pub rest: &'a str,
    /// The line, counted from 1.
    pub line: usize,
    /// The number of characters before this position on its line.
    pub column: usize,
    /// Whether only white space precedes this position on its line.
    pub starts_line: bool,
    /// The column of the first tab in the white space at the start of this line.
    pub leading_tab: Option<usize>,
}

/// Returns `true` for the line breaks of YAML 1.1.
pub fn is_break(c: char) -> bool {
    matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

/// Returns `true` for white space within a line.
pub fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t')
}

/// Returns `true` for white space, including line breaks.
pub fn is_space(c: char) -> bool {
    is_blank(c) || is_break(c)
}

/// Returns `true` for the characters that structure a flow collection.
pub fn is_flow_indicator(c: char) -> bool {
    matches!(c, ',' | '[' | ']' | '{' | '}')
}

impl<'a> YamlCursor<'a> {
    /// Returns a cursor at the start of `text`.
    pub fn new(text: &'a str) -> Self {
        Self {
            rest: text,
            line: 1,
            column: 0,
            starts_line: true,
            leading_tab: None,
        }
    }

    /// Returns the next character without consuming it.
    pub fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Consumes one character. Returns a line feed for CR, CR LF and NEL.
    pub fn advance(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let c = chars.next()?;
        self.rest = chars.as_str();
        if is_break(c) {
            if c == '\r' {
                self.rest = self.rest.strip_prefix('\n').unwrap_or(self.rest);
            }
            *self = Self {
                line: self.line + 1,
                ..Self::new(self.rest)
            };
            return Some(if c < '\u{2028}' { '\n' } else { c });
        }
        if c == '\t' && self.starts_line {
            self.leading_tab.get_or_insert(self.column);
        }
        self.starts_line &= is_blank(c);
        // PyYAML gives a byte order mark no width.
        self.column += usize::from(c != '\u{feff}');
        Some(c)
    }

    /// Consumes the next character if it is `c`.
    pub fn eat(&mut self, c: char) -> bool {
        self.peek() == Some(c) && self.advance().is_some()
    }

    /// Consumes and returns the characters that satisfy `wanted`.
    pub fn take_while(&mut self, wanted: fn(char) -> bool) -> &'a str {
        let start = *self;
        while self.peek().is_some_and(wanted) {
            self.advance();
        }
        self.since(&start)
    }

    /// Returns the text between an earlier position and this one.
    pub fn since(&self, start: &Self) -> &'a str {
        let length = start.rest.len().saturating_sub(self.rest.len());
        start.rest.get(..length).unwrap_or_default()
    }

    /// Returns `true` if `indicator` is next, followed by white space or the end of the text.
    pub fn is_at(&self, indicator: &str) -> bool {
        let after = self.rest.strip_prefix(indicator);
        after.is_some_and(|after| after.chars().next().is_none_or(is_space))
    }

    /// Returns `true` at the end of the text and at the markers `---` and `...`.
    pub fn is_at_document_boundary(&self) -> bool {
        self.rest.is_empty() || (self.column == 0 && (self.is_at("---") || self.is_at("...")))
    }

    /// Skips blanks and a comment, up to the line break.
    pub fn skip_to_line_end(&mut self) {
        self.take_while(is_blank);
        if self.peek() == Some('#') {
            self.take_while(|c| !is_break(c));
        }
    }

    /// Skips white space and comments.
    pub fn skip_to_token(&mut self) {
        self.skip_to_line_end();
        while self.peek().is_some_and(is_break) {
            self.advance();
            self.skip_to_line_end();
        }
    }

    /// Returns an error at this position.
    pub fn refuse(&self, reason: impl Into<String>) -> YamlError {
        YamlError {
            line: self.line,
            column: self.column + 1,
            reason: reason.into(),
        }
    }

    /// Returns a syntax error at this position.
    pub fn malformed(&self, reason: &str) -> YamlError {
        self.refuse(format!("not YAML: {reason}"))
    }
}

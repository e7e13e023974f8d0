//! A JSON tokenizer for a caller that knows which token to expect. An error has the line and the
//! column, but never a part of the text, which may be a password (S11).

use zeroize::Zeroizing;

use crate::config::error::{ConfigError, Place};
use crate::util::limits::CONFIG_LIST_MAX;

/// Longest text with escapes in it, in bytes.
const ESCAPED_BYTES_MAX: usize = 4096;

const BLANKS: [char; 4] = [' ', '\t', '\n', '\r'];

/// The quotation marks with which word processors replace `"`.
pub(in crate::config) const CURLY_QUOTES: [char; 3] = ['“', '”', '„'];

const ZERO_WIDTH_SPACES: [char; 3] = ['\u{200b}', '\u{2060}', '\u{feff}'];

const INVISIBLE: &str = "not JSON: an invisible character, such as a no-break space from a web page; replace it by an ordinary space";
const CURLY_QUOTE: &str =
    "not JSON: a curly quote; write \" instead, and turn off the editor's smart quotes";
const NO_VALUE: &str = "not JSON: the file ends where a value is expected";
const OPEN_OBJECT: &str = "not JSON: the file ends inside an object; add }";
const COMMA_TOO_MANY: &str = "not JSON: an extra comma; remove it";

/// A text that is being read.
pub struct JsonText<'a> {
    whole: &'a str,
    /// The unread suffix of `whole`.
    rest: &'a str,
    file: &'a Place,
}

impl<'a> JsonText<'a> {
    /// Returns a tokenizer at the start of a file's text.
    pub fn new(whole: &'a str, file: &'a Place) -> Self {
        let rest = whole;
        Self { whole, rest, file }
    }

    /// Reads this bracket, if the next value begins with it.
    pub fn opens(&mut self, bracket: &str) -> Result<bool, ConfigError> {
        self.skip_blanks(NO_VALUE)?;
        Ok(self.eat(bracket))
    }

    /// Reads the next key of an object. Returns `None` at the end of the object.
    pub fn key(&mut self, is_first: bool) -> Result<Option<String>, ConfigError> {
        self.skip_blanks(OPEN_OBJECT)?;
        if self.eat("}") {
            return Ok(None);
        }
        if !is_first && !self.eat(",") {
            return Err(self.refuse("not JSON: a comma or } is missing"));
        }
        match self.string()? {
            None if self.rest.starts_with('}') => Err(self.refuse(COMMA_TOO_MANY)),
            None => Err(self.refuse("not JSON: a key must be in double quotes")),
            key => Ok(key),
        }
    }

    /// Reads the colon between a key and its value.
    pub fn colon(&mut self) -> Result<(), ConfigError> {
        self.skip_blanks(OPEN_OBJECT)?;
        match self.eat(":") {
            true => self.skip_blanks(NO_VALUE),
            false => Err(self.refuse("not JSON: a colon is missing after the key")),
        }
    }

    /// Returns `true` if a list continues after `count` elements. A leading comma is accepted.
    pub fn has_element(&mut self, count: usize) -> Result<bool, ConfigError> {
        self.skip_blanks("not JSON: the file ends inside a list; add ]")?;
        if self.eat("]") {
            return Ok(false);
        }
        if !self.eat(",") && count > 0 {
            return Err(self.refuse("not JSON: a comma or ] is missing"));
        }
        if count >= CONFIG_LIST_MAX {
            let why = format!("a list exceeds the limit of {CONFIG_LIST_MAX} elements");
            return Err(self.refuse(&why));
        }
        self.skip_blanks(NO_VALUE)?;
        match self.rest.starts_with(']') {
            true => Err(self.refuse(COMMA_TOO_MANY)),
            false => Ok(true),
        }
    }

    /// Reads `word` (`true`, `false` or `null`) if the value after a colon has the same first
    /// letter.
    pub fn word(&mut self, word: &str) -> Result<bool, ConfigError> {
        let begins = self.rest.bytes().next() == word.bytes().next();
        if begins && !self.eat(word) {
            return Err(self.refuse("not JSON: a string must be in double quotes"));
        }
        Ok(begins)
    }

    /// Reads the characters after a colon that can be part of a number.
    pub fn number(&mut self) -> &'a str {
        let is_part = |byte: &u8| b"0123456789+-.eE".contains(byte);
        let (number, rest) = self
            .rest
            .split_at(self.rest.bytes().take_while(is_part).count());
        self.rest = rest;
        number
    }

    /// Reads the next value, if it is a text.
    pub fn string(&mut self) -> Result<Option<String>, ConfigError> {
        self.skip_blanks(NO_VALUE)?;
        let Some(inside) = self.rest.strip_prefix('"') else {
            return Ok(None);
        };
        let mut is_escaped = false;
        let length = inside.bytes().position(|byte| {
            let ends = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            ends
        });
        let open = || self.refuse("not JSON: the file ends inside a string; add \"");
        let (written, rest) = inside.split_at(length.ok_or_else(open)?);
        self.rest = rest;
        let Some(mut text) = unescaped(written) else {
            return Err(
                self.refuse("not JSON: invalid escape sequence; write \\\\ for a backslash")
            );
        };
        if text.len() > ESCAPED_BYTES_MAX && written.contains('\\') {
            return Err(self.refuse(&format!(
                "a string with backslashes exceeds the limit of {ESCAPED_BYTES_MAX} bytes"
            )));
        }
        self.eat("\"");
        Ok(Some(std::mem::take(&mut text)))
    }

    /// Refuses anything but white space.
    pub fn end(&mut self) -> Result<(), ConfigError> {
        self.trim()?;
        match self.rest.is_empty() {
            true => Ok(()),
            false => {
                Err(self.refuse("not JSON: unexpected text after the end of the top-level value"))
            }
        }
    }

    /// Returns an error at the next character, or at the last visible one if the text has ended.
    pub fn refuse(&self, what: &str) -> ConfigError {
        let before = match self.rest.is_empty() {
            true => self.whole.trim_end_matches(BLANKS).strip_suffix(|_| true),
            false => self.whole.strip_suffix(self.rest),
        };
        let before = before.unwrap_or_default();
        let row = before.rsplit('\n').next().unwrap_or_default();
        let line = before.split('\n').count();
        self.file.syntax(line, row.chars().count() + 1, what)
    }

    /// Returns the error for the first curly quote that has not been read.
    pub fn refuse_first_curly_quote(mut self) -> ConfigError {
        self.rest = self
            .rest
            .trim_start_matches(|it| !CURLY_QUOTES.contains(&it));
        self.refuse(CURLY_QUOTE)
    }

    /// Goes to the next token; `if_none` is the error if there is none.
    fn skip_blanks(&mut self, if_none: &str) -> Result<(), ConfigError> {
        self.trim()?;
        match self.rest.is_empty() {
            true => Err(self.refuse(if_none)),
            false => Ok(()),
        }
    }

    /// Skips white space, and refuses a comment, a curly quote or an invisible character.
    fn trim(&mut self) -> Result<(), ConfigError> {
        self.rest = self.rest.trim_start_matches(BLANKS);
        if ["#", "//", "/*"].iter().any(|it| self.rest.starts_with(it)) {
            return Err(self.refuse("JSON does not allow comments; remove this one"));
        }
        if self.rest.starts_with(CURLY_QUOTES) {
            return Err(self.refuse(CURLY_QUOTE));
        }
        if self
            .rest
            .starts_with(|it: char| it.is_whitespace() || ZERO_WIDTH_SPACES.contains(&it))
        {
            return Err(self.refuse(INVISIBLE));
        }
        Ok(())
    }

    fn eat(&mut self, token: &str) -> bool {
        let behind = self.rest.strip_prefix(token);
        self.rest = behind.unwrap_or(self.rest);
        behind.is_some()
    }
}

/// Resolves the escape sequences in the content of a string. Returns `None` if one is invalid.
fn unescaped(mut rest: &str) -> Option<Zeroizing<String>> {
    // Allocate in advance, because reallocation leaves copies of secrets.
    let mut text = Zeroizing::new(String::with_capacity(rest.len()));
    while let Some((plain, escape)) = rest.split_once('\\') {
        text.push_str(plain);
        let mut chars = escape.chars();
        let letter = chars.next()?;
        rest = chars.as_str();
        text.push(match letter {
            '"' | '\\' | '/' => letter,
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => code_point(&mut rest)?,
            _ => return None,
        });
    }
    text.push_str(rest);
    Some(text)
}

/// Reads what follows `\u`. Beyond U+FFFF that is a pair of escapes, as Python's json writes them.
fn code_point(rest: &mut &str) -> Option<char> {
    let mut unit = |prefix: &str| {
        let (digits, behind) = rest.strip_prefix(prefix)?.split_at_checked(4)?;
        *rest = behind;
        u16::from_str_radix(digits, 16).ok()
    };
    let first = unit("")?;
    char::from_u32(first.into()).or_else(|| char::decode_utf16([first, unit("\\u")?]).next()?.ok())
}

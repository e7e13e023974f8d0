//! The text of a scalar in each of YAML's styles: plain, quoted, literal and folded.

use zeroize::Zeroizing;

use super::cursor::{YamlCursor, YamlError, is_blank, is_break, is_flow_indicator, is_space};

/// Where a scalar appears.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum YamlContext {
    /// Outside of brackets. A continuation line must start at this column or later.
    Block(usize),
    /// Inside brackets or braces, where PyYAML ignores indentation.
    Flow,
}

/// Returns a buffer in which a password fits: a string that grows leaves copies behind.
fn buffer() -> Zeroizing<String> {
    Zeroizing::new(String::with_capacity(256))
}

/// Returns `true` if the next character belongs to a word of a plain scalar.
fn continues_word(cursor: &YamlCursor<'_>, context: YamlContext) -> bool {
    let ends = |c: char| is_space(c) || (context == YamlContext::Flow && is_flow_indicator(c));
    let mut chars = cursor.rest.chars();
    match chars.next() {
        Some(':') => chars.next().is_some_and(|c| !ends(c)),
        next => next.is_some_and(|c| !ends(c)),
    }
}

/// Returns `true` if a plain scalar starts at the cursor.
pub fn starts_plain(cursor: &YamlCursor<'_>, context: YamlContext) -> bool {
    let is_indicator = cursor.rest.starts_with(|c| ",[]{}#&*!|>'\"%@`".contains(c));
    let is_entry = cursor.is_at("-") || cursor.is_at("?");
    !is_indicator
        && !is_entry
        && !cursor.is_at_document_boundary()
        && continues_word(cursor, context)
}

/// Appends the white space between two words. A single line feed becomes a space. Of several, the
/// first is dropped.
fn push_folded(text: &mut String, space: &str) {
    let mut breaks = line_breaks(space).peekable();
    match breaks.next() {
        None => text.push_str(space),
        Some('\n') if breaks.peek().is_none() => text.push(' '),
        Some('\n') => {}
        Some(separator) => text.push(separator),
    }
    text.extend(breaks);
}

/// Returns the normalized line breaks in `space`.
fn line_breaks(space: &str) -> impl Iterator<Item = char> {
    let mut cursor = YamlCursor::new(space);
    std::iter::from_fn(move || cursor.advance()).filter(|c| is_break(*c))
}

/// Reads a plain scalar, and stops after its last word.
pub fn plain(cursor: &mut YamlCursor<'_>, context: YamlContext) -> Zeroizing<String> {
    let mut text = buffer();
    loop {
        while continues_word(cursor, context) {
            text.extend(cursor.advance());
        }
        let mut next = *cursor;
        let space = next.take_while(is_space);
        let is_outdented = matches!(context, YamlContext::Block(column)
            if next.starts_line && next.leading_tab.unwrap_or(next.column) < column);
        if is_outdented
            || next.peek() == Some('#')
            || next.is_at_document_boundary()
            || !continues_word(&next, context)
        {
            return text;
        }
        push_folded(&mut text, space);
        *cursor = next;
    }
}

/// Reads a scalar in single or double quotes. Its lines may have any indentation.
pub fn quoted(cursor: &mut YamlCursor<'_>) -> Result<Zeroizing<String>, YamlError> {
    let start = *cursor;
    let quote = cursor.advance();
    let mut text = buffer();
    loop {
        push_folded(&mut text, cursor.take_while(is_space));
        if cursor.is_at_document_boundary() {
            return Err(start.malformed("this quotation mark is never closed"));
        }
        let at = *cursor;
        match cursor.advance() {
            Some('\'') if quote == Some('\'') && cursor.eat('\'') => text.push('\''),
            c if c == quote => return Ok(text),
            Some('\\') if quote == Some('"') && cursor.peek().is_some_and(is_break) => {
                text.extend(line_breaks(cursor.take_while(is_space)).skip(1));
            }
            Some('\\') if quote == Some('"') => {
                let reason = "invalid escape sequence; double the backslash, or use single quotes";
                text.push(escape(cursor).ok_or_else(|| at.malformed(reason))?);
            }
            c => text.extend(c),
        }
    }
}

/// Reads the part of an escape sequence that follows the backslash.
fn escape(cursor: &mut YamlCursor<'_>) -> Option<char> {
    let digits = match cursor.advance()? {
        'x' => 2,
        'u' => 4,
        'U' => 8,
        c @ (' ' | '\t' | '"' | '/' | '\\') => return Some(c),
        letter => {
            let meanings = "\0\x07\x08\t\n\x0b\x0c\r\x1b\u{85}\u{a0}\u{2028}\u{2029}";
            return meanings.chars().nth("0abtnvfreN_LP".find(letter)?);
        }
    };
    let mut code = 0;
    for _ in 0..digits {
        code = code << 4 | cursor.advance()?.to_digit(16)?;
    }
    // Python keeps a surrogate, but cannot encode it, so no password or address contains one.
    let is_surrogate = (0xd800..0xe000).contains(&code);
    char::from_u32(code).or(is_surrogate.then_some(char::REPLACEMENT_CHARACTER))
}

/// Reads a literal (`|`) or folded (`>`) scalar. `column_min`: the least indentation of its lines.
pub fn block(
    cursor: &mut YamlCursor<'_>,
    column_min: usize,
) -> Result<Zeroizing<String>, YamlError> {
    let start = *cursor;
    let is_folded = cursor.advance() == Some('>');
    let header = cursor.take_while(|c| matches!(c, '+' | '-' | '1'..='9'));
    let digit = header.bytes().find(u8::is_ascii_digit);
    let chomping = header.trim_matches(|c: char| c.is_ascii_digit());
    cursor.skip_to_line_end();
    let is_valid = chomping.len() <= 1 && header.len() - chomping.len() <= 1;
    if !is_valid || !cursor.advance().is_none_or(is_break) {
        return Err(start.malformed("a value that begins with | or > needs quotes"));
    }
    let column_min = column_min.max(1);
    let indentation = match digit {
        Some(digit) => column_min + usize::from(digit - b'1'),
        None => widest_indentation(*cursor).max(column_min),
    };
    let mut text = buffer();
    // The line break of the previous line, and whether that line may be joined with the next.
    let (mut line_break, mut is_joinable) = (None, false);
    loop {
        let empty_lines = skip_indentation(cursor, indentation);
        if cursor.column != indentation || cursor.rest.is_empty() {
            text.extend(line_break.filter(|_| chomping != "-"));
            text.extend(line_breaks(empty_lines).filter(|_| chomping == "+"));
            return Ok(text);
        }
        let line = cursor.take_while(|c| !is_break(c));
        let is_prose = is_folded && !line.starts_with(is_blank);
        if !(is_joinable && is_prose) {
            text.extend(line_break);
        } else if !empty_lines.contains(is_break) {
            text.push(' ');
        }
        text.extend(line_breaks(empty_lines));
        text.push_str(line);
        line_break = cursor.advance();
        is_joinable = is_prose && line_break == Some('\n');
    }
}

/// Returns the most leading spaces of any line up to the first one that is not empty.
fn widest_indentation(mut cursor: YamlCursor<'_>) -> usize {
    let lines = cursor.take_while(|c| c == ' ' || is_break(c));
    lines.split(is_break).map(str::len).max().unwrap_or(0)
}

/// Consumes and returns empty lines and the indentation of the next line.
fn skip_indentation<'a>(cursor: &mut YamlCursor<'a>, indentation: usize) -> &'a str {
    let start = *cursor;
    while let Some(c) = cursor.peek()
        && (is_break(c) || (c == ' ' && cursor.column < indentation))
    {
        cursor.advance();
    }
    cursor.since(&start)
}

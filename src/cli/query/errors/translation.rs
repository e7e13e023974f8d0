//! Translates the messages of PostgreSQL back into English, with the catalogs that have translated them. The other
//! modules then need to know only the English messages. Pure.

use std::borrow::Cow;
use std::collections::HashMap;

use super::postgres;

/// A format is indexed by this many bytes of its text. One with less text could match an unrelated message.
const KEY_BYTES: usize = 10;

/// A longer message is a user's text, and is not translated.
const MESSAGE_BYTES_MAX: usize = 1000;

/// The labels of a line, as the catalogs have them.
const LABELS: [&str; 12] = [
    "LOG",
    "WARNING",
    "ERROR",
    "FATAL",
    "PANIC",
    "DETAIL:  ",
    "HINT:  ",
    "CONTEXT:  ",
    "STATEMENT:  ",
    "QUERY:  ",
    "LOCATION:  ",
    "error: ",
];

/// The position of `%m`, the operating system's error, which is none of the arguments.
const SYSTEM_ERROR: usize = 0;

/// A translated format string or label, and the English one.
type Entry<'a> = (&'a str, &'a str);

/// The entries of several catalogs, in any languages.
#[derive(Default)]
pub(super) struct Dictionary<'a> {
    labels: Vec<Entry<'a>>,
    formats: HashMap<&'a [u8], Vec<Entry<'a>>>,
}

impl<'a> Dictionary<'a> {
    /// Reads catalogs in the MO format of gettext. Of a message with several lines, only the first counts.
    pub(super) fn new(catalogs: &'a [Vec<u8>]) -> Self {
        let mut dictionary = Self::default();
        let first_line = |text: &'a str| text.split_once('\n').map_or(text, |it| it.0);
        let label = |text: &'a str| text.trim_end_matches([':', ' ', '\u{a0}']);
        for (translated, english) in catalogs.iter().flat_map(|it| entries(it)) {
            if LABELS.contains(&english) {
                dictionary.labels.push((label(translated), label(english)));
                continue;
            }
            // A zero byte separates the plural forms.
            let english = first_line(english.rsplit_once('\0').map_or(english, |it| it.1));
            for form in translated.split('\0').map(first_line) {
                if let Some(key) = key(form).filter(|_| form != english) {
                    let formats = dictionary.formats.entry(key).or_default();
                    formats.push((form, english));
                }
            }
        }
        dictionary
    }

    /// Returns a line of a log in English. Any part that no catalog has is unchanged.
    pub(super) fn line<'l>(&self, line: &'l str) -> Cow<'l, str> {
        let english = self.of_program(line).or_else(|| self.of_server(line));
        english.map_or(line.into(), Cow::from)
    }

    fn of_server(&self, line: &str) -> Option<String> {
        let (start, message) = postgres::split(line)?;
        let start = start.trim_end();
        let labeled = self.labels.iter().filter_map(|(label, english)| {
            let prefix = start.strip_suffix(label)?;
            (!prefix.ends_with(char::is_alphabetic)).then_some((prefix, *english))
        });
        let labeled = labeled.min_by_key(|(prefix, _)| prefix.len());
        let (prefix, label) = labeled.unwrap_or((start, ""));
        Some(format!("{prefix}{label}:  {}", self.message(message)))
    }

    fn of_program(&self, line: &str) -> Option<String> {
        let (program, rest) = line.split_once(": ").filter(|it| !it.0.contains(' '))?;
        let (label, message) = rest.split_once(": ").unwrap_or_default();
        if self.labels.contains(&(label.trim_end(), "error")) {
            return Some(format!("{program}: error: {}", self.message(message)));
        }
        // The server's name begins its messages until it has a log.
        (program.ends_with("postgres") && postgres::split(line).is_none())
            .then(|| self.message(line))
    }

    /// Translates by the longest format that matches.
    fn message(&self, message: &str) -> String {
        let text = Some(message).filter(|it| it.len() <= MESSAGE_BYTES_MAX);
        let keys = text.unwrap_or_default().as_bytes().windows(KEY_BYTES);
        let formats = keys.filter_map(|it| self.formats.get(it)).flatten();
        let matches = formats.filter_map(|it| Some((it, arguments(it.0, message)?)));
        let Some(((_, english), (values, rest))) = matches.max_by_key(|(it, _)| it.0.len()) else {
            return message.into();
        };
        let (start, conversions) = parse(english);
        let parts = conversions.map(|(position, text)| {
            let value = values.iter().find(|it| it.0 == position);
            self.value(value.map_or("", |it| it.1)) + text
        });
        [start, &String::from_iter(parts), &self.value(rest)].concat()
    }

    /// An argument can be the error of the other server, of libpq, or of the operating system.
    fn value(&self, value: &str) -> String {
        let is_labeled = postgres::split(value).is_some_and(|(it, _)| !it.contains(['"', ':']));
        let labeled = is_labeled.then(|| self.of_server(value)).flatten();
        labeled.unwrap_or_else(|| self.message(value))
    }
}

/// Returns the entries of a catalog, up to the first damaged one.
fn entries(catalog: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    let number = |at: usize| {
        let bytes = catalog.get(at..)?.first_chunk()?;
        usize::try_from(u32::from_le_bytes(*bytes)).ok()
    };
    let string = move |table: usize, index: usize| {
        let at = number(table)?.checked_add(index.checked_mul(8)?)?;
        let bytes = catalog.get(number(at.checked_add(4)?)?..)?;
        str::from_utf8(bytes.get(..number(at)?)?).ok()
    };
    (0..number(8).unwrap_or(0)).map_while(move |index| string(16, index).zip(string(12, index)))
}

/// Returns the text before the first conversion, and the position of each conversion with the text after it.
fn parse(format: &str) -> (&str, impl Iterator<Item = (usize, &str)>) {
    let mut parts = format.split('%');
    let start = parts.next().unwrap_or_default();
    let conversions = parts.scan(0, |count, part| {
        let is_conversion = |c: char| c.is_ascii_alphabetic() && !matches!(c, 'l' | 'z' | 'h');
        let (options, text) = part.split_once(is_conversion).unwrap_or((part, ""));
        if part.starts_with('m') {
            return Some((SYSTEM_ERROR, text));
        }
        *count += 1;
        let stated = options.split_once('$').and_then(|(it, _)| it.parse().ok());
        Some((stated.unwrap_or(*count), text))
    });
    (start, conversions)
}

/// Returns the middle of the format's longest text, because many formats begin alike.
fn key(format: &str) -> Option<&[u8]> {
    let (start, conversions) = parse(format);
    let longest = conversions.fold(start, |a, (_, b)| if b.len() > a.len() { b } else { a });
    let middle = longest.len().checked_sub(KEY_BYTES)? / 2;
    longest.as_bytes().get(middle..)?.get(..KEY_BYTES)
}

/// Returns the arguments with which `format` yields `message`, and the rest. libpq continues a format that ends in a space.
fn arguments<'m>(format: &str, message: &'m str) -> Option<(Vec<(usize, &'m str)>, &'m str)> {
    let (start, conversions) = parse(format);
    let (mut rest, mut values) = (message.strip_prefix(start)?, Vec::new());
    let (mut conversions, is_continued) = (conversions.peekable(), format.ends_with(' '));
    while let Some((position, text)) = conversions.next() {
        let value;
        (value, rest) = if conversions.peek().is_some() || is_continued {
            rest.split_once(text)?
        } else {
            (rest.strip_suffix(text)?, "")
        };
        values.push((position, value));
    }
    (rest.is_empty() || is_continued).then_some((values, rest))
}

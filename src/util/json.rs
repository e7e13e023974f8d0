//! Reads the fields of an untrusted JSON object: Patroni's values in the replicated store, and its
//! responses. The text is scanned once. Each field is then parsed separately, so that an unexpected
//! value does not affect the other fields. Text that is too long or too deeply nested is rejected.

use std::borrow::Cow;

use serde::de::{DeserializeOwned, Deserializer, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json_core::de;

use super::limits::{
    JSON_BYTES_FIRST, JSON_BYTES_MAX, STATUS_JSON_BYTES_MAX, STATUS_JSON_DEPTH_MAX,
    STATUS_JSON_FIELDS_MAX,
};

#[cfg(test)]
thread_local! {
    /// Bytes that [`Object::parse`] has gone through on this thread.
    pub static PARSED_BYTES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Returns a value as JSON, unless that exceeds [`JSON_BYTES_MAX`].
pub fn encode<T: Serialize>(value: &T) -> Option<String> {
    let mut size = JSON_BYTES_FIRST;
    while size <= JSON_BYTES_MAX {
        let mut buffer = vec![0; size];
        if let Ok(length) = serde_json_core::to_slice(value, &mut buffer) {
            buffer.truncate(length);
            return String::from_utf8(buffer).ok();
        }
        size *= 2;
    }
    None
}

/// An object whose fields are located but not parsed yet.
#[derive(Debug, Default)]
pub struct Object<'a> {
    /// The raw text of each key, without its quotes, and of its value.
    fields: Vec<(&'a str, &'a str)>,
}

impl<'a> Object<'a> {
    /// The object in `json`; none if there is no object, or it is beyond the caps.
    pub fn parse(json: &'a str) -> Option<Self> {
        if json.len() > STATUS_JSON_BYTES_MAX {
            return None;
        }
        #[cfg(test)]
        PARSED_BYTES.set(PARSED_BYTES.get() + json.len());
        let json = json.trim();
        let inner = json.strip_prefix('{')?;
        let mut fields = Vec::new();
        let (mut start, mut key) = (0, None);
        let mut end = None;
        let mut nesting = Nesting::default();
        for (at, byte) in inner.bytes().enumerate() {
            let depth = nesting.depth;
            match (nesting.step(byte)?, depth) {
                (b':', 0) if key.is_none() => {
                    key = Some(inner.get(start..at)?);
                    start = at + 1;
                }
                (b',' | b'}', 0) => {
                    let value = inner.get(start..at)?.trim();
                    start = at + 1;
                    match key.take() {
                        Some(key) => fields.push((unquoted(key)?, value)),
                        None if byte == b'}' && value.is_empty() && fields.is_empty() => {}
                        None => return None,
                    }
                    if byte == b'}' {
                        end = Some(start);
                        break;
                    }
                }
                _ => {}
            }
            if fields.len() > STATUS_JSON_FIELDS_MAX {
                return None;
            }
        }
        (end? == inner.len()).then_some(Self { fields })
    }

    /// Whether it has no field.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// The field at `path`; none if it is not there, or is no `T`.
    pub fn get<T: DeserializeOwned>(&self, path: &[&str]) -> Option<T> {
        let (first, rest) = path.split_first()?;
        let value = self.value(first)?;
        if rest.is_empty() {
            read(value)
        } else {
            Object::parse(value)?.get(rest)
        }
    }

    /// The object in a field.
    pub fn object(&self, name: &str) -> Option<Object<'a>> {
        Object::parse(self.value(name)?)
    }

    /// The objects of the list in a field, as far as it is one.
    pub fn objects(&self, name: &str) -> impl Iterator<Item = Object<'a>> {
        elements(self.value(name).unwrap_or_default()).filter_map(Object::parse)
    }

    /// Returns the strings of the list in a field that contain `word`.
    pub fn strings_with(&self, name: &str, word: &str) -> impl Iterator<Item = String> {
        let all = elements(self.value(name).unwrap_or_default());
        all.filter(move |it| it.contains(word)).filter_map(string)
    }

    /// The names of its fields, at most `max` of them.
    pub fn names(&self, max: usize) -> Vec<String> {
        let names = self.fields.iter().filter_map(|(key, _)| text(key));
        names.take(max).collect()
    }

    /// Returns the raw value of a field. The last of duplicate keys wins, as in Python.
    fn value(&self, name: &str) -> Option<&'a str> {
        let is_it = |key: &str| match key.contains('\\') {
            true => text(key).is_some_and(|key| key == name),
            false => key == name,
        };
        let mut fields = self.fields.iter().rev();
        fields.find(|(key, _)| is_it(key)).map(|(_, value)| *value)
    }
}

/// Returns the text of each element of the list in `json`, as far as it is a list.
pub fn elements(json: &str) -> impl Iterator<Item = &str> {
    let list = json.trim().strip_prefix('[').unwrap_or_default();
    let (mut nesting, mut start) = (Nesting::default(), 0);
    let ends = list.bytes().enumerate().filter_map(move |(at, byte)| {
        let depth = nesting.depth;
        (matches!(nesting.step(byte), Some(b',' | b']')) && depth == 0).then_some(at)
    });
    ends.filter_map(move |end| {
        Some(
            list.get(std::mem::replace(&mut start, end + 1)..end)?
                .trim(),
        )
    })
}

/// How many elements the list in `json` has.
pub fn count(json: &str) -> Option<u64> {
    if json.len() > STATUS_JSON_BYTES_MAX {
        return None;
    }
    let mut nesting = Nesting::default();
    for byte in json.bytes() {
        nesting.step(byte)?;
    }
    read::<Count>(json).map(|Count(count)| count)
}

/// The state of a scan through a JSON text.
#[derive(Default)]
struct Nesting {
    depth: usize,
    in_text: bool,
    escaped: bool,
}

impl Nesting {
    /// Consumes one byte. Returns it if it is a separator or a closing bracket, and 0 otherwise.
    /// Returns `None` beyond the maximum depth, because the parser skips unwanted values
    /// recursively (S9).
    fn step(&mut self, byte: u8) -> Option<u8> {
        match byte {
            _ if self.escaped => self.escaped = false,
            b'\\' if self.in_text => self.escaped = true,
            b'"' => self.in_text = !self.in_text,
            _ if self.in_text => {}
            b'[' | b'{' => self.depth += 1,
            b']' | b'}' => {
                self.depth = self.depth.saturating_sub(1);
                return Some(byte);
            }
            b':' | b',' => return Some(byte),
            _ => {}
        }
        (self.depth <= STATUS_JSON_DEPTH_MAX).then_some(0)
    }
}

fn unquoted(key: &str) -> Option<&str> {
    key.trim().strip_prefix('"')?.strip_suffix('"')
}

/// Unescapes the raw text of a key.
fn text(key: &str) -> Option<String> {
    read(&format!("\"{key}\""))
}

/// Returns the string in `json`, or `None` for any other value.
pub fn string(json: &str) -> Option<String> {
    read(json)
}

/// Parses a value. The caller must have checked its depth.
fn read<T: DeserializeOwned>(json: &str) -> Option<T> {
    let json = without_surrogate_pairs(json);
    let mut unescaped = vec![0; json.len()];
    let mut reader = de::Deserializer::new(json.as_bytes(), Some(&mut unescaped));
    Option::<T>::deserialize(&mut reader).ok().flatten()
}

/// Replaces each escaped surrogate pair by its character. Python writes every character beyond U+FFFF
/// as such a pair, and `serde-json-core` rejects it.
fn without_surrogate_pairs(json: &str) -> Cow<'_, str> {
    const ESCAPE_BYTES: usize = r"\u0000".len();
    let unit = |at: usize| {
        let digits = json.get(at..at + ESCAPE_BYTES)?.strip_prefix(r"\u")?;
        u16::from_str_radix(digits, 16).ok()
    };
    let character = |at: usize| {
        let first = char::decode_utf16([unit(at)?, unit(at + ESCAPE_BYTES)?]).next();
        first?.ok().filter(|it| it.len_utf16() == 2)
    };
    let (mut joined, mut copied, mut next) = (String::new(), 0, 0);
    while let Some(at) = json
        .get(next..)
        .and_then(|rest| Some(next + rest.find('\\')?))
    {
        // The character after a backslash starts no escape.
        next = at + 2;
        if let Some(character) = character(at) {
            joined.push_str(json.get(copied..at).unwrap_or_default());
            joined.push(character);
            next = at + 2 * ESCAPE_BYTES;
            copied = next;
        }
    }
    if copied == 0 {
        json.into()
    } else {
        (joined + json.get(copied..).unwrap_or_default()).into()
    }
}

/// How many elements a list has.
struct Count(u64);

impl<'de> Deserialize<'de> for Count {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        struct Elements;
        impl<'de> Visitor<'de> for Elements {
            type Value = Count;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a list")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Count, A::Error> {
                let mut count = 0;
                while list.next_element::<IgnoredAny>()?.is_some() {
                    count += 1;
                }
                Ok(Count(count))
            }
        }
        reader.deserialize_seq(Elements)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: &str = r#"{"conn_url": "postgres://10.0.0.1:5432/postgres", "odd": {"a": [1, {"b": null}]},
        "state": "running", "xlog_location": 67108960, "name": "caf\u00e9 \"1\"", "tags": {"nofailover": true, "clonefrom": "x"},
        "pause": 1, "nothing": null}"#;

    #[test]
    fn unexpected_field_does_not_affect_the_others() {
        let member = Object::parse(MEMBER).unwrap();
        assert_eq!(member.get::<String>(&["state"]).as_deref(), Some("running"));
        assert_eq!(member.get::<u64>(&["xlog_location"]), Some(67_108_960));
        assert_eq!(
            member.get::<String>(&["name"]).as_deref(),
            Some("café \"1\"")
        );
        assert_eq!(member.get::<bool>(&["tags", "nofailover"]), Some(true));
        assert_eq!(member.get::<bool>(&["pause"]), None);
        assert_eq!(member.get::<u64>(&["pause"]), Some(1));
        assert_eq!(member.get::<u64>(&["nothing"]), None);
        assert_eq!(member.get::<u64>(&["missing"]), None);
        assert_eq!(member.get::<u64>(&["state", "deeper"]), None);
        assert_eq!(
            member.object("tags").unwrap().names(1),
            ["nofailover".to_owned()]
        );
        assert!(member.object("state").is_none());
    }

    #[test]
    fn character_beyond_the_basic_plane_is_read_from_its_surrogate_pair() {
        for (json, expected) in [
            (r#""a\ud83d\udd11\u00e4\uD83D\uDE00""#, Some("a🔑ä😀")),
            (r#""\\ud83d\\udd11""#, Some(r"\ud83d\udd11")),
            (r#""\ud83d\u0041""#, None),
            (r#""\ud83d""#, None),
        ] {
            assert_eq!(string(json).as_deref(), expected, "{json}");
        }
    }

    #[test]
    fn malformed_or_oversized_json_is_rejected() {
        // S9: an unbounded recursion would end the process.
        let deep = format!("{{\"a\": {}", "[".repeat(60_000));
        let deep_objects = "{\"a\":".repeat(10_000);
        let long = format!("{{\"a\": \"{}\", \"b\": 1}}", "x".repeat(1 << 20));
        for text in [
            "",
            "null",
            "{",
            "{\"b\"",
            "{\"b\":",
            "\u{0}",
            "{\"a\" 1}",
            "{\"b\": 1",
            "{\"b\": 1}, 2",
            "{\"b\": 1}}",
            "{1: 1}",
            "{,}",
            "{\"b\": 1,}",
            "\"",
            &deep,
            &deep_objects,
            &long,
        ] {
            assert!(Object::parse(text).is_none(), "{text:.40}");
            assert_eq!(count(text), None, "{text:.40}");
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_causes_no_panic(text in "[\\[\\]{}\",:a\\\\0-9 nulltrue]{0,200}") {
            let _ = count(&text);
            if let Some(object) = Object::parse(&text) {
                let _ = object.get::<u64>(&["a"]);
                let _ = object.get::<String>(&["a", "a"]);
                let _ = object.names(9);
            }
        }

        #[test]
        fn keys_and_values_round_trip(keys in proptest::collection::vec("[a-c\"\\\\:,{}\\[\\] é]{0,6}", 0..6)) {
            // The last of duplicate keys wins.
            let escaped = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
            let field = |(n, key): (usize, &String)| {
                format!("\"{}\" : {{\"text\":\"{}\", \"n\":{n}}}", escaped(key), escaped(key))
            };
            let fields: Vec<_> = keys.iter().enumerate().map(field).collect();
            let json = format!(" {{{}}} ", fields.join(" , "));
            let object = Object::parse(&json).unwrap();
            proptest::prop_assert_eq!(object.names(9), keys.clone());
            for key in &keys {
                let last = keys.iter().rposition(|other| other == key).unwrap();
                proptest::prop_assert_eq!(object.get::<usize>(&[key, "n"]), Some(last));
                let text = object.get::<String>(&[key, "text"]);
                proptest::prop_assert_eq!(text.as_ref(), Some(key));
            }
        }
    }
}

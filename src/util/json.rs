//! Reads the fields of an untrusted JSON object: Patroni's values in the replicated store, and its
//! responses. Each field is parsed separately, so that an unexpected value does not affect the others.
//! serde_json locates a value without recursion, so its depth needs no limit (S9).

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeOwned, Deserializer, Error as _, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::limits::{
    JSON_BYTES_FIRST, JSON_BYTES_MAX, STATUS_JSON_BYTES_MAX, STATUS_JSON_FIELDS_MAX,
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

/// The keys of an object with their unparsed values, in the order of the text. A repeated key is
/// listed again. An object with more than `MAX` keys is rejected.
#[derive(Debug, Default)]
pub struct Fields<'a, const MAX: usize>(pub Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'de, const MAX: usize> Deserialize<'de> for Fields<'de, MAX> {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        reader.deserialize_map(Self::default())
    }
}

impl<'de, const MAX: usize> Visitor<'de> for Fields<'de, MAX> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Self, A::Error> {
        /// A plain `Cow` would always allocate.
        #[derive(Deserialize)]
        struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

        while let Some((Key(key), value)) = object.next_entry()? {
            if self.0.len() == MAX {
                return Err(A::Error::custom("too many keys"));
            }
            self.0.push((key, value));
        }
        Ok(self)
    }
}

/// An object whose fields are located but not parsed yet.
#[derive(Debug, Default)]
pub struct Object<'a>(Fields<'a, STATUS_JSON_FIELDS_MAX>);

impl<'a> Object<'a> {
    /// Returns the object in `json`, or `None` if there is none or it exceeds a limit.
    pub fn parse(json: &'a str) -> Option<Self> {
        let fields = read(json)?;
        #[cfg(test)]
        PARSED_BYTES.set(PARSED_BYTES.get() + json.len());
        Some(Self(fields))
    }

    /// Whether it has no field.
    pub fn is_empty(&self) -> bool {
        self.0.0.is_empty()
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
        let names = self.0.0.iter().map(|(key, _)| key.to_string());
        names.take(max).collect()
    }

    /// Returns the raw value of a field. The last of duplicate keys wins, as in Python.
    fn value(&self, name: &str) -> Option<&'a str> {
        let (_, value) = self.0.0.iter().rfind(|(key, _)| key == name)?;
        Some(value.get())
    }
}

/// Returns the text of each element of the list in `json`. Any other value has no elements.
pub fn elements(json: &str) -> impl Iterator<Item = &str> {
    let list: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
    list.into_iter().map(RawValue::get)
}

/// Returns the number of elements of the list in `json`.
pub fn count(json: &str) -> Option<u64> {
    read::<Vec<IgnoredAny>>(json)?.len().try_into().ok()
}

/// Returns the string in `json`, or `None` for any other value.
pub fn string(json: &str) -> Option<String> {
    read(json)
}

fn read<'a, T: Deserialize<'a>>(json: &'a str) -> Option<T> {
    (json.len() <= STATUS_JSON_BYTES_MAX).then(|| serde_json::from_str(json).ok())?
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

    #[test]
    fn deeply_nested_value_is_skipped() {
        let deep = format!("{}{}", "[".repeat(200_000), "]".repeat(200_000));
        let json = format!(r#"{{"a": {deep}, "b": 1}}"#);
        assert_eq!(Object::parse(&json).unwrap().get(&["b"]), Some(1));
        assert_eq!(count(&deep), Some(1));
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

//! Reads pg-witness's JSON file according to the schema in `keys`. serde_json checks the syntax of the
//! whole text, and each value is then parsed as its key's type, so no input nests deeper than the schema
//! (S9). serde's errors about a type quote the value, which may be a password, and are never shown (S11).

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::config::error::{ConfigError, Place};
use crate::config::schema::section::{Section, Written};
use crate::config::schema::setting::{self, Setting, ValueKind};
use crate::config::schema::suggest::unknown;
use crate::util::json::Fields;
use crate::util::limits::CONFIG_LIST_MAX;

/// Maximum length of a string with escape sequences, in bytes.
const ESCAPED_BYTES_MAX: usize = 4096;

const SYNTAX_REMEDY: &str = "correct the commas, brackets and quotes there; JSON is plain text with \
    straight double quotes, \\\\ for a backslash, no comments or no-break spaces, and no comma after the last item";

/// Reads a text that is one object with these keys.
pub fn read(text: &str, place: &Place, keys: &'static [Setting]) -> Result<Section, ConfigError> {
    // The error for a truncated file then points at its last character.
    let json = serde_json::from_str(text.trim_ascii_end()).map_err(|error| {
        let message = error.to_string();
        let (what, _position) = message.split_once(" at line ").unwrap_or((&message, ""));
        let why = format!("not JSON: {what}; {SYNTAX_REMEDY}");
        place.syntax(error.line(), error.column().max(1), &why)
    })?;
    object(
        json,
        place,
        keys,
        r#"an object, such as {"clusters": [...]}"#,
    )
}

/// Reads an object. A key with the value `null` is treated as absent.
fn object(
    json: &RawValue,
    place: &Place,
    keys: &'static [Setting],
    example: &str,
) -> Result<Section, ConfigError> {
    let mut section = Section::new(place.clone(), keys);
    let mut seen = Vec::new();
    let Fields::<CONFIG_LIST_MAX>(fields) = parse(json, place, example)?;
    for (key, json) in fields {
        let place = place.key(&key);
        let Some(setting) = keys.iter().find(|setting| setting.name == key) else {
            return Err(unknown(place, &key, &setting::names(keys)));
        };
        if seen.contains(&setting.name) {
            return Err(place.refuse("given twice; keep one of them"));
        }
        seen.push(setting.name);
        if json.get() != "null" {
            section.set(setting.name, Some(value(json, &place, setting)?));
        }
    }
    Ok(section)
}

fn value(json: &RawValue, place: &Place, key: &Setting) -> Result<Written, ConfigError> {
    let example = key.example;
    Ok(match key.kind {
        ValueKind::Text => Written::Text(place.with(text(json, place)?)),
        ValueKind::Flag => Written::Flag(parse(json, place, example)?),
        ValueKind::Seconds(_) => Written::Seconds(place.with(parse(json, place, example)?)),
        ValueKind::Whole(max) => match parse(json, place, example)? {
            number if number <= max => Written::Whole(place.with(number)),
            _ => return Err(wrong_kind(place, example)),
        },
        ValueKind::Texts | ValueKind::CommandLines => {
            Written::Texts(place.with(list(json, place, example, text)?))
        }
        ValueKind::Zones => {
            let Fields::<CONFIG_LIST_MAX>(fields) = parse(json, place, example)?;
            let mut zones = BTreeMap::new();
            for (member, zone) in fields {
                zones.insert(member.to_string(), text(zone, &place.key(&member))?);
            }
            Written::Zones(place.with(zones))
        }
        ValueKind::Object(keys) => Written::Sections(vec![object(json, place, keys, example)?]),
        ValueKind::Objects(keys, example_of_one) => {
            let element =
                |json: &RawValue, place: &Place| object(json, place, keys, example_of_one);
            Written::Sections(list(json, place, example, element)?)
        }
    })
}

fn list<T>(
    json: &RawValue,
    place: &Place,
    example: &str,
    element: impl Fn(&RawValue, &Place) -> Result<T, ConfigError>,
) -> Result<Vec<T>, ConfigError> {
    let elements: Vec<&RawValue> = parse(json, place, example)?;
    if elements.len() > CONFIG_LIST_MAX {
        return Err(place.refuse(format!(
            "the list exceeds the limit of {CONFIG_LIST_MAX} elements"
        )));
    }
    let read = |(index, json)| element(json, &place.element(index));
    elements.into_iter().enumerate().map(read).collect()
}

fn text(json: &RawValue, place: &Place) -> Result<String, ConfigError> {
    let text: String = parse(json, place, setting::TEXT)?;
    if text.len() > ESCAPED_BYTES_MAX && json.get().contains('\\') {
        return Err(place.refuse(format!(
            "a string with backslashes exceeds the limit of {ESCAPED_BYTES_MAX} bytes"
        )));
    }
    Ok(text)
}

fn parse<'a, T: Deserialize<'a>>(
    json: &'a RawValue,
    place: &Place,
    example: &str,
) -> Result<T, ConfigError> {
    serde_json::from_str(json.get()).map_err(|_| wrong_kind(place, example))
}

fn wrong_kind(place: &Place, example: &str) -> ConfigError {
    place.wrong_type("the value has the wrong type", &format!("write {example}"))
}

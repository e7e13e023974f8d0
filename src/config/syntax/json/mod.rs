//! Parses pg-witness's JSON file according to the schema in `keys`. A value of the wrong type is
//! rejected at its first token, so no input nests deeper than the schema (S9). `syntax` is the
//! tokenizer.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

pub(in crate::config) use self::syntax::CURLY_QUOTES;
use self::syntax::JsonText;
use crate::config::error::{ConfigError, Place};
use crate::config::schema::section::{Section, Written};
use crate::config::schema::setting::{self, Setting, ValueKind};
use crate::config::schema::suggest::unknown;

mod syntax;

/// Reads a text that is one object with these keys.
pub fn read(text: &str, place: &Place, keys: &'static [Setting]) -> Result<Section, ConfigError> {
    read_exactly(text, place, keys).map_err(|error| {
        // A curly quote at the end of a text causes an error only further on.
        let straightened = Zeroizing::new(text.replace(CURLY_QUOTES, "\""));
        if read_exactly(&straightened, place, keys).is_ok() {
            JsonText::new(text, place).refuse_first_curly_quote()
        } else {
            error
        }
    })
}

fn read_exactly(
    text: &str,
    place: &Place,
    keys: &'static [Setting],
) -> Result<Section, ConfigError> {
    let mut json = JsonText::new(text, place);
    if !json.opens("{")? {
        return Err(json.refuse("the top level of a JSON configuration must be an object, such as {\"clusters\": [...]}"));
    }
    let section = object(&mut json, place, keys)?;
    json.end()?;
    Ok(section)
}

/// Reads an object after its opening brace. A key with the value `null` is treated as absent.
fn object(
    json: &mut JsonText<'_>,
    place: &Place,
    keys: &'static [Setting],
) -> Result<Section, ConfigError> {
    let mut section = Section::new(place.clone(), keys);
    let mut seen = Vec::new();
    while let Some(key) = json.key(seen.is_empty())? {
        let place = place.key(&key);
        let Some(setting) = keys.iter().find(|setting| setting.name == key) else {
            return Err(unknown(place, &key, &setting::names(keys)));
        };
        if seen.contains(&setting.name) {
            return Err(place.refuse("given twice; keep one of them"));
        }
        seen.push(setting.name);
        json.colon()?;
        if !json.word("null")? {
            section.set(setting.name, Some(value(json, &place, setting)?));
        }
    }
    Ok(section)
}

fn value(json: &mut JsonText<'_>, place: &Place, key: &Setting) -> Result<Written, ConfigError> {
    let wrong = || wrong_kind(place, key.example);
    Ok(match key.kind {
        ValueKind::Text => Written::Text(place.with(text(json, place)?)),
        ValueKind::Flag if json.word("true")? => Written::Flag(true),
        ValueKind::Flag if json.word("false")? => Written::Flag(false),
        ValueKind::Seconds(_) => {
            Written::Seconds(place.with(json.number().parse().map_err(|_| wrong())?))
        }
        ValueKind::Whole(max) => {
            let digits = json.number();
            let fits = |number: &u32| *number <= max && number.to_string() == digits;
            Written::Whole(place.with(digits.parse().ok().filter(fits).ok_or_else(wrong)?))
        }
        ValueKind::Texts | ValueKind::CommandLines if json.opens("[")? => {
            let mut texts = Vec::new();
            while json.has_element(texts.len())? {
                texts.push(text(json, &place.element(texts.len()))?);
            }
            Written::Texts(place.with(texts))
        }
        ValueKind::Zones if json.opens("{")? => {
            let mut zones = BTreeMap::new();
            while let Some(member) = json.key(zones.is_empty())? {
                json.colon()?;
                let zone = text(json, &place.key(&member))?;
                zones.insert(member, zone);
            }
            Written::Zones(place.with(zones))
        }
        ValueKind::Object(keys) if json.opens("{")? => {
            Written::Sections(vec![object(json, place, keys)?])
        }
        ValueKind::Objects(keys, example) if json.opens("[")? => {
            let mut sections = Vec::new();
            while json.has_element(sections.len())? {
                let place = place.element(sections.len());
                if !json.opens("{")? {
                    return Err(wrong_kind(&place, example));
                }
                sections.push(object(json, &place, keys)?);
            }
            Written::Sections(sections)
        }
        _ => return Err(wrong()),
    })
}

fn text(json: &mut JsonText<'_>, place: &Place) -> Result<String, ConfigError> {
    let text = json.string()?;
    text.ok_or_else(|| wrong_kind(place, setting::TEXT))
}

/// Returns the error for a wrong type. It never shows the value, which may be a secret (S11).
fn wrong_kind(place: &Place, example: &str) -> ConfigError {
    place.wrong_type("the value has the wrong type", &format!("write {example}"))
}

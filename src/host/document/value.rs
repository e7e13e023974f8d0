//! The tree of a document: finds, changes and prints its values. Pure.

use std::net::Ipv6Addr;

use serde_json::{Map, Value};

use crate::config::Place;
use crate::config::syntax::node::YamlNode;
use crate::config::syntax::yaml;
use crate::util::limits::CONFIG_DEPTH_MAX;
use crate::util::text::is_harmful;

/// Converts a YAML node. JSON has no date and no binary data, so those are treated as absent.
pub(super) fn of(node: &YamlNode) -> Value {
    match node {
        YamlNode::Null | YamlNode::Bytes(_) | YamlNode::Time => Value::Null,
        YamlNode::Bool(flag) => (*flag).into(),
        YamlNode::Int(number) => number.and_then(|it| i64::try_from(it).ok()).into(),
        YamlNode::Float(number) => (*number).into(),
        YamlNode::Text(text) => text.as_str().into(),
        YamlNode::List(items) => items.iter().map(of).collect(),
        YamlNode::Map(map) => map.iter().map(|(key, it)| (key.as_str(), of(it))).collect(),
    }
}

pub(super) fn typed(text: &str, is_json: bool) -> Result<Value, String> {
    let ends = ["[]", "{}", "\"\"", "''"].map(|it| it.split_at(1));
    let is_enclosed = (ends.iter()).any(|it| text.starts_with(it.0) && text.ends_with(it.1));
    let parsed = yaml::parse(text, &Place::top("the value")).map(|it| of(&it));
    Ok(match parsed {
        _ if is_enclosed => parsed?,
        Ok(Value::Bool(flag)) if is_json && flag.to_string() != text => text.into(),
        Ok(flag @ Value::Bool(_)) if text.chars().all(char::is_alphabetic) => flag,
        Ok(Value::Number(number)) if number.to_string() == text => number.into(),
        _ => text.into(),
    })
}

/// Splits a key at its dots. A backslash escapes the next character. As in `patronictl`, everything
/// after `parameters` is one name, such as `cron.database_name`.
pub(super) fn segments(key: &str) -> Vec<String> {
    let (mut segments, mut name, mut chars) = (Vec::new(), String::new(), key.chars());
    while let Some(c) = chars.next() {
        match c {
            '\\' => name.extend(chars.next()),
            '.' if segments.last().is_none_or(|it| it != "parameters") => {
                segments.push(std::mem::take(&mut name));
            }
            c => name.push(c),
        }
    }
    segments.extend((!key.is_empty()).then_some(name));
    segments
}

/// Returns the entries of a section or list that match `segment`.
pub(super) fn children<'a>(parent: &'a Value, segment: &str) -> Vec<&'a Value> {
    match parent {
        Value::Array(items) if segment == "*" => items.iter().collect(),
        Value::Object(section) if segment == "*" => section.values().collect(),
        Value::Array(items) => {
            Vec::from_iter(segment.parse().ok().and_then(|it: usize| items.get(it)))
        }
        _ => Vec::from_iter(parent.get(segment)),
    }
}

/// Returns the value at `segments`, and creates the keys that are missing.
pub(super) fn entry<'a>(root: &'a mut Value, segments: &[String]) -> Result<&'a mut Value, String> {
    if segments.len() > CONFIG_DEPTH_MAX {
        return Err(format!("the key has more than {CONFIG_DEPTH_MAX} parts"));
    }
    segments.iter().try_fold(root, |parent, segment| {
        if parent.is_null() {
            *parent = Map::new().into();
        }
        match parent {
            _ if ["", "*"].contains(&segment.as_str()) => Err("name a single key".into()),
            Value::Object(section) => Ok(section.entry(segment).or_insert(Value::Null)),
            Value::Array(items) => (segment.parse().ok())
                .and_then(|it: usize| items.get_mut(it))
                .ok_or(format!("the list has no item {segment}; the first is 0")),
            _ => Err(format!("the key before {segment} is not a section")),
        }
    })
}

pub(super) fn remove(parent: &mut Value, segments: &[String]) -> Result<(), String> {
    let Some((first, rest)) = segments.split_first().filter(|it| it.0 != "*") else {
        return Err("name a single key".into());
    };
    match (parent, first.parse()) {
        (parent, _) if children(parent, first).is_empty() => {}
        (Value::Object(section), _) if rest.is_empty() => drop(section.remove(first)),
        (Value::Array(items), Ok(index)) if rest.is_empty() => drop(items.remove(index)),
        (parent, _) => remove(entry(parent, std::slice::from_ref(first))?, rest)?,
    }
    Ok(())
}

/// Returns the value of `key` with each whole word of `pairs` replaced.
pub(super) fn with_words(value: Value, key: &str, pairs: &[(&str, &str)]) -> Value {
    match value {
        Value::String(text) => replace_words(&text, key, pairs).into(),
        Value::Array(items) => (items.into_iter().map(|it| with_words(it, key, pairs))).collect(),
        Value::Object(section) => (section.into_iter())
            .map(|(key, it)| (replace_words(&key, "", pairs), with_words(it, &key, pairs)))
            .collect(),
        other => other,
    }
}

fn replace_words(text: &str, key: &str, pairs: &[(&str, &str)]) -> String {
    let (mut new, mut rest, mut previous) = (String::new(), text, None);
    while let Some(first) = rest.chars().next() {
        let found = pairs.iter().find_map(|(old, replacement)| {
            let after = rest.strip_prefix(old).filter(|_| !old.is_empty())?;
            let is_ipv6 = old.parse::<Ipv6Addr>().is_ok();
            let is_inner =
                |c: char| c.is_alphanumeric() || "._-".contains(c) || is_ipv6 && c == ':';
            // Patroni's `listen` appends the port to an IPv6 address without brackets.
            let is_port = key == "listen"
                && after
                    .strip_prefix(':')
                    .is_some_and(|it| it.parse::<u16>().is_ok());
            let is_whole =
                !previous.is_some_and(is_inner) && (is_port || !after.starts_with(is_inner));
            is_whole.then_some((*replacement, after))
        });
        let (part, after) = found
            .or(rest.split_at_checked(first.len_utf8()))
            .unwrap_or_default();
        new += part;
        previous = rest
            .strip_suffix(after)
            .and_then(|it| it.chars().next_back());
        rest = after;
    }
    new
}

/// Returns the keys of `new` that differ from `old`, and null for each key that it lacks.
pub(super) fn patch(old: &Value, new: &Value) -> Value {
    let (Value::Object(old), Value::Object(new)) = (old, new) else {
        return new.clone();
    };
    let changed = new.iter().filter(|(key, it)| old.get(*key) != Some(it));
    let changed = changed.map(|(key, it)| (key, patch(old.get(key).unwrap_or_default(), it)));
    let removed = old.keys().filter(|it| !new.contains_key(*it));
    changed.chain(removed.map(|it| (it, Value::Null))).collect()
}

/// Returns a value on one line, as JSON that is also YAML.
pub fn flow(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(flow)).join(", ")),
        Value::Object(section) => {
            let entry =
                |(key, it): (&String, _)| format!("{}: {}", flow(&key.as_str().into()), flow(it));
            format!(
                "{{{}}}",
                Vec::from_iter(section.iter().map(entry)).join(", ")
            )
        }
        // YAML rejects these characters, or takes them for line breaks.
        _ => String::from_iter(value.to_string().chars().map(|c| match u16::try_from(c) {
            Ok(unit) if is_harmful(c) || unit >= 0xfffe => format!("\\u{unit:04x}"),
            _ => c.into(),
        })),
    }
}

/// Returns a value on one line of a YAML block, where most texts need no quotes.
pub(super) fn plain(value: &Value) -> String {
    let is_plain = |text: &&str| {
        (text.chars()).all(|c| c.is_ascii_alphanumeric() || " _./:,=@+-".contains(c))
            && yaml::parse(text, &Place::top("")).is_ok_and(|it| it.as_str() == Some(text))
    };
    (value.as_str().filter(is_plain)).map_or_else(|| flow(value), String::from)
}

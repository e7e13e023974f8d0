//! Converts YAML text to the tree that PyYAML's `safe_load` returns: scalars of YAML 1.1, anchors,
//! merge keys, the last of two equal keys. The parser is our own, because PyYAML accepts much that
//! parsers of YAML 1.2 reject, and reads some of the rest differently. `granit-parser` 3.2 refuses
//! `password: 'secret'# changed in May`. `libyaml-safer` 0.3 panics if a file ends inside a block scalar
//! without a line break, so a reload would end a voter.
//!
//! Some YAML 1.2 that PyYAML rejects is accepted too, because the file of a witness may contain it:
//! tabs between tokens, an anchor that is defined again, and `?` or a leading `:` in a plain scalar
//! within brackets. `!!omap` and `!!pairs` stay lists of maps, `!!set` stays a map, and a recursive
//! alias is refused.
//!
//! Errors carry positions and never content: a tag or an anchor may be the start of a password that
//! lacks its quotes (S11).

use std::collections::{BTreeMap, HashMap};

use self::cursor::YamlCursor;
use self::parser::{YamlEvent, YamlProperties};
use super::node::{YamlKey, YamlNode};
use super::scalar::Tag;
use crate::config::error::{ConfigError, Place};
use crate::util::limits::{CONFIG_COPIED_MAX, CONFIG_DEPTH_MAX, CONFIG_VALUES_MAX};

mod cursor;
pub mod outline;
mod parser;
mod strings;

/// Reads one document.
pub fn parse(text: &str, place: &Place) -> Result<YamlNode, ConfigError> {
    parse_with_keys(text, place, &mut |_, _| ())
}

/// Reads one document, and calls `see` for each key with its path and the text that follows it.
pub fn parse_with_keys<'a>(
    text: &'a str,
    place: &Place,
    see: &mut dyn FnMut(&[&str], &'a str),
) -> Result<YamlNode, ConfigError> {
    // YAML's grammar allows this mark, also in the value of a variable.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    check_characters(text, place)?;
    let mut tree = Tree::default();
    parser::parse(text, &mut |event, properties, [_, rest]| {
        let is_key = matches!(event, YamlEvent::Scalar { .. }) && tree.key_is_next();
        tree.take(event, properties)?;
        if is_key && let Some(path) = tree.path() {
            see(&path, rest);
        }
        Ok(())
    })
    .map_err(|error| place.syntax(error.line, error.column, &error.reason))?;
    Ok(tree.root.unwrap_or(YamlNode::Null))
}

/// Refuses what PyYAML's reader refuses: control characters.
fn check_characters(text: &str, place: &Place) -> Result<(), ConfigError> {
    let bad = |c: char| match c {
        '\t' | '\n' | '\r' | '\u{85}' => false,
        '\u{fffe}' | '\u{ffff}' => true,
        c => c.is_control(),
    };
    let Some((before, _)) = text.split_once(bad) else {
        return Ok(());
    };
    let mut end = YamlCursor::new(before);
    end.take_while(|_| true);
    let reason = "a control character; is this a text file?";
    Err(place.syntax(end.line, end.column + 1, reason))
}

const TAG: &str = "unknown YAML tag; a string that begins with ! needs quotes";
const RECURSIVE: &str = "a YAML alias (*) refers to the anchor that contains it";
const NO_ANCHOR: &str = "a YAML alias without an anchor; a string that begins with * needs quotes";
const MERGE: &str = "the YAML merge key << requires a section or a list of sections";

/// Refuses a number of keys and values that exceeds the limit.
pub fn check_values(count: usize) -> Result<(), String> {
    if count > CONFIG_VALUES_MAX {
        return Err(format!(
            "exceeds the limit of {CONFIG_VALUES_MAX} keys and values, including copies by aliases"
        ));
    }
    Ok(())
}

fn check_depth(depth: usize) -> Result<(), String> {
    if depth > CONFIG_DEPTH_MAX {
        return Err(format!(
            "nested deeper than the limit of {CONFIG_DEPTH_MAX} levels"
        ));
    }
    Ok(())
}

/// A value being built; one for each level of nesting.
struct OpenValue<'a> {
    anchor: Option<&'a str>,
    content: Content,
}

enum Content {
    List(Vec<YamlNode>),
    Map {
        own: BTreeMap<YamlKey, YamlNode>,
        merged: BTreeMap<YamlKey, YamlNode>,
        next: NextValue,
    },
}

/// The role of the next value in a map.
enum NextValue {
    Key,
    Value(YamlKey),
    Merged,
}

/// A finished node, or a plain `<<` or `=`, which mean something as keys only.
enum Built {
    Node(YamlNode),
    Merge,
}

/// The size of a node.
#[derive(Clone, Copy)]
pub struct YamlSize {
    /// The number of keys and values, including the node itself.
    pub values: usize,
    bytes: usize,
    depth: usize,
}

#[derive(Default)]
struct Tree<'a> {
    frames: Vec<OpenValue<'a>>,
    anchors: HashMap<&'a str, YamlNode>,
    values: usize,
    copied_bytes: usize,
    root: Option<YamlNode>,
}

impl<'a> Tree<'a> {
    fn take(&mut self, event: YamlEvent<'a>, properties: YamlProperties<'a>) -> Result<(), String> {
        let (anchor, tag) = (properties.anchor, properties.tag.as_deref());
        self.values += usize::from(!matches!(event, YamlEvent::Alias(_) | YamlEvent::End));
        check_values(self.values)?;
        match event {
            YamlEvent::Alias(name) => {
                let node = self.copy(name)?;
                self.add(Built::Node(node))?;
            }
            YamlEvent::Scalar { text, is_plain } => {
                let built = self.scalar(&text, is_plain, tag)?;
                self.finish(built, anchor)?;
            }
            YamlEvent::Sequence => {
                check_collection(tag, &["seq", "omap", "pairs"])?;
                self.open(anchor, Content::List(Vec::new()))?;
            }
            YamlEvent::Mapping => {
                check_collection(tag, &["map", "set"])?;
                let map = Content::Map {
                    own: BTreeMap::new(),
                    merged: BTreeMap::new(),
                    next: NextValue::Key,
                };
                self.open(anchor, map)?;
            }
            YamlEvent::End => {
                let Some(frame) = self.frames.pop() else {
                    return Ok(());
                };
                let node = match frame.content {
                    Content::List(list) => YamlNode::List(list),
                    // The map's own keys override merged ones.
                    Content::Map {
                        own, mut merged, ..
                    } => {
                        merged.extend(own);
                        YamlNode::Map(merged)
                    }
                };
                self.finish(Built::Node(node), frame.anchor)?;
            }
        }
        Ok(())
    }

    fn open(&mut self, anchor: Option<&'a str>, content: Content) -> Result<(), String> {
        check_depth(self.frames.len() + 1)?;
        self.frames.push(OpenValue { anchor, content });
        Ok(())
    }

    /// Resolves one scalar. As in PyYAML, a lone `!` selects the implicit tag, even for a quoted
    /// string.
    fn scalar(&self, text: &str, is_plain: bool, tag: Option<&str>) -> Result<Built, &'static str> {
        let tag = match tag {
            None if !is_plain => Tag::Text,
            None | Some("!") => Tag::of(text),
            Some(name) => Tag::named(name).ok_or(TAG)?,
        };
        match tag {
            Tag::Merge if self.key_is_next() => Ok(Built::Merge),
            Tag::Value if self.key_is_next() => Ok(Built::Node(YamlNode::text(text))),
            tag => tag
                .construct(text)
                .map(Built::Node)
                .ok_or("a value that Patroni's YAML cannot read; put it in quotes"),
        }
    }

    fn key_is_next(&self) -> bool {
        let last = self.frames.last().map(|frame| &frame.content);
        matches!(
            last,
            Some(Content::Map {
                next: NextValue::Key,
                ..
            })
        )
    }

    /// Returns the keys that lead to the next value, or `None` in a list or after `<<`.
    fn path(&self) -> Option<Vec<&str>> {
        let keys = self.frames.iter().map(|frame| match &frame.content {
            Content::Map {
                next: NextValue::Value(key),
                ..
            } => Some(key.as_str()),
            _ => None,
        });
        keys.collect()
    }

    /// Remembers a finished node under its anchor, then puts it in its place.
    fn finish(&mut self, built: Built, anchor: Option<&'a str>) -> Result<(), String> {
        if let (Built::Node(node), Some(name)) = (&built, anchor) {
            self.count_copy(measure(node))?;
            self.anchors.insert(name, node.clone());
        }
        Ok(self.add(built)?)
    }

    fn copy(&mut self, name: &str) -> Result<YamlNode, String> {
        if self.frames.iter().any(|frame| frame.anchor == Some(name)) {
            return Err(RECURSIVE.into());
        }
        let size = measure(self.anchors.get(name).ok_or(NO_ANCHOR)?);
        check_depth(self.frames.len() + size.depth)?;
        self.count_copy(size)?;
        Ok(self.anchors.get(name).ok_or(NO_ANCHOR)?.clone())
    }

    /// Counts a copy before it is made.
    fn count_copy(&mut self, size: YamlSize) -> Result<(), String> {
        self.values += size.values;
        self.copied_bytes += size.bytes;
        if self.copied_bytes > CONFIG_COPIED_MAX {
            return Err(format!(
                "anchors and aliases copy more than the limit of {CONFIG_COPIED_MAX} bytes"
            ));
        }
        check_values(self.values)
    }

    fn add(&mut self, built: Built) -> Result<(), &'static str> {
        let Some(frame) = self.frames.last_mut() else {
            if let Built::Node(node) = built {
                self.root = Some(node);
            }
            return Ok(());
        };
        match (&mut frame.content, built) {
            (Content::List(list), Built::Node(node)) => list.push(node),
            (Content::Map { next, .. }, Built::Merge) => *next = NextValue::Merged,
            (Content::Map { own, merged, next }, Built::Node(node)) => {
                match std::mem::replace(next, NextValue::Key) {
                    NextValue::Key => *next = NextValue::Value(key(node)?),
                    NextValue::Value(key) => {
                        own.insert(key, node);
                    }
                    NextValue::Merged => merge(merged, node)?,
                }
            }
            (Content::List(_), Built::Merge) => return Err(MERGE),
        }
        Ok(())
    }
}

/// A later `<<` wins over an earlier one; inside a list the first map wins.
fn merge(merged: &mut BTreeMap<YamlKey, YamlNode>, node: YamlNode) -> Result<(), &'static str> {
    match node {
        YamlNode::Map(map) => merged.extend(map),
        YamlNode::List(maps) => {
            for map in maps.into_iter().rev() {
                let YamlNode::Map(map) = map else {
                    return Err(MERGE);
                };
                merged.extend(map);
            }
        }
        _ => return Err(MERGE),
    }
    Ok(())
}

/// A key: any value that Python can hash.
fn key(node: YamlNode) -> Result<YamlKey, &'static str> {
    Ok(match node {
        YamlNode::Text(text) => YamlKey::Text(text.as_str().into()),
        YamlNode::Null => YamlKey::Other("None".into()),
        YamlNode::Bool(true) => YamlKey::Other("True".into()),
        YamlNode::Bool(false) => YamlKey::Other("False".into()),
        YamlNode::Int(Some(value)) => YamlKey::Other(value.to_string()),
        YamlNode::Float(value) => YamlKey::Other(value.to_string()),
        YamlNode::Int(None) => YamlKey::Other("(a large number)".into()),
        YamlNode::Bytes(_) => YamlKey::Other("(bytes)".into()),
        YamlNode::Time => YamlKey::Other("(a date)".into()),
        YamlNode::List(_) | YamlNode::Map(_) => return Err("a list or a section cannot be a key"),
    })
}

/// Returns the size of a node. [`CONFIG_DEPTH_MAX`] bounds the recursion.
pub fn measure(node: &YamlNode) -> YamlSize {
    let mut size = YamlSize {
        values: 1,
        bytes: 0,
        depth: usize::from(matches!(node, YamlNode::List(_) | YamlNode::Map(_))),
    };
    let mut include = |key: Option<&YamlKey>, child: &YamlNode| {
        let child = measure(child);
        size.values += child.values + usize::from(key.is_some());
        size.bytes += child.bytes + key.map_or(0, |key| key.as_str().len());
        size.depth = size.depth.max(child.depth + 1);
    };
    match node {
        YamlNode::Text(text) => size.bytes = text.len(),
        YamlNode::Bytes(bytes) => size.bytes = bytes.len(),
        YamlNode::List(list) => list.iter().for_each(|child| include(None, child)),
        YamlNode::Map(map) => map.iter().for_each(|(key, it)| include(Some(key), it)),
        _ => {}
    }
    size
}

fn check_collection(tag: Option<&str>, allowed: &[&str]) -> Result<(), &'static str> {
    let Some(name) = tag else {
        return Ok(());
    };
    let known = name
        .strip_prefix("tag:yaml.org,2002:")
        .is_some_and(|suffix| allowed.contains(&suffix));
    if known || name == "!" {
        Ok(())
    } else {
        Err(TAG)
    }
}

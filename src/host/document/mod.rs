//! Reads and changes the values of a YAML or JSON text, and preserves every other byte.
//!
//! A change is made to the tree of values, and `edits` finds the bytes that must follow. The new text is
//! accepted only if it parses to that tree, so an unusual layout causes a refusal, and never a wrong file.

use std::mem;
use std::path::Path;

use serde_json::{Map, Value};
use zeroize::Zeroizing;

use self::edits::Placement;
use super::file;
use crate::config::syntax::yaml;
use crate::config::{self, ConfigError, Place};
use crate::util::limits::CONFIG_BYTES_MAX;

mod edits;
#[cfg(test)]
mod tests;
pub mod value;

/// A text and its tree. It has no `Debug`, because it may contain secrets.
///
/// In a key, dots separate the sections, and a number selects an item of a list. `value::segments` has the details.
#[derive(Clone, PartialEq)]
pub struct Document {
    place: Place,
    text: Zeroizing<String>,
    root: Value,
    follows_aliases: bool,
}

impl Document {
    /// `name` identifies the text in messages.
    pub fn parse(name: &str, text: &str) -> Result<Self, ConfigError> {
        let place = Place::top(name);
        Ok(Self {
            root: tree(text, &place)?,
            text: Zeroizing::new(text.into()),
            place,
            follows_aliases: false,
        })
    }

    /// Reads a file in any encoding that the service accepts.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        let file = config::read_file(path.as_ref())?;
        Self::parse(&file.place.to_string(), &file.text)
    }

    /// Applies `change` to a file, which is written as UTF-8. Returns `true` if the file has changed.
    pub fn edit(
        path: &Path,
        change: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<bool, String> {
        let _lock = file::lock(path)?;
        let before = Self::read(path)?;
        if !before.has("") {
            let why =
                "the file is empty, so its format is unknown; restore it, or write {} into it";
            return Err(before.place.refuse(why).into());
        }
        let mut after = before.clone();
        change(&mut after)?;
        if after.text == before.text {
            return Ok(false);
        }
        if after.text.len() > CONFIG_BYTES_MAX {
            return Err(after.place.too_large(CONFIG_BYTES_MAX).into());
        }
        // A file without keys can be Patroni's.
        if before.has("*") {
            config::check_edited_json(&before.text, &after.text, &after.place)?;
        }
        file::rewrite(path, after.text.as_bytes(), None).map(|()| true)
    }

    /// Lets a later change of an anchored value reach the aliases of that anchor, instead of being refused.
    pub fn follow_aliases(&mut self) {
        self.follows_aliases = true;
    }

    /// Returns the whole text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the values of a key, in which `*` stands for every entry. The empty key is the whole document.
    pub fn values(&self, key: &str) -> Vec<&Value> {
        let mut found = vec![&self.root];
        for segment in value::segments(key) {
            let parents = found.into_iter();
            found = Vec::from_iter(parents.flat_map(|it| value::children(it, &segment)));
        }
        found.retain(|it| !it.is_null());
        found
    }

    pub fn get(&self, key: &str) -> Option<&Value> {
        self.values(key).first().copied()
    }

    pub fn has(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// Returns `true` if the value is the boolean true.
    pub fn is_true(&self, key: &str) -> bool {
        self.get(key) == Some(&Value::Bool(true))
    }

    /// Returns a string.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    /// Returns the strings of a list.
    pub fn list(&self, key: &str) -> Vec<&str> {
        let items = self.get(key).and_then(Value::as_array).into_iter();
        items.flatten().filter_map(Value::as_str).collect()
    }

    /// Reads a value that an operator has typed for this document. It is YAML if it is a boolean, a decimal number,
    /// or enclosed in brackets or quotes. Any other text stays as it is, such as `0123`, `a: b # c`, or `off` in JSON.
    pub fn typed(&self, text: &str) -> Result<Value, String> {
        value::typed(text, self.text.trim_start().starts_with('{'))
    }

    /// Sets a key, and creates the sections that it lacks.
    pub fn set(&mut self, key: &str, new: impl Into<Value>) -> Result<(), ConfigError> {
        let new = new.into();
        self.assign(key, &format!("set {key} to {}", value::flow(&new)), new)
    }

    /// Sets a key to a value that no message may show.
    pub fn set_secret(&mut self, key: &str, secret: impl Into<Value>) -> Result<(), ConfigError> {
        self.assign(key, &format!("set {key}"), secret.into())
    }

    fn assign(&mut self, key: &str, task: &str, new: Value) -> Result<(), ConfigError> {
        self.change(task, |root| {
            value::entry(root, &value::segments(key)).map(|it| *it = new)
        })
    }

    /// Removes a key or an item, if it exists.
    pub fn remove(&mut self, key: &str) -> Result<(), ConfigError> {
        self.change(&format!("remove {key}"), |root| {
            value::remove(root, &value::segments(key))
        })
    }

    /// Changes the items of a list. A missing list is not created, because one with a single record would
    /// replace the whole of `pg_hba.conf`.
    pub fn change_list(
        &mut self,
        key: &str,
        task: &str,
        change: impl FnOnce(&mut Vec<Value>),
    ) -> Result<(), ConfigError> {
        self.change(task, |root| {
            let list = value::entry(root, &value::segments(key))?.as_array_mut();
            let why = "that key has no list; check the name, or set the whole list";
            list.map(change).ok_or(why.into())
        })
    }

    /// Replaces whole words in the keys and strings below `key`. All pairs apply at once, so two can swap.
    pub fn replace(&mut self, key: &str, pairs: &[(&str, &str)]) -> Result<(), ConfigError> {
        if !self.has(key) {
            return Ok(());
        }
        let tasks = pairs.iter().map(|(old, new)| format!("{old} by {new}"));
        let task = format!("replace {}", Vec::from_iter(tasks).join(" and "));
        self.change(&task, |root| {
            let found = value::entry(root, &value::segments(key))?;
            *found = value::with_words(mem::take(found), "", pairs);
            Ok(())
        })
    }

    /// Adopts `text` if it differs from this document only in that the section `name` has the value `new`.
    /// The caller thereby chooses a layout or a comment. Returns `true` on success.
    pub fn adopt(&mut self, text: &str, name: &str, new: Option<&Value>) -> bool {
        let (Ok(root), mut expected) = (tree(text, &self.place), self.root.clone()) else {
            return false;
        };
        match (expected.as_object_mut(), new) {
            (Some(sections), Some(new)) => sections.insert(name.into(), new.clone()),
            (Some(sections), None) => sections.remove(name),
            (None, _) => return false,
        };
        let is_expected = root == expected;
        if is_expected {
            (self.text, self.root) = (Zeroizing::new(text.into()), root);
        }
        is_expected
    }

    /// Returns the merge patch (RFC 7386) that turns `old` into this document, unless they are equal.
    pub fn patch_from(&self, old: &Self) -> Option<String> {
        (self.root != old.root).then(|| value::flow(&value::patch(&old.root, &self.root)))
    }

    /// `task` describes the change for an operator who must make it by hand.
    fn change(
        &mut self,
        task: &str,
        change: impl FnOnce(&mut Value) -> Result<(), String>,
    ) -> Result<(), ConfigError> {
        let mut expected = self.root.clone();
        change(&mut expected).map_err(|why| self.place.refuse(format!("cannot {task}: {why}")))?;
        let (mut line, mut why) = (1, "this layout cannot be edited safely");
        // A new key reads best at the end of its section, but a final block scalar can prevent that.
        for placement in [Placement::Last, Placement::First] {
            let needed = edits::find(&self.text, &self.root, &expected, placement);
            line = needed.first().map_or(line, |it| it.line(&self.text));
            let text = edits::apply(&self.text, &needed);
            let Ok(root) = tree(&text, &self.place) else {
                continue;
            };
            let remaining = edits::find(&text, &root, &expected, placement);
            let is_shared = !remaining.is_empty() && remaining.iter().all(|it| it.is_inherited);
            if root == expected || is_shared && self.follows_aliases {
                (self.text, self.root) = (text, root);
                return Ok(());
            }
            if is_shared {
                why = "an anchor shares this value with another key";
            }
        }
        let remedy = format!("line {line}: {why}, so nothing is changed; {task} by hand");
        Err(self.place.refuse(remedy))
    }
}

/// JSON has its own parser, because YAML reads some of its numbers and escapes differently.
fn tree(text: &str, place: &Place) -> Result<Value, ConfigError> {
    match serde_json::from_str::<Map<_, _>>(text) {
        Ok(sections) => Ok(sections.into()),
        Err(_) => yaml::parse(text, place).map(|it| value::of(&it)),
    }
}

//! The configuration as it was written: a tree of values, each with its place. `json`, `patroni`
//! and `variables` fill it with the types that `keys` declares, and the file for each section
//! interprets it. The tree contains secrets, so it has no `Debug` and zeroizes its strings on drop
//! (S11).

use std::collections::BTreeMap;
use std::path::PathBuf;

use zeroize::Zeroize as _;

use super::setting::Setting;
use super::suggest::choice;
use crate::config::error::{ConfigError, Located, Place};

/// An object of the configuration.
pub struct Section {
    /// The location of the section, even if it is absent.
    pub place: Place,
    /// The allowed keys.
    pub keys: &'static [Setting],
    values: Vec<(&'static str, Written)>,
}

/// The value of a key.
pub enum Written {
    /// A text.
    Text(Located<String>),
    /// True or false.
    Flag(bool),
    /// Seconds, which may be negative or not finite.
    Seconds(Located<f64>),
    /// A whole number.
    Whole(Located<u32>),
    /// A list of texts.
    Texts(Located<Vec<String>>),
    /// Zones by the names of members.
    Zones(Located<BTreeMap<String, String>>),
    /// One object, or a list of them.
    Sections(Vec<Section>),
}

impl Drop for Written {
    fn drop(&mut self) {
        if let Self::Text(said) = self {
            said.value.zeroize();
        }
    }
}

impl Section {
    /// Returns an empty section.
    pub fn new(place: Place, keys: &'static [Setting]) -> Self {
        let values = Vec::new();
        Self {
            place,
            keys,
            values,
        }
    }

    /// Replaces the value of a key. `None` removes the value.
    pub fn set(&mut self, key: &'static str, value: Option<Written>) {
        self.values.retain(|(name, _)| *name != key);
        self.values.extend(value.map(|value| (key, value)));
    }

    /// Returns `true` if no key has a value.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns `true` if the key has a value.
    pub fn has(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// Returns `true` if the key has a value in this section or in a nested one.
    pub fn has_anywhere(&self, key: &str) -> bool {
        self.values.iter().any(|(name, value)| match value {
            Written::Sections(nested) => nested.iter().any(|it| it.has_anywhere(key)),
            _ => *name == key,
        })
    }

    fn get(&self, key: &str) -> Option<&Written> {
        debug_assert!(self.keys.iter().any(|it| it.name == key), "{key}");
        let found = self.values.iter().find(|(name, _)| *name == key);
        found.map(|(_, value)| value)
    }

    /// The text of a key.
    pub fn text(&self, key: &str) -> Option<&Located<String>> {
        match self.get(key)? {
            Written::Text(said) => Some(said),
            _ => None,
        }
    }

    /// The text of a key that must have one.
    pub fn required(&self, key: &str, remedy: &str) -> Result<&Located<String>, ConfigError> {
        self.text(key).ok_or_else(|| self.missing(key, remedy))
    }

    /// Returns the error for a missing key.
    pub fn missing(&self, key: &str, remedy: &str) -> ConfigError {
        self.place.key(key).missing(remedy)
    }

    /// The text of a key, as a path.
    pub fn path(&self, key: &str) -> Option<Located<PathBuf>> {
        let said = self.text(key)?;
        Some(said.place.with(PathBuf::from(&said.value)))
    }

    /// Returns the meaning of a key whose value must be one of `words`.
    pub fn word<T: Copy>(&self, key: &str, words: &[(&str, T)]) -> Result<Option<T>, ConfigError> {
        self.text(key).map(|said| choice(said, words)).transpose()
    }

    /// Returns the boolean value of a key.
    pub fn flag(&self, key: &str) -> Option<bool> {
        match self.get(key)? {
            Written::Flag(flag) => Some(*flag),
            _ => None,
        }
    }

    /// The seconds of a key.
    pub fn seconds(&self, key: &str) -> Option<&Located<f64>> {
        match self.get(key)? {
            Written::Seconds(said) => Some(said),
            _ => None,
        }
    }

    /// The whole number of a key.
    pub fn whole(&self, key: &str) -> Option<&Located<u32>> {
        match self.get(key)? {
            Written::Whole(said) => Some(said),
            _ => None,
        }
    }

    /// The list of texts of a key.
    pub fn texts(&self, key: &str) -> Option<&Located<Vec<String>>> {
        match self.get(key)? {
            Written::Texts(said) => Some(said),
            _ => None,
        }
    }

    /// Returns the strings of a list, each with its place. A single string is treated as a list.
    pub fn elements(&self, key: &str) -> Vec<Located<String>> {
        let Some(list) = self.texts(key) else {
            return self.text(key).cloned().into_iter().collect();
        };
        let located =
            |(index, text): (usize, &String)| list.place.element(index).with(text.clone());
        list.value.iter().enumerate().map(located).collect()
    }

    /// The zones of a key.
    pub fn zones(&self, key: &str) -> Option<&Located<BTreeMap<String, String>>> {
        match self.get(key)? {
            Written::Zones(said) => Some(said),
            _ => None,
        }
    }

    /// Calls `change` with each key that has a text, also in nested sections, until it fails.
    pub fn try_for_each_text(
        &mut self,
        change: &mut impl FnMut(&str, &mut Located<String>) -> Result<(), ConfigError>,
    ) -> Result<(), ConfigError> {
        self.values
            .iter_mut()
            .try_for_each(|(key, value)| match value {
                Written::Text(text) => change(key, text),
                Written::Sections(nested) => nested
                    .iter_mut()
                    .try_for_each(|it| it.try_for_each_text(change)),
                _ => Ok(()),
            })
    }

    /// Removes and returns the objects of a key, which may have none, one or a list.
    pub fn take_all(&mut self, key: &str) -> Vec<Self> {
        debug_assert!(self.keys.iter().any(|it| it.name == key), "{key}");
        match self.values.iter_mut().find(|(name, _)| *name == key) {
            Some((_, Written::Sections(sections))) => std::mem::take(sections),
            _ => Vec::new(),
        }
    }

    /// Removes and returns the object of a key. Returns an empty section if there is none, so that
    /// environment variables can still be applied.
    pub fn take(&mut self, key: &str) -> Self {
        self.take_all(key).pop().unwrap_or_else(|| {
            let setting = self.keys.iter().find(|setting| setting.name == key);
            Self::new(self.place.key(key), setting.map_or(&[], Setting::keys))
        })
    }
}

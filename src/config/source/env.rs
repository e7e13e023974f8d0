//! A snapshot of the environment. It is passed as an argument, so that no other code reads the
//! process's environment and tests can supply their own.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::config::error::{ConfigError, Located, Place};

/// Environment variables by name. The type has no `Debug`, because values may be passwords.
#[derive(Clone, Default)]
pub struct Env {
    variables: BTreeMap<String, OsString>,
    /// The directory that stands for an appliance's boot partition; see `card`.
    card: Option<PathBuf>,
}

impl Env {
    /// Returns the environment of this process.
    pub fn of_process() -> Self {
        std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
            .collect()
    }

    /// Sets one variable.
    #[must_use]
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.variables.insert(name.into(), value.into());
        self
    }

    /// Adds these variables as defaults. A variable that is already set is kept, even if it is
    /// empty.
    #[must_use]
    pub fn over(mut self, variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut all: BTreeMap<String, OsString> = variables
            .into_iter()
            .map(|(name, value)| (name, value.into()))
            .collect();
        all.append(&mut self.variables);
        self.variables = all;
        self
    }

    /// Makes the paths of a configuration refer to `directory` instead of an appliance's boot partition.
    #[must_use]
    pub fn with_card(mut self, directory: &Path) -> Self {
        self.card = Some(directory.into());
        self
    }

    pub(in crate::config) fn card(&self) -> Option<&Path> {
        self.card.as_deref()
    }

    /// Returns the value of a variable, or `None` if it is unset or empty, which Patroni treats
    /// alike. Fails if the value is not UTF-8.
    pub fn text(&self, name: &str) -> Result<Option<&str>, ConfigError> {
        let Some(value) = self.variables.get(name).filter(|value| !value.is_empty()) else {
            return Ok(None);
        };
        value
            .to_str()
            .map(Some)
            .ok_or_else(|| Place::variable(name).refuse("is not UTF-8"))
    }

    /// Returns [`Env::text`] with its place. The text is a copy, which its owner must zeroize if it
    /// is a secret.
    pub(in crate::config) fn located(
        &self,
        name: &str,
    ) -> Result<Option<Located<String>>, ConfigError> {
        let text = self.text(name)?;
        Ok(text.map(|text| Place::variable(name).with(text.into())))
    }

    /// The value of a variable that holds a path; none when unset or empty.
    pub fn path(&self, name: &str) -> Option<&Path> {
        let value = self.variables.get(name).filter(|value| !value.is_empty())?;
        Some(Path::new(value))
    }

    /// The names that begin with `prefix` and are not empty, in order.
    pub fn names<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.variables
            .iter()
            .filter(move |(name, value)| name.starts_with(prefix) && !value.is_empty())
            .map(|(name, _)| name.as_str())
    }
}

impl<K: Into<String>, V: Into<OsString>> FromIterator<(K, V)> for Env {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(variables: I) -> Self {
        let owned = |(name, value): (K, V)| (name.into(), value.into());
        Self {
            variables: variables.into_iter().map(owned).collect(),
            card: None,
        }
    }
}

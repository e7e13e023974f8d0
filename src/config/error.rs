//! Configuration errors. Each names the file, the path of the key, the value and the remedy. A
//! secret's value is never part of an error (S11).

use std::fmt;
use std::time::Duration;

use crate::util::limits::SECONDS_MAX;
use crate::util::text::escaped;

/// The location of a value: a file and a key path, or an environment variable. Displays as
/// `pg-witness.json: clusters[1].self_addr`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    origin: String,
    path: String,
    /// Whether nested keys are environment variables that have `path` as their prefix.
    variables: bool,
}

impl Place {
    /// Returns the place of the top level of a file, or of the environment.
    pub fn top(origin: impl Into<String>) -> Self {
        Self {
            origin: origin.into(),
            path: String::new(),
            variables: false,
        }
    }

    /// Returns the place of an environment variable.
    pub fn variable(name: impl Into<String>) -> Self {
        Self {
            origin: "environment".into(),
            path: name.into(),
            variables: false,
        }
    }

    /// Returns the place of the environment variables that begin with `prefix`.
    pub fn variables(prefix: &str) -> Self {
        Self {
            variables: true,
            ..Self::variable(prefix)
        }
    }

    /// The place of `key` inside this one.
    #[must_use]
    pub fn key(&self, key: &str) -> Self {
        let path = if self.variables {
            format!("{}{}", self.path, key.to_ascii_uppercase())
        } else if self.path.is_empty() {
            shown(key)
        } else {
            format!("{}.{}", self.path, shown(key))
        };
        self.at(path)
    }

    /// The place of the element `index`, counted from 0, inside this one.
    #[must_use]
    pub fn element(&self, index: usize) -> Self {
        self.at(format!("{}[{index}]", self.path))
    }

    /// The place `path` in the same file.
    #[must_use]
    pub fn at(&self, path: String) -> Self {
        Self {
            origin: self.origin.clone(),
            path,
            variables: false,
        }
    }

    /// Attaches this place to a value.
    pub fn with<T>(&self, value: T) -> Located<T> {
        let place = self.clone();
        Located { value, place }
    }

    /// Returns the error for an invalid value at this place. The value is omitted, because it may
    /// be a secret.
    pub fn refuse(&self, why: impl Into<String>) -> ConfigError {
        ConfigError(format!("{self}: {}", why.into()))
    }

    /// Returns the error for an invalid value. The error shows the value, which must not be a
    /// secret.
    pub fn refuse_value(&self, value: &str, why: impl Into<String>) -> ConfigError {
        self.refuse(format!("\"{}\": {}", shown(value), why.into()))
    }

    /// Returns the error for a value of the wrong type. `found` describes the value, such as "the
    /// number 83", and must never contain a secret.
    pub fn wrong_type(&self, found: &str, remedy: &str) -> ConfigError {
        self.refuse(format!("{found}; {remedy}"))
    }

    /// Returns the error for a missing value.
    pub fn missing(&self, remedy: &str) -> ConfigError {
        self.refuse(format!("missing; {remedy}"))
    }

    /// Returns the error for a file or directory that cannot be read. `why` has the cause and the
    /// remedy.
    pub fn unreadable(&self, why: &str) -> ConfigError {
        self.refuse(format!("cannot be read: {why}"))
    }

    /// Returns the error for a file that exceeds its size limit.
    pub fn too_large(&self, bytes_max: usize) -> ConfigError {
        self.refuse(format!(
            "larger than the limit of {bytes_max} bytes (see pg-witness help limits/configuration)"
        ))
    }

    /// Returns a YAML or JSON syntax error. `line` and `column` are counted from 1.
    pub fn syntax(&self, line: usize, column: usize, what: &str) -> ConfigError {
        self.refuse(format!("line {line}, column {column}: {what}"))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() {
            f.write_str(&self.origin)
        } else {
            write!(f, "{}: {}", self.origin, self.path)
        }
    }
}

/// A value together with where it is written.
#[derive(Clone)]
pub struct Located<T> {
    /// The value.
    pub value: T,
    /// The location of the value.
    pub place: Place,
}

impl Located<String> {
    /// Returns the error for this string. The error shows the string, which must not be a secret.
    pub fn refuse(&self, why: impl Into<String>) -> ConfigError {
        self.place.refuse_value(&self.value, why)
    }

    /// Refuses this text, which is no secret, if it is longer than `bytes_max`.
    pub fn check_length(&self, bytes_max: usize) -> Result<(), ConfigError> {
        if self.value.len() > bytes_max {
            return Err(self.refuse(format!("longer than the limit of {bytes_max} bytes")));
        }
        Ok(())
    }
}

impl Located<f64> {
    /// Converts the seconds to a duration. Returns `None` unless they are from `min` to
    /// [`SECONDS_MAX`].
    pub fn duration(&self, min: f64) -> Option<Duration> {
        let duration = Duration::try_from_secs_f64(self.value).ok();
        duration.filter(|_| (min..=SECONDS_MAX).contains(&self.value))
    }
}

/// For tests in which the place is irrelevant.
#[cfg(test)]
impl From<&str> for Located<String> {
    fn from(text: &str) -> Self {
        Place::top("test").with(text.into())
    }
}

/// The reason why a configuration is rejected, as one line for the operator. [`Place`] creates it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError(String);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ConfigError {}

impl From<ConfigError> for String {
    fn from(error: ConfigError) -> Self {
        error.0
    }
}

/// Escapes and truncates untrusted text, so that it can be printed on one line.
pub fn shown(text: &str) -> String {
    const CHARS_MAX: usize = 100;
    let end = text.char_indices().nth(CHARS_MAX);
    match end.and_then(|(at, _)| text.get(..at)) {
        Some(head) => escaped(head) + "...",
        None => escaped(text),
    }
}

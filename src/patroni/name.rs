//! A name from the DCS, kept whole for decisions and shortened for display.

use std::fmt;
use std::rc::Rc;

use serde::{Serialize, Serializer};

use crate::util::format::{in_sentence, shown};

/// The name of a server or a cluster, or another short text that Patroni wrote. Comparisons use the
/// whole text. Every formatted form has a bounded length and no control characters. `Display` is for
/// sentences, and quotes a text that is not one word.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name(Rc<str>);

impl Name {
    /// Returns the text as it is in the DCS. It is not safe to display.
    pub fn raw(&self) -> &str {
        &self.0
    }

    /// Returns the text for a command's argument, a label or a record, without quotation marks.
    pub fn shown(&self) -> String {
        shown(&self.0)
    }

    /// Compares two names as PostgreSQL compares those of standbys.
    pub fn is_like(&self, other: &Self) -> bool {
        self.0.eq_ignore_ascii_case(&other.0)
    }

    /// Formats a list of names.
    pub fn join<'a>(names: impl Iterator<Item = &'a Self>, separator: &str) -> String {
        let names: Vec<String> = names.map(ToString::to_string).collect();
        names.join(separator)
    }
}

impl<T: Into<Rc<str>>> From<T> for Name {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

impl PartialEq<&str> for Name {
    fn eq(&self, other: &&str) -> bool {
        *self.0 == **other
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&in_sentence(&self.0))
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&shown(&self.0), f)
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&shown(&self.0))
    }
}

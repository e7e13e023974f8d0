//! The tree of a YAML document, with scalars resolved as in PyYAML but not yet interpreted as
//! settings. It has no `Debug`, because it may contain secrets.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

/// A value as `yaml.safe_load` would return it.
#[derive(Clone, PartialEq)]
pub enum YamlNode {
    /// `None`.
    Null,
    /// `True` or `False`.
    Bool(bool),
    /// An `int`; none when it does not fit 128 bits.
    Int(Option<i128>),
    /// A `float`.
    Float(f64),
    /// A `str`. It may be a password, of the Raft group or of PostgreSQL.
    Text(Zeroizing<String>),
    /// `bytes`, from `!!binary`.
    Bytes(Vec<u8>),
    /// A `date` or `datetime`; no setting is one, so its value is not kept.
    Time,
    /// A `list`.
    List(Vec<YamlNode>),
    /// A `dict`.
    Map(BTreeMap<YamlKey, YamlNode>),
}

/// A key of a `dict`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum YamlKey {
    /// A `str`.
    Text(String),
    /// Any other kind, as Python would show it: `True`, `1`, `None`.
    Other(String),
}

impl YamlKey {
    /// A `str` with this text.
    pub fn text(text: &str) -> Self {
        Self::Text(text.into())
    }

    /// Returns the key as text, for messages.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Text(text) | Self::Other(text) => text,
        }
    }
}

impl YamlNode {
    /// A `str` with this text.
    pub fn text(text: &str) -> Self {
        Self::Text(Zeroizing::new(text.into()))
    }

    /// The text, if this is a `str`.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The value of this key, if this is a `dict` that has it.
    pub fn get(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Map(map) => map.get(&YamlKey::text(key)),
            _ => None,
        }
    }

    /// Describes the node's type for a message, without its value.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "empty",
            Self::Bool(_) => "YAML reads this as a boolean, not as a string",
            Self::Int(_) | Self::Float(_) => "YAML reads this as a number, not as a string",
            Self::Text(_) => "the value is a string",
            Self::Bytes(_) => "YAML reads this as binary data, not as a string",
            Self::Time => "YAML reads this as a date, not as a string",
            Self::List(_) => "the value is a list",
            Self::Map(_) => "the value is a section with keys",
        }
    }

    /// Describes the node's type and value for a message. Must not be used for a secret.
    pub fn reading(&self) -> String {
        match self {
            Self::Bool(value) => format!("YAML reads this as {value}, not as a string"),
            Self::Int(Some(value)) => format!("YAML reads this as the number {value}"),
            Self::Float(value) => format!("YAML reads this as the number {value}"),
            Self::Text(value) => format!("\"{}\" is a string", crate::config::shown(value)),
            other => other.kind().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This test compiles only if the string type implements `ZeroizeOnDrop`.
    #[test]
    fn string_node_is_zeroized_on_drop() {
        fn overwrites_itself<T: zeroize::ZeroizeOnDrop>(_: &T) {}
        if let YamlNode::Text(text) = YamlNode::text("secret") {
            overwrites_itself(&text);
        }
    }
}

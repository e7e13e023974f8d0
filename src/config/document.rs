//! Reads and sets single values of a YAML or JSON text, and preserves every other byte. An edit counts only if the
//! new text parses to the expected tree, so an unusual layout causes a refusal, and never a wrong file.

use zeroize::Zeroizing;

use super::error::{ConfigError, Place};
use super::syntax::node::{YamlKey, YamlNode};
use super::syntax::yaml;

/// The length of the longest value that an edit replaces.
const VALUE_BYTES_MAX: usize = 512;

/// A text and its tree. It has no `Debug`, because it may contain secrets.
#[derive(Clone, PartialEq)]
pub struct Document {
    name: String,
    text: Zeroizing<String>,
    root: YamlNode,
}

impl Document {
    /// `name` identifies the text in messages.
    ///
    /// # Errors
    /// The text is not YAML.
    pub fn parse(name: &str, text: &str) -> Result<Self, ConfigError> {
        Ok(Self {
            name: name.into(),
            root: yaml::parse(text, &Place::top(name.to_owned()))?,
            text: Zeroizing::new(text.into()),
        })
    }

    /// Returns the whole text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns `true` if `path` has a value. Dots separate its keys, and a number selects an item of a list.
    pub fn has(&self, path: &str) -> bool {
        self.node(path).is_some_and(|it| *it != YamlNode::Null)
    }

    /// Returns `true` if the value is the boolean true.
    pub fn is_true(&self, path: &str) -> bool {
        self.node(path) == Some(&YamlNode::Bool(true))
    }

    /// Returns a string.
    pub fn text(&self, path: &str) -> Option<&str> {
        self.node(path)?.as_str()
    }

    /// Returns the strings of a list.
    pub fn list(&self, path: &str) -> Vec<&str> {
        match self.node(path) {
            Some(YamlNode::List(items)) => items.iter().filter_map(YamlNode::as_str).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the string of a key that may contain dots, in the section `path`.
    pub fn entry(&self, path: &str, key: &str) -> Option<&str> {
        self.node(path)?.get(key)?.as_str()
    }

    fn node(&self, path: &str) -> Option<&YamlNode> {
        path.split('.')
            .try_fold(&self.root, |node, key| match node {
                YamlNode::List(items) => items.get(key.parse::<usize>().ok()?),
                _ => node.get(key),
            })
    }

    /// Sets `path` to the scalar that has the YAML text `value`. A missing section is added only at the top level.
    ///
    /// # Errors
    /// The layout does not permit the edit.
    pub fn set(&mut self, path: &str, value: &str) -> Result<(), ConfigError> {
        let place = Place::top(self.name.clone());
        let (keys, scalar) = (Vec::from_iter(path.split('.')), yaml::parse(value, &place)?);
        let mut expected = self.root.clone();
        insert(&mut expected, &keys, scalar.clone());
        if self.node(path) == Some(&scalar) {
            return Ok(());
        }
        let quoted = scalar.as_str().map_or(value.into(), |it| format!("{it:?}"));
        let edits = self.edits(&keys, value, &quoted);
        let texts = edits.iter().filter_map(|(start, end, new)| {
            let (before, after) = (self.text.get(..*start)?, self.text.get(*end..)?);
            Some(Zeroizing::new([before, new, after].concat()))
        });
        let found = { texts }.find(|it| yaml::parse(it, &place).is_ok_and(|it| it == expected));
        let why = || format!("the layout is unusual, so set {path} to {value} yourself");
        (self.text, self.root) = (found.ok_or_else(|| place.refuse(why()))?, expected);
        Ok(())
    }

    /// Returns the edits that could set the key, each as a range of bytes and its new text.
    fn edits(&self, keys: &[&str], value: &str, quoted: &str) -> Vec<(usize, usize, String)> {
        let Some((key, section)) = keys.split_last() else {
            return Vec::new();
        };
        let end = self.text.len();
        let newline = if self.text.contains("\r\n") {
            "\r\n"
        } else {
            "\n"
        };
        if let Some(old) = self.after_key(keys) {
            let old = old.trim_start_matches(' ');
            let (start, line) = (end - old.len(), old.lines().next().unwrap_or_default());
            let new = if old.starts_with('"') { quoted } else { value };
            let lengths = 1..=line.len().min(VALUE_BYTES_MAX);
            return lengths.map(|it| (start, start + it, new.into())).collect();
        }
        let Some(rest) = self.after_key(section) else {
            let new = format!(
                "{newline}{}:{newline}  {key}: {value}{newline}",
                section.concat()
            );
            return vec![(end, end, new)];
        };
        let (at, new) = if let Some(inner) = rest.trim_start().strip_prefix('{') {
            let space = inner.strip_suffix(inner.trim_start()).unwrap_or_default();
            (inner, format!("{space}\"{key}\": {quoted},"))
        } else {
            let body = rest.split_once('\n').unwrap_or_default().1;
            let is_key = |line: &&str| !line.trim().is_empty() && !line.trim().starts_with('#');
            let first = body.lines().find(is_key).unwrap_or_default();
            let indent = first.strip_suffix(first.trim_start()).unwrap_or_default();
            (body, format!("{indent}{key}: {value}{newline}"))
        };
        vec![(end - at.len(), end - at.len(), new)]
    }

    /// Returns the text that follows the colon of a key.
    fn after_key(&self, keys: &[&str]) -> Option<&str> {
        let mut found = None;
        let place = Place::top(self.name.clone());
        let parsed = yaml::parse_with_keys(&self.text, &place, &mut |path, rest| {
            if path == keys {
                found = Some(rest);
            }
        });
        parsed.ok()?;
        found?.trim_start().strip_prefix(':')
    }
}

fn insert(node: &mut YamlNode, keys: &[&str], value: YamlNode) {
    match (keys.split_first(), node) {
        (None, node) => *node = value,
        (Some((key, keys)), YamlNode::Map(map)) => {
            let child = map.entry(YamlKey::text(key));
            insert(child.or_insert(YamlNode::Map([].into())), keys, value);
        }
        // No text has this tree and the key.
        (Some(_), node) => *node = YamlNode::Time,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_changes_only_its_value_or_is_refused() {
        for (before, path, value, after) in [
            ("a:\n  b: x y # c\n", "a.b", "/z", Some("a:\n  b: /z # c\n")),
            ("a: {b: 'x', c: 1}", "a.b", "/z", Some("a: {b: /z, c: 1}")),
            ("a:\n  b: off\n", "a.b", "'on'", Some("a:\n  b: 'on'\n")),
            (
                "a: # c\r\n# d\r\n    b: 1\r\n",
                "a.c",
                "true",
                Some("a: # c\r\n    c: true\r\n# d\r\n    b: 1\r\n"),
            ),
            ("a: 1", "b.c", "/z", Some("a: 1\nb:\n  c: /z\n")),
            (
                "{\"a\": {\n\t\"b\": 1}}",
                "a.c",
                "/z",
                Some("{\"a\": {\n\t\"c\": \"/z\",\n\t\"b\": 1}}"),
            ),
            (
                "{\"a\": {\"b\": \"é\"}}",
                "a.b",
                "/z",
                Some("{\"a\": {\"b\": \"/z\"}}"),
            ),
            ("a: &x\n  b: 1\nc: *x\n", "a.b", "2", None),
            ("a: 1\n", "a.b", "2", None),
            ("a: 1\n", "b.c.d", "2", None),
            ("{a: 1}", "b.c", "2", None),
        ] {
            let mut document = Document::parse("file", before).unwrap();
            assert_eq!(
                document.set(path, value).is_ok(),
                after.is_some(),
                "{before}"
            );
            assert_eq!(document.as_str(), after.unwrap_or(before));
        }
    }
}

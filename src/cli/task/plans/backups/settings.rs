//! Edits `/etc/pgbackrest.conf`, and keeps the operator's own settings and comments.

use crate::config::shown;

/// The lines of the file.
pub(super) struct Settings {
    lines: Vec<String>,
    stanza: String,
}

impl Settings {
    /// Debian's example has no stanza, and is not kept.
    pub(super) fn parse(text: &str, stanza: &str) -> Result<Self, String> {
        let mut sections = text
            .lines()
            .filter_map(|it| it.trim().strip_prefix('[')?.split([':', ']']).next());
        if let Some(other) = sections.clone().find(|it| !["global", stanza].contains(it)) {
            return Err(format!(
                "/etc/pgbackrest.conf has the stanza {}, whose repository must not change",
                shown(other)
            ));
        }
        let text = if sections.any(|it| it == stanza) {
            text
        } else {
            ""
        };
        Ok(Self {
            lines: text.lines().map(String::from).collect(),
            stanza: stanza.into(),
        })
    }

    pub(super) fn get(&self, key: &str) -> Option<String> {
        let mut pairs = self.lines.iter().filter_map(|it| it.split_once('='));
        pairs
            .rfind(|it| it.0.trim() == key)
            .map(|it| it.1.trim().into())
    }

    /// Replaces a key wherever it is. A new one is added to the stanza if it describes PostgreSQL.
    pub(super) fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        if value.is_empty() || value.contains(char::is_control) {
            return Err(format!(
                "the value for {key} is empty, or has a control character"
            ));
        }
        let line = format!("{key}={value}");
        if self.get(key).is_some() {
            let same = self
                .lines
                .iter_mut()
                .filter(|it| it.split_once('=').is_some_and(|it| it.0.trim() == key));
            same.for_each(|it| it.clone_from(&line));
            return Ok(());
        }
        let heading = format!(
            "[{}]",
            if key.starts_with("pg") {
                &self.stanza
            } else {
                "global"
            }
        );
        let start = self
            .lines
            .iter()
            .position(|it| it.trim() == heading)
            .unwrap_or_else(|| {
                self.lines.push(heading);
                self.lines.len() - 1
            });
        let length = self
            .lines
            .iter()
            .skip(start + 1)
            .take_while(|it| !it.trim().starts_with('['))
            .count();
        self.lines.insert(start + 1 + length, line);
        Ok(())
    }

    /// Removes the keys that begin with one of these texts.
    pub(super) fn remove(&mut self, prefixes: &[&str]) {
        self.lines
            .retain(|line| !prefixes.iter().any(|it| line.trim().starts_with(it)));
    }

    pub(super) fn text(&self) -> String {
        self.lines.join("\n") + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_settings_stay_and_new_keys_go_to_their_sections() {
        let text = "[global]\r\n# mine\r\nprocess-max = 4\r\nrepo1-path = /a\r\n[orders]\r\npg1-port=1\r\n";
        let mut settings = Settings::parse(text, "orders").unwrap();
        for (key, value) in [
            ("repo1-path", "/b"),
            ("start-fast", "y"),
            ("pg1-path", "/c"),
        ] {
            settings.set(key, value).unwrap();
        }
        assert_eq!(
            settings.text(),
            "[global]\n# mine\nprocess-max = 4\nrepo1-path=/b\nstart-fast=y\n[orders]\npg1-port=1\npg1-path=/c\n"
        );
        assert!(settings.set("repo1-s3-key", "a\nrepo1-host=b").is_err());
    }

    #[test]
    fn example_is_dropped_and_another_stanza_is_refused() {
        let example = Settings::parse(
            "[global]\nrepo1-path=/var/lib/pgbackrest\n#[main]\n",
            "orders",
        );
        assert_eq!(example.unwrap().get("repo1-path"), None);
        assert!(Settings::parse("[global:archive-push]\n[shop]\n", "orders").is_err());
    }
}
